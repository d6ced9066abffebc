/**
 * Finds the failed jobs of a coalescing key (coalesce.ts). At feature level 10 and above, "take"
 * deletes them when it claims the key's successor, so that a retry cannot run outdated data after
 * newer data. A successor starts after all other jobs of its key, so no older job can fail later.
 */
import { type ByteRange, viewOf } from "../../base/bytes.ts";
import {
  groupOf,
  RecordFields,
  randomIdPattern,
  readPlacement,
} from "../../operations/queues/job-record.ts";
import { queuePrefixOf } from "../../operations/queues/names-in-keys.ts";
import { queueKeysOf } from "../../operations/queues/queue-keys.ts";
import { groupBytesMax } from "../../operations/queues/timed-steps.ts";
import { OrderedKeys } from "../keys/ordered-keys.ts";

/**
 * The number of failed jobs that one "take" step deletes. A key has at most one failed job, unless
 * its jobs failed at a lower feature level.
 */
export const deletedRunsMax = 1000;

const entryPrefix = (queue: string, group: string): string => `${queuePrefixOf(queue)}${group}~`;

/** The index is derived from the keys, and is not stored in snapshots. */
export class FailedRuns {
  /**
   * One `queue/NAME/:GROUP~ID` entry for each job. An entry is a fraction of what its job counts
   * toward the quota. It has no charge of its own, because a store that fits at a lower level must
   * still fit.
   */
  readonly #entries = new OrderedKeys();

  /** Accounts for a key under `failed/` that is added (`by` is 1) or removed (`by` is -1). */
  count(queue: string, key: string, value: ByteRange, by: 1 | -1): void {
    const id = key.slice(queueKeysOf(queue).failed.length);
    // The runs of a schedule have the same kind of group, but never a random ID.
    if (!randomIdPattern.test(id)) return;
    const record = new RecordFields(viewOf(value));
    if (record.text("overlap") === undefined) return;
    const group = groupOf(readPlacement(record))!;
    if (group.length > groupBytesMax) return;
    this.#entries[by > 0 ? "add" : "remove"](entryPrefix(queue, group) + id);
  }

  /** Yields the IDs of a group's failed jobs. */
  *idsOf(queue: string, group: string): Generator<string, undefined> {
    const prefix = entryPrefix(queue, group);
    for (const entry of this.#entries.keysFrom(prefix)) {
      if (!entry.startsWith(prefix)) return;
      yield entry.slice(prefix.length);
    }
  }
}
