/**
 * Links each new call to the earlier calls that it must follow (link.ts), and lets the end of a
 * piece of work follow its writes. The window (call-window.ts) acts on the links.
 */

import type { Operation } from "../../operations/command.ts";
import { smallBatchBytes } from "../../protocol/stream/status.ts";
import type { Call, Link } from "../call.ts";
import { closeLink, createLink, isLargeAndNeeded, joinLinks, predecessorsOf } from "../link.ts";
import { payloadBytes } from "./cost.ts";
import { footprintOf, footprintOfRead, footprintOfUrgent, roleOf } from "./footprint.ts";
import { KeyOrder } from "./key-order.ts";
import { OpenWrites } from "./open-writes.ts";

export class CallOrder {
  /** The application's writes, without the urgent requests of locks and workers. */
  readonly openWrites = new OpenWrites();
  readonly #keys = new KeyOrder();
  /** The scans of this turn of the event loop that have had to wait. */
  #scansOfTurn = new KeyOrder();
  /** While this link is open, new writes follow it. */
  #hold: Link | null = null;

  /** Sets a call's role, size and link. A place has its role already, and needs nothing else. */
  add(call: Call): void {
    if (call.role === "place") return;
    call.role = roleOf(call);
    call.bytes = payloadBytes(call.operation);
    if (call.role === "keyed-read" || call.role === "first-read") this.#addRead(call);
    else if (call.kind === "write") this.#addWrite(call);
  }

  #addRead(call: Call): void {
    const footprint = footprintOfRead(call);
    const link = createLink("read");
    const isKeyed = call.role === "keyed-read";
    link.after = isKeyed ? this.#keys.add(link, footprint) : this.#keys.writesTo(footprint.read);
    link.isLarge = link.after.some(isLargeAndNeeded);
    call.link = link;
  }

  #addWrite(call: Call): void {
    const { operation, isUrgent } = call;
    const link = createLink("write");
    call.link = link;
    if (isUrgent) return this.#addUrgentWrite(link, operation);
    this.openWrites.add(call.serial, link);
    const hold = this.#hold;
    if (call.role === "free") {
      if (hold !== null) link.after = [hold];
      return;
    }
    const footprint = footprintOf(operation);
    let after = this.#keys.add(link, footprint);
    if (!this.#scansOfTurn.isEmpty)
      after = after.concat(this.#scansOfTurn.callsOn(footprint.written));
    link.after = hold === null ? after : [...after, hold];
    link.isLarge = call.bytes > smallBatchBytes || after.some(isLargeAndNeeded);
  }

  /**
   * An urgent write follows no call, because a lease may be running out. Its caller can wait for
   * `callsBefore` instead. Later calls follow both this write and the calls that it has passed.
   */
  #addUrgentWrite(link: Link, operation: Operation): void {
    link.isUrgent = true;
    const footprint = footprintOfUrgent(operation);
    if (footprint.written.length === 0) return;
    const both = joinLinks([link]);
    const passed = this.#keys.add(both, footprint);
    both.after = [link, ...passed];
    both.isLarge = passed.some(isLargeAndNeeded);
    predecessorsOf(both);
  }

  /** Returns what a write with this operation would have to follow if it were made now. */
  callsBefore(operation: Operation): readonly Link[] {
    const { written, read } = footprintOf(operation);
    const calls = [...this.#keys.callsOn(written), ...this.#keys.writesTo(read)];
    return this.#hold === null ? calls : [...calls, this.#hold];
  }

  /** Keeps the later writes of this turn behind a scan that has to wait, if they change its range. */
  addWaitingScan(call: Call): void {
    call.link = createLink("read");
    this.#scansOfTurn.add(call.link, footprintOf(call.operation));
  }

  endTurn(): void {
    if (!this.#scansOfTurn.isEmpty) this.#scansOfTurn = new KeyOrder();
  }

  /** Holds back the writes that are made from now on, until the returned function is called. */
  holdWrites(): () => void {
    const hold = createLink("barrier");
    this.#hold = hold;
    return () => {
      if (this.#hold === hold) this.#hold = null;
      closeLink(hold);
    };
  }

  /** Forgets the calls that have ended. Call it when the client is idle. */
  sweep(): void {
    if (!this.#keys.isEmpty) this.#keys.sweep();
    this.openWrites.sweep();
  }
}
