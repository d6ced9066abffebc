/**
 * The index of the jobs that have data or errors that the store may drop when it needs space. It is
 * derived from the keys and is not stored in snapshots.
 */

import type { Droppable } from "../../operations/queues/droppable-parts.ts";
import { digits } from "../../operations/queues/timed-steps.ts";
import { KeysByAge } from "../keys/keys-by-age.ts";
import { OrderedKeys } from "../keys/ordered-keys.ts";
import type { RangeSizes } from "../keys/range-sizes.ts";

const timeMax = 16 ** digits - 1;

export class DroppableJobs {
  /** The number of bytes that dropping these parts of all jobs would free. */
  bytes = 0;
  /**
   * The jobs that have lost a part since the store was loaded, and the bytes that this has
   * freed. These counters are not replicated.
   */
  readonly dropped = { jobs: 0, bytes: 0 };
  /**
   * The jobs' `id/ID` keys, which is the order in which feature level 5 drops their data. Null at
   * higher levels.
   */
  byKey: OrderedKeys | null = new OrderedKeys();
  /** The keys of all these jobs, ordered by `Droppable.since`. */
  readonly byAge = new KeysByAge();
  readonly #sizes: RangeSizes;

  constructor(sizes: RangeSizes) {
    this.#sizes = sizes;
  }

  /** Adds (`by` is 1) or removes (`by` is -1) a job. */
  count(key: string, { bytes, since }: Droppable, by: 1 | -1): void {
    const time = Math.min(since, timeMax);
    this.bytes += by * bytes;
    this.#sizes.addDroppable(key, by * bytes);
    if (by < 0) {
      this.byAge.remove(key, time);
      this.byKey?.remove(key);
    } else {
      this.byAge.add(key, time);
      this.byKey?.add(key);
    }
  }
}
