/** Defines and validates the options for `Queue.work`. */
import {
  checkCount,
  checkDelay,
  checkFields,
  checkOptions,
  checkTtl,
  checkValue,
} from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import { bullmqWorkerOptions } from "../bullmq-options.ts";
import type { Job } from "../job-types.ts";
import { checkKeepFailed } from "../jobs.ts";

/** A rate limit: at most `jobs` jobs may start within any period of `windowMs` milliseconds. */
export type JobLimit = { readonly jobs: number; readonly windowMs: number };

/** The details of a completed job, passed to `onCompleted` as its second argument. */
export type JobCompletion<Result = unknown> = {
  /** The handler's return value. */
  readonly result: Result;
  /**
   * Milliseconds from when the job became due (after any delay or backoff) until this attempt
   * started.
   */
  readonly waitedMs: number;
  /** Milliseconds from the start of this attempt until the handler returned. */
  readonly ranMs: number;
};

/**
 * Options for `work`. `timeoutMs` applies only to starting the worker. Aborting `signal` cancels
 * the start, or stops a running worker without waiting for its jobs.
 */
export type WorkOptions<Data = unknown, Result = unknown> = CallOptions & {
  /** The maximum number of jobs that this worker runs at the same time. Default: 1. */
  readonly concurrency?: number;
  /**
   * The maximum number of attempts per job, after which the job fails. A job's own `attempts`
   * option takes precedence. Default: 3.
   */
  readonly attempts?: number;
  /**
   * The retry delay in milliseconds, as a number or a function. A number sets the delay before the
   * second attempt. The delay then doubles for each later attempt, up to one hour. A function
   * receives the failed attempt's number (starting at 1) and error, and must return the delay.
   * Default: 1000.
   *
   * A delay of -1 fails the job without further attempts. However, an expression such as
   * `retryAt - Date.now()` can equal -1 by chance. If the function returns -1, the worker therefore
   * calls it again shortly afterward to confirm the result.
   */
  readonly backoffMs?: number | ((attempt: number, error: unknown) => number);
  /**
   * Chooses the retry delay for a particular job, for example by its `name`. The function receives
   * the job whose attempt has just failed, and the error. It returns the delay in milliseconds, -1
   * to fail the job, or undefined to use `backoffMs`.
   */
  readonly backoffFor?: (job: Job<Data>, error: unknown) => number | undefined;
  /**
   * The maximum milliseconds that a handler may run. After that, its signal is aborted and the
   * attempt counts as failed. Default: no limit.
   */
  readonly runTimeoutMs?: number;
  /**
   * The number of completed jobs to keep. The worker deletes older ones and frees their IDs, even if
   * their `keepIdMs` has not passed. If workers use different values, the lowest one applies.
   * With a count, a job with neither `id` nor `keepIdMs` is not deleted after five minutes, but a
   * queue still keeps only about 4 MiB of such jobs. Default: no limit.
   */
  readonly keepCompletedCount?: number;
  /**
   * Like `keepCompletedCount`, for failed jobs. It overrides `keepFailedMs`. Default: no limit.
   */
  readonly keepFailedCount?: number;
  /**
   * Milliseconds after which a failed job is deleted. Pass 0 for the shortest time, which is 100 ms.
   * A job's own `keepFailedMs` option takes precedence. Default: failed jobs are kept forever.
   */
  readonly keepFailedMs?: number;
  /**
   * Called with the error and the affected job whenever a handler throws or the job's transaction
   * has a conflict. Also called without a job for errors in the worker itself. The worker keeps
   * running in either case.
   *
   * By default, errors are emitted as process warnings. A handler error does not produce a warning
   * if the job will be retried.
   */
  readonly onError?: (error: unknown, job?: Job<Data>) => void;
  /** Called for each job that this worker completes, after the completion is committed. */
  readonly onCompleted?: (job: Job<Data>, completion: JobCompletion<Result>) => void;
  /**
   * A rate limit on job starts, shared by all of the queue's workers that use the same `windowMs`.
   * Jobs over the limit wait in the queue. Default: no limit.
   */
  readonly limit?: JobLimit;
  /**
   * The duration of a job's lease in milliseconds. The worker renews the lease automatically. If
   * this process dies, the job is requeued once the lease expires. Default: 10000.
   */
  readonly ttlMs?: number;
  /**
   * How long a handler keeps its concurrency slot after its job is canceled or loses its lease, in
   * milliseconds. After that, the worker starts the next job even if the handler is still running.
   * Use `Infinity` to wait forever. Default: 30000.
   */
  readonly abortGraceMs?: number;
  /**
   * The number of crashes after which a job fails. A job is charged with a crash whenever its
   * worker dies or loses the job's lease. Default: 10.
   *
   * If workers use different values, the worker that finds the expired lease applies its own value.
   * With a value of 1, a crash fails every job that the worker was running, not just the job that
   * caused the crash. See also `isolateAfterCrashes`.
   */
  readonly maxCrashes?: number;
  /**
   * The last run that `maxCrashes` allows has the worker to itself if the job has already crashed
   * at least this many times. This lets a job complete that needs most of the process's memory. Use
   * `Infinity` to never run a job alone. Default: 2.
   */
  readonly isolateAfterCrashes?: number;
  /**
   * The maximum number of jobs to prefetch, or 0. The worker only prefetches while jobs are short and
   * every rate limit is at most half used. Default: 500. `keepCompletedCount` caps it at 50.
   */
  readonly prefetch?: number;
};

