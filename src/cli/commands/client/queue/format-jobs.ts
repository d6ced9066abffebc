/**
 * Formats queues, jobs and schedules as text. Control characters are escaped in all data that comes
 * from applications.
 */
import { formatBytes } from "../../../../base/byte-size.ts";
import { formatDuration } from "../../../../base/duration.ts";
import type {
  ExplainedQueue,
  GroupInfo,
  PauseState,
  QueueLimits,
  QueueSpace,
  Schedule,
} from "../../../../library/queue/queue-admin.ts";
import { type JobInfo, jobStates, type Suspects } from "../../../../library/queue/queue-admin.ts";
import {
  blockTexts,
  describeEvidence,
  describeLimits,
  describeOverlap,
  fullnessOf,
  labelOfError,
} from "../../../../library/queue/queue-texts.ts";
import { escapeControl, pluralize, shorten, UserJson } from "../../../output/format-values.ts";
import { formatColumns, unlimited } from "../../../output/layout.ts";

/**
 * Wraps the application-supplied fields of a job or schedule in `UserJson`, for `--json` and
 * `--sexpr` output.
 */
export const withUserJson = (record: object): object =>
  Object.fromEntries(
    Object.entries(record).map(([name, value]) => {
      const isOfUser = ["data", "progress", "result"].includes(name) && value !== undefined;
      return [name, isOfUser ? new UserJson(value) : value];
    }),
  );

/** Formats a timestamp as ISO 8601 in UTC, without fractions of a second. */
const formatTimestamp = (at: number | null | undefined): string | undefined =>
  typeof at === "number" ? new Date(at).toJSON()?.replace(/\.\d+Z$/, "Z") : undefined;

const formatJson = (value: unknown): string | undefined => JSON.stringify(value);

type Cell = string | number | undefined;

const escapeRow = (row: readonly Cell[]): readonly string[] =>
  row.map((cell) => escapeControl(`${cell ?? "-"}`));

const table = (columns: number, rows: readonly (readonly Cell[])[]): string =>
  formatColumns(rows.map(escapeRow), columns).join("\n");

/**
 * Formats names and values as a two-column table, omitting undefined values. Long values are left
 * for the terminal to wrap, so that they can be copied without line breaks.
 */
function formatFields(facts: Readonly<Record<string, Cell>>): string {
  const rows = Object.entries(facts).filter(([, fact]) => fact !== undefined);
  return table(unlimited, rows);
}

export const countNames = ["waiting", "delayed", "running", "failed"] as const;

/**
 * Formats a row of `ls` or `groups`. The name is the last column because it can be arbitrarily
 * long.
 */
export const formatCountsLine = (counts: readonly (string | number)[], name: string): string =>
  `${counts.map((cell) => `${cell}`.padStart(8)).join(" ")}  ${escapeControl(name)}`;

export function formatPause({ isPaused, pausedUntil }: PauseState): string {
  if (!isPaused) return "active";
  return pausedUntil === undefined ? "paused" : `paused until ${formatTimestamp(pausedUntil)}`;
}

/** Returns a group's name, followed by a note if the group is paused or full. */
export function labelGroup(group: GroupInfo, limits: QueueLimits): string {
  const notes = [group.isPaused && formatPause(group), fullnessOf(group, limits)?.label];
  const text = notes.filter(Boolean).join(", ");
  return text === "" ? group.group : `${group.group}  (${text})`;
}

export function formatGroup(group: GroupInfo, limits: QueueLimits): string {
  const fullness = fullnessOf(group, limits);
  return formatFields({
    state: formatPause(group),
    ...Object.fromEntries(countNames.map((state) => [state, group[state]])),
    size: group.bytes === undefined ? undefined : formatBytes(group.bytes),
    space: fullness && `${fullness.label} (${fullness.limit})`,
  });
}

export const formatSummary = (summary: ExplainedQueue, space: QueueSpace | null): string =>
  formatFields({
    state: formatPause(summary),
    ...Object.fromEntries(jobStates.map((state) => [state, summary[state]])),
    "longest wait":
      summary.waiting === 0
        ? undefined
        : formatDuration(1000 * Math.floor(summary.oldestWaitingMs / 1000)),
    "waits because": summary.cause && blockTexts[summary.cause].reason,
    limits: describeLimits(summary).join(", ") || undefined,
    space: space === null ? undefined : `${formatBytes(space.bytes)}, ${space.content}`,
  });

