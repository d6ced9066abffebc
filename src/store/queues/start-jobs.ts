/**
 * Chooses and starts the jobs for a "take" step with groups, at feature level 5 and above.
 * take-jobs.ts has already applied the queue-wide limits.
 *
 * Lower ranks start first. Within a rank, groups are served round-robin, and the ungrouped jobs
 * count as one group. The job index reflects the store as of the start of the transaction. If the
 * same transaction adds jobs or frees slots, only the next "take" sees those changes.
 */
import { ownSlice } from "../../base/bytes.ts";
import { noLease } from "../../operations/command.ts";
import { noGroup } from "../../operations/queues/indexed-keys.ts";
import {
  finishedAtOf,
  isSuccessorRecord,
  RecordFields,
  withoutSuccessorMark,
} from "../../operations/queues/job-record.ts";
import {
  groupedRunningKey,
  isGroupOfSchedule,
  isLaterKey,
  type QueueKeys,
  timedNameKey,
  timeOfStamp,
} from "../../operations/queues/queue-keys.ts";
import type { QueueLimits } from "../../operations/queues/queue-limits.ts";
import {
  formatDue,
  formatRank,
  plainRank,
  rankedLater,
} from "../../operations/queues/timed-steps.ts";
import {
  byRank,
  dueOf,
  type Item,
  laterTime,
  moveInto,
  type Now,
  type Outcome,
  stampRanges,
  type Take,
  type WritableView,
  waitMs,
} from "../schedule.ts";
import { deletedRunsMax } from "./failed-runs.ts";
import type { Group } from "./group-table.ts";
import { type IndexedJob, type JobIndex, lastStartOf, turnOf } from "./job-index.ts";
import type { QueueView } from "./queue-view.ts";
import { runningChanges } from "./transaction-end.ts";

/**
 * Maximum number of lanes (see job-index.ts) that one "take" step marks as due. If more lanes
 * remain, the step's reply tells the worker to retry immediately. On a slow machine, such a step takes
 * a few hundred milliseconds. A lower limit would change replies, so it needs a feature level.
 */
const advancedLanesMax = 4000;
/**
 * Maximum number of suspect jobs that one "take" step skips. A job is suspect if it may be crashing
 * its workers. Once the limit is reached, the next suspect job blocks the jobs behind it until some
 * of the suspect jobs have run.
 */
const passedSuspectsMax = 10_000;
const plainRankText = formatRank(plainRank);

/**
 * A group that is allowed to start up to `room` more jobs. `next` is the job that it would start
 * first.
 */
type Contender = {
  readonly group: string;
  /**
   * The sort key: the rank of the `next` job, followed by the group's position in the round-robin
   * order.
   */
  readonly order: string;
  readonly room: number;
  /**
   * True if the group can run only one job at a time. The group's jobs must then run strictly in
   * order, so "take" cannot skip a job that is suspected of crashing its workers.
   */
  readonly keepsOrder: boolean;
  readonly next: IndexedJob;
  readonly others: Iterator<IndexedJob, undefined>;
};

type Start = {
  readonly key: string;
  readonly stamp: string;
  /** A copy of the job's value, because the commit may overwrite the stored bytes. */
  readonly value: Uint8Array;
  readonly group: string;
  readonly turn: string;
};

export function startJobs(
  view: QueueView,
  { queue, limits }: { readonly queue: string; readonly limits: QueueLimits },
  step: Take,
  now: Now,
): Outcome {
  view.allowIndexWork();
  const index = view.queues.indexOf(queue);
  const time = laterTime(now);
  if (view.preview !== null && index?.hasNewlyDueJob(formatDue(time))) view.preview.isExact = false;
  // Before a job can be chosen, the index must mark every lane whose first delayed job is due. If
  // too many lanes are due for one step, return no jobs and have the caller retry immediately.
  const hasMoreLanes =
    view.preview === null && index?.advance(formatDue(time), advancedLanesMax) === false;
  // Each step refreshes its own groups. Otherwise, the last one would block the node for all of them.
  index?.refresh(limits);
  if (hasMoreLanes) {
    view.queues.advancedLanes += advancedLanesMax;
    return { items: [], nextMs: 0 };
  }
  const hasUnseenChanges = view.jobKeys.length > 0;
  const candidates =
    index === null ? inOrder(view, step, now) : inRoundRobinOrder(view, index, step, now);
  const page = choosePage(view, step, candidates);
  const starts = index === null ? page.starts : replaceFailedRuns(view, index, page.starts);
  const hasMore = page.hasMore || starts.length < page.starts.length;
  const run = { leaseEnd: dueOf(step, now), label: step.label ?? "" };
  const items = starts.map(({ key, stamp, value, group }): Item => {
    if (group === noGroup)
      return moveInto(view, step, { key, stamp, value, due: timeOfStamp(stamp) }, now);
    const runningKey = groupedRunningKey(index!.keys, { stamp, group }, run);
    const mayBeSuccessor = view.rules.knowsSuccessors && isGroupOfSchedule(group);
    const claimed = mayBeSuccessor ? withoutSuccessorMark(value) : value;
    view.delete(key);
    view.put(runningKey, claimed, noLease);
    return { key: runningKey, value: claimed };
  });
  if (index !== null && starts.length > 0)
    view.afterCommit(() => {
      // The store drops a queue's index when the index has no groups left, and creates a new index
      // when needed. The commit may therefore have replaced `index`, so look it up again.
      const current = view.queues.indexOf(queue);
      for (const { group, turn } of starts) current?.onStarted(group, turn);
      current?.refresh(limits);
    });
  if (hasMore || hasUnseenChanges) return { items, nextMs: 0 };
  const outcome = { items, nextMs: nextDueMs(view, index, step, now) };
  const isBlocked = index !== null && leavesFullGroup(index, starts);
  return isBlocked ? { ...outcome, blockedBy: "running" } : outcome;
}

