/**
 * Reports a worker's completed jobs to `onCompleted` and its errors to `onError`. If there is no
 * `onError`, errors that need attention are emitted as process warnings.
 */

import { pluralize } from "../../../base/plural.ts";
import { BoatError } from "../../errors.ts";
import { type Host, notify } from "../../host/host.ts";
import { type ForwardedErrorCode, limitedWarnings } from "../../warnings.ts";
import { describeThrown, formatStack, type JobError } from "../job-errors.ts";
import type { QueueKeys } from "../jobs.ts";
import type { TakenJob } from "./taken-job.ts";
import { WaitingTimes } from "./waiting-times.ts";
import type { Settings } from "./work-options.ts";

/**
 * @internal Reports a completed job. `endedAt` is the local clock time at which its handler
 * returned.
 */
export type OnCompleted = (result: unknown, endedAt: number) => Promise<void>;

/** The job that an error belongs to. `isLastAttempt` is true if the job has failed permanently. */
type ReportedRun = { readonly taken: TakenJob; readonly isLastAttempt: boolean };

/** @internal */
export class Reports {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #settings: Settings;
  readonly #waitingTimes: WaitingTimes;
  readonly #warn: ReturnType<typeof limitedWarnings>;

  constructor(host: Host, keys: QueueKeys, settings: Settings) {
    this.#host = host;
    this.#keys = keys;
    this.#settings = settings;
    this.#waitingTimes = new WaitingTimes(host, keys);
    this.#warn = limitedWarnings(host.clock);
  }

  readonly onError = (error: unknown): void => {
    const { message } = describeThrown(error, 0, 0);
    this.#report(error, undefined, () =>
      this.#warn(
        "worker-error",
        `a worker for queue ${JSON.stringify(this.#keys.name)} is continuing after an error: ${message}`,
      ),
    );
  };

  readonly onStalled = (error: BoatError): void => {
    this.#report(error, undefined, () =>
      this.#warn(error.code as ForwardedErrorCode, error.message),
    );
  };

  /**
   * Records the start of a job and returns the function that reports its completion, or null if the
   * worker has no `onCompleted`.
   */
  onStarted(taken: TakenJob): OnCompleted | null {
    const { onCompleted, attempts } = this.#settings;
    if (onCompleted === undefined) return null;
    const startedAt = this.#host.clock.now();
    const waiting = this.#waitingTimes.of(taken);
    return async (result, endedAt) => {
      const completion = { result, waitedMs: await waiting, ranMs: endedAt - startedAt };
      const job = taken.toJob({ isLastAttempt: taken.isLastAttempt(attempts) });
      notify(() => onCompleted(job, completion));
    };
  }

  /**
   * Passes the error of a job that will be retried to `onError`. If `onError` is not set, this
   * method does not fall back to a warning, because the error is stored in the job record anyway.
   */
  onRetried(error: unknown, job: TakenJob): void {
    this.#report(error, { taken: job, isLastAttempt: false }, () => undefined);
  }

  onFailed(error: unknown, job: TakenJob, described: JobError): void {
    this.#report(error, { taken: job, isLastAttempt: true }, () =>
      this.#warn(
        "job-failed",
        `${job.name} has failed: ${described.message}`,
        formatStack(described),
      ),
    );
  }

  onSuspect(job: TakenJob, { runsAlone }: { readonly runsAlone: boolean }): void {
    const { maxCrashes } = this.#settings;
    const text = `its worker died or lost the lease ${pluralize(job.record.expiries, "time")}, so the job may be crashing its process. Unless it is cancelled, it will be marked as failed after ${maxCrashes} (\`maxCrashes\`)`;
    const error = new BoatError(text, { code: "job-suspect", applied: "no" });
    const consequence = runsAlone
      ? "runs alone, once the worker's other jobs have finished"
      : "runs in isolation from other suspect jobs";
    this.onSetback(error, job, consequence);
  }

  onHoldingUp(job: TakenJob, { jobs, ms }: { readonly jobs: number; readonly ms: number }): void {
    const text = `the worker has started no other job for ${Math.round(ms / 1000)} s, and the queue has ${pluralize(jobs, "waiting job")}. One more crash would fail this job, so it runs alone. Cancel it, start another worker, or pass \`isolateAfterCrashes: Infinity\` to \`work\``;
    const error = new BoatError(text, { code: "job-suspect", applied: "no" });
    this.onSetback(error, job, "is holding up other jobs");
  }

  /**
   * Reports a problem that delays a job or makes it run again, but does not count as a failed
   * attempt.
   */
  onSetback(error: Error & { readonly code: string }, job: TakenJob, consequence: string): void {
    this.#report(error, { taken: job, isLastAttempt: false }, () =>
      this.#warn(error.code as ForwardedErrorCode, `${job.name} ${consequence}: ${error.message}`),
    );
  }

  #report(error: unknown, run: ReportedRun | undefined, warn: () => void): void {
    const { onError } = this.#settings;
    if (this.#host.closed.aborted) return;
    if (onError === undefined) return warn();
    const job = run?.taken.toJob(run);
    notify(() => onError(error, job));
  }
}
