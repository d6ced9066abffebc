/**
 * Works out why a queue is not starting its waiting jobs. Every report to a user takes its answer
 * from here. The `blockedBy` in the reply to a "take" only tells that worker when to ask again.
 */
import { toBinaryString } from "../../base/bytes.ts";
import { isWindowFull } from "../rate-window.ts";
import { type QueueKeys, rateKey, timeOfStamp, windowOfKey } from "./queue-keys.ts";
import type { QueueLimits } from "./queue-limits.ts";
import type { BlockCause, GroupsReply } from "./queue-operations.ts";
import type { QueueTime } from "./queue-ranges.ts";
import { digits } from "./timed-steps.ts";

/** How many of a queue's rate windows and groups are examined. */
export const blockerLimits = { windowsMax: 20, groupsMax: 100 } as const;

/**
 * A queue is reported as "no-worker" only after it has gone this long without starting a job. A
 * live worker would start an eligible job within one round trip.
 */
const idleMsMin = 1000;

/** A key under `limit/`. */
type RateWindow = {
  readonly key: string;
  readonly value: Uint8Array;
  readonly expiresAt?: number | undefined;
};

/** Describes a queue that has waiting jobs. */
export type QueueState = {
  readonly keys: QueueKeys;
  readonly limits: QueueLimits;
  readonly isPaused: boolean;
  readonly waiting: number;
  readonly running: number;
  readonly now: QueueTime;
  readonly groups: GroupsReply;
  readonly windows: readonly RateWindow[];
  /** The value of the queue's `clock` key. */
  readonly clock: Uint8Array | undefined;
  /** Whether any running job has a lease that has not expired. */
  readonly hasLease: boolean;
  /** Whether any waiting job has no group. */
  readonly hasUngroupedJob: boolean;
};

/** Returns the reason why the waiting jobs are blocked, or undefined if one can start. */
export function findBlocker(queue: QueueState): BlockCause | undefined {
  const { keys, limits, isPaused, running, now, groups, clock, hasLease } = queue;
  if (isPaused) return "queue-pause";
  const hasFreeJob = groups.open > 0 || queue.hasUngroupedJob;
  if (!hasFreeJob && groups.paused > 0 && groups.full === 0) return "group-pause";
  const fullWindows = listFullWindows(queue);
  if (fullWindows.length > 0)
    return fullWindows.includes(rateKey(keys)) ? "queue-rate" : "worker-rate";
  // Every job start writes the clock key, so that key holds the time of the last start.
  const isIdle =
    clock === undefined ||
    now.cluster - timeOfStamp(toBinaryString(clock.subarray(0, digits))) >= idleMsMin;
  // Report "no-worker" only if a worker would have something to do. Waiting jobs may be blocked
  // even when no job is running. For example, while a job from a schedule is waiting to be retried,
  // it blocks that schedule's later jobs.
  if (!hasLease && isIdle && (hasFreeJob || running > 0)) return "no-worker";
  if (running >= (limits.running ?? Number.POSITIVE_INFINITY)) return "queue-running";
  return hasFreeJob ? undefined : explainHeldGroups(queue);
}

/**
 * Tells the groups that have reached `runningPerGroup` from the coalescing keys and schedules that
 * run one job at a time. The index counts both kinds as full, but lists only the real groups.
 */
function explainHeldGroups({
  limits,
  waiting,
  running,
  groups: { items },
}: QueueState): BlockCause {
  const { runningPerGroup } = limits;
  if (runningPerGroup === undefined || running < runningPerGroup) return "earlier-job";
  if (items.reduce((sum, group) => sum + group.waiting, 0) >= waiting) {
    const hasPaused = items.some((group) => group.waiting > 0 && group.isPaused);
    return hasPaused ? "group-running-or-pause" : "group-running";
  }
  const mayBeAtLimit =
    items.length === blockerLimits.groupsMax ||
    items.some((group) => group.waiting > 0 && !group.isPaused);
  return mayBeAtLimit ? "group-running-or-earlier-job" : "earlier-job";
}

/** Returns the keys of the rate limits that have been reached. */
function listFullWindows({ keys, limits: { rate }, now, windows }: QueueState): readonly string[] {
  const full = windows.filter(({ key, value, expiresAt = 0 }) => {
    const stored = { value, remainingMs: expiresAt - now.unixMs };
    if (key !== rateKey(keys)) return isWindowFull(stored, { windowMs: windowOfKey(keys, key) });
    return (
      rate !== undefined && isWindowFull(stored, { windowMs: rate.windowMs, limit: rate.jobs })
    );
  });
  return full.map(({ key }) => key);
}
