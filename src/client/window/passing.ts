/**
 * Decides which calls may pass others in the line. Any call may be racing a timer, so it must not
 * wait for a burst that it would pass without a window, as in the libraries up to 0.8.0. There,
 * reads and writes do not wait for each other in the client, a datagram passes the bytes on the
 * stream, and a write waits only while the session is full.
 *
 * The waiting writes are divided into three tiers by size (size.ts). Each tier keeps its order.
 *
 * | tier   | writes                   | is passed by                                           |
 * |--------|--------------------------|--------------------------------------------------------|
 * | light  | tiny ones, and places    |                                                        |
 * | medium | small ones; many steps   | light calls, above 1 MiB, unless the session is full   |
 * | heavy  | uploads                  | light and medium calls                                 |
 *
 * Within a host, datagrams are larger, so the first writes of each turn are light until they fill
 * one. A hurried small write is light behind calls with many steps. All writes pass reads
 * (waiting-reads.ts).
 *
 * A write joins a heavier tier if that tier may change the same key, so the writes to one key keep
 * their order. Jobs count as different keys.
 *
 * A hurried write (time-limits.ts) could time out in a heavier tier. If it fits in a datagram, it
 * therefore keeps only the order that it has without a window. It passes the writes to its keys that
 * exceed a datagram, and moves the other writes to those keys to its own tier.
 *
 * A read joins the light tier if it has to follow a write that would already be at the leader. All
 * other reads are served round-robin (waiting-calls.ts), even if a write to their key is waiting.
 */
import { assert, must } from "../../base/assert.ts";
import { storeLimits } from "../../store/operations/command.ts";
import type { Call } from "./call.ts";
import { noKeys, payloadBytes, type WrittenKeys } from "./footprint.ts";
import {
  allKeys,
  changesOf,
  findPredecessors,
  KeyCounts,
  type KeysAndPrefixes,
} from "./key-counts.ts";
import { OrderedCalls } from "./ordered-calls.ts";
import { promptBytesMax, type Size } from "./size.ts";
import { WaitingReads } from "./waiting-reads.ts";
import type { CallKind } from "./window-size.ts";

type TierName = "light" | "medium" | "heavy";

type Waiting = {
  readonly call: Call;
  readonly kind: CallKind;
  readonly size: Size;
  readonly fitsDatagram: boolean;
  readonly isLight: boolean;
  readonly isHurried: boolean;
  readonly serial: number;
  readonly writtenKeys: WrittenKeys;
};

export type PassingHost = {
  readonly orderedBytes: number;
  readonly isSessionFull: () => boolean;
};

/** While the session is full, a prefix is compared with at most this many waiting keys. */
const scannedKeysMax = 1024;

const isHurriedDatagram = ({ isHurried, fitsDatagram, call }: Waiting): boolean =>
  isHurried && fitsDatagram && call.operation !== null;

/** Returns the tier of a write that has no other writes to follow. */
function ownTierOf(write: Waiting): TierName {
  if (write.isLight) return "light";
  return write.size === "upload" && !isHurriedDatagram(write) ? "heavy" : "medium";
}

export class Passing<Ticket extends Waiting> {
  readonly #host: PassingHost;
  readonly #light = new OrderedCalls<Ticket>();
  readonly #medium = new OrderedCalls<Ticket, KeysAndPrefixes>();
  readonly #heavy = new OrderedCalls<Ticket, KeysAndPrefixes>();
  readonly #mediumKeys = new KeyCounts();
  readonly #heavyKeys = new KeyCounts();
  #lightWriteCount = 0;
  #mediumBytes = 0;
  /** The serial number of the last write to join the medium tier, except places and uploads. */
  #lastMediumSerial = -1;
  #lastSerial = -1;
  /**
   * The light calls up to this serial number go first. Writes have been moved to the end of the light
   * tier, and medium writes may have to follow those.
   */
  #lightFirstUntil = -1;
  readonly #hurried = new Map<Ticket, KeysAndPrefixes>();
  readonly #reads = new WaitingReads<Ticket>();

  constructor(host: PassingHost) {
    this.#host = host;
  }

  /** Returns the light or medium call that is next. */
  get next(): Ticket | null {
    const light = this.#light.first;
    const medium = this.#medium.first;
    if (light === null || medium === null) return light ?? medium;
    const isEarlier = light.serial < medium.serial || light.serial <= this.#lightFirstUntil;
    return this.#canPassMedium || isEarlier ? light : medium;
  }

  get firstHeavy(): Ticket | null {
    return this.#heavy.first;
  }

  /** Returns a waiting read that must be sent before the call, if there is one. */
  readBefore(ticket: Ticket): Ticket | null {
    return this.#reads.nextBefore(ticket);
  }