/**
 * Deletes the failed jobs that the successors among `starts` replace (failed-runs.ts). Returns the
 * jobs that can start now, which are fewer if there are too many failed jobs for one step.
 */
function replaceFailedRuns(
  view: QueueView,
  { keys }: JobIndex,
  starts: readonly Start[],
): readonly Start[] {
  if (!view.rules.replacesFailedRuns) return starts;
  let deleted = 0;
  for (const [at, { group, value }] of starts.entries()) {
    if (!isGroupOfSchedule(group) || !isSuccessorRecord(new RecordFields(value))) continue;
    for (const id of view.queues.failedRuns.idsOf(keys.name, group)) {
      if (deleted++ === deletedRunsMax) return starts.slice(0, at);
      deleteFailedRun(view, keys, id);
    }
  }
  return starts;
}

/**
 * Returns true if, after the jobs in `starts` have started, some group will have a due job but no
 * free slot. The result is only a hint that saves the worker a round trip, so it does not have to
 * be exact. For a group whose last slot is filled by `starts`, the check considers only the jobs
 * under `ready/` and ignores due jobs under `later/`.
 */
function leavesFullGroup(index: JobIndex, starts: readonly Start[]): boolean {
  if (index.states.full > 0) return true;
  const after = new Map<string, Pick<Group, "name" | "running" | "ready">>();
  for (const { group: name, key } of starts) {
    if (name === noGroup) continue;
    const { running, ready } = after.get(name) ?? index.group(name)!;
    const wasReady = !isLaterKey(index.keys, key);
    after.set(name, { name, running: running + 1, ready: ready - Number(wasReady) });
  }
  return [...after.values()].some(
    (group) => group.running >= index.limitOf(group) && group.ready > 0,
  );
}

/**
 * Returns as many candidates as fit in one page, in order. The first job is included regardless of
 * its size.
 */
function choosePage(
  { limits }: QueueView,
  { limit, into }: Take,
  candidates: Iterable<Start>,
): { readonly starts: readonly Start[]; readonly hasMore: boolean } {
  const starts: Start[] = [];
  let bytes = 0;
  for (const start of candidates) {
    bytes += start.key.length + into.length + start.value.length + 3 * limits.changeHeaderBytes;
    if (starts.length === limit || (starts.length > 0 && bytes > limits.listBytesMax))
      return { starts, hasMore: true };
    starts.push(start);
  }
  return { starts, hasMore: false };
}

/**
 * The equivalent of `inRoundRobinOrder` for a queue without an index. Such a queue has no groups,
 * so no round robin is needed.
 */
function* inOrder(view: QueueView, step: Take, now: Now): Generator<Start, undefined> {
  let { suspectsMax: suspectRoom = 0 } = step;
  let passedSuspects = 0;
  const prefixes = { prefix: step.prefix, ranked: step.ranked! };
  for (const { key, stamp, value } of byRank(view, prefixes, now)) {
    const isSuspect = hasCrashed(value, step);
    if (isSuspect && suspectRoom === 0) {
      if (++passedSuspects > passedSuspectsMax) return;
      continue;
    }
    if (isSuspect) suspectRoom -= 1;
    yield { key, stamp, value: ownSlice(value), group: noGroup, turn: "" };
  }
}

/**
 * Yields jobs in the order in which they should start. Each time a job starts, the job's group
 * moves behind the other groups of the same rank.
 */
