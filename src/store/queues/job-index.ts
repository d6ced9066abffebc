/**
 * The in-memory index of one queue's groups and ranked jobs. From feature level 5 on, "take" uses it
 * to find the next job without passing full groups, paused groups or delayed jobs.
 *
 * A *lane* is the jobs of one group with one rank. A delayed job keeps its key below `later/` until
 * it starts. Only the first delayed job of a lane has a timer, so the work when jobs become due
 * depends on the number of lanes, not on the number of jobs.
 *
 * The index follows from the keys, except for `Turns`, which snapshots store. "take" depends on
 * nothing else: the order of the open groups is a cache, and it does not matter when `refresh` runs.
 */
import type { KeyTable } from "../keys/key-table.ts";
import { mergeKeys, OrderedKeys } from "../keys/ordered-keys.ts";
import {
  isGroupOfSchedule,
  type JobPosition,
  type QueueKeys,
  queueKeysOf,
  timeOfStamp,
} from "../operations/queue-keys.ts";
import { decodeLimits } from "../operations/throttling/queue-limits.ts";
import { formatRank, rankedLater, rankedReady } from "../operations/timed-command.ts";

/** The group of the ranked jobs that have none. */
export const noGroup = "";

/** `rank` is formatted as in keys. */
export type Lane = { readonly group: string; readonly rank: string };
export type IndexedJob = { readonly key: string; readonly rank: string; readonly stamp: string };

/** "idle": the group has no due job. In the other states, it has one. */
type GroupState = "idle" | "open" | "full" | "paused";

export type Group = {
  readonly name: string;
  /** The numbers of its keys below `ready/`, `later/`, `running_grouped/` and `failed/`. */
  ready: number;
  later: number;
  running: number;
  failed: number;
  isPaused: boolean;
  /** A stamp for the last start of one of its jobs; "" before the first. */
  lastStart: string;
  /** The remaining fields are valid after `refresh`. */
  state: GroupState;
  /** Its first due job; null if it has none, and undefined if its queued jobs have changed since the last lookup. */
  next: IndexedJob | null | undefined;
  /** When its next job became due. */
  dueAt: number;
  /** Its entry in the order of the open groups. */
  entry: string;
};

/** The replicated state that does not follow from the keys. */
export type Turns = {
  /** Delayed jobs whose stamps are at most this string count as due. */
  readonly dueUntil: string;
  readonly lastStarts: readonly { readonly group: string; readonly stamp: string }[];
};

const rankLength = 8;
const stampLength = 30;

/** Sorts after every stamp and rank. */
const afterStamps = "~";

/** A group waits for its turn from its last start, or from when its next job became due. */
export const turnOf = (lastStart: string, { stamp }: IndexedJob): string =>
  stamp > lastStart ? stamp : lastStart;

/** Lanes in the order of `list`: by rank, then the jobs without a group, then by group. */
export const formatListedLane = ({ rank, group }: Lane): string =>
  group === noGroup ? `${rank}-` : `${rank}g${group}~`;

/** Also accepts a lane that is followed by a stamp. */
export const parseListedLane = (text: string): Lane => ({
  rank: text.slice(0, rankLength),
  group: text[rankLength] === "g" ? text.slice(rankLength + 1, text.indexOf("~")) : noGroup,
});

const formatLane = ({ group, rank }: Lane): string => `${group}~${rank}`;

function firstBelow(keys: Pick<OrderedKeys, "keysFrom">, prefix: string): string | undefined {
  const first = keys.keysFrom(prefix).next().value;
  return first?.startsWith(prefix) ? first : undefined;
}

function* restsBelow(
  keys: Pick<OrderedKeys, "keysFrom">,
  prefix: string,
  from = "",
): Generator<string, undefined> {
  for (const key of keys.keysFrom(prefix + from)) {
    if (!key.startsWith(prefix)) return;
    yield key.slice(prefix.length);
  }
}