  get #canPassMedium(): boolean {
    return this.#mediumBytes > promptBytesMax && !this.#host.isSessionFull();
  }

  /** Returns whether a write may pass writes to its own keys that exceed a datagram. */
  ignoresLargeWrites(ticket: Ticket): boolean {
    return isHurriedDatagram(ticket) && !this.#host.isSessionFull();
  }

  /** Returns whether a new read of a range must follow the waiting light and medium writes. */
  mustScanFollow(): boolean {
    const hasWrites = this.#lightWriteCount > 0 || this.#medium.first !== null;
    return hasWrites && !this.#host.isSessionFull();
  }

  /** The same for a `get`. `callsAhead` counts the line up to the last write to its key. */
  mustGetFollow(key: string, callsAhead: number): boolean {
    if (callsAhead === 0) return false;
    const read = { keys: [key], prefixes: noKeys };
    if (this.#heavyKeys.overlaps(read)) return false;
    if (!this.#host.isSessionFull()) return true;
    return callsAhead <= storeLimits.sessionWindow && !this.#mediumKeys.overlaps(read);
  }

  addRead(ticket: Ticket, mustFollow: boolean): void {
    this.#lastSerial = ticket.serial;
    if (mustFollow) this.#light.add(ticket, null);
    else this.#reads.addRead(ticket, must(ticket.call.operation, "a place is not a read"));
  }

  /** `guardedFrom` is the serial number of the first call under the lock or job of a place. */
  addWrite(ticket: Ticket, guardedFrom: number): void {
    const changes = this.#changesOf(ticket);
    this.#reads.addWrite(ticket, changes);
    const tier = this.#tierOf(ticket, changes, guardedFrom);
    this.#join(tier, ticket, changes);
    this.#lastSerial = ticket.serial;
    if (isHurriedDatagram(ticket) && tier !== ownTierOf(ticket)) this.#hurried.set(ticket, changes);
  }

  remove(ticket: Ticket): void {
    this.#reads.remove(ticket);
    this.#hurried.delete(ticket);
    if (ticket.kind === "read") this.#light.remove(ticket);
    else this.#leaveTier(ticket);
  }

  endTurn(): void {
    this.#reads.endTurn();
  }

  /**
   * Moves the hurried writes that wait behind writes to their keys to their own tiers. Without a
   * window, they would wait while the session is full. That also limits the writes to look at.
   */
  moveHurried(): void {
    if (this.#hurried.size === 0 || this.#host.isSessionFull()) return;
    for (const [ticket, changes] of this.#hurried) {
      const tier = this.#canPassMedium ? ownTierOf(ticket) : "medium";
      const passed = [
        ...(tier === "light" ? this.#medium.entries() : []),
        ...this.#heavy.entries(),
      ];
      const small = passed.filter(([write]) => write.fitsDatagram && write.serial < ticket.serial);
      const moved = findPredecessors(small, changes);
      if (passed.some(([write]) => write === ticket)) moved.push([ticket, changes]);
      for (const [write, itsChanges] of moved) {
        this.#leaveTier(write);
        this.#join(tier, write, itsChanges);
      }
      if (tier === "light") this.#lightFirstUntil = this.#lastSerial;
    }
    this.#hurried.clear();
  }

  #join(tier: TierName, ticket: Ticket, changes: KeysAndPrefixes): void {
    if (tier === "light") {
      this.#light.add(ticket, null);
      this.#lightWriteCount += 1;
    } else if (tier === "medium") {
      this.#medium.add(ticket, changes);
      this.#countMedium(ticket, changes, 1);
      if (ticket.call.operation !== null && ticket.size !== "upload")
        this.#lastMediumSerial = Math.max(this.#lastMediumSerial, ticket.serial);
    } else {
      this.#heavy.add(ticket, changes);
      this.#heavyKeys.count(changes, 1);
    }
  }

  #leaveTier(ticket: Ticket): void {
    const wasLight = this.#light.remove(ticket) !== undefined;
    const medium = this.#medium.remove(ticket);
    if (wasLight) this.#lightWriteCount -= 1;
    else if (medium !== undefined) this.#countMedium(ticket, medium, -1);
    else this.#heavyKeys.count(must(this.#heavy.remove(ticket), "a write is in a tier"), -1);
    assert(this.#medium.first !== null || this.#mediumBytes === 0, "an empty tier has no bytes");
  }

  #changesOf({ call: { operation }, writtenKeys }: Ticket): KeysAndPrefixes {
    if (writtenKeys !== "unknown") return { keys: writtenKeys, prefixes: noKeys };
    const changes = changesOf(must(operation, "a place knows its keys"));
    const keyCount = this.#mediumKeys.size + this.#heavyKeys.size;
    if (changes.prefixes.length === 0 || keyCount <= scannedKeysMax) return changes;
    // A burst of prefix deletes would take quadratic time. This keeps all later writes in order.
    return this.#host.isSessionFull() ? allKeys : changes;
  }

  #tierOf(ticket: Ticket, changes: KeysAndPrefixes, guardedFrom: number): TierName {
    const ownTier = ownTierOf(ticket);
    if (ownTier === "heavy" || this.#heavyKeys.overlaps(changes)) return "heavy";
    if (ownTier === "medium" || this.#mediumKeys.overlaps(changes)) return "medium";
    // The end of a lock or job follows the medium writes that may have been made under it.
    const endsGuard = this.#medium.first !== null && guardedFrom <= this.#lastMediumSerial;
    return endsGuard ? "medium" : "light";
  }

  #countMedium({ call: { operation } }: Ticket, changes: KeysAndPrefixes, by: 1 | -1): void {
    this.#mediumKeys.count(changes, by);
    const bytes = operation === null ? 0 : payloadBytes(operation);
    if (bytes > this.#host.orderedBytes) this.#mediumBytes += by * bytes;
  }
}
