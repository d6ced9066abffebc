/** Maps BullMQ's options to ours, so that the error for an unknown option can name the right one. */
import type { Replacements } from "../arguments.ts";

const debouncing = "`id`, or the debouncing example in the jobs guide";

/** @internal For the options of `add`, `addMany`, `tx.add` and `repeat`, and for `defaults`. */
export const bullmqJobOptions: Replacements = {
  jobId: "`id`",
  delay: "`delayMs`",
  backoff: "the `backoffMs` or `backoffFor` option of `work`",
  removeOnComplete: "`keepIdMs`, where 0 means true",
  removeOnFail: "`keepFailedMs`, where 0 means true",
  deduplication: debouncing,
  debounce: debouncing,
  repeat: "`queue.repeat`",
  pattern: "the `cron` option of `repeat`",
  every: "the `everyMs` option of `repeat`",
  tz: "the `timeZone` option of `repeat`",
  opts: "the options themselves, next to `data`",
};

/** @internal For the options of `work`. */
export const bullmqWorkerOptions: Replacements = {
  backoff: "`backoffMs` or `backoffFor`",
  settings: "`backoffFor` for a backoff strategy",
  limiter: "`limit`",
  lockDuration: "`ttlMs`",
  maxStalledCount: "`maxCrashes`",
  removeOnComplete: "the `keepIdMs` option of `add`",
  removeOnFail: "`keepFailedMs`",
};
