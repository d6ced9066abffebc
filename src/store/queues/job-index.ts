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
 *
 * A store can have a queue or a group for each of its jobs, so both are kept small. Their memory is
 * charged to the quota (index-charges.ts), and a new field or set needs a charge too.
 */
import { unreachable } from "../../base/assert.ts";
import { ownString } from "../../base/bytes.ts";
import type { KeyTable } from "../keys/key-table.ts";
import { mergeKeys, type OrderedKeys } from "../keys/ordered-keys.ts";
import { chargeOfKey, indexCharges } from "../operations/index-charges.ts";
import { type IndexedKey, noGroup, type QueuedKey } from "../operations/indexed-keys.ts";
import {
  isGroupOfSchedule,
  isLaterKey,
  type QueueKeys,
  queueKeysOf,
  timeOfStamp,
} from "../operations/queue-keys.ts";
import { decodeLimits } from "../operations/throttling/queue-limits.ts";
import { rankedLater, rankedReady } from "../operations/timed-command.ts";
import type { IndexSets } from "./index-sets.ts";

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
  /** The size of the jobs that the four counts cover (`jobBytes`). */
  bytes: number;
  /**
   * The time of the group's most recent job start, formatted like a job's stamp
   * (`TIME-REVISION-POSITION`). Empty if none of the group's jobs has started yet.
   */
  lastStart: string;
  /** Whether the group can start a job. This field and `next` are valid only after `refresh`. */
  state: GroupState;
  /**
   * The group's first due job as `RANK STAMP PART`, where the part is "r" for `ready/` or "l" for
   * `later/`. Empty if the group has no due job.
   */
  next: string;
  /** True if the group's queued jobs have changed, so that `next` must be looked up again. */
  isNextStale: boolean;
};

/** The part of an index that exists only while the queue has groups. */
type NamedGroups = {
  /** The groups by name. A group exists as long as it has a job or is paused. */
  readonly byName: Map<string, Group>;
  /** The groups that have changed since the last `refresh`. */
  readonly stale: Set<Group>;
  readonly states: Record<GroupState, number>;
};

const noStates: Readonly<Record<GroupState, number>> = { idle: 0, open: 0, full: 0, paused: 0 };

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
export const turnOf = (lastStart: string, stamp: string): string =>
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

