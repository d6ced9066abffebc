/**
 * Keeps the calls that wait for space in the window, and decides which is next in each *lane*.
 *
 * Small and large writes each have a lane, and leave it in order. A write that had to step out to
 * wait for its keys has already had its turn, so it returns to the front. All other calls take turns in
 * *groups*. As in FQ-CoDel (RFC 8290), a group's first turn has a lane of its own, so a few calls do
 * not wait for the bursts of older groups. All methods take constant time.
 */
import { must } from "../../base/assert.ts";
import { LinkedList } from "../../base/linked-list.ts";
import type { Call, Lane, WriteLane } from "../call.ts";
import { turnWorkUs } from "./cost.ts";

type GroupLane = Exclude<Lane, WriteLane>;

/** The calls with the same turn of the event loop, kind, timeout and signal. */
class Group extends LinkedList<Call> {
  lane: GroupLane = "new-groups";
  /** The work that the group has sent in its current turn. */
  sentUs = 0;
  previous: Group | null = null;
  next: Group | null = null;
}

export class Lanes {
  readonly #writes: Readonly<Record<WriteLane, LinkedList<Call>>> = {
    small: new LinkedList(),
    large: new LinkedList(),
  };
  /** The writes that have returned, which come before the others. */
  readonly #returned: Readonly<Record<WriteLane, LinkedList<Call>>> = {
    small: new LinkedList(),
    large: new LinkedList(),
  };
  /** The groups that have calls. */
  readonly #groups: Readonly<Record<GroupLane, LinkedList<Group>>> = {
    "new-groups": new LinkedList(),
    "old-groups": new LinkedList(),
  };
  /** The groups of this turn of the event loop, by signal, and then by kind and timeout. */
  readonly #groupsOfTurn = new Map<AbortSignal | undefined, Map<string, Group>>();

  /** Returns true if a new call would be next in the lane. */
  isClear(lane: Lane): boolean {
    if (lane === "small") return this.#firstWrite("small") === null;
    if (lane === "large") return this.isClear("small") && this.#firstWrite("large") === null;
    return this.#groups["new-groups"].first === null && this.#groups["old-groups"].first === null;
  }

  /** Returns the call that is next in a lane. A large write stays behind the earlier small ones. */
  nextIn(lane: Lane): Call | null {
    if (lane !== "small" && lane !== "large") return this.#groups[lane].first?.first ?? null;
    const first = this.#firstWrite(lane);
    const firstSmall = this.#firstWrite("small");
    return first !== null && firstSmall !== null && firstSmall.serial < first.serial ? null : first;
  }

  #firstWrite(lane: WriteLane): Call | null {
    return this.#returned[lane].first ?? this.#writes[lane].first;
  }

  addWrite(call: Call, lane: WriteLane): void {
    call.queue = this.#writes[lane];
    call.queue.append(call);
  }

  returnWrite(call: Call, lane: WriteLane): void {
    call.queue = this.#returned[lane];
    call.queue.append(call);
  }

  addToGroup(call: Call): void {
    const { signal, operation, timeoutMs } = call;
    const byName = this.#groupsOfTurn.get(signal) ?? new Map<string, Group>();
    const name = timeoutMs === undefined ? operation.kind : `${operation.kind} ${timeoutMs}`;
    let group = byName.get(name);
    if (group === undefined) {
      group = new Group();
      this.#groupsOfTurn.set(signal, byName.set(name, group));
    }
    if (group.first === null) this.#groups[group.lane].append(group);
    call.queue = group;
    group.append(call);
  }

  /** Makes later calls take turns with the calls that have been added so far. */
  endTurn(): void {
    this.#groupsOfTurn.clear();
  }

  /** Removes a call. `sentUs` is the work that the call uses up of its group's turn. */
  remove(call: Call, sentUs: number): void {
    const queue = must(call.queue, "a waiting call is in a queue");
    call.queue = null;
    queue.remove(call);
    if (!(queue instanceof Group)) return;
    queue.sentUs += sentUs;
    const isTurnOver = queue.sentUs >= turnWorkUs;
    if (queue.first !== null && !isTurnOver) return;
    this.#groups[queue.lane].remove(queue);
    if (isTurnOver) {
      queue.lane = "old-groups";
      queue.sentUs = 0;
    }
    if (queue.first !== null) this.#groups[queue.lane].append(queue);
  }
}
