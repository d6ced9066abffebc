/**
 * Chooses and starts the jobs of a "take" with groups, from feature level 5 on. take-jobs.ts has
 * applied the limits of the whole queue.
 *
 * A lower rank starts first. Within a rank, the groups take turns, and the jobs without a group
 * count as one group. The index shows the store before the transaction, so a job that the same
 * transaction has added, or a slot that it has freed, is left for the next "take".
 */
import { ownSlice } from "../../base/bytes.ts";
import { noLease } from "../operations/command.ts";
import { RecordFields } from "../operations/job-record.ts";
import { groupedRunningKey, isLaterKey, timeOfStamp } from "../operations/queue-keys.ts";
import type { QueueLimits } from "../operations/throttling/queue-limits.ts";
import { formatDue, formatRank, plainRank, rankedLater } from "../operations/timed-command.ts";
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
  waitMs,
} from "../schedule.ts";
import { type Group, type IndexedJob, type JobIndex, noGroup, turnOf } from "./job-index.ts";
import type { QueueView } from "./queue-view.ts";
import { runningChanges } from "./transaction-end.ts";

/** Lanes that one step makes due, in about 20 ms. If there are more, the reply says to ask again at once. */
const advancedLanesMax = 4000;
/** Suspects that one step passes over. Beyond that, their groups wait until some have run. */
const passedSuspectsMax = 10_000;
const plainRankText = formatRank(plainRank);

/** A group that may start `room` more jobs, of which `next` is the first. */
type Contender = {
  readonly group: string;
  /** The rank of `next`, and the turn of the group. */
  readonly order: string;
  readonly room: number;
  /** With one slot, the jobs of a group run in their order, so none passes a suspect. */
  readonly keepsOrder: boolean;
  readonly next: IndexedJob;
  readonly others: Iterator<IndexedJob, undefined>;
};

type Start = {
  readonly key: string;
  readonly stamp: string;
  /** A copy, because the commit can reuse the stored bytes. */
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
  // The first job is known only when all lanes are sorted.
  if (index?.advance(formatDue(time), advancedLanesMax) === false) return { items: [], nextMs: 0 };
  index?.refresh(limits);
  const hasUnseenChanges = view.jobKeys.length > 0;
  const candidates = index === null ? inOrder(view, step, now) : inTurns(view, index, step, now);
  const { starts, hasMore } = choosePage(view, step, candidates);
  const run = { leaseEnd: dueOf(step, now), label: step.label ?? "" };
  const items = starts.map(({ key, stamp, value, group }): Item => {
    if (group === noGroup)
      return moveInto(view, step, { key, stamp, value, due: timeOfStamp(stamp) }, now);
    const runningKey = groupedRunningKey(index!.keys, { stamp, group }, run);
    view.delete(key);
    view.put(runningKey, value, noLease);
    return { key: runningKey, value };
  });
  if (index !== null && starts.length > 0)
    view.afterCommit(() => {
      // An index without groups is dropped, so it can be another object by now.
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
 * Whether a due job waits for a slot of its group after these starts. In a group that these starts
 * fill, only the jobs below `ready/` count. The result is a hint that saves the worker a round trip.
 */
function leavesFullGroup(index: JobIndex, starts: readonly Start[]): boolean {
  if (index.states.full > 0) return true;
  const after = new Map<Group, Pick<Group, "running" | "ready">>();
  for (const { group: name, key } of starts) {
    if (name === noGroup) continue;
    const group = index.groups.get(name)!;
    const { running, ready } = after.get(group) ?? group;
    after.set(group, { running: running + 1, ready: ready - Number(!isLaterKey(index.keys, key)) });
  }
  return [...after].some(
    ([group, { running, ready }]) => running >= index.limitOf(group) && ready > 0,
  );
}

/** At most the size of a page, but at least one job. */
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

/** What `inTurns` would yield for a queue without an index: with no groups, there are no turns. */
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

/** The jobs in the order of their start. A group that starts a job goes behind the others of its rank. */
function* inTurns(
  view: QueueView,
  index: JobIndex,
  step: Take,
  now: Now,
): Generator<Start, undefined> {
  const stored = openGroups(view, index);
  let first = stored.next().value;
  // The jobs without a group, and the groups that this step has visited; the next one is last.
  const visited: Contender[] = [];
  const line = (contender: Omit<Contender, "next" | "order">, lastStart: string): void => {
    const next = contender.others.next().value;
    if (next === undefined) return;
    const order = next.rank + turnOf(lastStart, next);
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
  for (let count = 0; ; ) {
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
    const next = group.next!;
    const others = jobsAfterFirst(index, group);
    const order = next.rank + turnOf(group.lastStart, next);
    yield { group: group.name, order, room, keepsOrder: limit === 1, next, others };
  }
}

/** Looks up nothing until a second job of the group is needed. */
function* jobsAfterFirst(index: JobIndex, group: Group): Generator<IndexedJob, undefined> {
  const jobs = index.dueJobs(group);
  jobs.next();
  yield* jobs;
}

/** The due jobs below `waiting/` and `waiting_ranked/`, by rank and then by stamp. */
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

/** The time until a delayed job is due; null if there is none. Due jobs that remain are suspects, or wait for a slot. */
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