/** Returns the time at which a group's next job became due. Valid only after `refresh`. */
export const dueAtOf = ({ next }: Group): number => timeOfStamp(next.slice(rankLength));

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
  /**
   * The time at which a job without a group was last started, in the same format as
   * `Group.lastStart`.
   */
  lastPlainStart = "";
  #dueUntil = "";
  readonly #table: KeyTable;
  readonly #sets: IndexSets;
  /** The prefix of this index's entries in `#sets`. */
  readonly #scope: string;
  readonly #queue: string;
  /** The counts of the ranked jobs without a group, or null if there are no such jobs. */
  #ungrouped: Group | null = null;
  #named: NamedGroups | null = null;
  #runningPerGroup = Number.POSITIVE_INFINITY;

  constructor(table: KeyTable, sets: IndexSets, queue: string) {
    this.#table = table;
    this.#sets = sets;
    this.#scope = sets.createScope();
    this.#queue = queue;
  }

  get keys(): QueueKeys {
    return queueKeysOf(this.#queue);
  }

  get isEmpty(): boolean {
    return this.#ungrouped === null && this.#named === null;
  }

  get hasNamedGroups(): boolean {
    return this.#named !== null;
  }

  /** Number of groups in each state, excluding `noGroup`. Valid only after `refresh`. */
  get states(): Readonly<Record<GroupState, number>> {
    return this.#named?.states ?? noStates;
  }

  group(name: string): Group | undefined {
    return name === noGroup ? (this.#ungrouped ?? undefined) : this.#named?.byName.get(name);
  }

  /** Returns all groups except `noGroup`, in no particular order. */
  namedGroups(): Iterable<Group> {
    return this.#named?.byName.values() ?? [];
  }

  hasLane(lane: Lane): boolean {
    return this.#sets.lanes.has(this.#scope + formatLane(lane));
  }

  /**
   * Updates the index for a key that is added (`by` is 1) or deleted (`by` is -1). `bytes` is the
   * size of the job that the key holds. This method never reads the key table.
   */
  count(indexed: IndexedKey, bytes: number, by: 1 | -1): void {
    const group = this.group(indexed.group) ?? this.#addGroup(indexed.group);
    this.#sets.chargedBytes += by * chargeOfKey(indexed);
    if (indexed.kind !== "paused") group.bytes += by * bytes;
    switch (indexed.kind) {
      case "queued":
        this.#countQueued(indexed, group, by);
        group[indexed.part] += by;
        group.isNextStale = true;
        break;
      case "running":
        group.running += by;
        break;
      case "failed":
        this.#sets.failed[by > 0 ? "add" : "remove"](
          `${this.#scope}${group.name}~${indexed.failure}`,
        );
        group.failed += by;
        break;
      case "paused":
        group.isPaused = by > 0;
        break;
      default:
        unreachable(indexed);
    }
    const { ready, later, running, failed, isPaused } = group;
    if (ready + later + running + failed > 0 || isPaused) this.#markStale(group);
    else this.#removeGroup(group);
  }

  #countQueued(job: QueuedKey, { ready, later }: Group, by: 1 | -1): void {
    const { lanes, listedLanes, laneJobs } = this.#sets;
    const lane = formatLane(job);
    const entry = this.#scope + lane;
    const before = laneJobs.get(entry) ?? Number(by < 0 || (ready + later > 0 && lanes.has(entry)));
    const after = before + by;
    if (after > 1) laneJobs.set(before > 1 ? entry : ownString(entry), after);
    else if (before > 1) laneJobs.delete(entry);
    else {
      const change = by > 0 ? "add" : "remove";
      lanes[change](entry);
      listedLanes[change](this.#scope + formatListedLane(job));
      this.#sets.chargedBytes += by * indexCharges.lane(job.group.length);
    }
    if (job.part === "later") this.#countLater(lane, job.stamp, by);
  }

  #countLater(lane: string, stamp: string, by: number): void {
    const { later, dueLanes, timers } = this.#sets;
    const scope = this.#scope;
    const prefix = `${scope}${lane}-`;
    if (by < 0) later.remove(prefix + stamp);
    const other = firstBelow(later, prefix)?.slice(-stampLength);
    if (by > 0) later.add(prefix + stamp);
    if (other !== undefined && other < stamp) return;
    const [before, after] = by > 0 ? [other, stamp] : [stamp, other];
    if (before !== undefined && before <= this.#dueUntil) dueLanes.remove(scope + lane);
    else if (before !== undefined) timers.remove(scope + before + lane);
    if (after !== undefined && after <= this.#dueUntil) dueLanes.add(scope + lane);
    else if (after !== undefined) timers.add(scope + after + lane);
  }

  #addGroup(name: string): Group {
    const group: Group = {
      name: ownString(name),
      ready: 0,
      later: 0,
      running: 0,
      failed: 0,
      isPaused: false,
      bytes: 0,
      lastStart: "",
      state: "idle",
      next: "",
      isNextStale: false,
    };
    if (name === noGroup) {
      this.#ungrouped = group;
      return group;
    }
    if (this.#named === null) {
      this.#named = { byName: new Map(), stale: new Set(), states: { ...noStates } };
      this.#sets.chargedBytes += indexCharges.groups;
    }
    this.#named.byName.set(group.name, group);
    this.#named.states.idle += 1;
    this.#sets.chargedBytes += indexCharges.group(name.length);
    return group;
  }

  #removeGroup(group: Group): void {
    if (group === this.#ungrouped) {
      this.#ungrouped = null;
      return;
    }
    const { byName, stale, states } = this.#named!;
    this.#setState(group, "idle", "");
    states.idle -= 1;
    byName.delete(group.name);
    stale.delete(group);
    this.#sets.chargedBytes -= indexCharges.group(group.name.length);
    if (byName.size > 0) return;
    this.#named = null;
    this.#sets.chargedBytes -= indexCharges.groups;
  }

  #markStale(group: Group): void {
    if (group !== this.#ungrouped) this.#named!.stale.add(group);
  }

  /**
   * Changes a group's state and its next job. An open group has an entry in the set of open groups,
   * which is derived from `next` and `lastStart`.
   */
  #setState(group: Group, state: GroupState, next: string): void {
    if (state === group.state && next === group.next) return;
    const { states } = this.#named!;
    if (group.state === "open") this.#sets.open.remove(this.#openEntryOf(group));
    states[group.state] -= 1;
    states[state] += 1;
    group.state = state;
    group.next = next;
    if (state === "open") this.#sets.open.add(this.#openEntryOf(group));
  }

  #openEntryOf({ name, next, lastStart }: Group): string {
    const turn = turnOf(lastStart, next.slice(rankLength, -1));
    return this.#scope + next.slice(0, rankLength) + turn + name;
  }

  // Round-robin state

  onStarted(name: string, stamp: string): void {
    if (name === noGroup) {
      this.lastPlainStart = ownString(stamp);
      return;
    }
    const group = this.group(name);
    if (group === undefined) return;
    this.#setState(group, "idle", group.next);
    group.lastStart = ownString(stamp);
    this.#markStale(group);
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
    for (const timer of suffixesUnder(this.#sets.timers, this.#scope)) {
      if (timer.slice(0, stampLength) > until) break;
      // Once the limit is reached, continue only with the lanes whose stamp equals this lane's.
      // Lanes with the same stamp must become due together.
      if (passed.push(timer) === lanesMax) until = timer.slice(0, stampLength);
    }
    if (until > this.#dueUntil) this.#dueUntil = ownString(until);
    for (const timer of passed) {
      this.#sets.timers.remove(this.#scope + timer);
      this.#sets.dueLanes.add(this.#scope + timer.slice(stampLength));
      const group = this.group(timer.slice(stampLength, -rankLength - 1))!;
      group.isNextStale = true;
      this.#markStale(group);
    }
    return until === stamp;
  }

  /**
   * Yields the due time and group of each lane's first delayed job, earliest first. Lanes that are
   * already marked as due are omitted. A lane is the set of jobs that have the same group and rank.
   */
  *timers(): Generator<{ readonly at: number; readonly group: Group }, undefined> {
    for (const timer of suffixesUnder(this.#sets.timers, this.#scope)) {
      const group = this.group(timer.slice(stampLength, -rankLength - 1))!;
      yield { at: timeOfStamp(timer), group };
    }
  }

  get turns(): Turns {
    const lastStarts = [{ group: noGroup, stamp: this.lastPlainStart }];
    for (const { name, lastStart } of this.namedGroups())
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
    return this.#named?.stale.size ?? 0;
  }

  /**
   * Recomputes the states and the order of the groups that have changed. `limits` defaults to the
   * queue's stored limits.
   */
  refresh(limits = decodeLimits(this.#table.peek(this.keys.limits)?.value)): void {
    const { runningPerGroup = Number.POSITIVE_INFINITY } = limits;
    // A new limit can only change the state of groups that have running jobs.
    if (runningPerGroup !== this.#runningPerGroup)
      for (const group of this.namedGroups()) if (group.running > 0) this.#markStale(group);
    this.#runningPerGroup = runningPerGroup;
    const stale = this.#named?.stale;
    if (stale === undefined || stale.size === 0) return;
    for (const group of stale) {
      const next = group.isNextStale ? this.#findNext(group) : group.next;
      group.isNextStale = false;
      this.#setState(group, next === "" ? "idle" : this.stateWhenDue(group), next);
    }
    stale.clear();
  }

  #findNext(group: Group): string {
    const job = this.dueJobs(group).next().value;
    if (job === undefined) return "";
    const next = job.rank + job.stamp + (isLaterKey(this.keys, job.key) ? "l" : "r");
    return next === group.next ? group.next : ownString(next);
  }

  /** Returns the first due job of a group that is not idle. Call `refresh` first. */
  nextJobOf({ name, next }: Group): IndexedJob {
    const rank = next.slice(0, rankLength);
    const stamp = next.slice(rankLength, -1);
    const key = next.endsWith("l")
      ? this.#laterKey({ group: name, rank }, stamp)
      : `${this.#readyPrefix(name)}${rank}-${stamp}`;
    return { key, rank, stamp };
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
    for (const entry of suffixesUnder(this.#sets.open, this.#scope))
      yield this.group(entry.slice(rankLength + stampLength))!;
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
    for (const rank of suffixesUnder(this.#sets.dueLanes, `${this.#scope}${group}~`))
      for (const stamp of suffixesUnder(this.#sets.later, `${this.#scope}${group}~${rank}-`)) {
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
      for (const lane of suffixesUnder(
        this.#sets.listedLanes,
        this.#scope,
        formatListedLane(first),
      ))
        yield parseListedLane(lane);
    else
      for (const rank of suffixesUnder(this.#sets.lanes, `${this.#scope}${group}~`, first.rank))
        yield { group, rank };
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
      this.#sets.later,
      `${this.#scope}${formatLane(lane)}-`,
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

  countDelayed({ name, later }: Pick<Group, "name" | "later">, time: string): number {
    if (later === 0) return 0;
    let count = 0;
    for (const rank of suffixesUnder(this.#sets.lanes, `${this.#scope}${name}~`)) {
      const prefix = `${this.#scope}${name}~${rank}-`;
      count += this.#sets.later.countBetween(prefix + time + afterStamps, prefix + afterStamps);
    }
    return count;
  }

  /**
   * Yields `TIME-ID` for each of a group's failed jobs before the position `before`, newest first.
   * If `before` is "", yields all of them.
   */
  *failuresOf(group: string, before: string): Generator<string, undefined> {
    const prefix = `${this.#scope}${group}~`;
    for (const entry of this.#sets.failed.keysBefore(prefix + (before || afterStamps))) {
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
