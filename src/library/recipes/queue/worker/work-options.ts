/** The options of `work`. */
import {
  checkCount,
  checkDelay,
  checkFields,
  checkOptions,
  checkTtl,
  checkValue,
} from "../../../arguments.ts";
import { type CallOptions, callOptions } from "../../../calls.ts";
import type { Job } from "../job-types.ts";

/** At most `jobs` start in any `windowMs`. */
export type JobLimit = { readonly jobs: number; readonly windowMs: number };

/** What `onCompleted` gets besides the job. */
export type JobCompletion<Result = unknown> = {
  /** What the handler has returned. */
  readonly result: Result;
  /** From when the job was due, after its delay or backoff, to the start of this attempt. */
  readonly waitedMs: number;
  /** From the start of the attempt until the handler has returned. */
  readonly ranMs: number;
};

/** Options of `work`. `timeoutMs` applies to the start; `signal` also stops the worker, without waiting for its jobs. */
export type WorkOptions<Data = unknown, Result = unknown> = CallOptions & {
  /** Jobs that run at the same time. Default: 1. */
  readonly concurrency?: number;
  /** A job whose handler has thrown this often is failed, unless it has its own `attempts`. Default: 3. */
  readonly attempts?: number;
  /**
   * The delay before the second attempt, which doubles with each further one, up to an hour. Or a function that gets the attempt that has
   * failed, from 1, and returns the delay. A constant -1 ends the attempts; a function that returns -1 is asked
   * again a moment later, to tell that from a time that has just passed. Default: 1000.
   */
  readonly backoffMs?: number | ((attempt: number, error: unknown) => number);
  /**
   * A job is failed when its worker has died or lost its lease this often. The worker that finds the
   * expired lease applies its own value. With 1, the jobs that ran beside a crash fail too. Default: 10.
   */
  readonly maxCrashes?: number;
  /** After this time, the signal of a handler is aborted and its attempt has failed. Default: no limit. */
  readonly runTimeoutMs?: number;
  /** Shared by all workers of the queue that have it. A job that must wait for it stays in the queue. Default: no limit. */
  readonly limit?: JobLimit;
  /** The time after which a failed job is deleted, unless it has its own `keepFailedMs`. Default: never. */
  readonly keepFailedMs?: number;
  /** The lease of a job: the time after which it returns if this process dies. The worker renews it. Default: 10000. */
  readonly ttlMs?: number;
  /** The most jobs that are prefetched, while jobs are short and no rate limit applies. 0: none. Default: 500. */
  readonly prefetch?: number;
  /**
   * Called with each error of a handler and each conflict, and without a job for errors of the worker itself. The worker continues.
   * Default: a warning of the process, except for an error after which the job has another attempt.
   */
  readonly onError?: (error: unknown, job?: Job<Data>) => void;
  /** Called after the commit of each job that this worker has completed. */
  readonly onCompleted?: (job: Job<Data>, completion: JobCompletion<Result>) => void;
};

type WithoutDefault = "limit" | "keepFailedMs" | "onError" | "onCompleted";

/** @internal */
export type Settings = Required<Omit<WorkOptions, keyof CallOptions | WithoutDefault>> & {
  readonly [Name in WithoutDefault]: WorkOptions[Name] | undefined;
};

/** @internal */
export const backoffMsDefault = 1000;

const workOptions: readonly (keyof Settings)[] = [
  "concurrency",
  "attempts",
  "backoffMs",
  "maxCrashes",
  "runTimeoutMs",
  "limit",
  "keepFailedMs",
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
  checkOptions(options, [...workOptions, ...callOptions], call);
  const {
    concurrency = 1,
    attempts = 3,
    backoffMs = backoffMsDefault,
    maxCrashes = 10,
    runTimeoutMs = Number.POSITIVE_INFINITY,
    limit,
    keepFailedMs,
    ttlMs = 10_000,
    prefetch = 500,
    onError,
    onCompleted,
    ...limits
  } = options;
  checkCount(concurrency, { call, name: "concurrency" }, 10_000);
  checkCount(attempts, { call, name: "attempts" });
  checkCount(maxCrashes, { call, name: "maxCrashes" });
  if (typeof backoffMs !== "function") checkDelay(backoffMs, { call, name: "backoffMs" });
  checkCount(runTimeoutMs, { call, name: "runTimeoutMs" });
  if (limit !== undefined) {
    checkFields(limit, ["jobs", "windowMs"], call, "`limit`");
    checkCount(limit.jobs ?? 0, { call, name: "limit.jobs" }, 2 ** 32);
  }
  if (prefetch !== 0) checkCount(prefetch, { call, name: "prefetch" }, 10_000);
  for (const [name, listener] of Object.entries({ onError, onCompleted })) {
    const isValid = listener === undefined || typeof listener === "function";
    checkValue(listener, isValid, `\`${name}\` must be a function`, call);
  }
  // With a rate limit, a prefetched job would be counted before it starts.
  const ahead = limit === undefined ? prefetch : 0;
  return {
    settings: {
      concurrency,
      attempts,
      backoffMs,
      maxCrashes,
      runTimeoutMs,
      limit: limit && {
        jobs: limit.jobs,
        windowMs: checkTtl(limit.windowMs ?? 0, { call, name: "limit.windowMs" })!,
      },
      keepFailedMs: checkTtl(keepFailedMs, { call, name: "keepFailedMs" }),
      ttlMs: checkTtl(ttlMs, { call, name: "ttlMs" })!,
      prefetch: ahead,
      onError,
      onCompleted,
    },
    limits,
  };
}
