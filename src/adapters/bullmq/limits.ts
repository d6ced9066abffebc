/** Translates the global concurrency and rate limit that BullMQ stores with a queue. */
import type { QueueLimits } from "../../index.ts";
import { storeLimits } from "../../operations/command.ts";
import { queueLimitMax } from "../../operations/queues/queue-limits.ts";
import type { Description, Fields } from "./redis-queue.ts";

const toCount = (value: number): number => Math.min(Math.ceil(value), queueLimitMax);

export function translateLimits({ concurrency, max, duration }: Fields): QueueLimits {
  // A window that is too short for us becomes a multiple of itself, at the same rate.
  const factor = Math.ceil(storeLimits.leaseMsMin / Number(duration));
  const rate = {
    jobs: toCount(factor * Number(max)),
    windowMs: Math.ceil(factor * Number(duration)),
  };
  return {
    ...(Number(concurrency) > 0 && { running: toCount(Number(concurrency)) }),
    ...(Number(max) > 0 && Number(duration) > 0 && { rate }),
  };
}

/** Returns a sentence for each of BullMQ's limits that a queue with the limits `own` could exceed. */
export function describeMissingLimits(meta: Fields, own: QueueLimits): string[] {
  const { running, rate } = translateLimits(meta);
  const jobsIn = (ms: number): number =>
    own.rate === undefined ? Infinity : own.rate.jobs * Math.ceil(ms / own.rate.windowMs);
  return [
    running !== undefined &&
      (own.running ?? Infinity) > running &&
      `The global concurrency is not moved. Pass \`running: ${running}\` to \`setLimits\``,
    rate !== undefined &&
      jobsIn(rate.windowMs) > rate.jobs &&
      `The global rate limit is not moved. Pass \`rate: { jobs: ${rate.jobs}, windowMs: ${rate.windowMs} }\` to \`setLimits\``,
    (Number(meta["concurrency"]) <= 0 || Number(meta["max"]) <= 0) &&
      "A global limit of 0 has no equivalent. To keep the jobs from starting, call `queue.pause()`",
  ].filter((sentence) => sentence !== false);
}

/**
 * Returns true if a worker's `limiter` is at work, and the new queue has no rate. Redis holds only
 * the limiter's counter, so the two rates cannot be compared.
 */
export const needsRate = ({ isLimiterActive, meta }: Description, own: QueueLimits): boolean =>
  isLimiterActive && own.rate === undefined && translateLimits(meta).rate === undefined;

export const activeLimiterNote =
  "A BullMQ worker's `limiter` is active, but the new queue has no rate limit, so it would start the backlog at full speed. Before the move, call `queue.setLimits({ rate: { jobs: max, windowMs: duration } }, { merge: true })` with the limiter's values";
