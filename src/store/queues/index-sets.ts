/**
 * The sorted sets of the job indexes (job-index.ts). All queues share the same sets, because a set
 * takes about 400 bytes even if it has only one entry. Each entry starts with the `SCOPE` of its
 * queue's index.
 */
import { toBinaryString } from "../../base/bytes.ts";
import { writeU48 } from "../../base/little-endian.ts";
import { OrderedKeys } from "../keys/ordered-keys.ts";

const scopeLength = 6;

export class IndexSets {
  /** All lanes as `SCOPE GROUP~RANK`. `listedLanes` holds them in `formatListedLane` form. */
  readonly lanes = new OrderedKeys();
  readonly listedLanes = new OrderedKeys();
  /**
   * The number of waiting and delayed jobs in each lane that has more than one, by the lane's entry
   * in `lanes`.
   */
  readonly laneJobs = new Map<string, number>();
  /** One `SCOPE GROUP~RANK-STAMP` entry for each key under `later/`. */
  readonly later = new OrderedKeys();
  /**
   * Each lane with jobs under `later/` is in exactly one of these two sets. If the lane's first job
   * under `later/` is due, `dueLanes` contains `SCOPE GROUP~RANK`. Otherwise, `timers` contains
   * `SCOPE STAMP GROUP~RANK`, with the stamp of that job.
   */
  readonly dueLanes = new OrderedKeys();
  readonly timers = new OrderedKeys();
  /** One `SCOPE GROUP~TIME-ID` entry for each failed job that has a group. */
  readonly failed = new OrderedKeys();
  /**
   * The groups that can start a job, in the order in which they will be served. After the `SCOPE`,
   * each entry has the next job's `RANK`, the round-robin position `TURN`, and the `GROUP` name.
   */
  readonly open = new OrderedKeys();
  /** The sum of the charges (index-charges.ts) for all job indexes. */
  chargedBytes = 0;
  #scopes = 0;
  readonly #scopeBytes = new Uint8Array(scopeLength);

  /**
   * Returns a scope that no other index has had. Scopes differ between replicas, but they do not
   * affect the order of one queue's entries.
   */
  createScope(): string {
    writeU48(this.#scopeBytes, 0, this.#scopes++);
    return toBinaryString(this.#scopeBytes);
  }
}
