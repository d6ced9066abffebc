/**
 * The in-memory index of one queue's groups and ranked jobs. At feature level 5 and above, "take"
 * uses the index to find the next job without scanning past full groups, paused groups or delayed
 * jobs.
 *
 * A *lane* is the set of jobs that have the same group and rank. A delayed job's key stays under
 * `later/` until the job starts. Only the first delayed job in each lane has a timer. When many
 * jobs become due, the work therefore depends on the number of lanes and not on the number of jobs.
 *
 * Most of the index is derived from the keys. The exception is `Turns`, the round-robin state,
 * which is stored in snapshots. The result of "take" depends only on the keys and `Turns`. In
 * particular, the sorted set of open groups is only a cache, so the timing of `refresh` calls does
 * not affect the result.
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

/** The group name used for ranked jobs that do not belong to a group. */
export const noGroup = "";

/**
 * Identifies the jobs that share a group and a rank. `rank` is in the hexadecimal form used in
 * keys.
 */
export type Lane = { readonly group: string; readonly rank: string };
export type IndexedJob = { readonly key: string; readonly rank: string; readonly stamp: string };

/**
 * Whether a group can start a job:
 *
 * - "idle": the group has no due job.
 * - "open": it has a due job and can start it.
 * - "full": it has a due job but is at its concurrency limit.
 * - "paused": it has a due job but is paused.
 */
type GroupState = "idle" | "open" | "full" | "paused";

export type Group = {
  readonly name: string;
  /**
   * Number of the group's keys under `ready/`. The next three fields count its keys under `later/`,
   * `running_grouped/` and `failed/`.
   */
  ready: number;
  later: number;
  running: number;
  failed: number;
  isPaused: boolean;
  /**
   * The time of the group's most recent job start, formatted like a job's stamp
   * (`TIME-REVISION-POSITION`). Empty if none of the group's jobs has started yet.
   */
  lastStart: string;
  /**
   * Whether the group can start a job. This field and the following ones are valid only after
   * `refresh`.
   */
  state: GroupState;
  /**
   * The group's first due job, or null if it has no due job. Undefined if the group's queued jobs
   * have changed and the first due job must be looked up again.
   */
  next: IndexedJob | null | undefined;
  /** The time at which the group's next job became due. */
  dueAt: number;
  /**
   * This group's entry in `#open`, the sorted set of groups that can start a job. Empty if the
   * group cannot start one.
   */
  entry: string;
};

/**
 * A queue's round-robin state. It is the only replicated part of the index that cannot be derived
 * from the keys.
 */
export type Turns = {
  /**
   * The cutoff for due jobs. A job's stamp is a sort key that starts with the job's due time. A
   * delayed job counts as due if its stamp is <= this string.
   */
  readonly dueUntil: string;
  readonly lastStarts: readonly { readonly group: string; readonly stamp: string }[];
};

const rankLength = 8;
const stampLength = 30;

/** A string that sorts after every stamp and rank. */
const afterStamps = "~";

/**
 * Returns a group's position in the round robin. The position is the time of the group's last job
 * start or the due time of its next job, whichever is later.
 */
export const turnOf = (lastStart: string, { stamp }: IndexedJob): string =>
  stamp > lastStart ? stamp : lastStart;

/**
 * Formats a lane as a string that sorts in the order used by `list`. Lanes sort by rank first.
 * Within a rank, the ungrouped jobs come first, followed by the groups in name order.
 */
export const formatListedLane = ({ rank, group }: Lane): string =>
  group === noGroup ? `${rank}-` : `${rank}g${group}~`;

/** Parses the output of `formatListedLane`, ignoring any stamp that follows it. */
export const parseListedLane = (text: string): Lane => ({
  rank: text.slice(0, rankLength),
  group: text[rankLength] === "g" ? text.slice(rankLength + 1, text.indexOf("~")) : noGroup,
});

const formatLane = ({ group, rank }: Lane): string => `${group}~${rank}`;

function firstBelow(keys: Pick<OrderedKeys, "keysFrom">, prefix: string): string | undefined {
  const first = keys.keysFrom(prefix).next().value;
  return first?.startsWith(prefix) ? first : undefined;
}

