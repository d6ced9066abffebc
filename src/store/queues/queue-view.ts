/** A transaction's view of the store, extended with the operations that queue steps need. */
import type { KeyTable } from "../keys/key-table.ts";
import type { WritableView } from "../schedule.ts";
import type { QueueTable } from "./queue-table.ts";

export type QueueView = WritableView & {
  /** The keys as they were before the transaction. `queues` also reflects that state. */
  readonly committed: KeyTable;
  readonly queues: QueueTable;
  /** Bytes of quota that were free before the transaction. Negative if the reserve is in use. */
  readonly roomBytes: number;
  /**
   * The written or deleted keys for which `affectsSlots` is true, possibly with duplicates. The
   * level 4 index removes keys from this list as it processes them.
   */
  readonly jobKeys: string[];
  /** Returns the number of keys with the prefix, without scanning them. */
  countBelow(prefix: string): number;
  /** Like `countBelow`, but counts the keys as they were before the transaction. */
  countCommitted(prefix: string): number;
  /**
   * Lets the transaction exceed the normal request limits. "sweep" steps and "take" steps with
   * groups need this. Their own page sizes limit them instead.
   */
  allowIndexWork(): void;
  /**
   * Registers a function to call after the writes have been applied. It is not called if the
   * transaction is rejected.
   */
  afterCommit(call: () => void): void;
};
