/** One subscription of a client, on the server: the revisions that it is to receive, and those that it has acknowledged. */

import type { Address } from "../../base/address.ts";
import {
  addMs,
  type Millis,
  maxRevision,
  nextRevision,
  noDeadline,
  type Revision,
} from "../../base/ids.ts";
import type { Caller } from "../../machine/access.ts";
import type { KeyFilter } from "../operations/key-filter.ts";
import type { WatchRequest } from "../operations/watch-messages.ts";
import { watcherLimits } from "../operations/watch-messages.ts";
import type { PackedFilters } from "./packed-filters.ts";

/** An unacknowledged batch. */
type InflightBatch = {
  readonly lastRevision: Revision;
  readonly bytes: number;
  /** See `Route.wholeBytesMax`. */
  readonly isSplit: boolean;
  readonly sentAt: Millis;
  dueAt: Millis;
  isInTransfer: boolean;
};

/**
 * The queue holds only the numbers of the revisions that have changes for this watcher. The changes are read from the
 * store each time that they are sent.
 *
 *     firstUnacked   nextToSend     nextToScan           current
 *     | in flight    | queued       | not scanned yet    |
 */
export class Watcher {
  readonly address: Address;
  readonly caller: Caller;
  readonly id: number;
  readonly prefix: string;
  /** A part of the keys with the prefix, if the client has named one. */
  filters: readonly KeyFilter[] | PackedFilters = [];
  /** A scan offers it this revision and later ones. While the watcher is current, the position of that scan counts, if it is higher. */
  nextToScan: Revision;
  /** Whether the watcher waits for a batch, even one without events. */
  isResponseDue = true;
  /** While the first unsent revision is sent in parts: where the next one begins. */
  part: { readonly revision: Revision; readonly position: number } | null = null;
  #queue: Revision[] = [];
  /** Revisions at the beginning of the queue that are in flight. */
  #sentCount = 0;
  #firstUnacked: Revision;
  #receiveWindow: number;
  #inflight: InflightBatch[] = [];
  #inflightBytes = 0;
  #resendMs: number = watcherLimits.resendMsMin;
  #lastRequestAt: Millis;

  constructor(address: Address, caller: Caller, request: WatchRequest, now: Millis) {
    this.address = address;
    this.caller = caller;
    this.id = request.id;
    this.prefix = request.prefix;
    this.#firstUnacked = request.next;
    this.nextToScan = request.next;
    this.#receiveWindow = request.receiveWindow;
    this.#lastRequestAt = now;
  }

  get queueLength(): number {
    return this.#queue.length;
  }

  get firstQueued(): Revision | undefined {
    return this.#queue[0];
  }

  /** The queued revision that follows the sent ones at this distance. */
  unsent(at: number): Revision | undefined {
    return this.#queue[this.#sentCount + at];
  }

  /** First revision of the next batch. A batch without events is not acknowledged, so the next one covers its revisions again. */
  get nextToSend(): Revision {
    const last = this.#inflight.at(-1);
    return last === undefined ? this.#firstUnacked : nextRevision(last.lastRevision);
  }

  /** Returns false if the queue is full. Then a later scan must offer this revision again. */
  offer(revision: Revision): boolean {
    const hasRoom = this.#queue.length < watcherLimits.queueMax;
    if (hasRoom) this.#queue.push(revision);
    this.nextToScan = hasRoom ? nextRevision(revision) : revision;
    return hasRoom;
  }

  /** The watcher has received everything before `next`, from this server or another one. */
  onRequest({ next, receiveWindow }: WatchRequest, now: Millis): void {
    this.#lastRequestAt = now;
    if (next < this.#firstUnacked) return;
    this.#receiveWindow = receiveWindow;
    this.#firstUnacked = next;
    this.nextToScan = maxRevision(this.nextToScan, next);
    let count = 0;
    while (count < this.#queue.length && this.#queue[count]! < next) count += 1;
    this.#queue.splice(0, count);
    this.#sentCount = Math.max(0, this.#sentCount - count);
    while (this.#inflight.length > 0 && this.#inflight[0]!.lastRevision < next)
      this.#inflightBytes -= this.#inflight.shift()!.bytes;
    // A request that acknowledges no events asks for the progress.
    if (count === 0) this.isResponseDue = true;
    else this.#resendMs = watcherLimits.resendMsMin;
  }

  isExpired(now: Millis): boolean {
    return now >= addMs(this.#lastRequestAt, watcherLimits.expiryMs);
  }

  get resendAt(): Millis {
    return this.#inflight[0]?.dueAt ?? noDeadline;
  }

  /**
   * If the oldest batch has timed out, all batches count as lost, and this returns true. A stream repairs losses itself,
   * so no batch times out while one is being delivered. `pendingSince`: see `Route`.
   */
  resendOverdue(now: Millis, pendingSince: () => Millis): boolean {
    const oldest = this.#inflight[0];
    if (oldest === undefined || now < oldest.dueAt) return false;
    // After the batch has arrived, the client gets a whole timeout for its acknowledgement.
    const wasInTransfer = oldest.isInTransfer;
    oldest.isInTransfer = pendingSince() <= this.#inflight.at(-1)!.sentAt;
    if (oldest.isInTransfer || wasInTransfer) {
      for (const batch of this.#inflight) batch.dueAt = addMs(now, this.#resendMs);
      return false;
    }
    this.#inflight = [];
    this.#inflightBytes = 0;
    this.#sentCount = 0;
    this.#resendMs = Math.min(2 * this.#resendMs, watcherLimits.resendMsMax);
    return true;
  }

  /** Number of event bytes that may be sent now. One batch may exceed it if nothing else is in flight. */
  sendWindowBytes(): number {
    if (this.#inflight.length >= watcherLimits.windowBatchesMax) return 0;
    // A datagram would overtake the chunks, and the client would see a gap.
    if (this.#inflight.at(-1)?.isSplit === true) return 0;
    return Math.min(watcherLimits.windowBytesMax, this.#receiveWindow) - this.#inflightBytes;
  }

  get isWindowEmpty(): boolean {
    return this.#inflight.length === 0;
  }

  /** A batch up to `lastRevision` was sent, with `count` revisions of the queue. */
  onSent(
    batch: Pick<InflightBatch, "lastRevision" | "bytes" | "isSplit">,
    count: number,
    now: Millis,
  ): void {
    this.isResponseDue = false;
    if (count === 0) return;
    const resendMs = batch.isSplit ? watcherLimits.chunkedResendMs : this.#resendMs;
    this.#inflight.push({
      ...batch,
      sentAt: now,
      isInTransfer: false,
      dueAt: addMs(now, resendMs),
    });
    this.#inflightBytes += batch.bytes;
    this.#sentCount += count;
  }
}
