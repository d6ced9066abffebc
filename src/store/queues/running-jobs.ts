/**
 * Maps the IDs of running jobs to their keys. A running job's key starts with the end of its lease,
 * so it cannot be derived from the job's `id/ID` key.
 *
 * Only lookups use the index. A queue gets one with the first lookup and loses it with its last
 * running job, so other queues pay nothing. Which queues have an index differs between replicas.
 */
import { type ByteRange, ownString, viewOf } from "../../base/bytes.ts";
import { idOfRecord } from "../../operations/queues/job-record.ts";
import type { QueueKeys } from "../../operations/queues/queue-keys.ts";
import type { KeyTable } from "../keys/key-table.ts";

/** The maximum number of running jobs that one lookup adds to an index. */
const addedJobsMax = 2000;
/**
 * The memory limit for all indexes, which is enough for about 15,000 jobs. No quota counts this
 * memory. Beyond the limit, all indexes are dropped, and later lookups rebuild those that they need.
 */
const bytesMax = 4 << 20;
const entryOverheadBytes = 128;

const entryBytes = (id: string, key: string): number => entryOverheadBytes + id.length + key.length;

type Index = {
  readonly keysById: Map<string, string>;
  /** The key from which jobs have yet to be added, or null if the index is complete. */
  missingFrom: string | null;
};

export class RunningJobs {
  /** The estimated memory of all indexes. */
  bytes = 0;
  readonly #byQueue = new Map<string, Index>();

  /** Accounts for a running job's key that is added (`by` is 1) or removed (`by` is -1). */
  count(queue: string, key: string, value: ByteRange, by: 1 | -1): void {
    const index = this.#byQueue.get(queue);
    if (index === undefined) return;
    const id = idOfRecord(viewOf(value));
    if (id === undefined) return;
    if (by > 0) this.#add(index, id, key);
    // A transaction can write a job's new key before it deletes the old one.
    else if (index.keysById.get(id) === key) this.#remove(index, id);
    this.#trim(queue, index);
  }

  /**
   * Returns the current key of a running job, or null if the job is not running. Returns undefined
   * if the job is not among those that have been indexed so far.
   */
  find(table: KeyTable, keys: QueueKeys, id: string): string | null | undefined {
    const index = this.#byQueue.get(keys.name) ?? {
      keysById: new Map(),
      missingFrom: keys.anyRunning,
    };
    if (index.missingFrom !== null) {
      this.#byQueue.set(ownString(keys.name), index);
      index.missingFrom = this.#addFrom(index.missingFrom, { index, table, keys });
      this.#trim(keys.name, index);
    }
    return index.keysById.get(id) ?? (index.missingFrom === null ? null : undefined);
  }

  /** Adds the next running jobs, and returns the new value of `missingFrom`. */
  #addFrom(
    from: string,
    { index, table, keys }: { index: Index; table: KeyTable; keys: QueueKeys },
  ): string | null {
    let added = 0;
    for (const key of table.keysFrom(from)) {
      if (!key.startsWith(keys.anyRunning)) break;
      if (++added > addedJobsMax || this.bytes > bytesMax) return key;
      const isJob = key.startsWith(keys.running) || key.startsWith(keys.groupedRunning);
      const id = isJob ? idOfRecord(table.valueViewOf(key)!) : undefined;
      if (id !== undefined) this.#add(index, id, key);
    }
    return null;
  }

  #add(index: Index, id: string, key: string): void {
    this.#remove(index, id);
    index.keysById.set(ownString(id), ownString(key));
    this.bytes += entryBytes(id, key);
  }

  #remove({ keysById }: Index, id: string): void {
    const key = keysById.get(id);
    if (key === undefined) return;
    keysById.delete(id);
    this.bytes -= entryBytes(id, key);
  }

  #trim(queue: string, index: Index): void {
    if (index.keysById.size === 0) this.#byQueue.delete(queue);
    if (this.bytes <= bytesMax) return;
    this.#byQueue.clear();
    this.bytes = 0;
  }
}
