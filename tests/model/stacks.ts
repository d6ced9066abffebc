/**
 * A job keeps the stacks of its errors. They contain the path of the checkout and the callers of
 * the run, and their length changes the number of datagrams. So the same seed would give another
 * run in another folder.
 */
import type { JobError } from "../../src/library/recipes/queue/job-errors.ts";
import { TakenJob } from "../../src/library/recipes/queue/worker/taken-job.ts";

const fixedStack = "    at handler (/app/src/worker.ts:10:5)\n".repeat(10);

const withFixedStack = ({ cause: _cause, ...error }: JobError): JobError => ({
  ...error,
  stack: fixedStack,
});

/**
 * While `work` runs, all jobs store the same stack. Errors that fail the run keep their real one.
 */
export function withFixedStacks<T>(work: () => T): T {
  const { retryAfter, fail } = TakenJob.prototype;
  TakenJob.prototype.retryAfter = function (this: TakenJob, delayMs, error) {
    return retryAfter.call(this, delayMs, error && withFixedStack(error));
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
