/**
 * Determines which of a queue's keys are due. The due times in one queue can
 * use two different clocks (store/schedule.ts). Cluster time pauses while there is no leader,
 * whereas the store's real-time clock also counts downtime.
 */
import { realTimeMin } from "../../operations/clock-operations.ts";
import { formatDue, rankedLater, rankedReady } from "../../operations/queues/timed-steps.ts";
import type { CallOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueueKeys } from "./jobs.ts";

/**
 * @internal One instant, expressed in three ways: as cluster time (from the queue's `clock` key),
 * on the store's real-time clock, and as wall-clock time.
 */
export type QueueTime = Readonly<Record<"cluster" | "realTime" | "unixMs", number>>;

/**
 * @internal Reads the current time on each of the queue's clocks. Call this function after reading
 * the job keys. If the time were read first, a job added between the two reads could look delayed
 * despite having no delay.
 */
export async function readQueueTime(
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueTime> {
  const [cluster, time] = await Promise.all([
    root.readClock(keys.clock, options),
    root.readTime(options),
  ]);
  return { cluster, ...time };
}

/**
 * @internal Returns the milliseconds until a due time, which may be in cluster time or on the
 * store's real-time clock. The result is negative if that time has passed.
 */
export const msUntil = (due: number, now: QueueTime): number =>
  due - (due >= realTimeMin ? now.realTime : now.cluster);

/**
 * @internal Returns the key ranges that hold a queue's waiting and delayed jobs. `delayed` covers
 * the jobs that are not due yet, and the other ranges cover due jobs. When a job with a priority
 * becomes due, the job first falls into one of the "unsorted" ranges. The store sorts the job by
 * priority the next time a worker requests jobs.
 */
export function queuedRanges(keys: QueueKeys, now: QueueTime) {
  const { waiting: prefix, paused } = keys;
  const later = keys.ranked + rankedLater;
  const groupedLater = keys.grouped + rankedLater;
  const [cluster, border, real] = [now.cluster + 1, realTimeMin, now.realTime + 1].map(formatDue);
  return {
    plain: [
      { prefix, from: `${paused}\0`, to: prefix + cluster },
      { prefix, from: prefix + border, to: prefix + real },
    ],
    ready: { prefix: keys.ranked + rankedReady },
    unsorted: { prefix: later, to: later + real },
    groupedReady: { prefix: keys.grouped + rankedReady },
    groupedUnsorted: { prefix: groupedLater, to: groupedLater + real },
    delayed: [
      { prefix, from: prefix + cluster, to: prefix + border },
      { prefix, from: prefix + real },
      { prefix: later, from: later + real },
      { prefix: groupedLater, from: groupedLater + real },
    ],
  };
}
