/**
 * Lists queues, and counts and summarizes their jobs, for `Queue` and `QueueAdmin`.
 */

import { prefixOfRank } from "../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../operations/queues/queue-limits.ts";
import type { GroupsReply } from "../../operations/queues/queue-operations.ts";
import {
  decodeCrashes,
  decodeTotals,
  type QueueTotals,
} from "../../operations/queues/queue-totals.ts";
import { checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions, type ReadOptions } from "../calls.ts";
import { encodeKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Range } from "../range.ts";
import { atOneRevision } from "../reads.ts";
import { checkSelectedGroup, type GroupSelector } from "./job-selector.ts";
import { dueOfQueued } from "./job-types.ts";
import { countCompleted, presentRevision, type QueueCalls, type QueueKeys } from "./jobs.ts";
import { readPause } from "./pauses.ts";
import { readGroup } from "./queue-groups.ts";
import {
  type BlockCause,
  type BlockedBy,
  blockedByOfCause,
  findBlocker,
  type QueueLimits,
} from "./queue-limits.ts";
import { scanQueues } from "./queue-names.ts";
import { msUntil, type QueueTime, queuedRanges, readQueueTime } from "./queue-time.ts";

/** The number of jobs in each state, counted at a single point in time. */
export type QueueCounts = {
  /** Jobs that are due but have not started. A limit or a pause may be holding them back. */
  readonly waiting: number;
  /** Jobs whose delay or retry backoff has not passed yet. */
  readonly delayed: number;
  /**
   * Jobs that a worker has claimed. This includes the jobs of a dead worker until another worker
   * requeues them.
   */
  readonly running: number;
  readonly failed: number;
};

/** The result of `summary`: the job counts plus other details that are useful for a dashboard. */
export type QueueSummary = QueueCounts & {
  /** The number of completed jobs that are still retained. */
  readonly completed: number;
  readonly isPaused: boolean;
  /** When the queue's pause ends, in Unix milliseconds. Present only for a pause with `forMs`. */
  readonly pausedUntil?: number;
  /**
   * Milliseconds since the oldest waiting job became due, or 0 if no job is waiting. The value can
   * be an underestimate, because it is based on only some of the jobs. Among jobs with a priority,
   * only the highest and lowest priorities are considered. In each group, only the next job is
   * considered.
   */
  readonly oldestWaitingMs: number;
  /** The queue's limits, if it has any. */
  readonly limits?: QueueLimits;
  /**
   * The reason why no job can start. Present only if there are waiting jobs and all of them are
   * blocked.
   */
  readonly blockedBy?: BlockedBy;
};

/**
 * @internal Returns the queue names that start with `prefix`, in sorted order. Reads at most one
 * page of keys per queue, no matter how many jobs the queue holds.
 */
export async function queueNames(
  boat: KeyCalls,
  prefix: string,
  options: CallOptions,
): Promise<string[]> {
  checkOptions(options, callOptions, "queues");
  const names = new Set<string>();
  for (let from: string | null = ""; from !== null;) {
    const step = await scanQueues(boat, { prefix, from, keysMax: 200 }, options);
    for (const name of step.names) names.add(name);
    from = step.next;
  }
  return [...names].sort();
}

/** @internal */
export async function countJobs(
  boat: KeyCalls,
  keys: QueueKeys,
  selected: GroupSelector & CallOptions,
): Promise<QueueCounts> {
  checkOptions(selected, ["group", ...callOptions], "counts");
  const { group: _group, ...options } = selected;
  const group = checkSelectedGroup(selected, "counts");
  if (group !== undefined) {
    const { waiting, delayed, running, failed } = await readGroup(boat, keys, group, options);
    return { waiting, delayed, running, failed };
  }
  return (await atOneRevision({}, () => readCounts(boat, keys, keys.failed, options))).counts;
}

