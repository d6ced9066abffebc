/**
 * Links each new call to the earlier calls that it must follow (link.ts), and lets the end of a
 * piece of work follow its writes. The window (call-window.ts) acts on the links.
 */
import { smallBatchBytes } from "../../protocol/stream/status.ts";
import type { Operation } from "../../store/operations/command.ts";
import {
  closeLink,
  createLink,
  isLargeAndRelevant,
  joinLinks,
  type Link,
  predecessorsOf,
} from "../link.ts";
import type { RequestCall } from "./call.ts";
import { payloadBytes } from "./cost.ts";
import { footprintOf, footprintOfUrgent, roleOf } from "./footprint.ts";
import { KeyOrder } from "./key-order.ts";
import { OpenWrites } from "./open-writes.ts";
import type { Ticket } from "./ticket.ts";

export class CallOrder {
  /** The application's writes, without the urgent requests of locks and workers. */
  readonly openWrites = new OpenWrites();
  /** True if a new call has nothing to follow. After `add`, only `sweep` finds that out again. */
  isEmpty = true;
  readonly #keys = new KeyOrder();
  /** The scans of this turn of the event loop that have had to wait. */
  #scansOfTurn = new KeyOrder();
  /** While this link is open, new writes follow it. */
  #hold: Link | null = null;

  /** Sets a call's role, size and link. A call that was sent alone is added after it has left. */
  add(ticket: Ticket): void {
    const { call } = ticket;
    ticket.role = roleOf(call);
    if (call.operation === null) return;
    this.isEmpty = false;
    ticket.bytes = payloadBytes(call.operation);
    if (ticket.role === "keyed-read" || ticket.role === "first-read") this.#addRead(ticket, call);
    else if (ticket.kind === "write") this.#addWrite(ticket, call);
  }

  #addRead(ticket: Ticket, { operation }: RequestCall): void {
    const footprint = footprintOf(operation);
    const link = createLink("read", ticket);
    const isKeyed = ticket.role === "keyed-read";
    link.after = isKeyed ? this.#keys.add(link, footprint) : this.#keys.writesTo(footprint.read);
    link.isLarge = link.after.some(isLargeAndRelevant);
    ticket.link = link;
  }

  #addWrite(ticket: Ticket, { operation, isUrgent }: RequestCall): void {
    const link = ticket.link ?? createLink("write");
    ticket.link = link;
    if (isUrgent === true) return this.#addUrgentWrite(link, operation);
    this.openWrites.add(ticket.serial, link);
    const hold = ticket.state === "new" ? this.#hold : null;
    if (ticket.role === "free") {
      if (hold !== null) link.after = [hold];
      return;
    }
    const footprint = footprintOf(operation);
    const after = this.#keys.add(link, footprint);
    if (!this.#scansOfTurn.isEmpty)
      for (const scans of this.#scansOfTurn.callsOn(footprint.written)) after.push(scans);
    if (hold !== null) after.push(hold);
    if (after.length > 0) link.after = after;
    link.isLarge = ticket.bytes > smallBatchBytes || after.some(isLargeAndRelevant);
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
    both.isLarge = passed.some(isLargeAndRelevant);
    predecessorsOf(both);
  }

  /** Returns what a write with this operation would have to follow if it were made now. */
  callsBefore(operation: Operation): readonly Link[] {
    const { written, read } = footprintOf(operation);
    const calls = [...this.#keys.callsOn(written), ...this.#keys.writesTo(read)];
    return this.#hold === null ? calls : [...calls, this.#hold];
  }

  /** Keeps the later writes of this turn behind a scan that has to wait, if they change its range. */
  addWaitingScan(ticket: Ticket, { operation }: RequestCall): void {
    ticket.link = createLink("read", ticket);
    this.#scansOfTurn.add(ticket.link, footprintOf(operation));
  }

  endTurn(): void {
    if (!this.#scansOfTurn.isEmpty) this.#scansOfTurn = new KeyOrder();
  }

  /** Holds back the writes that are made from now on, until the returned function is called. */
  holdWrites(): () => void {
    const hold = createLink("barrier");
    this.#hold = hold;
    this.isEmpty = false;
    return () => {
      if (this.#hold === hold) this.#hold = null;
      closeLink(hold);
    };
  }

  /** Forgets the calls that have ended. Call it when the client is idle. */
  sweep(): void {
    if (!this.#keys.isEmpty) this.#keys.sweep();
    if (!this.openWrites.isEmpty) this.openWrites.sweep();
    this.isEmpty = this.#keys.isEmpty && this.openWrites.isEmpty && this.#hold === null;
  }
}
