/**
 * Defines the key ranges that hold a queue's jobs in each state. The due times in one queue can use
 * two different clocks (store/schedule.ts). Cluster time pauses while there is no leader, whereas
 * the store's real-time clock also counts downtime.
 */
import { realTimeMin } from "../clock-operations.ts";
import { parseWaiting, type QueueKeys, timeOfStamp } from "./queue-keys.ts";
import { formatDue, rankedLater, rankedReady } from "./timed-steps.ts";

/**
 * One instant, expressed in three ways: as cluster time (from the queue's `clock` key), on the
 * store's real-time clock, and as wall-clock time.
 */
export type QueueTime = Readonly<Record<"cluster" | "realTime" | "unixMs", number>>;

export type QueueRange = { readonly prefix: string; readonly from?: string; readonly to?: string };

type Ranges<Name extends string> = Readonly<Record<Name, readonly QueueRange[]>>;

/**
 * Returns the milliseconds until a due time, which may be in cluster time or on the store's
 * real-time clock. The result is negative if that time has passed.
 */
export const msUntil = (due: number, now: QueueTime): number =>
  due - (due >= realTimeMin ? now.realTime : now.cluster);

/** Returns the time at which a queued job is due, or 0 if its key contains no time. */
export const dueOfQueued = (keys: QueueKeys, key: string): number =>
  timeOfStamp(parseWaiting(keys, key)?.stamp ?? "");

/** Returns how long the oldest of these waiting jobs has been due, or 0 if there is none. */
export function longestWaitMs(keys: QueueKeys, jobKeys: readonly string[], now: QueueTime): number {
  // Skip due times of 0, which workers at feature level 2 assigned when they requeued a job.
  const dues = jobKeys.map((key) => dueOfQueued(keys, key)).filter((due) => due !== 0);
  return Math.max(0, ...dues.map((due) => -msUntil(due, now)));
}

type QueuedRanges = Ranges<"plain" | "delayed"> &
  Readonly<Record<"ready" | "unsorted" | "groupedReady" | "groupedUnsorted", QueueRange>>;

/**
 * Returns the key ranges that hold a queue's waiting and delayed jobs. `delayed` covers the jobs
 * that are not due yet, and the other ranges cover due jobs. When a job with a priority becomes
 * due, the job first falls into one of the "unsorted" ranges. The store sorts the job by priority
 * the next time a worker requests jobs.
 */
export function queuedRanges(keys: QueueKeys, now: QueueTime): QueuedRanges {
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

/** Returns the ranges in which each key is one job in the given state. */
export function stateRanges(
  keys: QueueKeys,
  now: QueueTime,
): Ranges<"waiting" | "delayed" | "running" | "failed"> {
  const { plain, ready, unsorted, groupedReady, groupedUnsorted, delayed } = queuedRanges(
    keys,
    now,
  );
  return {
    waiting: [...plain, ready, unsorted, groupedReady, groupedUnsorted],
    delayed,
    running: [{ prefix: keys.anyRunning }],
    failed: [{ prefix: keys.failed }],
  };
}

/**
 * Completed jobs are counted by subtracting the unfinished and failed jobs from the number of
 * `id/ID` keys. The result is too low if some jobs have no `id/ID` key. The pause key is added,
 * because it is among the subtracted keys without being a job.
 */
export const completedRanges = (keys: QueueKeys): Ranges<"added" | "subtracted"> => ({
  added: [{ prefix: keys.id }, { prefix: keys.paused }],
  subtracted: [
    { prefix: keys.anyWaiting, to: keys.wake },
    { prefix: keys.anyRunning },
    { prefix: keys.failed },
  ],
});

/** Returns the ranges of the running jobs whose leases have not expired. */
export const leasedRanges = (keys: QueueKeys, now: QueueTime): readonly QueueRange[] =>
  [keys.running, keys.groupedRunning].map((prefix) => ({
    prefix,
    from: prefix + formatDue(now.cluster + 1),
  }));

/**
 * The work of a queue that is overdue because no worker does it. It can exist even if no job is
 * waiting.
 */
export type Stalls = {
  /** The number of schedules whose next run has passed. */
  readonly overdueSchedules: number;
  /** The number of running jobs whose lease has expired. */
  readonly abandonedJobs: number;
};

/** A live worker has done its work by then. */
const stallGraceMs = 2000;

export function stallRanges(keys: QueueKeys, now: QueueTime): Ranges<keyof Stalls> {
  const overdue = (prefixes: readonly string[], time: number): QueueRange[] =>
    prefixes.map((prefix) => ({
      prefix,
      to: prefix + formatDue(Math.max(0, time - stallGraceMs)),
    }));
  return {
    overdueSchedules: overdue([keys.trigger, keys.groupedTrigger], now.unixMs),
    abandonedJobs: overdue([keys.running, keys.groupedRunning], now.cluster),
  };
}

/**
 * Returns the range of the queued jobs that clients at feature level 2 have added or requeued.
 * Their due times are in cluster time, and no `id/ID` key points to them.
 */
export const level2Range = ({ waiting }: QueueKeys): QueueRange => ({
  prefix: waiting,
  to: waiting + formatDue(realTimeMin),
});