type WithoutDefault = "backoffFor" | "limit" | "keepFailedMs" | "onError" | "onCompleted";

/** @internal */
export type Settings = Required<Omit<WorkOptions, keyof CallOptions | WithoutDefault>> & {
  readonly [Name in WithoutDefault]: WorkOptions[Name] | undefined;
};

/** @internal */
export const backoffMsDefault = 1000;

/** The jobs that a worker holds can all complete before it next enforces `keepCompletedCount`. */
const countedPrefetchMax = 50;

const workOptions: readonly (keyof Settings)[] = [
  "concurrency",
  "attempts",
  "backoffMs",
  "backoffFor",
  "maxCrashes",
  "isolateAfterCrashes",
  "runTimeoutMs",
  "abortGraceMs",
  "limit",
  "keepFailedMs",
  "keepFailedCount",
  "keepCompletedCount",
  "ttlMs",
  "prefetch",
  "onError",
  "onCompleted",
];

/** @internal */
export function checkWorkOptions(options: WorkOptions): {
  readonly settings: Settings;
  readonly limits: CallOptions;
} {
  const call = "work";
  checkOptions(options, [...workOptions, ...callOptions], call, bullmqWorkerOptions);
  const {
    concurrency = 1,
    attempts = 3,
    backoffMs = backoffMsDefault,
    backoffFor,
    maxCrashes = 10,
    isolateAfterCrashes = 2,
    runTimeoutMs = Number.POSITIVE_INFINITY,
    abortGraceMs = 30_000,
    limit,
    keepFailedMs,
    keepFailedCount = Number.POSITIVE_INFINITY,
    keepCompletedCount = Number.POSITIVE_INFINITY,
    ttlMs = 10_000,
    prefetch = 500,
    onError,
    onCompleted,
    ...limits
  } = options;
  checkCount(concurrency, { call, name: "concurrency" }, 10_000);
  checkCount(attempts, { call, name: "attempts" });
  checkCount(maxCrashes, { call, name: "maxCrashes" });
  checkCount(isolateAfterCrashes, { call, name: "isolateAfterCrashes" });
  if (typeof backoffMs !== "function") checkDelay(backoffMs, { call, name: "backoffMs" });
  checkCount(runTimeoutMs, { call, name: "runTimeoutMs" });
  if (abortGraceMs !== 0) checkCount(abortGraceMs, { call, name: "abortGraceMs" });
  if (limit !== undefined) {
    checkFields(limit, ["jobs", "windowMs"], call, "`limit`");
    checkCount(limit.jobs ?? 0, { call, name: "limit.jobs" }, 2 ** 32);
  }
  for (const [name, count] of Object.entries({ keepFailedCount, keepCompletedCount })) {
    const isValid = count === Number.POSITIVE_INFINITY || (Number.isInteger(count) && count >= 0);
    checkValue(count, isValid, `\`${name}\` must be an integer of at least 0`, call);
  }
  if (prefetch !== 0) checkCount(prefetch, { call, name: "prefetch" }, 10_000);
  for (const [name, listener] of Object.entries({ backoffFor, onError, onCompleted })) {
    const isValid = listener === undefined || typeof listener === "function";
    checkValue(listener, isValid, `\`${name}\` must be a function`, call);
  }
  const prefetchMax = Number.isFinite(keepCompletedCount) ? countedPrefetchMax : prefetch;
  return {
    settings: {
      concurrency,
      attempts,
      backoffMs,
      backoffFor,
      maxCrashes,
      isolateAfterCrashes,
      runTimeoutMs,
      abortGraceMs,
      limit: limit && {
        jobs: limit.jobs,
        windowMs: checkTtl(limit.windowMs ?? 0, { call, name: "limit.windowMs" })!,
      },
      keepFailedMs: checkKeepFailed(keepFailedMs, call),
      keepFailedCount,
      keepCompletedCount,
      ttlMs: checkTtl(ttlMs, { call, name: "ttlMs" })!,
      prefetch: Math.min(prefetch, prefetchMax),
      onError,
      onCompleted,
    },
    limits,
  };
}
