/**
 * Lists queues, and counts and summarizes their jobs, for `Queue` and `QueueAdmin`.
 */

import type { BlockCause, QueueOverview } from "../../operations/queues/queue-operations.ts";
import type { Stalls } from "../../operations/queues/queue-ranges.ts";
import { checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";
import { checkSelectedGroup, type GroupSelector } from "./job-selector.ts";
import type { QueueCalls, QueueKeys } from "./jobs.ts";
import { readCounts, readOverview } from "./questions.ts";
import { queryGroup } from "./queue-groups.ts";
import { type BlockedBy, blockedByOfCause, type QueueLimits } from "./queue-limits.ts";
import { scanQueues } from "./queue-names.ts";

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
    const { waiting, delayed, running, failed } = await queryGroup(boat, keys, group, options);
    return { waiting, delayed, running, failed };
  }
  return await readCounts(boat, keys, options);
}

/** @internal */
export async function summarizeQueue(
  calls: QueueCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueSummary> {
  checkOptions(options, callOptions, "summary");
  return summaryOf(await readOverview(calls.root, keys, options));
}

/** @internal Returns the public part of an overview. */
export function summaryOf(overview: QueueOverview): QueueSummary {
  const { waiting, delayed, running, failed, completed, isPaused, oldestWaitingMs } = overview;
  const { pausedUntil, limits, cause } = overview;
  return {
    waiting,
    delayed,
    running,
    failed,
    completed,
    isPaused,
    ...(pausedUntil === undefined ? {} : { pausedUntil }),
    oldestWaitingMs,
    ...(limits === undefined ? {} : { limits }),
    ...(cause === undefined ? {} : { blockedBy: blockedByOfCause[cause] }),
  };
}

/**
 * @internal A summary for output that people read, with the exact cause behind its `blockedBy` and
 * with the queue's overdue work.
 */
export type ExplainedQueue = QueueSummary & Stalls & { readonly cause: BlockCause | undefined };

/** @internal */
export async function explainQueue(root: KeyCalls, keys: QueueKeys): Promise<ExplainedQueue> {
  const overview = await readOverview(root, keys, {});
  const { cause, overdueSchedules, abandonedJobs } = overview;
  return { ...summaryOf(overview), cause, overdueSchedules, abandonedJobs };
}