export class JobIndex {
  readonly keys: QueueKeys;
  /** A group exists while it has a job or is paused. */
  readonly groups = new Map<string, Group>();
  /** The number of groups in each state, without `noGroup`. Valid after `refresh`. */
  readonly states: Record<GroupState, number> = { idle: 0, open: 0, full: 0, paused: 0 };
  /** `lastStart` of the jobs without a group. */
  lastPlainStart = "";
  #dueUntil = "";
  readonly #table: KeyTable;
  /** The number of queued jobs, by `GROUP~RANK`. */
  readonly #laneJobs = new Map<string, number>();
  /** `GROUP~RANK`, and the same lanes in the form of `formatListedLane`. */
  readonly #lanes = new OrderedKeys();
  readonly #listedLanes = new OrderedKeys();
  /** `GROUP~RANK-STAMP` for each key below `later/`. */
  readonly #later = new OrderedKeys();
  /** A lane with such keys is in one of these, by its first one: `GROUP~RANK`, or `STAMP` and `GROUP~RANK`. */
  readonly #dueLanes = new OrderedKeys();
  readonly #timers = new OrderedKeys();
  /** `GROUP~TIME-ID` */
  readonly #failed = new OrderedKeys();
  /** `RANK`, `TURN` and `GROUP` of each open group. */
  readonly #open = new OrderedKeys();
  readonly #stale = new Set<Group>();
  /** The groups with running jobs. Only their state depends on the limit. */
  readonly #busy = new Set<Group>();
  #runningPerGroup = Number.POSITIVE_INFINITY;

  constructor(table: KeyTable, queue: string) {
    this.#table = table;
    this.keys = queueKeysOf(queue);
  }

  // Changes of keys. `by` is 1 for a new key, and -1 for a deleted one. They do not read the table.

  countQueued(position: JobPosition, part: "ready" | "later", by: number): void {
    const lane = { group: position.group ?? noGroup, rank: formatRank(position.rank!) };
    const name = formatLane(lane);
    const before = this.#laneJobs.get(name) ?? 0;
    if (before + by === 0) {
      this.#laneJobs.delete(name);
      this.#lanes.remove(name);
      this.#listedLanes.remove(formatListedLane(lane));
    } else this.#laneJobs.set(name, before + by);
    if (before === 0) {
      this.#lanes.add(name);
      this.#listedLanes.add(formatListedLane(lane));
    }
    if (part === "later") this.#countLater(name, position.stamp, by);
    const group = this.#group(lane.group);
    group[part] += by;
    group.next = undefined;
    this.#onChanged(group);
  }

  #countLater(lane: string, stamp: string, by: number): void {
    const firstStamp = (): string | undefined =>
      firstBelow(this.#later, `${lane}-`)?.slice(-stampLength);
    if (by < 0) this.#later.remove(`${lane}-${stamp}`);
    const other = firstStamp();
    if (by > 0) this.#later.add(`${lane}-${stamp}`);
    if (other !== undefined && other < stamp) return;
    const [before, after] = by > 0 ? [other, stamp] : [stamp, other];
    if (before !== undefined && before <= this.#dueUntil) this.#dueLanes.remove(lane);
    else if (before !== undefined) this.#timers.remove(before + lane);
    if (after !== undefined && after <= this.#dueUntil) this.#dueLanes.add(lane);
    else if (after !== undefined) this.#timers.add(after + lane);
  }

  countRunning(name: string, by: number): void {
    const group = this.#group(name);
    group.running += by;
    if (group.running === 0) this.#busy.delete(group);
    else this.#busy.add(group);
    this.#onChanged(group);
  }

  /** `failure`: `TIME-ID`. */
  countFailed(name: string, failure: string, by: number): void {
    if (by > 0) this.#failed.add(`${name}~${failure}`);
    else this.#failed.remove(`${name}~${failure}`);
    const group = this.#group(name);
    group.failed += by;
    this.#onChanged(group);
  }

  setPaused(name: string, isPaused: boolean): void {
    const group = this.#group(name);
    group.isPaused = isPaused;
    this.#onChanged(group);
  }

  #group(name: string): Group {
    let group = this.groups.get(name);
    if (group !== undefined) return group;
    group = {
      name,
      ready: 0,
      later: 0,
      running: 0,
      failed: 0,
      isPaused: false,
      lastStart: "",
      state: "idle",
      next: undefined,
      dueAt: 0,
      entry: "",
    };
    this.groups.set(name, group);
    if (name !== noGroup) this.states.idle += 1;
    return group;
  }

  #onChanged(group: Group): void {
    const { name, ready, later, running, failed, isPaused } = group;
    if (ready + later + running + failed > 0 || isPaused) {
      if (name !== noGroup) this.#stale.add(group);
      return;
    }
    this.groups.delete(name);
    this.#stale.delete(group);
    if (name !== noGroup) this.states[group.state] -= 1;
    if (group.entry !== "") this.#open.remove(group.entry);
  }

  // Turns

  onStarted(name: string, stamp: string): void {
    if (name === noGroup) {
      this.lastPlainStart = stamp;
      return;
    }
    const group = this.groups.get(name);
    if (group === undefined) return;
    group.lastStart = stamp;
    this.#stale.add(group);
  }

