/**
 * Decodes the JSON value of a queue's `limits` key. The "take" step enforces these limits at
 * feature level 4 and above.
 */
import { toBinaryString } from "../../base/bytes.ts";
import { secondLevelLimits } from "../limits.ts";

/**
 * Concurrency, backlog and rate limits for a queue, shared by all of its workers. An omitted limit
 * does not apply.
 */
export type QueueLimits = {
  /** Maximum number of jobs that can run at the same time, across all workers. */
  readonly running?: number;
  /**
   * Maximum number of jobs in each `group` that can run at the same time. Jobs without a group are
   * not affected.
   */
  readonly runningPerGroup?: number;
  /**
   * Maximum number of waiting and delayed jobs in each `group`. Once a group reaches this limit,
   * adding a job to it fails with the error code "group-full".
   */
  readonly waitingPerGroup?: number;
  /**
   * Maximum size in bytes of each `group`'s jobs in all states, including failed and completed
   * jobs. Adding a job that would exceed it fails with the error code "group-full". A running job
   * can always finish.
   */
  readonly bytesPerGroup?: number;
  /**
   * Rate limit for the queue. At most `jobs` jobs start in any window of `windowMs` milliseconds.
   * A job starts when the leader assigns it to a worker. If the reply is delayed, for example by a slow
   * commit, the handlers of two windows can begin closer together.
   */
  readonly rate?: { readonly jobs: number; readonly windowMs: number };
};

/** Largest allowed value for any job count in `QueueLimits`. */
export const queueLimitMax = 1_000_000_000;

/** Largest allowed value for `bytesPerGroup`. */
export const groupSizeMax = 2 ** 44;

const valueBytesMax = 1024;

const isBetween = (value: unknown, min: number, max: number): value is number =>
  Number.isInteger(value) && (value as number) >= min && (value as number) <= max;

const isCount = (value: unknown): value is number => isBetween(value, 1, queueLimitMax);

/** Decodes the value of a `limits` key. Malformed limits are ignored. */
export function decodeLimits(value: Uint8Array | undefined): QueueLimits {
  if (value === undefined || value.length > valueBytesMax) return {};
  let fields: QueueLimits | null;
  try {
    fields = JSON.parse(toBinaryString(value));
  } catch {
    return {};
  }
  const { running, runningPerGroup, waitingPerGroup, bytesPerGroup, rate } = fields ?? {};
  const { leaseMsMin, leaseMsMax } = secondLevelLimits;
  const hasRate = isCount(rate?.jobs) && isBetween(rate.windowMs, leaseMsMin, leaseMsMax);
  return {
    ...(isCount(running) ? { running } : {}),
    ...(isCount(runningPerGroup) ? { runningPerGroup } : {}),
    ...(isCount(waitingPerGroup) ? { waitingPerGroup } : {}),
    ...(isBetween(bytesPerGroup, 1, groupSizeMax) ? { bytesPerGroup } : {}),
    ...(hasRate ? { rate: { jobs: rate.jobs, windowMs: rate.windowMs } } : {}),
  };
}
