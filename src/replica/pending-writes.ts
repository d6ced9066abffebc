/** Tracks client writes that are waiting for their log entries to be applied. */

import type { Address } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import type { LogIndex, Millis, Term } from "../base/ids.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import type { Caller } from "../machine/access.ts";
import type { SessionId } from "../machine/sessions.ts";
import type { WriteId } from "../machine/state-machine.ts";

export const requestLimits = {
  /**
   * Maximum number of pending writes. `writeBytesMax` limits their total size. Writes beyond either
   * limit get a "busy" response.
   */
  writesMax: 16_384,
  writeBytesMax: 64 << 20,
  /** Maximum number of reads waiting for a read index. Additional reads get a "busy" response. */
  readsMax: 65_536,
  /**
   * Maximum total size of the keys and values that the replica returns to readers in one turn (one
   * batch of inputs). Further reads get a "busy" response.
   */
  readBytesMax: 1 << 20,
} as const;

/** Identifies where to send a response: the client's address and the ID of its attempt. */
export type RequestOrigin = { readonly from: Address; readonly id: number };

/**
 * A client write that was proposed in `term` and is waiting for the entry at `index` to be applied.
 */
export type PendingWrite = WriteId & {
  origin: RequestOrigin;
  readonly index: LogIndex;
  readonly term: Term;
  /**
   * The decoded command, cached to avoid decoding it again. Null if the state machine did not
   * provide one.
   */
  readonly command: unknown;
  /** Estimated memory used by the command, including its decoded form. */
  readonly bytes: number;
  /**
   * A read to answer as soon as this write has been applied (see `StateMachine.followsCommand`).
   */
  read: PendingRead | null;
};

/**
 * A client read that has not been answered yet. If `withAge` is true, the response reports how
 * stale the store may be.
 */
export type PendingRead = {
  readonly origin: RequestOrigin;
  readonly caller: Caller;
  readonly operation: unknown;
  readonly withAge: boolean;
  /**
   * The cluster time at which the read was confirmed. Set only if the read is waiting for expired
   * state to be removed.
   */
  readonly heldAt?: Millis;
};

export class PendingWrites {
  /** Pending writes by log index. */
  readonly #writes = new SequentialMap<PendingWrite>();
  #writeCount = 0;
  /**
   * The pending writes of each session, by sequence number. Most sessions have only one pending
   * write. That write is stored directly, which avoids allocating a `Map` for every write.
   */
  readonly #bySession = new Map<SessionId, PendingWrite | Map<number, PendingWrite>>();
  #writeBytes = 0;
  readonly #writeBytesMax: number;

  constructor(writeBytesMax: number = requestLimits.writeBytesMax) {
    this.#writeBytesMax = writeBytesMax;
  }

  get count(): number {
    return this.#writeCount;
  }

  writeAt(index: LogIndex): PendingWrite | null {
    return this.#writes.get(index);
  }

  /**
   * Returns true if there is room for another pending write. Preferred writes, such as lease
   * renewals, get twice the byte limit, so that other writes cannot crowd them out.
   */
  hasCapacityForWrite(isPreferred = false): boolean {
    const bytesMax = isPreferred ? 2 * this.#writeBytesMax : this.#writeBytesMax;
    return this.#writeCount < requestLimits.writesMax && this.#writeBytes < bytesMax;
  }

  /**
   * Deduplicates a retried write. Returns true if the same request is already pending in the
   * current term. In that case, the pending write's response is redirected to `origin`, and the
   * caller must not propose the retry.
   */
  attachRetry(origin: RequestOrigin, { session, sequence }: WriteId, term: Term): boolean {
    if (session === null) return false;
    const known = this.#bySession.get(session);
    const write = known instanceof Map ? known.get(sequence) : known;
    if (write?.sequence !== sequence || write.term !== term) return false;
    assert(this.#writes.get(write.index) === write, "bySession contains only pending writes");
    // A retry that uses a different access key than the pending write must go through the log. Only
    // `apply` can decide whether the retry's sender may see the reply.
    if (write.origin.from.holder !== origin.from.holder) return false;
    write.origin = origin;
    return true;
  }

  /**
   * Adds a pending write.
   *
   * An older write may still be waiting at the same index if its entry was truncated from this
   * server's log. Its outcome is unknown, since another server could still commit that entry. It is
   * dropped without a response, and its client retries after a timeout.
   */
  addWrite(write: PendingWrite): void {
    const { index } = write;
    this.removeWrite(index);
    this.#writes.add(index, write);
    this.#writeCount += 1;
    this.#writeBytes += write.bytes;
    if (write.session === null) return;
    const known = this.#bySession.get(write.session);
    if (known === undefined) this.#bySession.set(write.session, write);
    else if (known instanceof Map) known.set(write.sequence, write);
    else
      this.#bySession.set(write.session, new Map([known, write].map((one) => [one.sequence, one])));
  }

  /**
   * Removes and returns the write that is waiting at `index`.
   *
   * Truncating an entry does not remove its pending write. Another server may still have the entry
   * and could commit it after becoming leader (paper Fig. 8). A write is known to have failed only
   * when an entry from a different term is applied at the write's index.
   */
  removeWrite(index: LogIndex): PendingWrite | null {
    const write = this.#writes.remove(index);
    if (write !== null) this.#onWriteRemoved(write);
    return write;
  }

  /**
   * Drops the pending writes up to index `upTo` after a snapshot has been installed. This server
   * cannot tell whether the snapshot includes those writes, so it sends no responses. Each client
   * then retries its write with the same request ID.
   */
  dropWrites(upTo: LogIndex): void {
    for (const { index } of this.#writes) if (index <= upTo) this.removeWrite(index);
  }

  #onWriteRemoved(write: PendingWrite): void {
    this.#writeCount -= 1;
    this.#writeBytes -= write.bytes;
    if (write.session === null) return;
    const known = this.#bySession.get(write.session);
    if (known instanceof Map && known.get(write.sequence) === write) known.delete(write.sequence);
    const isEmpty = known instanceof Map ? known.size === 0 : known === write;
    if (isEmpty) this.#bySession.delete(write.session);
  }
}
