/**
 * The public views of a job: the one passed to its handler, and the one returned by `get` and
 * `list`.
 */
import { parseRunning } from "../../operations/queues/queue-keys.ts";
import { dueOfQueued, msUntil, type QueueTime } from "../../operations/queues/queue-ranges.ts";
import type { Entry } from "../entry.ts";
import type { JobError } from "./job-errors.ts";
import { coalesceKeyOf, type JobRecord, nameOf, type QueueKeys, snoozesOf } from "./jobs.ts";

/** A job as it is passed to the handler. */
export type Job<Data = unknown> = {
  readonly id: string;
  /** The job's name, if it has one. */
  readonly name?: string;
  readonly data: Data;
  /** The attempt number. It starts at 1 and increases with each failed attempt. */
  readonly attempt: number;
  /**
   * In a handler, true if the job is on its last attempt, so that throwing fails the job
   * permanently. In `onError`, true if the job has failed permanently.
   */
  readonly isLastAttempt: boolean;
  /** When the job was added, in Unix milliseconds. Absent only for a job from release 0.2.0. */
  readonly addedAt?: number;
  /** The number of times the job has been snoozed with a SnoozeError. */
  readonly snoozes: number;
  /** The job's group, if it has one. */
  readonly group?: string;
};

/**
 * The state of a job. A job is "delayed" until its delay or retry backoff has passed, "waiting"
 * once it is due, and "running" once a worker has claimed it. It ends as "completed" or "failed".
 */
export type JobState = "waiting" | "delayed" | "running" | "failed" | "completed";

/** @internal */
export const jobStates: readonly JobState[] = [
  "waiting",
  "delayed",
  "running",
  "failed",
  "completed",
];

/**
 * A job's timestamps, in Unix milliseconds. `runAt` uses the cluster's clock. The others usually
 * use the clock of the producer or the worker.
 */
export type JobTimes = {
  readonly addedAt?: number;
  /** When the job became or will become due. Present only for waiting and delayed jobs. */
  readonly runAt?: number;
  /** When the latest attempt started. Absent for waiting and delayed jobs. */
  readonly startedAt?: number;
  readonly finishedAt?: number;
};

/** The details of a job, as returned by `get` and `list`. */
export type JobInfo<Data = unknown, Result = unknown> = {
  readonly id: string;
  readonly name?: string;
  readonly state: JobState;
  /**
   * The job's data. Undefined for a completed job if the data was larger than 16 KiB or was dropped
   * to make space.
   */
  readonly data: Data;
  readonly priority: number;
  readonly group?: string;
  /** The number of failed attempts. */
  readonly attempts: number;
  /** The job's own `attempts` option. Absent if the worker's setting applies. */
  readonly maxAttempts?: number;
  /**
   * The number of times a worker died or lost its lease while holding the job. Absent if that never
   * happened, or if the job has finished.
   */
  readonly crashes?: number;
  /**
   * The number of times a worker stopped before the job's handler had returned. Interruptions never
   * make a job fail. Absent if there were none, or if the job has finished.
   */
  readonly interruptions?: number;
  /** The number of times the job was snoozed. Absent if it never was, or if it has completed. */
  readonly snoozes?: number;
  readonly times: JobTimes;
  /**
   * The errors from failed attempts, oldest first. The store drops them if it needs the space. A
   * failed job then has one error, with the beginning of its last message.
   */
  readonly errors: readonly JobError[];
  /** The last value that the handler passed to `progress`. Cleared when the job is requeued. */
  readonly progress?: unknown;
  /** The handler's return value. */
  readonly result?: Result;
  /** The host and process that is running the job, or that finished it. */
  readonly worker?: string;
  /** The name of the schedule that added the job, if any. */
  readonly schedule?: string;
  /** The job's coalescing key, if it has one. */
  readonly coalesce?: string;
};

/**
 * @internal A job's record together with the entry that stores it. For a completed job, that entry
 * is `id/ID`.
 */
export type StoredJob = {
  readonly place: "queued" | Exclude<JobState, "waiting" | "delayed">;
  readonly entry: Entry;
  readonly record: JobRecord;
};

const withoutUndefined = <Fields extends object>(fields: object): Fields =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as Fields;

/**
 * @internal Converts a stored job to its public form. `now` is required for a queued job, and may
 * be null for any other job.
 */
export function describeJob(
  keys: QueueKeys,
  { place, entry, record }: StoredJob,
  now: QueueTime | null,
): JobInfo {
  const { id, data, priority = 0, failures, addedAt, progress, result, schedule, error } = record;
  const due = place === "queued" ? dueOfQueued(keys, entry.key) : 0;
  // A due time of 0 means "unknown". A job is requeued with this due time if it was claimed without
  // a label. (The label is the part of a running job's key that holds the start time and the
  // worker's name.)
  const waitMs = now === null || due === 0 ? null : msUntil(due, now);
  const failedAt = record.failedAt === undefined ? {} : { finishedAt: record.failedAt };
  const run =
    place === "running"
      ? parseRunning(keys, entry.key).start
      : place === "queued"
        ? {}
        : (record.end ?? failedAt);
  const { worker, ...times }: Partial<NonNullable<JobRecord["end"]>> = run ?? {};
  // Workers at feature level 2 stored only the message of the last error.
  const {
    errors = error === undefined ? [] : [{ attempt: failures, name: "Error", message: error }],
  } = record;
  const coalesce = coalesceKeyOf(record);
  return withoutUndefined({
    id,
    name: nameOf(record),
    state: place !== "queued" ? place : (waitMs ?? 0) > 0 ? "delayed" : "waiting",
    data,
    priority,
    group: record.group,
    attempts: failures,
    maxAttempts: Number(record.attempts) || undefined,
    crashes: record.expiries || undefined,
    interruptions: Number(record.interruptions) || undefined,
    snoozes: snoozesOf(record) || undefined,
    times: withoutUndefined({
      addedAt,
      runAt: waitMs === null ? undefined : now!.unixMs + waitMs,
      ...times,
    }),
    errors,
    progress,
    result,
    worker,
    schedule: coalesce === undefined ? schedule : undefined,
    coalesce,
  });
}
