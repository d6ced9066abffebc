/**
 * Maps BullMQ's options to ours, so that the error for an unknown option can name the right one. If
 * the same value would mean something else here, the advice also says how to convert it.
 */
import type { Replacements } from "../arguments.ts";

const debouncing =
  "`coalesce` to run once more with the newest data, with `delayMs` and `restartDelay` to debounce, or `id` to drop duplicates";
const backoff =
  "the `backoffMs` or `backoffFor` option of `work`: `backoffMs: delay` for an exponential backoff, and `backoffMs: () => delay` for a fixed one or a plain number";
const removeOnComplete =
  "the `keepIdMs` option of `add`, which is a duration: 0 for `true`, and `age * 1000` for an age. For a count, also pass `keepCompletedCount` to `work`";
const removeOnFail =
  "the `keepFailedCount` option of `work` for a count, `keepFailedMs: 0` for `true`, and `keepFailedMs: age * 1000` for an age";

/** @internal For the options of `add`, `addMany`, `tx.add` and `repeat`, and for `defaults`. */
export const bullmqJobOptions: Replacements = {
  jobId: "`id`",
  delay: "`delayMs`",
  backoff,
  removeOnComplete,
  removeOnFail,
  deduplication: debouncing,
  debounce: debouncing,
  repeat: "`queue.repeat`",
  pattern: "the `cron` option of `repeat`, which is in UTC unless you pass `timeZone`",
  every: "the `everyMs` option of `repeat`",
  tz: "the `timeZone` option of `repeat`",
  opts: "the options themselves, next to `data`",
};

/** @internal For the options of `work`. */
export const bullmqWorkerOptions: Replacements = {
  backoff,
  settings: "`backoffFor: (job, error) => delay` for a backoff strategy",
  limiter: "`limit: { jobs: max, windowMs: duration }`",
  lockDuration: "`ttlMs`",
  maxStalledCount: "`maxCrashes: maxStalledCount + 1`",
  removeOnComplete,
  removeOnFail,
};
