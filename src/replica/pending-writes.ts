/** Writes of clients that wait for their log entries. */

import type { Address } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import type { LogIndex, Millis, Term } from "../base/ids.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import type { Caller } from "../machine/access.ts";
import type { SessionId } from "../machine/sessions.ts";
import type { WriteId } from "../machine/state-machine.ts";

export const requestLimits = {
  /** Maximum number of pending writes, and of the bytes of their commands. Further writes are answered with "busy". */
  writesMax: 16_384,
  writeBytesMax: 64 << 20,
  /** Maximum number of reads that wait for a read index. Further reads are answered with "busy". */
  readsMax: 65_536,
  /**
   * Maximum number of key and value bytes in the replies to the reads of one turn. Further reads are answered with
   * "busy".
   */
  readBytesMax: 1 << 20,
} as const;

/** Where to send the response: the client's address and the id of the attempt. */
export type RequestOrigin = { readonly from: Address; readonly id: number };

/** A write that waits for the entry at `index`, proposed in `term`. */
export type PendingWrite = WriteId & {
  origin: RequestOrigin;
  readonly index: LogIndex;
  readonly term: Term;
  /** The decoded command, kept so that it is not decoded again; null if the state machine has kept none. */
  readonly command: unknown;
  /** Size of the command, with its decoded form. */
  readonly bytes: number;
  /** A read that is answered when the entry is applied (`StateMachine.followsCommand`). */
  read: PendingRead | null;
};

/** `withAge`: the response reports the age (staleness) of the store. */
export type PendingRead = {
  readonly origin: RequestOrigin;
  readonly caller: Caller;
  readonly operation: unknown;
  readonly withAge: boolean;
  /** The cluster time at which it was confirmed, if it has waited for an expiry since. */
  readonly heldAt?: Millis;
};

export class PendingWrites {
  /** By log index. */
  readonly #writes = new SequentialMap<PendingWrite>();
  #writeCount = 0;
  /** Log index of each pending write, by session and sequence number. */
  readonly #writeIndexes = new Map<SessionId, Map<number, LogIndex>>();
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

  /** A preferred write, such as a renewal, has some room of its own. */
  hasRoomForWrite(isPreferred = false): boolean {
    const bytesMax = isPreferred ? 2 * this.#writeBytesMax : this.#writeBytesMax;
    return this.#writeCount < requestLimits.writesMax && this.#writeBytes < bytesMax;
  }

  /**
   * If the same request is already pending in the current term, redirects its response to `origin` and returns
   * true. The retry is not proposed again.
   */
  attachRetry(origin: RequestOrigin, { session, sequence }: WriteId, term: Term): boolean {
    if (session === null) return false;
    const index = this.#writeIndexes.get(session)?.get(sequence);
    const write = index === undefined ? null : this.#writes.get(index);
    if (write === null || write.term !== term) return false;
    const isSame = write.session === session && write.sequence === sequence;
    assert(isSame, "writeIndexes refers to the pending write");
    // Only `apply` can tell whether the holder of another key may have the reply.
    if (write.origin.from.holder !== origin.from.holder) return false;
    write.origin = origin;
    return true;
  }

  /**
   * If an older write still waits at this index, its entry was truncated. That write is dropped without a response,
   * because another server may still commit that entry. Its client retries after a timeout.
   */
  addWrite(write: PendingWrite): void {
    const { index } = write;
    this.removeWrite(index);
    this.#writes.add(index, write);
    this.#writeCount += 1;
    this.#writeBytes += write.bytes;
    if (write.session === null) return;
    const indexes = this.#writeIndexes.get(write.session);
    if (indexes === undefined)
      this.#writeIndexes.set(write.session, new Map([[write.sequence, index]]));
    else indexes.set(write.sequence, index);
  }

  /**
   * Removes the write that waits at this index. Truncating an entry does not remove its write, because another server may
   * still hold the entry, become leader and commit it (paper Fig. 8). The write has failed only if an entry of another
   * term is applied at its index.
   */
  removeWrite(index: LogIndex): PendingWrite | null {
    const write = this.#writes.remove(index);
    if (write !== null) this.#onWriteRemoved(write);
    return write;
  }

  /**
   * A snapshot up to `upTo` was installed. It is unknown whether the snapshot contains the writes that wait up to
   * there, so they get no response. Clients retry them with the same request id.
   */
  dropWrites(upTo: LogIndex): void {
    for (const { index } of this.#writes) if (index <= upTo) this.removeWrite(index);
  }

  #onWriteRemoved(write: PendingWrite): void {
    this.#writeCount -= 1;
    this.#writeBytes -= write.bytes;
    if (write.session === null) return;
    const indexes = this.#writeIndexes.get(write.session);
    if (indexes?.get(write.sequence) !== write.index) return;
    indexes.delete(write.sequence);
    if (indexes.size === 0) this.#writeIndexes.delete(write.session);
  }
}
