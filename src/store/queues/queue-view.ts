/** A transaction's view of the store, extended with the operations that queue steps need. */
import type { KeyTable } from "../keys/key-table.ts";
import type { WritableView } from "../schedule.ts";
import type { QueueTable } from "./queue-table.ts";

export type QueueView = WritableView & {
  /**
   * `committed` is the key table and `queues` is the queue metadata, both as they were before the
   * transaction.
   */
  readonly committed: KeyTable;
  readonly queues: QueueTable;
  /**
   * Set if the writes will be discarded. A step must then leave the queue's index as it is, and
   * clear `isExact` if that can change its reply.
   */
  readonly preview: { isExact: boolean } | null;
  /** Bytes of quota that were free before the transaction. Negative if the reserve is in use. */
  readonly roomBytes: number;
  /**
   * The written or deleted keys that can occupy or free a concurrency slot (see `affectsSlots`),
   * possibly with duplicates. At feature level 4, the group index removes keys from this array as
   * it processes them.
   */
  readonly jobKeys: string[];
  /** Returns the number of keys with the prefix, without scanning them. */
  countBelow(prefix: string): number;
  /** Like `countBelow`, but counts the keys as they were before the transaction. */
  countCommitted(prefix: string): number;
  /**
   * Exempts the transaction from the normal request limits. Called by "sweep" steps, and by "take"
   * steps that involve groups. These steps have their own page sizes, which already limit how much
   * work they do.
   */
  allowIndexWork(): void;
  /**
   * Registers a function to call after the writes have been applied. It is not called if the
   * transaction is rejected.
   */
  afterCommit(call: () => void): void;
};
