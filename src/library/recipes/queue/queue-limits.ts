/**
 * Reads and writes a queue's limits, and works out why a queue is not starting jobs. The limits
 * themselves are enforced by the store (store/queues/take-jobs.ts).
 */
import {
  rateKey,
  timeOfStamp,
  turnPrefix,
  windowOfKey,
} from "../../../store/operations/queue-keys.ts";
import type { GroupsReply } from "../../../store/operations/queue-operations.ts";
import {
  decodeLimits,
  groupSizeMax,
  type QueueLimits,
  queueLimitMax,
} from "../../../store/operations/throttling/queue-limits.ts";
import { isWindowFull } from "../../../store/operations/throttling/rate-window.ts";
import { formatDue } from "../../../store/operations/timed-command.ts";
import { checkCount, checkFields, checkOptions, checkTtl } from "../../arguments.ts";
import { type CallOptions, callOptions, type ReadOptions } from "../../calls.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { Range } from "../../range.ts";
import { signalStep } from "./job-changes.ts";
import { needsLevel4, needsLevel5, needsLevel6, type QueueCalls, type QueueKeys } from "./jobs.ts";
import { type QueueTime, queuedRanges } from "./queue-time.ts";

export type { QueueLimits };

/**
 * The reason why a queue is not starting any of its waiting jobs:
 *
 * - "pause": the queue is paused, or every group with waiting jobs is paused.
 * - "rate": the queue's `rate` limit or its workers' `limit` is reached.
 * - "running": the `running` limit is reached, or every group with waiting jobs is at its limit.
 * - "no-worker": no job holds a lease, and no job has started for a second.
 */
export type BlockedBy = "pause" | "rate" | "running" | "no-worker";

/**
 * A queue is reported as "no-worker" only after it has gone this long without starting a job. A
 * live worker would start an eligible job within one round trip.
 */
const idleMsMin = 1000;
const windowsMax = 20;
const countLimits = ["running", "runningPerGroup", "waitingPerGroup"] as const;

function checkLimits(limits: QueueLimits): QueueLimits {
  const call = "setLimits";
  checkFields(limits, [...countLimits, "bytesPerGroup", "rate"], call, "the limits");
  const checked: { -readonly [Name in keyof QueueLimits]: QueueLimits[Name] } = {};
  for (const name of countLimits)
    if (limits[name] !== undefined && limits[name] !== Number.POSITIVE_INFINITY)
      checked[name] = checkCount(limits[name] ?? 0, { call, name }, queueLimitMax);
  const { bytesPerGroup, rate } = limits;
  if (bytesPerGroup !== undefined && bytesPerGroup !== Number.POSITIVE_INFINITY)
    checked.bytesPerGroup = checkCount(
      bytesPerGroup ?? 0,
      { call, name: "bytesPerGroup" },
      groupSizeMax,
    );
  if (rate === undefined) return checked;
  checkFields(rate, ["jobs", "windowMs"], call, "`rate`");
  const jobs = checkCount(rate.jobs ?? 0, { call, name: "rate.jobs" }, queueLimitMax);
  const windowMs = checkTtl(rate.windowMs ?? 0, { call, name: "rate.windowMs" })!;
  return { ...checked, rate: { jobs, windowMs } };
}

/** @internal Validates the given limits and replaces all of the queue's limits with them. */
export async function setLimits(
  { root }: QueueCalls,
  keys: QueueKeys,
  limits: QueueLimits,
  options: CallOptions,
): Promise<void> {
  const value = checkLimits(limits);
  checkOptions(options, callOptions, "setLimits");
  const change =
    Object.keys(value).length === 0 ? { delete: keys.limits } : { put: keys.limits, value };
  // When a rate limit is set, make workers requeue their prefetched jobs. Those jobs were not
  // counted against the limit, so the queue could exceed the limit if the workers started them.
  const signal = value.rate === undefined ? [] : [signalStep(keys, { isPaused: true })];
  const olderGuard = value.waitingPerGroup === undefined ? needsLevel4 : needsLevel5;
  const guard = value.bytesPerGroup === undefined ? olderGuard(keys) : needsLevel6(keys);
  await root.txn(
    { do: [change, { put: keys.wake, value: "" }, ...signal], else: [guard] },
    options,
  );
}

/** @internal */
export async function readLimits(
  { root }: QueueCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueLimits> {
  checkOptions(options, callOptions, "limits");
  return decodeLimits((await root.get(keys.limits, options))?.bytes);
}

/**
 * Describes an unpaused queue with waiting jobs, using the data that `summary` has already read.
 */
type WaitingQueue = {
  readonly keys: QueueKeys;
  readonly limits: QueueLimits;
  readonly running: number;
  readonly now: QueueTime;
  /**
   * The node's report on the queue's groups. Null if the node runs an earlier release. Those
   * releases do not provide this report, and keep their index of groups in store keys instead.
   */
  readonly groups: GroupsReply | null;
};

/**
 * @internal Returns the reason why the waiting jobs are blocked, or undefined if a job can start.
 * This function only reads from the store and needs no write access.
 */
export async function findBlocker(
  root: KeyCalls,
  queue: WaitingQueue,
  at: ReadOptions,
): Promise<BlockedBy | undefined> {
  const { keys, limits, running, now, groups } = queue;
  const hasKey = async (...ranges: Range[]): Promise<boolean> => {
    const first = { ...at, limit: 1, keysOnly: true };
    const pages = await Promise.all(ranges.map((range) => root.list(range, first)));
    return pages.some((page) => page.length > 0);
  };
  const leased = (prefix: string): Range => ({ prefix, from: prefix + formatDue(now.cluster + 1) });
  const { plain, ready, unsorted, groupedUnsorted } = queuedRanges(keys, now);
  const [isRateReached, hasLease, hasFreeJob, clock] = await Promise.all([
    hasFullWindow(root, queue, at),
    hasKey(leased(keys.running), leased(keys.groupedRunning)),
    groups === null
      ? hasKey(...plain, ready, unsorted, groupedUnsorted, { prefix: turnPrefix(keys, "open") })
      : groups.open > 0 || hasKey(...plain, ready, unsorted),
    root.get(keys.clock, at),
  ]);
  if (!hasFreeJob && groups !== null && groups.paused > 0 && groups.full === 0) return "pause";
  if (isRateReached) return "rate";
  // Every job start writes the clock key, so that key holds the time of the last start.
  const isIdle = clock === null || now.cluster - timeOfStamp(clock.text()) >= idleMsMin;
  // Report "no-worker" only if a worker would have something to do. Waiting jobs may be blocked
  // even when no job is running. For example, while a job from a schedule is waiting to be retried,
  // it blocks that schedule's later jobs.
  if (!hasLease && isIdle && (hasFreeJob || running > 0)) return "no-worker";
  const isFull = running >= (limits.running ?? Number.POSITIVE_INFINITY);
  return isFull || !hasFreeJob ? "running" : undefined;
}

async function hasFullWindow(
  root: KeyCalls,
  { keys, limits: { rate }, now }: WaitingQueue,
  at: ReadOptions,
): Promise<boolean> {
  const entries = await root.list({ prefix: keys.limit }, { ...at, limit: windowsMax });
  return entries.some(({ key, bytes, expiresAt = 0 }) => {
    const stored = { value: bytes, remainingMs: expiresAt - now.unixMs };
    if (key !== rateKey(keys)) return isWindowFull(stored, { windowMs: windowOfKey(keys, key) });
    return (
      rate !== undefined && isWindowFull(stored, { windowMs: rate.windowMs, limit: rate.jobs })
    );
  });
}
