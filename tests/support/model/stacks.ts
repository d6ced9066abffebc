/**
 * Gives job errors a fixed stack trace. A job stores the stack traces of its errors, which contain
 * the checkout's path and the run's callers. Their length affects the number of datagrams, so the
 * same seed would otherwise behave differently in a different folder.
 */
import type { JobError } from "../../../src/library/queue/job-errors.ts";
import { TakenJob } from "../../../src/library/queue/worker/taken-job.ts";

const fixedStack = "    at handler (/app/src/worker.ts:10:5)\n".repeat(10);

const withFixedStack = ({ cause: _cause, ...error }: JobError): JobError => ({
  ...error,
  stack: fixedStack,
});

/**
 * Runs `work` with every job storing the same stack trace. Errors that fail the run keep their real
 * trace.
 */
export function withFixedStacks<T>(work: () => T): T {
  const { retryAfter, fail } = TakenJob.prototype;
  TakenJob.prototype.retryAfter = function (this: TakenJob, delayMs, error, send) {
    return retryAfter.call(this, delayMs, error && withFixedStack(error), send);
  };
  TakenJob.prototype.fail = function (this: TakenJob, error, keepFailedMs) {
    return fail.call(this, withFixedStack(error), keepFailedMs);
  };
  try {
    return work();
  } finally {
    Object.assign(TakenJob.prototype, { retryAfter, fail });
  }
}