/** The result leaves out the expired jobs under `prefix`. */
async function readCounts(boat: KeyCalls, keys: QueueKeys, prefix: string, options: CallOptions) {
  const at = await presentRevision(boat, prefix, options);
  const now = await readQueueTime(boat, keys, options);
  const count = async (...ranges: Range[]): Promise<number> => {
    const counts = await Promise.all(ranges.map((range) => boat.count(range, { ...options, at })));
    return counts.reduce((sum, one) => sum + one);
  };
  const {
    plain,
    ready,
    unsorted,
    groupedReady,
    groupedUnsorted,
    delayed: later,
  } = queuedRanges(keys, now);
  const [waiting, delayed, running, failed] = await Promise.all([
    count(...plain, ready, unsorted, groupedReady, groupedUnsorted),
    count(...later),
    count({ prefix: keys.anyRunning }),
    count({ prefix: keys.failed }),
  ]);
  return { counts: { waiting, delayed, running, failed }, at, now };
}

/** @internal */
export async function summarizeQueue(
  calls: QueueCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueSummary> {
  const { cause: _cause, ...summary } = await explainQueue(calls, keys, options);
  return summary;
}

/** @internal A summary with the exact cause behind its `blockedBy`, for output that people read. */
export type ExplainedQueue = QueueSummary & { readonly cause: BlockCause | undefined };

/** @internal */
export async function explainQueue(
  calls: QueueCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<ExplainedQueue> {
  checkOptions(options, callOptions, "summary");
  return await atOneRevision({}, async () => {
    const { root } = calls;
    const { counts, at, now } = await readCounts(root, keys, keys.all, options);
    const read = { ...options, at };
    const query = { topic: "groups", prefix: encodeKey(keys.all), limit: 1 } as const;
    const groups = counts.waiting === 0 ? null : await root.queryQueue(query, options);
    const [completed, pause, stored, oldestWaitingMs] = await Promise.all([
      countCompleted(root, keys, read),
      readPause(root, keys, undefined, read),
      root.get(keys.limits, read),
      groups === null ? 0 : oldestWaiting(root, { keys, now, groups }, read),
    ]);
    const limits = decodeLimits(stored?.bytes);
    const cause =
      groups === null
        ? undefined
        : await findBlocker(root, { ...counts, ...pause, keys, limits, now, groups }, read);
    return {
      ...counts,
      completed,
      ...pause,
      oldestWaitingMs,
      ...(stored === null ? {} : { limits }),
      ...(cause === undefined ? {} : { blockedBy: blockedByOfCause[cause] }),
      cause,
    };
  });
}

/** @internal */
export const readTotals = async (root: KeyCalls, keys: QueueKeys): Promise<QueueTotals> =>
  decodeTotals((await root.get(keys.totals))?.bytes);

/** @internal */
export const readCrashes = async (root: KeyCalls, keys: QueueKeys): Promise<number> =>
  decodeCrashes((await root.get(keys.crashes))?.bytes);

async function oldestWaiting(
  root: KeyCalls,
  {
    keys,
    now,
    groups,
  }: { readonly keys: QueueKeys; readonly now: QueueTime; readonly groups: GroupsReply },
  at: ReadOptions,
): Promise<number> {
  const edge = async (range: Range, reverse = false): Promise<string | undefined> =>
    (await root.list(range, { ...at, limit: 1, keysOnly: true, reverse }))[0]?.key;
  const { plain, ready, unsorted, groupedUnsorted } = queuedRanges(keys, now);
  const firsts = await Promise.all([
    ...[...plain, ready, unsorted, groupedUnsorted].map((range) => edge(range)),
    edge(ready, true).then((key) => key && edge({ prefix: prefixOfRank(keys, key) })),
  ]);
  // Skip due times of 0, which workers at feature level 2 assigned when they requeued a job.
  const dues = firsts.flatMap((key) => (key && dueOfQueued(keys, key)) || []);
  return Math.max(groups.oldestWaitingMs, ...dues.map((due) => -msUntil(due, now)));
}