  /** Makes the lanes due whose time has come, the earliest first. Returns false if more than `lanesMax` were waiting. */
  advance(time: string, lanesMax: number): boolean {
    return this.#advanceTo(time + afterStamps, lanesMax);
  }

  #advanceTo(stamp: string, lanesMax: number): boolean {
    const passed: string[] = [];
    let until = stamp;
    for (const timer of this.#timers.keysFrom("")) {
      if (timer.slice(0, stampLength) > until) break;
      // Lanes with equal stamps become due together.
      if (passed.push(timer) === lanesMax) until = timer.slice(0, stampLength);
    }
    if (until > this.#dueUntil) this.#dueUntil = until;
    for (const timer of passed) {
      this.#timers.remove(timer);
      this.#dueLanes.add(timer.slice(stampLength));
      const group = this.groups.get(timer.slice(stampLength, -rankLength - 1))!;
      group.next = undefined;
      this.#onChanged(group);
    }
    return until === stamp;
  }

  /** When the next lanes become due, with their groups. */
  *timers(): Generator<{ readonly at: number; readonly group: Group }, undefined> {
    for (const timer of this.#timers.keysFrom("")) {
      const group = this.groups.get(timer.slice(stampLength, -rankLength - 1))!;
      yield { at: timeOfStamp(timer), group };
    }
  }

