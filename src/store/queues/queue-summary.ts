/** Counts and summarizes a queue's jobs at the current revision, without scanning them. */
import { blockerLimits, findBlocker } from "../../operations/queues/queue-blockers.ts";
import { prefixOfRank } from "../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../operations/queues/queue-limits.ts";
import type {
  GroupsReply,
  JobCounts,
  QueueOverview,
} from "../../operations/queues/queue-operations.ts";
import {
  completedRanges,
  leasedRanges,
  longestWaitMs,
  type QueueRange,
  type QueueTime,
  queuedRanges,
  stallRanges,
  stateRanges,
} from "../../operations/queues/queue-ranges.ts";
import { decodeCrashes, decodeTotals } from "../../operations/queues/queue-totals.ts";
import { countInRange } from "../keys/count.ts";
import { keysBefore, keysIn, type QueueSnapshot } from "./job-pages.ts";

function countIn({ store }: QueueSnapshot, ranges: readonly QueueRange[]): number {
  // Counting a range searches the sorted keys for both of its ends.
  store.keys.lookups += 2 * ranges.length;
  let count = 0;
  for (const { prefix, from = "", to = "" } of ranges)
    count += countInRange(store.keys, { prefix, from, to });
  return count;
}

export function countStates(queue: QueueSnapshot, now: QueueTime): JobCounts {
  const { waiting, delayed, running, failed } = stateRanges(queue.keys, now);
  return {
    waiting: countIn(queue, waiting),
    delayed: countIn(queue, delayed),
    running: countIn(queue, running),
    failed: countIn(queue, failed),
  };
}

/** `listGroups` scans the queue's groups, so it is only called if a job is waiting. */
export function summarizeQueue(
  queue: QueueSnapshot,
  now: QueueTime,
  listGroups: (limit: number) => GroupsReply,
): QueueOverview {
  const { view, keys } = queue;
  const counts = countStates(queue, now);
  const { added, subtracted } = completedRanges(keys);
  const { overdueSchedules, abandonedJobs } = stallRanges(keys, now);
  const pause = view.peek(keys.paused);
  const limits = view.peek(keys.limits);
  const overview: QueueOverview = {
    ...counts,
    completed: Math.max(0, countIn(queue, added) - countIn(queue, subtracted)),
    isPaused: pause !== undefined,
    pausedUntil: pause?.expiresAt,
    limits: limits && decodeLimits(limits.value),
    oldestWaitingMs: 0,
    overdueSchedules: countIn(queue, overdueSchedules),
    abandonedJobs: countIn(queue, abandonedJobs),
    groupedSchedules: countIn(queue, [{ prefix: keys.groupedTrigger }]),
    totals: decodeTotals(view.peek(keys.totals)?.value),
    crashes: decodeCrashes(view.peek(keys.crashes)?.value),
  };
  if (counts.waiting === 0) return overview;

  const groups = listGroups(blockerLimits.groupsMax);
  const { plain, ready, unsorted } = queuedRanges(keys, now);
  const windowKeys = keysIn(view, { prefix: keys.limit }).take(blockerLimits.windowsMax);
  const cause = findBlocker({
    ...counts,
    keys,
    now,
    groups,
    isPaused: overview.isPaused,
    limits: overview.limits ?? {},
    windows: Array.from(windowKeys, (key) => ({ ...view.peek(key)!, key })),
    clock: view.peek(keys.clock)?.value,
    hasLease: countIn(queue, leasedRanges(keys, now)) > 0,
    hasUngroupedJob: countIn(queue, [...plain, ready, unsorted]) > 0,
  });
  const oldestWaitingMs = Math.max(groups.oldestWaitingMs, oldestInRanges(queue, now));
  return { ...overview, oldestWaitingMs, cause };
}

/** Considers the first job of each range, and the first job with the lowest priority. */
function oldestInRanges(queue: QueueSnapshot, now: QueueTime): number {
  const { view, keys } = queue;
  const { plain, ready, unsorted, groupedUnsorted } = queuedRanges(keys, now);
  const ranges = [...plain, ready, unsorted, groupedUnsorted];
  const lastReady = keysBefore(queue, ready.prefix).next().value;
  if (lastReady !== undefined) ranges.push({ prefix: prefixOfRank(keys, lastReady) });
  const firstKeys = ranges.flatMap((range) => keysIn(view, range).next().value ?? []);
  return longestWaitMs(keys, firstKeys, now);
}
