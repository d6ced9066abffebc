/**
 * Text shared by the web UI and `client queue` for describing limits, blocked queues, jobs,
 * schedules and the results of changes.
 */

import { formatBytes } from "../../base/byte-size.ts";
import { formatDuration } from "../../base/duration.ts";
import { pluralize } from "../../base/plural.ts";
import { quotaWarningShare } from "../../machine/quota.ts";
import type { BlockCause } from "../../operations/queues/queue-operations.ts";
import type { Stalls } from "../../operations/queues/queue-ranges.ts";
import type { JobError } from "./job-errors.ts";
import type { ConfirmedChange, ConfirmedRemoval, Selection } from "./job-selector.ts";
import { coalesceKeyOf, type JobRecord } from "./jobs.ts";
import type { GroupInfo } from "./queue-groups.ts";
import type { QueueLimits } from "./queue-limits.ts";
import type { QueueSummary } from "./queue-summary.ts";
import { canFormGroup, type Schedule } from "./schedules.ts";
import type { SuspectJob } from "./suspects.ts";

/**
 * @internal The text for each cause of a blocked queue. `label` is the short form shown next to the
 * queue name, and `reason` completes the sentence "jobs wait because …".
 */
export const blockTexts: Readonly<Record<BlockCause, Record<"label" | "reason", string>>> = {
  "queue-pause": { label: "paused", reason: "the queue is paused" },
  "group-pause": { label: "groups paused", reason: "every group with waiting jobs is paused" },
  "queue-rate": { label: "rate limit", reason: "the rate limit has been reached" },
  "worker-rate": { label: "rate limit", reason: "a worker's rate limit has been reached" },
  "queue-running": {
    label: "running limit",
    reason: "the queue's limit on running jobs has been reached",
  },
  "group-running": {
    label: "running limit",
    reason: "every group with waiting jobs has reached its limit on running jobs",
  },
  "group-running-or-pause": {
    label: "running limit",
    reason: "every group with waiting jobs is paused or has reached its limit on running jobs",
  },
  "earlier-job": {
    label: "behind earlier jobs",
    reason: "an earlier job with the same coalescing key or schedule has not finished",
  },
  "group-running-or-earlier-job": {
    label: "running limit",
    reason:
      "their group has reached its limit on running jobs, or an earlier job with the same coalescing key or schedule has not finished",
  },
  "no-worker": { label: "no worker", reason: "no worker is taking jobs" },
};

/**
 * @internal Describes each limit, for example `20 running`, `2 running per group` or
 * `10 starts in 1s`.
 */
export function describeLimits({ limits = {} }: Pick<QueueSummary, "limits">): string[] {
  const { running, runningPerGroup, waitingPerGroup, bytesPerGroup, rate } = limits;
  const parts: string[] = [];
  if (running !== undefined) parts.push(`${running} running`);
  if (runningPerGroup !== undefined) parts.push(`${runningPerGroup} running per group`);
  if (waitingPerGroup !== undefined) parts.push(`${waitingPerGroup} waiting per group`);
  if (bytesPerGroup !== undefined) parts.push(`${formatBytes(bytesPerGroup)} per group`);
  if (rate !== undefined) {
    const starts = rate.jobs === 1 ? "1 start" : `${rate.jobs} starts`;
    parts.push(`${starts} in ${formatDuration(rate.windowMs)}`);
  }
  return parts;
}

/** @internal Names each limit that rejects a group's new jobs, together with its value. */
export const groupLimitTexts = {
  waitingPerGroup: (jobs: number): string => `\`waitingPerGroup\` limit of ${jobs}`,
  bytesPerGroup: (bytes: number): string => `\`bytesPerGroup\` limit of ${formatBytes(bytes)}`,
} as const;

/** @internal */
export type Fullness = { readonly label: "full" | "nearly full"; readonly limit: string };

/**
 * @internal Returns the limit that a group has reached, if any. `bytesPerGroup` rejects the first
 * job that does not fit, which usually leaves the group just below it. Such a group is "nearly
 * full".
 */
export function fullnessOf(
  { waiting, delayed, bytes = 0 }: GroupInfo,
  { waitingPerGroup = Infinity, bytesPerGroup = Infinity }: QueueLimits,
): Fullness | undefined {
  if (waiting + delayed >= waitingPerGroup)
    return { label: "full", limit: groupLimitTexts.waitingPerGroup(waitingPerGroup) };
  if (bytes < quotaWarningShare * bytesPerGroup) return undefined;
  const label = bytes >= bytesPerGroup ? "full" : "nearly full";
  return { label, limit: groupLimitTexts.bytesPerGroup(bytesPerGroup) };
}

/**
 * @internal Describes a selection of jobs, for example
 * `1,200 failed jobs of group "acme" older than 2h`.
 */