  get turns(): Turns {
    const lastStarts = [{ group: noGroup, stamp: this.lastPlainStart }];
    for (const { name, lastStart } of this.groups.values())
      if (lastStart !== "") lastStarts.push({ group: name, stamp: lastStart });
    return { dueUntil: this.#dueUntil, lastStarts };
  }

  restoreTurns({ dueUntil, lastStarts }: Turns): void {
    this.#advanceTo(dueUntil, Number.POSITIVE_INFINITY);
    for (const { group, stamp } of lastStarts) this.onStarted(group, stamp);
  }

  // The order of the groups

  /** The most jobs of the group that may run. Valid after `refresh`. */
  limitOf({ name }: Group): number {
    return isGroupOfSchedule(name) ? 1 : this.#runningPerGroup;
  }

  get staleCount(): number {
    return this.#stale.size;
  }

  /** Brings the states and the order of the groups up to date. The default is the stored limit. */
  refresh(limits = decodeLimits(this.#table.peek(this.keys.limits)?.value)): void {
    const { runningPerGroup = Number.POSITIVE_INFINITY } = limits;
    if (runningPerGroup !== this.#runningPerGroup)
      for (const group of this.#busy) this.#stale.add(group);
    this.#runningPerGroup = runningPerGroup;
    for (const group of this.#stale) {
      if (group.next === undefined) group.next = this.dueJobs(group).next().value ?? null;
      const { next } = group;
      const state = next === null ? "idle" : this.stateWhenDue(group);
      const entry =
        state === "open" ? next!.rank + turnOf(group.lastStart, next!) + group.name : "";
      if (entry !== group.entry && group.entry !== "") this.#open.remove(group.entry);
      if (entry !== group.entry && entry !== "") this.#open.add(entry);
      this.states[group.state] -= 1;
      this.states[state] += 1;
      group.state = state;
      group.entry = entry;
      group.dueAt = timeOfStamp(next?.stamp ?? "");
    }
    this.#stale.clear();
  }

  stateWhenDue(group: Group): Exclude<GroupState, "idle"> {
    if (group.isPaused) return "paused";
    return group.running < this.limitOf(group) ? "open" : "full";
  }

  /** By the rank of their next job, and then by turn. Call `refresh` first. */
  *openGroups(): Generator<Group, undefined> {
    for (const entry of this.#open.keysFrom(""))
      yield this.groups.get(entry.slice(rankLength + stampLength))!;
  }

  // Jobs

  /** The due jobs of a group, in the order of their start. */
  *dueJobs(group: Group): Generator<IndexedJob, undefined> {
    const { name } = group;
    // A run of a schedule stays open during its backoff, so the next run waits for it.
    const skipsReady = group.ready === 0 || (group.later > 0 && isGroupOfSchedule(name));
    const prefix = this.#readyPrefix(name);
    const ready = skipsReady ? null : restsBelow(this.#table, prefix);
    const later = group.later === 0 ? null : this.#dueLater(name);
    let nextReady = ready?.next().value;
    let nextLater = later?.next().value;
    while (nextReady !== undefined || nextLater !== undefined) {
      const isReady = nextLater === undefined || (nextReady !== undefined && nextReady < nextLater);
      const rest = isReady ? nextReady! : nextLater!;
      const rank = rest.slice(0, rankLength);
      const stamp = rest.slice(rankLength + 1);
      if (!isReady) yield { key: this.#laterKey({ group: name, rank }, stamp), rank, stamp };
      else if (isJobRest(rest)) yield { key: prefix + rest, rank, stamp };
      if (isReady) nextReady = ready!.next().value;
      else nextLater = later!.next().value;
    }
  }

  /** The due jobs without a group that are still below `later/`. */
  *dueLaterWithoutGroup(): Generator<IndexedJob, undefined> {
    for (const rest of this.#dueLater(noGroup)) {
      const rank = rest.slice(0, rankLength);
      const stamp = rest.slice(rankLength + 1);
      yield { key: this.#laterKey({ group: noGroup, rank }, stamp), rank, stamp };
    }
  }

  /** Yields `RANK-STAMP`. */
  *#dueLater(group: string): Generator<string, undefined> {
    for (const rank of restsBelow(this.#dueLanes, `${group}~`))
      for (const stamp of restsBelow(this.#later, `${group}~${rank}-`)) {
        if (stamp > this.#dueUntil) break;
        yield `${rank}-${stamp}`;
      }
  }

  #readyPrefix(group: string): string {
    const { ranked, grouped } = this.keys;
    return group === noGroup ? ranked + rankedReady : `${grouped}${rankedReady}${group}~`;
  }

  #laterKey({ group, rank }: Lane, stamp: string): string {
    const { ranked, grouped } = this.keys;
    if (group === noGroup) return `${ranked}${rankedLater}${stamp}-${rank}`;
    return `${grouped}${rankedLater}${stamp}-${rank}~${group}`;
  }

  // Lists and counts. They get the present time, because reads must not change `#dueUntil`.

  /** The lanes from `first` on, in the order of `formatListedLane`. */
  *lanesFrom(first: Lane, group: string | undefined): Generator<Lane, undefined> {
    if (group === undefined)
      for (const lane of this.#listedLanes.keysFrom(formatListedLane(first)))
        yield parseListedLane(lane);
    else for (const rank of restsBelow(this.#lanes, `${group}~`, first.rank)) yield { group, rank };
  }

  /** The waiting or the delayed jobs of a lane whose stamps are at least `from`, by stamp. */
  *jobsIn(
    lane: Lane,
    {
      isDue,
      time,
      from,
    }: { readonly isDue: boolean; readonly time: string; readonly from: string },
  ): Generator<IndexedJob, undefined> {
    const { rank } = lane;
    const border = time + afterStamps;
    const later = restsBelow(
      this.#later,
      `${formatLane(lane)}-`,
      isDue || from > border ? from : border,
    );
    if (!isDue) {
      for (const stamp of later) yield { key: this.#laterKey(lane, stamp), rank, stamp };
      return;
    }
    // The last character tells the two parts apart.
    const tagged = function* (stamps: Iterable<string>, part: "l" | "r") {
      for (const stamp of stamps) {
        if (part === "l" && stamp > border) return undefined;
        yield stamp + part;
      }
      return undefined;
    };
    const prefix = `${this.#readyPrefix(lane.group)}${rank}-`;
    const ready = restsBelow(this.#table, prefix, from);
    for (const entry of mergeKeys(tagged(later, "l"), tagged(ready, "r"))) {
      const stamp = entry.slice(0, -1);
      const key = entry.endsWith("l") ? this.#laterKey(lane, stamp) : prefix + stamp;
      yield { key, rank, stamp };
    }
  }

  countDelayed({ name, later }: Group, time: string): number {
    if (later === 0) return 0;
    let count = 0;
    for (const rank of restsBelow(this.#lanes, `${name}~`)) {
      const prefix = `${name}~${rank}-`;
      count += this.#later.countBetween(prefix + time + afterStamps, prefix + afterStamps);
    }
    return count;
  }

  /** Yields `TIME-ID` of the group's failed jobs, the latest first. `before` is "" for all. */
  *failuresOf(group: string, before: string): Generator<string, undefined> {
    const prefix = `${group}~`;
    for (const entry of this.#failed.keysBefore(prefix + (before || afterStamps))) {
      if (!entry.startsWith(prefix)) return;
      yield entry.slice(prefix.length);
    }
  }
}

/** Another program can write any key below `ready/`. */
const isJobRest = (rest: string): boolean =>
  /^[0-9a-f]{8}-[0-9a-f]{12}-[0-9a-f]{12}-[0-9a-f]{4}$/.test(rest);
