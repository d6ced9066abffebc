/** Counts and summarizes a queue's jobs with many reads at one revision. */
import { blockerLimits, findBlocker } from "../../../operations/queues/queue-blockers.ts";
import { prefixOfRank } from "../../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../../operations/queues/queue-limits.ts";
import type { JobCounts, QueueOverview } from "../../../operations/queues/queue-operations.ts";
import {
  leasedRanges,
  longestWaitMs,
  type QueueRange,
  type QueueTime,
  queuedRanges,
  stallRanges,
  stateRanges,
} from "../../../operations/queues/queue-ranges.ts";
import { decodeCrashes, decodeTotals } from "../../../operations/queues/queue-totals.ts";
import { type CallOptions, limitsIn, type ReadOptions } from "../../calls.ts";
import { encodeKey } from "../../entry.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { atOneRevision } from "../../reads.ts";
import { countCompleted, countRanges, presentRevision, type QueueKeys } from "../jobs.ts";
import { readQueueTime } from "../queue-time.ts";

type Reader = {
  readonly root: KeyCalls;
  readonly keys: QueueKeys;
  readonly now: QueueTime;
  readonly read: ReadOptions;
};

/** The reader's revision has no expired keys under `prefix`. */
async function createReader(
  root: KeyCalls,
  keys: QueueKeys,
  prefix: string,
  options: CallOptions,
): Promise<Reader> {
  const at = await presentRevision(root, prefix, options);
  return { root, keys, now: await readQueueTime(root, keys, options), read: { ...options, at } };
}

/** @internal */
export const readCounts = (
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<JobCounts> =>
  atOneRevision({}, async () => countStates(await createReader(root, keys, keys.failed, options)));

async function countStates({ root, keys, now, read }: Reader): Promise<JobCounts> {
  const ranges = stateRanges(keys, now);
  const [waiting, delayed, running, failed] = await Promise.all([
    countRanges(root, ranges.waiting, read),
    countRanges(root, ranges.delayed, read),
    countRanges(root, ranges.running, read),
    countRanges(root, ranges.failed, read),
  ]);
  return { waiting, delayed, running, failed };
}

/** @internal */
export const readOverview = (
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueOverview> =>
  atOneRevision({}, async () => summarize(await createReader(root, keys, keys.all, options)));

async function summarize(reader: Reader): Promise<QueueOverview> {
  const { root, keys, now, read } = reader;
  const stalls = stallRanges(keys, now);
  const [counts, completed, overdueSchedules, abandonedJobs, groupedSchedules, entries] =
    await Promise.all([
      countStates(reader),
      countCompleted(root, keys, read),
      countRanges(root, stalls.overdueSchedules, read),
      countRanges(root, stalls.abandonedJobs, read),
      root.count({ prefix: keys.groupedTrigger }, read),
      Promise.all(
        [keys.paused, keys.limits, keys.totals, keys.crashes].map((key) => root.get(key, read)),
      ),
    ]);
  const [pause = null, limits, totals, crashes] = entries;
  const overview: QueueOverview = {
    ...counts,
    completed,
    isPaused: pause !== null,
    pausedUntil: pause?.expiresAt,
    limits: limits ? decodeLimits(limits.bytes) : undefined,
    oldestWaitingMs: 0,
    overdueSchedules,
    abandonedJobs,
    groupedSchedules,
    totals: decodeTotals(totals?.bytes),
    crashes: decodeCrashes(crashes?.bytes),
  };
  return counts.waiting === 0
    ? overview
    : { ...overview, ...(await explainWait(reader, overview)) };
}

async function explainWait(
  { root, keys, now, read }: Reader,
  { waiting, running, isPaused, limits = {} }: QueueOverview,
): Promise<Pick<QueueOverview, "oldestWaitingMs" | "cause">> {
  const edge = async (range: QueueRange, reverse = false): Promise<string | undefined> =>
    (await root.list(range, { ...read, limit: 1, keysOnly: true, reverse }))[0]?.key;
  const firstKeysOf = async (ranges: readonly QueueRange[]): Promise<string[]> =>
    (await Promise.all(ranges.map((range) => edge(range)))).filter((key) => key !== undefined);
  const { plain, ready, unsorted, groupedUnsorted } = queuedRanges(keys, now);
  const query = {
    topic: "groups",
    prefix: encodeKey(keys.all),
    limit: blockerLimits.groupsMax,
  } as const;
  const [groups, ungrouped, others, leased, windows, clock] = await Promise.all([
    root.queryQueue(query, limitsIn(read)),
    firstKeysOf([...plain, ready, unsorted]),
    edge(ready, true).then((last) =>
      firstKeysOf([groupedUnsorted, ...(last ? [{ prefix: prefixOfRank(keys, last) }] : [])]),
    ),
    firstKeysOf(leasedRanges(keys, now)),
    root.list({ prefix: keys.limit }, { ...read, limit: blockerLimits.windowsMax }),
    root.get(keys.clock, read),
  ]);
  const cause = findBlocker({
    keys,
    now,
    groups,
    waiting,
    running,
    isPaused,
    limits,
    windows: windows.map(({ key, bytes, expiresAt }) => ({ key, value: bytes, expiresAt })),
    clock: clock?.bytes,
    hasLease: leased.length > 0,
    hasUngroupedJob: ungrouped.length > 0,
  });
  const longestMs = longestWaitMs(keys, [...ungrouped, ...others], now);
  return { oldestWaitingMs: Math.max(groups.oldestWaitingMs, longestMs), cause };
}
