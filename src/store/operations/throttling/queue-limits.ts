/** The value of a queue's key `limits`: JSON. From feature level 4 on, the step "take" obeys it. */
import { toBinaryString } from "../../../base/bytes.ts";
import { secondLevelLimits } from "../limits.ts";

/** The limits of a queue, for all its workers together. A limit that is left out does not apply. */
export type QueueLimits = {
  /** The most jobs that run at the same time. */
  readonly running?: number;
  /** The same for the jobs of each `group`. It does not apply to jobs without one. */
  readonly runningPerGroup?: number;
  /**
   * The most waiting and delayed jobs of each `group`. Beyond that, adding a job to the group fails
   * with the code "group-full". Needs feature level 5.
   */
  readonly waitingPerGroup?: number;
  /** At most `jobs` start in any `windowMs`. */
  readonly rate?: { readonly jobs: number; readonly windowMs: number };
};

/** The maximum of every job count in `QueueLimits`. */
export const queueLimitMax = 1_000_000_000;

const valueBytesMax = 1024;

const isBetween = (value: unknown, min: number, max: number): value is number =>
  Number.isInteger(value) && (value as number) >= min && (value as number) <= max;

const isCount = (value: unknown): value is number => isBetween(value, 1, queueLimitMax);

/** A malformed limit is ignored. */
export function decodeLimits(value: Uint8Array | undefined): QueueLimits {
  if (value === undefined || value.length > valueBytesMax) return {};
  let fields: QueueLimits | null;
  try {
    fields = JSON.parse(toBinaryString(value));
  } catch {
    return {};
  }
  const { running, runningPerGroup, waitingPerGroup, rate } = fields ?? {};
  const { leaseMsMin, leaseMsMax } = secondLevelLimits;
  const hasRate = isCount(rate?.jobs) && isBetween(rate.windowMs, leaseMsMin, leaseMsMax);
  return {
    ...(isCount(running) ? { running } : {}),
    ...(isCount(runningPerGroup) ? { runningPerGroup } : {}),
    ...(isCount(waitingPerGroup) ? { waitingPerGroup } : {}),
    ...(hasRate ? { rate: { jobs: rate.jobs, windowMs: rate.windowMs } } : {}),
  };
}