/** Formats the jobs that may be ending their workers' processes, under a heading. */
export function formatSuspects({ jobs, total }: Suspects): string {
  const rows = jobs.map((job) => [`  ${shorten(job.id, 100)}`, describeEvidence(job)]);
  const more = total > jobs.length ? [`  and ${total - jobs.length} more`] : [];
  return ["suspected poison jobs:", table(unlimited, rows), ...more].join("\n");
}

/**
 * Formats jobs as a table. The time column shows when each job finished. For an unfinished job, the
 * column shows the start time instead. If the job has not started, the column shows the due time.
 */
export const formatJobs = (jobs: readonly JobInfo[], columns: number): string =>
  table(
    columns,
    jobs.map((job) => {
      const { id, state, times, attempts, priority, worker, progress, errors, result, data } = job;
      const error = state === "completed" ? undefined : errors.at(-1);
      const notes = [
        job.name !== undefined && `name ${shorten(job.name, 40)}`,
        priority !== 0 && `priority ${priority}`,
        job.group !== undefined && `group ${shorten(job.group, 40)}`,
        job.coalesce !== undefined && `coalescing key ${shorten(job.coalesce, 40)}`,
        attempts > 0 && pluralize(attempts, "failed attempt"),
        job.crashes !== undefined && `${job.crashes} ${job.crashes === 1 ? "crash" : "crashes"}`,
        job.interruptions !== undefined && pluralize(job.interruptions, "interruption"),
        job.snoozes !== undefined && pluralize(job.snoozes, "snooze"),
        error !== undefined && shorten(error.message || error.name, 100),
        state === "running" && worker !== undefined && `on ${worker}`,
        state === "running" &&
          progress !== undefined &&
          `progress ${shorten(formatJson(progress)!, 40)}`,
        result !== undefined && `result ${shorten(formatJson(result)!, 40)}`,
      ].filter(Boolean);
      const at = formatTimestamp(times.finishedAt ?? times.startedAt ?? times.runAt);
      return [
        id,
        at,
        shorten(formatJson(data) ?? "-", 60),
        ...(notes.length > 0 ? [notes.join(", ")] : []),
      ];
    }),
  );

export function formatJob(job: JobInfo, revision?: number): string {
  const { id, state, times, priority, attempts, worker, schedule } = job;
  const facts = formatFields({
    id,
    name: job.name,
    state,
    priority,
    group: job.group,
    "coalescing key": job.coalesce,
    "failed attempts": attempts,
    "attempt limit": job.maxAttempts,
    crashes: job.crashes,
    interruptions: job.interruptions,
    snoozes: job.snoozes,
    worker,
    schedule,
    added: formatTimestamp(times.addedAt),
    due: formatTimestamp(times.runAt),
    started: formatTimestamp(times.startedAt),
    finished: formatTimestamp(times.finishedAt),
    revision,
    data: formatJson(job.data),
    progress: formatJson(job.progress),
    result: formatJson(job.result),
  });
  const errors = job.errors.map((error) => {
    const { at, name, message, code, stack, cause } = error;
    const title = [labelOfError(error), formatTimestamp(at), code].filter(Boolean).join("  ");
    const heading = `${name}: ${message}`;
    const text = [stack?.includes(message) ? null : heading, stack, cause && `caused by: ${cause}`]
      .filter(Boolean)
      .join("\n");
    return [title, ...text.split("\n").map((line) => `  ${line}`)].map(escapeControl).join("\n");
  });
  return [facts, ...errors].join("\n\n");
}

/**
 * Formats schedules as a table. Each schedule's job name and rule for overlapping runs are listed
 * below the table, because another column would not fit in 80 characters.
 */
export function formatSchedules(schedules: readonly Schedule[], columns: number): string {
  const notes = schedules.flatMap((schedule) =>
    [schedule.jobName && `adds jobs named ${schedule.jobName}`, describeOverlap(schedule)]
      .filter(Boolean)
      .map((text) => escapeControl(`${schedule.name} ${text}`)),
  );
  const rows = table(columns, [
    ["schedule", "runs", "next", "last", "data"],
    ...schedules.map(({ name, cron, timeZone = "UTC", everyMs, nextAt, lastAt, data }) => [
      name,
      everyMs === undefined ? `${cron} (${timeZone})` : `every ${formatDuration(everyMs)}`,
      formatTimestamp(nextAt),
      formatTimestamp(lastAt),
      shorten(formatJson(data) ?? "-", 60),
    ]),
  ]);
  return notes.length === 0 ? rows : [rows, "", ...notes].join("\n");
}
