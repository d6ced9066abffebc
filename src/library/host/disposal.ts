/**
 * Graceful shutdown of a client. Workers are stopped first, because their jobs may still need the
 * client's locks and leases.
 */
import type { Clock } from "../../base/clock.ts";
import { systemClock } from "../../platform/system.ts";
import { checkOptions } from "../arguments.ts";
import type { RunningCalls } from "../running-calls.ts";
import type { JobOffers } from "./job-offers.ts";

/** Options for `dispose`. */
export type DisposeOptions = {
  /**
   * How long to wait for running jobs, lock callbacks and earlier writes, in milliseconds. Default:
   * 10 seconds for the jobs, and 10 seconds or the client's longer timeout for the rest. Only if you
   * set this option, the client closes at most 4 seconds later.
   */
  readonly timeoutMs?: number;
};

/**
 * A job that was interrupted: its handler had started, but the worker stopped before the job
 * completed.
 */
export type CutJob = { readonly queue: string; readonly id: string };

/** @internal */
export type StopLimits = {
  /** How long to wait for running jobs to finish. */
  readonly timeoutMs: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** The timeout for the requests that requeue unfinished jobs. */
  readonly requestMs: number;
};

/**
 * @internal Timeouts for releasing locks. `workMs` is how long to wait for callbacks that still
 * hold a lock, and for earlier writes. `releaseMs` is how long to wait for the release requests
 * after that. `timeoutAt` is the time at which the timeout passed to `dispose` elapses.
 */
export type ReleaseLimits = {
  readonly workMs: number;
  readonly releaseMs: number;
  readonly timeoutAt: number;
};

/** @internal The queue workers that belong to a client. */
export type Workers = {
  readonly running: Set<{ stopWithin(limits: StopLimits): Promise<CutJob[]> }>;
  /**
   * True once `dispose` has begun. No new worker may start after that, because nothing would stop
   * it.
   */
  isDisposing: boolean;
  readonly offers: JobOffers;
};

/**
 * @internal Once the timeout passed to `dispose` has elapsed, each remaining shutdown step may take
 * at most this long. These steps include waiting for aborted job handlers, requeuing the aborted
 * jobs, releasing locks, and canceling the writes that hold up a release.
 */
export const lastStepMs = 1000;

/** @internal The last of those steps begins at most this long after the timeout. */
export const lastStepDelayMsMax: number = 3 * lastStepMs;

/** @internal */
export async function windDown(
  host: { readonly workers: Workers; readonly clock: Clock; readonly timeoutMs: number },
  holdings: { releaseAll(limits?: ReleaseLimits): Promise<void> },
  timeoutMs: number | undefined,
): Promise<CutJob[]> {
  const { workers, clock } = host;
  const startedAt = clock.now();
  const limits = { timeoutMs, requestMs: timeoutMs === undefined ? host.timeoutMs : lastStepMs };
  const stops = Array.from(workers.running, (worker) => worker.stopWithin(limits));
  workers.isDisposing = true;
  const cutJobs = stops.length === 0 ? [] : (await Promise.all(stops)).flat();
  await holdings.releaseAll(
    timeoutMs === undefined
      ? undefined
      : {
          workMs: Math.max(startedAt + timeoutMs - clock.now(), lastStepMs),
          releaseMs: lastStepMs,
          timeoutAt: startedAt + timeoutMs,
        },
  );
  return cutJobs;
}

/**
 * @internal Waits until the application has been told about everything that a closed client gave up,
 * because many programs exit right after `dispose`. The runtime prints warnings and reports unhandled
 * rejections before the next turn of the event loop. That turn is real even in a `testCluster`.
 */
export async function deliverReports(runningCalls: RunningCalls): Promise<void> {
  const nextTurn = (): Promise<void> => new Promise((resolve) => systemClock.defer(resolve));
  await nextTurn();
  runningCalls.warnAboutUnfinished();
  await nextTurn();
}

/**
 * @internal Returns how long the final backup of an embedded node may take, if the shutdown has
 * taken `elapsedMs` so far. The backup may use three of the four seconds that follow the timeout,
 * which leaves one for the node to stop. It gets a chance even if the earlier steps have used them.
 */
export const finalBackupMs = (timeoutMs: number | undefined, elapsedMs: number): number =>
  Math.max(
    (timeoutMs ?? Number.POSITIVE_INFINITY) + lastStepDelayMsMax - elapsedMs,
    lastStepMs / 2,
  );

/**
 * @internal Validates the options of `dispose`, and returns their timeout. A string such as
 * "SIGTERM" counts as no options, because `dispose` receives such a string when it is registered
 * directly as a listener with `process.on`.
 */
export function timeoutIn(options: DisposeOptions): number | undefined {
  if (typeof options === "string" && /^SIG/.test(options)) return undefined;
  checkOptions(options, ["timeoutMs"], "dispose");
  return options.timeoutMs;
}
