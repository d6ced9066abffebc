/** A job as its handler gets it, and as `get` and `list` show it. */
import { parseRunning, parseWaiting, timeOfStamp } from "../../../store/operations/queue-keys.ts";
import type { Entry } from "../../entry.ts";
import type { JobError } from "./job-errors.ts";
import type { JobRecord, QueueKeys } from "./jobs.ts";
import { msUntil, type QueueTime } from "./queue-time.ts";

/** A job as its handler gets it. */
export type Job<Data = unknown> = {
  readonly id: string;
  readonly data: Data;
  /** 1, and one more for each earlier attempt that has failed. */
  readonly attempt: number;
  /** Whether the job is failed if this attempt throws; in `onError`, whether it is failed now. A worker always sets it. Not enumerable. */
  readonly isLastAttempt?: boolean;
  /** Only if the job has one. */
  readonly group?: string;
};

/** "waiting": it can start now. "delayed": its delay or backoff has not passed. "running": a worker has taken it. */
export type JobState = "waiting" | "delayed" | "running" | "failed" | "completed";

/** @internal */
export const jobStates: readonly JobState[] = [
  "waiting",
  "delayed",
  "running",
  "failed",
  "completed",
];

/** Milliseconds since 1970. `runAt` is by the cluster's clock, the other times by the clocks of the producer and the worker. */
export type JobTimes = {
  readonly addedAt?: number;
  /** Of a waiting or delayed job: when it was or will be due. */
  readonly runAt?: number;
  /** Of the last attempt, unless the job waits. */
  readonly startedAt?: number;
  readonly finishedAt?: number;
};

/** What the queue knows of a job. */
export type JobInfo<Data = unknown, Result = unknown> = {
  readonly id: string;
  readonly state: JobState;
  /** A completed job keeps at most 16 KiB of data. If it had more, this is undefined. */
  readonly data: Data;
  readonly priority: number;
  readonly group?: string;
  /** The attempts that have failed. */
  readonly attempts: number;
  /** How often its worker has died or lost the lease. Missing if that has not happened. */
  readonly crashes?: number;
  readonly times: JobTimes;
  /** The oldest first. */
  readonly errors: readonly JobError[];
  /** The last value that the handler has passed to `progress`. */
  readonly progress?: unknown;
  /** What the handler has returned. */
  readonly result?: Result;
  /** The host and the process that runs the job, or that has ended it. */
  readonly worker?: string;
  /** The name of the schedule that has added the job. */
  readonly schedule?: string;
};

/** @internal A job with its key. The key of a completed job is `id/ID`. */
export type StoredJob = {
  readonly place: "queued" | Exclude<JobState, "waiting" | "delayed">;
  readonly entry: Entry;
  readonly record: JobRecord;
};

/** @internal When a queued job is due; 0 if its key does not say. */
export const dueOfQueued = (keys: QueueKeys, key: string): number =>
  timeOfStamp(parseWaiting(keys, key)?.stamp ?? "");

const withoutUndefined = <Fields extends object>(fields: object): Fields =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as Fields;

/** @internal `now` is needed only for a queued job. */
export function describeJob(
  keys: QueueKeys,
  { place, entry, record }: StoredJob,
  now: QueueTime | null,
): JobInfo {
  const { id, data, priority = 0, failures, addedAt, progress, result, schedule, error } = record;
  const due = place === "queued" ? dueOfQueued(keys, entry.key) : 0;
  // A job that was given back without a label has the time 0.
  const waitMs = now === null || due === 0 ? null : msUntil(due, now);
  const run =
    place === "running"
      ? parseRunning(keys, entry.key).start
      : place === "queued"
        ? {}
        : record.end;
  const { worker, ...times }: Partial<NonNullable<JobRecord["end"]>> = run ?? {};
  // A worker of feature level 2 keeps only the message of the last error.
  const {
    errors = error === undefined ? [] : [{ attempt: failures, name: "Error", message: error }],
  } = record;
  return withoutUndefined({
    id,
    state: place !== "queued" ? place : (waitMs ?? 0) > 0 ? "delayed" : "waiting",
    data,
    priority,
    group: record.group,
    attempts: failures,
    crashes: record.expiries || undefined,
    times: withoutUndefined({
      addedAt,
      runAt: waitMs === null ? undefined : now!.unixMs + waitMs,
      ...times,
    }),
    errors,
    progress,
    result,
    worker,
    schedule,
  });
}
