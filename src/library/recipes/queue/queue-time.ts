/** The time by which the keys of a queue are due. From feature level 3 on, a queue can have keys of two scales (store/schedule.ts). */
import { realTimeMin } from "../../../store/operations/time.ts";
import { formatDue, rankedLater, rankedReady } from "../../../store/operations/timed-command.ts";
import type { QueueKeys } from "./jobs.ts";

/** @internal One moment: by the clock key, in real time, and as the time of day. */
export type QueueTime = Readonly<Record<"cluster" | "realTime" | "unixMs", number>>;

/** @internal Negative if the time has passed. */
export const msUntil = (due: number, now: QueueTime): number =>
  due - (due >= realTimeMin ? now.realTime : now.cluster);

/** @internal The ranges of the queued jobs that are due, and of those that are not. `unsorted`: ranked jobs that no worker has seen due yet. */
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
