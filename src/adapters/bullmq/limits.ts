/**
 * Translates the global concurrency and rate limit that BullMQ stores with a queue, and finds the
 * limits that a move cannot copy.
 */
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

/** Identifies BullMQ's global limits, so that a later move can tell whether they have changed. */
export const formatLimits = ({ concurrency, max, duration }: Fields): string =>
  [concurrency, max, duration].join("/");

type LimitPlan = {
  /** BullMQ's limits of the kinds that the new queue does not have. */
  readonly missing: QueueLimits;
  /** A sentence for each reason why the backlog could run faster than BullMQ allows. */
  readonly obstacles: readonly string[];
};

type Destination = { readonly limits: QueueLimits; readonly isPaused: () => Promise<boolean> };

/** Compares BullMQ's limits with those of the new queue. A limit of that queue is never replaced. */
export async function planLimits(found: Description, destination: Destination): Promise<LimitPlan> {
  const { meta, state } = found;
  const own = destination.limits;
  const obstacles = needsRate(found, own) ? [activeLimiterText] : [];
  // Apply the global limits only once, so that a later call does not undo the user's changes.
  if (state["limits"] === formatLimits(meta)) return { missing: {}, obstacles };
  const { running, rate } = translateLimits(meta);
  const advice = "to `setLimits`, and raise the limit after the move if you want to";
  if (running !== undefined && (own.running ?? 0) > running)
    obstacles.push(
      `The new queue's \`running\` limit is above BullMQ's global concurrency. Pass \`running: ${running}\` ${advice}`,
    );
  if (rate && own.rate && own.rate.jobs * Math.ceil(rate.windowMs / own.rate.windowMs) > rate.jobs)
    obstacles.push(
      `The new queue's \`rate\` can exceed BullMQ's global rate limit. Pass \`rate: { jobs: ${rate.jobs}, windowMs: ${rate.windowMs} }\` ${advice}`,
    );
  const hasZero = Number(meta["concurrency"]) <= 0 || Number(meta["max"]) <= 0;
  if (hasZero && !(await destination.isPaused()))
    obstacles.push("A global limit of 0 has no equivalent. Before the move, call `queue.pause()`");
  const missing = {
    ...(running !== undefined && own.running === undefined && { running }),
    ...(rate !== undefined && own.rate === undefined && { rate }),
  };
  return { missing, obstacles };
}

/**
 * Returns true if a worker's `limiter` is at work, and the new queue has no rate. Redis holds only
 * the limiter's counter, so the two rates cannot be compared.
 */
export const needsRate = ({ isLimiterActive, meta }: Description, own: QueueLimits): boolean =>
  isLimiterActive && own.rate === undefined && translateLimits(meta).rate === undefined;

const activeLimiterText =
  "A BullMQ worker's `limiter` is active, but the new queue has no rate limit, so it would start the backlog at full speed. Before the move, call `queue.setLimits({ rate: { jobs: max, windowMs: duration } })` with the limiter's values";
