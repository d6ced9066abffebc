/**
 * Holds the reads that are ready to be answered until a turn has time for them.
 *
 * A read has no request ID, so a retry looks like a new read. A client's identical large reads
 * therefore share one query. Otherwise, the retries of waiting reads would multiply their work.
 */
import type { Millis } from "../../base/ids.ts";
import { FairQueue } from "./fair-queue.ts";
import { requestLimits, workLimits } from "./limits.ts";
import type { PendingRead, Requester } from "./requests.ts";
import type { TurnBudget } from "./turn-budget.ts";

/** Reads that one query answers. */
export type ReadGroup = {
  readonly reads: [PendingRead, ...PendingRead[]];
  readonly workUs: number;
  /** Identifies the query of a large read. Null for a small read. */
  readonly key: string | null;
  /**
   * The size of the replies that the client may still get. The reads that wait together share this
   * allowance, because their replies would pile up in memory if the link is slower than the server.
   */
  readonly allowance: { bytes: number };
};

export class ReadQueue {
  readonly #queue = new FairQueue<ReadGroup>();
  readonly #byKey = new Map<string, ReadGroup>();

  get isEmpty(): boolean {
    return this.#queue.isEmpty;
  }

  add(read: PendingRead, workUs: number, now: Millis): void {
    const key = workUs > workLimits.smallUs ? keyOf(read) : null;
    const same = key === null ? undefined : this.#byKey.get(key);
    if (same !== undefined) return void same.reads.push(read);
    // Reads have no order, so a client's small reads need not wait for its large ones.
    const flow = key === null ? read.client : `${read.client} large`;
    const allowance = this.#queue.lastOf(flow)?.allowance ?? { bytes: requestLimits.readBytesMax };
    const group: ReadGroup = { reads: [read], workUs, key, allowance };
    if (key !== null) this.#byKey.set(key, group);
    this.#queue.add(flow, group, now);
  }

  /** Passes groups to `answer` until the budget is spent. `answer` returns the work that it did. */
  serve(budget: TurnBudget, answer: (group: ReadGroup) => number): void {
    const queue = this.#queue;
    budget.beginTurn();
    for (let group = queue.next; group !== null; group = queue.next) {
      // Refusing a read costs nothing, and new reads must not inherit a spent allowance.
      if (group.allowance.bytes > 0 && !budget.admit(group.workUs)) break;
      if (group.key !== null) this.#byKey.delete(group.key);
      const workUs = answer(group);
      budget.spend(workUs);
      queue.removeNext(workUs);
    }
    queue.endTurn();
  }

  waitingSince(time: Millis): readonly Requester[] {
    return this.#queue.waitingSince(time).map(({ reads }) => reads[0]);
  }
}

function keyOf({ client, caller, operation, ageMsMax, heldAt }: PendingRead): string {
  const user = caller.role === "named" ? undefined : caller.onBehalfOf;
  return `${client} ${ageMsMax} ${heldAt} ${JSON.stringify([user, operation])}`;
}
