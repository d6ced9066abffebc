/** The orderly end of a client: first its workers, whose jobs can still need locks and leases. */
import type { Clock } from "../../base/clock.ts";
import { checkOptions } from "../arguments.ts";
import { warn } from "./warnings.ts";

/** Options of `dispose`. */
export type DisposeOptions = {
  /**
   * The time that running jobs get to finish. The client is closed at most 4 seconds later.
   * Default: 10000, and longer waits for locks and for the cluster.
   */
  readonly timeoutMs?: number;
};

/** A job whose handler has begun, and that a worker has stopped without its completion. */
export type CutJob = { readonly queue: string; readonly id: string };

/** @internal */
export type StopLimits = {
  /** For the jobs that run. */
  readonly timeoutMs: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** For the requests that put jobs back. */
  readonly requestMs: number;
};

/** @internal For the functions that run under locks, and for the requests that release locks. */
export type ReleaseLimits = { readonly workMs: number; readonly releaseMs: number };

/** @internal The workers of a client. */
export type Workers = {
  readonly running: Set<{ stopWithin(limits: StopLimits): Promise<CutJob[]> }>;
  /** A worker that starts now would not be stopped. */
  isDisposing: boolean;
};

/** @internal After the limit, each step of the end gets this time. The first is for aborted handlers. */
export const lastStepMs = 1000;

/** @internal */
export async function windDown(
  host: { readonly workers: Workers; readonly clock: Clock; readonly timeoutMs: number },
  holdings: { releaseAll(limits?: ReleaseLimits): Promise<void> },
  options: DisposeOptions,
): Promise<CutJob[]> {
  const { workers, clock } = host;
  const timeoutMs = timeoutIn(options);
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
        },
  );
  return cutJobs;
}

/** `dispose` never throws. As a listener of the process, it gets the name of a signal. */
function timeoutIn(options: DisposeOptions): number | undefined {
  if (typeof options === "string" && /^SIG/.test(options)) return undefined;
  try {
    checkOptions(options, ["timeoutMs"], "dispose");
    return options.timeoutMs;
  } catch (error) {
    warn("dispose-options", `${(error as Error).message}. The default limits apply`);
    return undefined;
  }
}
