/**
 * The structures of the job indexes (job-index.ts). All queues share the same sorted sets, because
 * a set takes about 400 bytes even if it has only one entry. Each entry starts with the `SCOPE` of
 * its queue's index, or with the `ID` of its group. Ranks and stamps are packed (packed-hex.ts).
 */
import { toBinaryString } from "../../base/bytes.ts";
import { writeU48 } from "../../base/little-endian.ts";
import { IndexLedger } from "../../operations/sizes/index-charges.ts";
import { OrderedKeys } from "../keys/ordered-keys.ts";
import { GroupTable, scopeLength } from "./group-table.ts";

export class IndexSets {
  readonly groups = new GroupTable();
  /**
   * The lanes of the groups that have several, as `ID RANK JOBS`, where `JOBS` is the number of
   * waiting and delayed jobs. A group with a single lane records it itself (`Group.onlyRank`).
   */
  readonly lanes = new OrderedKeys();
  /** All lanes in the order of `list`, as `SCOPE RANK GROUP~`, or `SCOPE RANK` without a group. */
  readonly listedLanes = new OrderedKeys();
  /** One `ID RANK STAMP` entry for each key under `later/`. */
  readonly later = new OrderedKeys();
  /**
   * Each lane with jobs under `later/` is in exactly one of these two sets. If the lane's first job
   * under `later/` is due, `dueLanes` contains `ID RANK`. Otherwise, `timers` contains
   * `SCOPE STAMP GROUP~RANK`, with the stamp of that job. A successor counts as its lane's last job.
   */
  readonly dueLanes = new OrderedKeys();
  readonly timers = new OrderedKeys();
  /**
   * For each successor (coalesce.ts), its group's `ID` and its position, as in `Group.next`. The
   * charges for the long name of such a group cover this entry.
   */
  readonly successors = new OrderedKeys();
  /** The rule of this name at the store's feature level (queue-rules.ts). */
  knowsSuccessors = false;
  /** For each failed job that has a group, the group's `ID` followed by the job's `TIME-ID`. */
  readonly failed = new OrderedKeys();
  /**
   * The groups that can start a job, in the order in which they will be served. After the `SCOPE`,
   * each entry has the next job's `RANK`, the round-robin position `TURN`, and the `GROUP` name.
   */
  readonly open = new OrderedKeys();
  /** The charges (index-charges.ts) for all of the queues' metadata. */
  readonly ledger = new IndexLedger();
  #scopes = 0;
  readonly #scopeBytes = new Uint8Array(scopeLength);

  /**
   * Returns a scope or ID that no other index or group has had. They differ between replicas, but
   * they do not affect the order of one queue's or one group's entries.
   */
  createScope(): string {
    writeU48(this.#scopeBytes, 0, this.#scopes++);
    // In big-endian order, a new scope sorts last, which is the cheapest place to add entries.
    return toBinaryString(this.#scopeBytes.reverse());
  }
}
