/**
 * Keeps the calls that wait for space in the window, and decides their order.
 *
 * Every call waits in one line, first in, first out. A call that may overtake also joins a *group*,
 * normally with the other calls that have the same group name in the same turn of the event loop.
 * The groups are served round-robin, so one `get` does not wait for a burst of 100,000 others. If an
 * earlier call writes the key, the group is parked until the front of the line has passed that call.
 *
 * All methods take amortized constant time for each key.
 */
import { assert, must } from "../../base/assert.ts";
import { unwrittenKey, type WrittenKeys } from "./footprint.ts";

type Waiting = { readonly writtenKeys: WrittenKeys };

/** The positions of a group's calls. The calls before `next` have left the line. */
type Group = { positions: number[]; next: number; isScheduled: boolean; following: Group | null };

/** The waiting writes to one key. `position` and `group` belong to the last one that was added. */
type Writers = { count: number; position: number; group: Group | null };

export class WaitingCalls<Call extends Waiting> {
  readonly #byPosition = new Map<number, Call>();
  /** The position of the first call, or `#end` if the line is empty. */
  #front = 0;
  #end = 0;
  readonly #writers = new Map<string, Writers>();
  /** The position of the last call whose keys are unknown. */
  #barrier = -1;
  /** The parked groups, by the position of the call that they must not pass. */
  readonly #parked = new Map<number, Group>();
  readonly #groupsOfTurn = new Map<string, Group>();
  /** The ends of the linked list of groups that may overtake now. */
  #firstGroup: Group | null = null;
  #lastGroup: Group | null = null;

  get isEmpty(): boolean {
    return this.#front === this.#end;
  }

  get first(): Call | null {
    return this.#byPosition.get(this.#front) ?? null;
  }

  values(): Iterable<Call> {
    return this.#byPosition.values();
  }

  /** Returns the call's position. `overtakingKey` is null if the call must keep its order. */
  add(call: Call, overtakingKey: string | null, groupName = ""): number {
    const position = this.#end++;
    this.#byPosition.set(position, call);
    const group = overtakingKey === null ? null : this.#groupFor(overtakingKey, groupName);
    if (group !== null) {
      group.positions.push(position);
      if (!group.isScheduled) this.#append(group);
    }
    if (call.writtenKeys === "unknown") this.#barrier = position;
    else
      for (const key of call.writtenKeys) {
        const count = (this.#writers.get(key)?.count ?? 0) + 1;
        this.#writers.set(key, { count, position, group });
      }
    return position;
  }

  /** Counts the positions in the line up to the last call that may write the key, if there is one. */
  countUntilWritten(key: string): number {
    const last = Math.max(this.#barrier, this.#writers.get(key)?.position ?? -1);
    return Math.max(0, last + 1 - this.#front);
  }

  #groupFor(key: string, groupName: string): Group {
    const writers = this.#writers.get(key);
    const after = Math.max(this.#barrier, writers?.position ?? -1);
    if (after < this.#front || key === unwrittenKey) {
      const groupOfTurn = this.#groupsOfTurn.get(groupName) ?? createGroup();
      this.#groupsOfTurn.set(groupName, groupOfTurn);
      return groupOfTurn;
    }
    // If the write may overtake too, it is enough to follow it in its own group.
    if (writers?.position === after && writers.group !== null) return writers.group;
    const group = this.#parked.get(after) ?? { ...createGroup(), isScheduled: true };
    this.#parked.set(after, group);
    return group;
  }

  /** Makes later calls take turns with the calls that have been added so far. */
  endTurn(): void {
    this.#groupsOfTurn.clear();
  }

  remove(position: number): void {
    const { writtenKeys } = must(this.#byPosition.get(position), "a call leaves the line once");
    this.#byPosition.delete(position);
    if (writtenKeys !== "unknown")
      for (const key of writtenKeys)
        if (--must(this.#writers.get(key), "a waiting write is known by its keys").count === 0)
          this.#writers.delete(key);
    for (; !this.isEmpty && !this.#byPosition.has(this.#front); this.#front++) {
      const group = this.#parked.get(this.#front);
      if (group === undefined) continue;
      this.#parked.delete(this.#front);
      this.#append(group);
    }
    if (this.isEmpty)
      assert(this.#writers.size + this.#parked.size === 0, "an empty line keeps nothing");
  }

  /** Returns the call whose turn it is to overtake, without removing it. */
  nextOvertaker(): Call | null {
    for (let group = this.#firstGroup; group !== null; group = this.#firstGroup) {
      // A group of calls to one rate limit can live as long as the line does.
      if (2 * group.next > group.positions.length) {
        group.positions = group.positions.slice(group.next);
        group.next = 0;
      }
      for (; group.next < group.positions.length; group.next++) {
        const call = this.#byPosition.get(group.positions[group.next]!);
        if (call !== undefined) return call;
      }
      this.#shift();
    }
    return null;
  }

  /** Passes the turn to the next group. Call it when the call from `nextOvertaker` is sent. */
  rotate(): void {
    this.#append(this.#shift());
  }

  #append(group: Group): void {
    group.isScheduled = true;
    if (this.#lastGroup === null) this.#firstGroup = group;
    else this.#lastGroup.following = group;
    this.#lastGroup = group;
  }

  #shift(): Group {
    const group = must(this.#firstGroup, "a group has its turn");
    this.#firstGroup = group.following;
    if (group.following === null) this.#lastGroup = null;
    group.following = null;
    group.isScheduled = false;
    return group;
  }
}

const createGroup = (): Group => ({ positions: [], next: 0, isScheduled: false, following: null });
