/**
 * The index of the completed jobs whose data the store may drop when it needs space. It is derived
 * from the keys and is not stored in snapshots.
 */

import { finishedAtOf, type RecordFields } from "../../operations/queues/job-record.ts";
import { digits } from "../../operations/queues/timed-steps.ts";
import { KeysByAge } from "../keys/keys-by-age.ts";
import { OrderedKeys } from "../keys/ordered-keys.ts";
import type { RangeSizes } from "../keys/range-sizes.ts";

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
  /** The same keys, ordered by the jobs' finish times. */
  readonly byAge = new KeysByAge();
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
    const finishedAt = Math.min(finishedAtOf(record) ?? 0, finishedAtMax);
    this.bytes += by * bytes;
    this.#sizes.addDroppable(key, by * bytes);
    if (by < 0) {
      this.byAge.remove(key, finishedAt);
      this.byKey?.remove(key);
    } else {
      this.byAge.add(key, finishedAt);
      this.byKey?.add(key);
    }
  }
}
