/**
 * The index of the completed jobs whose data the store may drop when it needs space. It is derived
 * from the keys and is not stored in snapshots.
 */
import { OrderedKeys } from "../keys/ordered-keys.ts";
import type { RangeSizes } from "../keys/range-sizes.ts";
import { accessLimits } from "../operations/access-commands.ts";
import { finishedAtOf, type RecordFields } from "../operations/queues/job-record.ts";
import { digits, formatDue } from "../operations/queues/timed-steps.ts";
import { covers, type Intervals, keyInterval } from "../operations/rights.ts";

const finishedAtMax = 16 ** digits - 1;

export class DroppableJobs {
  /** The number of bytes that dropping the data of all these jobs would free. */
  bytes = 0;
  /**
   * The jobs whose data has been dropped since the store was loaded, and the bytes that this has
   * freed. These counters are not replicated.
   */
  readonly dropped = { jobs: 0, bytes: 0 };
  /**
   * The jobs' `id/ID` keys, which is the order in which feature level 5 drops their data. Null at
   * higher levels.
   */
  byKey: OrderedKeys | null = new OrderedKeys();
  /** One entry for each job, made of its finish time and its `id/ID` key. */
  readonly #byAge = new OrderedKeys();
  /**
   * For the key ranges of a named key, an entry of `#byAge` before which no job is in these ranges.
   * Without this cache, every search for the named key's oldest job would pass the older jobs of
   * all other applications again.
   */
  readonly #cursors = new Map<Intervals, string>();
  #highestCursor = "";
  readonly #sizes: RangeSizes;

  constructor(sizes: RangeSizes) {
    this.#sizes = sizes;
  }

  /** Adds (`by` is 1) or removes (`by` is -1) a job, of which `bytes` bytes can be dropped. */
  count(
    { key, record, bytes }: Readonly<{ key: string; record: RecordFields; bytes: number }>,
    by: 1 | -1,
  ): void {
    // A job without a finish time was completed by an older release, so it counts as the oldest.
    const entry = formatDue(Math.min(finishedAtOf(record) ?? 0, finishedAtMax)) + key;
    this.bytes += by * bytes;
    this.#sizes.addDroppable(key, by * bytes);
    if (by < 0) {
      this.#byAge.remove(entry);
      this.byKey?.remove(key);
      return;
    }
    this.#byAge.add(entry);
    this.byKey?.add(key);
    if (entry >= this.#highestCursor) return;
    this.#highestCursor = entry;
    for (const [intervals, cursor] of this.#cursors)
      if (cursor > entry) this.#cursors.set(intervals, entry);
  }

  /** Yields the jobs' `id/ID` keys, starting with the job that finished first. */
  *oldest(): Generator<string, undefined> {
    for (const entry of this.#byAge.keysFrom("")) yield entry.slice(digits);
  }

  /** Like `oldest`, but yields only the keys in `intervals`. */
  *oldestIn(intervals: Intervals): Generator<string, undefined> {
    let isFirst = true;
    for (const entry of this.#byAge.keysFrom(this.#cursors.get(intervals) ?? "")) {
      const key = entry.slice(digits);
      if (!covers(intervals, keyInterval(key))) continue;
      if (isFirst) this.#setCursor(intervals, entry);
      isFirst = false;
      yield key;
    }
  }

  #setCursor(intervals: Intervals, entry: string): void {
    // The cursors of revoked and changed named keys are removed only here.
    if (this.#cursors.size > accessLimits.principalsMax) this.#cursors.clear();
    this.#cursors.set(intervals, entry);
    if (entry > this.#highestCursor) this.#highestCursor = entry;
  }
}