function* inRoundRobinOrder(
  view: QueueView,
  index: JobIndex,
  step: Take,
  now: Now,
): Generator<Start, undefined> {
  const stored = openGroups(view, index);
  let first = stored.next().value;
  // `visited` holds the groups that this step has already visited, plus one entry for the ungrouped
  // jobs. The array is sorted in reverse order, so its last entry is served next.
  const visited: Contender[] = [];
  const line = (contender: Omit<Contender, "next" | "order">, lastStart: string): void => {
    const next = contender.others.next().value;
    if (next === undefined) return;
    const order = next.rank + turnOf(lastStart, next.stamp);
    const { group, room, keepsOrder, others } = contender;
    const at = visited.findIndex((other) => other.order <= order);
    visited.splice(at < 0 ? visited.length : at, 0, {
      group,
      order,
      room,
      keepsOrder,
      next,
      others,
    });
  };
  const others = jobsWithoutGroup(view, index, step, now);
  const plain = { group: noGroup, room: Number.POSITIVE_INFINITY, keepsOrder: false, others };
  line(plain, index.lastPlainStart);

  const turnPrefix = `${formatDue(laterTime(now))}-${formatDue(view.writeRevision)}-`;
  let { suspectsMax: suspectRoom = 0 } = step;
  let passedSuspects = 0;
  for (let count = 0; ;) {
    const last = visited.at(-1);
    const isStored = first !== undefined && (last === undefined || first.order < last.order);
    const contender = isStored ? first : visited.pop();
    if (contender === undefined) return;
    if (isStored) first = stored.next().value;
    const { group, next, order } = contender;
    const value = view.peek(next.key)?.value;
    const isSuspect = value !== undefined && hasCrashed(value, step);
    if (value === undefined || (isSuspect && suspectRoom === 0)) {
      const waits = isSuspect && (contender.keepsOrder || ++passedSuspects > passedSuspectsMax);
      if (!waits) line(contender, order.slice(next.rank.length));
      continue;
    }
    if (isSuspect) suspectRoom -= 1;
    const turn = turnPrefix + (count++).toString(16).padStart(4, "0");
    yield { key: next.key, stamp: next.stamp, value: ownSlice(value), group, turn };
    if (contender.room > 1) line({ ...contender, room: contender.room - 1 }, turn);
  }
}

const hasCrashed = (value: Uint8Array, { suspectCrashes }: Take): boolean =>
  suspectCrashes !== undefined &&
  (new RecordFields(value).number("expiries") ?? 0) >= suspectCrashes;

function* openGroups(view: QueueView, index: JobIndex): Generator<Contender, undefined> {
  const changes = runningChanges(view, index.keys).byGroup;
  for (const group of index.openGroups()) {
    const limit = index.limitOf(group);
    const room = limit - group.running - (changes.get(group.name) ?? 0);
    if (room <= 0) continue;
    const next = index.nextJobOf(group);
    const others = jobsAfterFirst(index, group);
    const order = next.rank + turnOf(lastStartOf(group), next.stamp);
    yield { group: group.name, order, room, keepsOrder: limit === 1, next, others };
  }
}

/**
 * Yields a group's due jobs except the first. The generator is lazy, so no lookup happens unless a
 * second job is needed.
 */
function* jobsAfterFirst(index: JobIndex, group: Group): Generator<IndexedJob, undefined> {
  const jobs = index.dueJobs(group);
  jobs.next();
  yield* jobs;
}

/**
 * Yields the due jobs under `waiting/` and `waiting_ranked/`, ordered by rank and then by stamp.
 */
function* jobsWithoutGroup(
  view: QueueView,
  index: JobIndex,
  { prefix, ranked }: Take,
  now: Now,
): Generator<IndexedJob, undefined> {
  const later = index.dueLaterWithoutGroup();
  let other = later.next().value;
  for (const { key, stamp } of byRank(view, { prefix, ranked: ranked! }, now)) {
    const rank = key.startsWith(prefix)
      ? plainRankText
      : key.slice(-stamp.length - plainRankText.length - 1, -stamp.length - 1);
    for (; other && other.rank + other.stamp < rank + stamp; other = later.next().value)
      yield other;
    yield { key, rank, stamp };
  }
  for (; other !== undefined; other = later.next().value) yield other;
}

/**
 * Returns the time until the next delayed job is due, or null if no job is delayed. The function
 * ignores jobs that are already due. Such a job is either waiting for a slot or suspected of
 * crashing its workers.
 */
function nextDueMs(view: QueueView, index: JobIndex | null, step: Take, now: Now): number | null {
  const later = index === null ? [] : [index.keys.ranked, index.keys.grouped];
  let nextMs: number | null = null;
  for (const prefix of [step.prefix, ...later.map((one) => one + rankedLater)])
    for (const { from, to } of stampRanges(now, false))
      for (const key of view.keysFrom(prefix + from)) {
        if (key >= prefix + to) break;
        const ms = waitMs(timeOfStamp(key.slice(prefix.length)), now);
        if (ms <= 0 || view.peek(key) === undefined) continue;
        nextMs = Math.min(ms, nextMs ?? ms);
        break;
      }
  return nextMs;
}

/** Deletes a failed job and its other keys, unless the transaction has already changed the job. */
function deleteFailedRun(view: WritableView, keys: QueueKeys, id: string): void {
  const key = keys.failed + id;
  if (view.writes.has(key)) return;
  const finishedAt = finishedAtOf(new RecordFields(view.peek(key)!.value));
  const indexKeys = finishedAt === undefined ? [] : [timedNameKey(keys.failure, finishedAt, id)];
  for (const own of [key, keys.id + id, ...indexKeys])
    if (view.peek(own) !== undefined) view.delete(own);
}
