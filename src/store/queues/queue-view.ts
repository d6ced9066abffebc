/** The store inside a transaction, with what the steps of queues need. */
import type { KeyTable } from "../keys/key-table.ts";
import type { WritableView } from "../schedule.ts";
import type { QueueTable } from "./queue-table.ts";

export type QueueView = WritableView & {
  /** The keys and the queues as they were before the transaction. */
  readonly committed: KeyTable;
  readonly queues: QueueTable;
  /** What the quota had left before the transaction; negative if the reserve is in use. */
  readonly roomBytes: number;
  /**
   * The keys for which `affectsPlaces` holds that were written or deleted. A key can occur several
   * times. The index of level 4 removes the keys that it has handled.
   */
  readonly jobKeys: string[];
  /** The number of keys with the prefix, found without visiting them. */
  countBelow(prefix: string): number;
  /** The same before the transaction. */
  countCommitted(prefix: string): number;
  /** A take with groups and a sweep are bounded by their pages, which can exceed the limits of a request. */
  allowIndexWork(): void;
  /** Calls the function after the writes are applied, and never if the transaction is refused. */
  afterCommit(call: () => void): void;
};