function* suffixesUnder(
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
  /** The groups by name. A group exists as long as it has a job or is paused. */
  readonly groups = new Map<string, Group>();
  /** Number of groups in each state, excluding `noGroup`. Valid only after `refresh`. */
  readonly states: Record<GroupState, number> = { idle: 0, open: 0, full: 0, paused: 0 };
  /**
   * The time at which a job without a group was last started, in the same format as
   * `Group.lastStart`.
   */
  lastPlainStart = "";
  #dueUntil = "";
  readonly #table: KeyTable;
  /** Number of waiting and delayed jobs in each lane, keyed by `GROUP~RANK`. */
  readonly #laneJobs = new Map<string, number>();
  /** All lanes as `GROUP~RANK`. `#listedLanes` holds the same lanes in `formatListedLane` form. */
  readonly #lanes = new OrderedKeys();
  readonly #listedLanes = new OrderedKeys();
  /** One `GROUP~RANK-STAMP` entry for each key under `later/`. */
  readonly #later = new OrderedKeys();
  /**
   * Each lane with jobs under `later/` is in exactly one of these two sets. If the lane's first job
   * under `later/` is due, `#dueLanes` contains `GROUP~RANK`. Otherwise, `#timers` contains that
   * job's `STAMP` followed by `GROUP~RANK`.
   */
  readonly #dueLanes = new OrderedKeys();
  readonly #timers = new OrderedKeys();
  /** One `GROUP~TIME-ID` entry for each failed job that has a group. */
  readonly #failed = new OrderedKeys();
  /**
   * The groups that can start a job, in the order in which they will be served. Each entry
   * concatenates the next job's `RANK`, the round-robin position `TURN`, and the `GROUP` name.
   */
  readonly #open = new OrderedKeys();
  readonly #stale = new Set<Group>();
  /**
   * The groups that have running jobs. Only these groups can change state when the per-group limit
   * changes.
   */
  readonly #busy = new Set<Group>();
  #runningPerGroup = Number.POSITIVE_INFINITY;

  constructor(table: KeyTable, queue: string) {
    this.#table = table;
    this.keys = queueKeysOf(queue);
  }

  // The methods below update the index when a key changes, and never read the key table. `by` is 1
  // for an added key and -1 for a deleted key.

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

  /** Adds or removes a failed job in the group `name`. `failure` has the form `TIME-ID`. */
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

  // Round-robin state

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

  /**
   * Marks lanes as due, earliest first. A lane is the set of jobs with the same group and rank. It
   * becomes due once `time` reaches the due time of its first delayed job. The method stops early
   * and returns false after `lanesMax` lanes.
   */
  advance(time: string, lanesMax: number): boolean {
    return this.#advanceTo(time + afterStamps, lanesMax);
  }

  #advanceTo(stamp: string, lanesMax: number): boolean {
    const passed: string[] = [];
    let until = stamp;
    for (const timer of this.#timers.keysFrom("")) {
      if (timer.slice(0, stampLength) > until) break;
      // Once the limit is reached, continue only with the lanes whose stamp equals this lane's.
      // Lanes with the same stamp must become due together.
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

  /**
   * Yields the due time and group of each lane's first delayed job, earliest first. Lanes that are
   * already marked as due are omitted. A lane is the set of jobs that have the same group and rank.
   */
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

  // Group order

  /**
   * Returns the maximum number of the group's jobs that may run at once. Valid only after
   * `refresh`.
   */
  limitOf({ name }: Group): number {
    return isGroupOfSchedule(name) ? 1 : this.#runningPerGroup;
  }

  get staleCount(): number {
    return this.#stale.size;
  }

  /**
   * Recomputes the states and the order of the groups that have changed. `limits` defaults to the
   * queue's stored limits.
   */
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

  /**
   * Yields the groups that can start a job, ordered by the rank of each group's next job. Groups
   * with equal ranks are yielded in round-robin order. Call `refresh` first.
   */
  *openGroups(): Generator<Group, undefined> {
    for (const entry of this.#open.keysFrom(""))
      yield this.groups.get(entry.slice(rankLength + stampLength))!;
  }

  // Jobs

  /** Yields a group's due jobs in the order in which they should start. */
  *dueJobs(group: Group): Generator<IndexedJob, undefined> {
    const { name } = group;
    // If the group belongs to a schedule, the schedule's runs must not overlap. A run that is
    // waiting under `later/` for a retry has not finished yet, so the next run under `ready/` must
    // wait.
    const skipsReady = group.ready === 0 || (group.later > 0 && isGroupOfSchedule(name));
    const prefix = this.#readyPrefix(name);
    const ready = skipsReady ? null : suffixesUnder(this.#table, prefix);
    const later = group.later === 0 ? null : this.#dueLater(name);
    let nextReady = ready?.next().value;
    let nextLater = later?.next().value;
    while (nextReady !== undefined || nextLater !== undefined) {
      const isReady = nextLater === undefined || (nextReady !== undefined && nextReady < nextLater);
      const rest = isReady ? nextReady! : nextLater!;
      const rank = rest.slice(0, rankLength);
      const stamp = rest.slice(rankLength + 1);
      if (!isReady) yield { key: this.#laterKey({ group: name, rank }, stamp), rank, stamp };
      else if (isJobSuffix(rest)) yield { key: prefix + rest, rank, stamp };
      if (isReady) nextReady = ready!.next().value;
      else nextLater = later!.next().value;
    }
  }

  /** Yields the ungrouped jobs that are due but still stored under `later/`. */
  *dueLaterWithoutGroup(): Generator<IndexedJob, undefined> {
    for (const rest of this.#dueLater(noGroup)) {
      const rank = rest.slice(0, rankLength);
      const stamp = rest.slice(rankLength + 1);
      yield { key: this.#laterKey({ group: noGroup, rank }, stamp), rank, stamp };
    }
  }

  /** Yields `RANK-STAMP` for each of a group's due jobs under `later/`. */
  *#dueLater(group: string): Generator<string, undefined> {
    for (const rank of suffixesUnder(this.#dueLanes, `${group}~`))
      for (const stamp of suffixesUnder(this.#later, `${group}~${rank}-`)) {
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

  // Methods for listing and counting. They take the current time as an argument, because a read
  // must not change `#dueUntil`.

  /**
   * Yields the lanes starting at `first`, in `formatListedLane` order. If `group` is given, yields
   * only that group's lanes.
   */
  *lanesFrom(first: Lane, group: string | undefined): Generator<Lane, undefined> {
    if (group === undefined)
      for (const lane of this.#listedLanes.keysFrom(formatListedLane(first)))
        yield parseListedLane(lane);
    else
      for (const rank of suffixesUnder(this.#lanes, `${group}~`, first.rank)) yield { group, rank };
  }

  /**
   * Yields a lane's due jobs if `isDue` is true, and its delayed jobs otherwise. The jobs are
   * ordered by their stamps (`due-revision-position`), starting at `from`.
   */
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
    const later = suffixesUnder(
      this.#later,
      `${formatLane(lane)}-`,
      isDue || from > border ? from : border,
    );
    if (!isDue) {
      for (const stamp of later) yield { key: this.#laterKey(lane, stamp), rank, stamp };
      return;
    }
    // Each stamp gets a suffix that records whether it came from `later/` or `ready/`.
    const tagged = function* (stamps: Iterable<string>, part: "l" | "r") {
      for (const stamp of stamps) {
        if (part === "l" && stamp > border) return undefined;
        yield stamp + part;
      }
      return undefined;
    };
    const prefix = `${this.#readyPrefix(lane.group)}${rank}-`;
    const ready = suffixesUnder(this.#table, prefix, from);
    for (const entry of mergeKeys(tagged(later, "l"), tagged(ready, "r"))) {
      const stamp = entry.slice(0, -1);
      const key = entry.endsWith("l") ? this.#laterKey(lane, stamp) : prefix + stamp;
      yield { key, rank, stamp };
    }
  }

  countDelayed({ name, later }: Group, time: string): number {
    if (later === 0) return 0;
    let count = 0;
    for (const rank of suffixesUnder(this.#lanes, `${name}~`)) {
      const prefix = `${name}~${rank}-`;
      count += this.#later.countBetween(prefix + time + afterStamps, prefix + afterStamps);
    }
    return count;
  }

  /**
   * Yields `TIME-ID` for each of a group's failed jobs before the position `before`, newest first.
   * If `before` is "", yields all of them.
   */
  *failuresOf(group: string, before: string): Generator<string, undefined> {
    const prefix = `${group}~`;
    for (const entry of this.#failed.keysBefore(prefix + (before || afterStamps))) {
      if (!entry.startsWith(prefix)) return;
      yield entry.slice(prefix.length);
    }
  }
}

/**
 * Returns true if a key suffix has the form `RANK-STAMP`. This must be checked because any client
 * can write arbitrary keys under `ready/`.
 */
const isJobSuffix = (rest: string): boolean =>
  /^[0-9a-f]{8}-[0-9a-f]{12}-[0-9a-f]{12}-[0-9a-f]{4}$/.test(rest);