export function describeSelection(
  { states, group, olderThanMs }: Selection,
  count: number,
): string {
  const kinds = states.length === 1 ? states[0] : "waiting, delayed and running";
  return [
    `${count.toLocaleString("en")} ${kinds} ${count === 1 ? "job" : "jobs"}`,
    ...(group === undefined ? [] : [`of group ${JSON.stringify(group)}`]),
    ...(olderThanMs === undefined ? [] : [`older than ${formatDuration(olderThanMs)}`]),
  ].join(" ");
}

/** @internal Returns undefined for a schedule that has the default, and has never skipped a run. */
export function describeOverlap(schedule: Schedule): string | undefined {
  const { name, group, overlap, skipped = 0 } = schedule;
  if (overlap === undefined) return "lets its runs overlap";
  if (overlap === "wait" && skipped === 0) return undefined;
  const count = `${skipped} skipped`;
  if (!canFormGroup(name, group)) return `adds no job while its previous job waits; ${count}`;
  const rule = overlap === "skip" ? "skips a scheduled run" : "delays its next job";
  return `${rule} while a run is unfinished; ${count}`;
}

/**
 * @internal Returns the heading for one of a job's errors. The error of a job that crashed too often
 * belongs to no attempt. It has no stack trace, because no handler threw it.
 */
export function labelOfError({ attempt, code, stack }: JobError): string {
  if (code === "job-lost" && stack === undefined) return "too many crashes";
  return attempt === 0 ? "error" : `attempt ${attempt}`;
}

/** @internal Explains each kind of overdue work in one or two sentences. */
export function describeStalls({ overdueSchedules, abandonedJobs }: Stalls): string[] {
  const schedules = overdueSchedules === 1 ? "schedule is" : "schedules are";
  const jobs = abandonedJobs === 1 ? "job has lost its" : "jobs have lost their";
  return [
    overdueSchedules > 0 &&
      `${overdueSchedules.toLocaleString("en")} ${schedules} overdue. Workers add a schedule's jobs, and no worker has done so.`,
    abandonedJobs > 0 &&
      `${abandonedJobs.toLocaleString("en")} running ${jobs} worker, whose lease has expired. No worker has taken over.`,
  ].filter((text) => text !== false);
}

/** @internal Returns the short reason why a queue stands still, or undefined if it does not. */
export function labelOfQueue(
  queue: Stalls & { readonly cause: BlockCause | undefined },
): string | undefined {
  const isStalled = queue.overdueSchedules + queue.abandonedJobs > 0;
  const cause = queue.cause ?? (isStalled ? "no-worker" : undefined);
  return cause && blockTexts[cause].label;
}

/** @internal Describes the evidence against a job, for example `3 crashes, 1 interruption`. */
export const describeEvidence = ({ crashes, interruptions }: SuspectJob): string =>
  [
    ...(crashes === 0 ? [] : [pluralize(crashes, "crash", "crashes")]),
    ...(interruptions === 0 ? [] : [pluralize(interruptions, "interruption")]),
  ].join(", ");

/** @internal Returns what to tell an operator if a copy can overlap with jobs that its original cannot. */
export function overlapOfCopy(record: JobRecord): string | undefined {
  if (coalesceKeyOf(record) !== undefined)
    return "a copy has no coalescing key, so it can overlap with the jobs that have the original's key";
  if (record.overlap === undefined) return undefined;
  return "a copy can overlap with the schedule's runs; to prevent that, run the schedule instead";
}

/** @internal Describes the result, such as "2 of 3 jobs cancelled; left alone 1 job that …". */
export function describeConfirmed(
  { asked, changed, spared }: ConfirmedChange,
  done: string,
): string {
  const jobs =
    changed === asked
      ? formatJobCount(changed)
      : `${changed.toLocaleString("en")} of ${formatJobCount(asked)}`;
  if (spared === 0) return `${jobs} ${done}`;
  return `${jobs} ${done}; left alone ${formatJobCount(spared)} that may have arrived or changed after the question`;
}

/** @internal Says what was deleted from a queue that has not been removed, and what remains. */
export function describePartialRemoval(removal: ConfirmedRemoval): string {
  const { removedSchedules, settings } = removal;
  return [
    ...(removedSchedules === 0 ? [] : [`${pluralize(removedSchedules, "schedule")} deleted`]),
    describeConfirmed(removal, "deleted"),
    ...(settings.length === 0
      ? []
      : [`the queue still has ${new Intl.ListFormat("en").format(settings)}`]),
  ].join("; ");
}

/** @internal */
export const formatJobCount = (jobs: number): string =>
  `${jobs.toLocaleString("en")} ${jobs === 1 ? "job" : "jobs"}`;
