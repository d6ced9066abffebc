/**
 * Reads and writes a queue's limits, and works out why a queue is not starting jobs. The limits
 * themselves are enforced by the store (store/queues/take-jobs.ts).
 */

import { rateKey, timeOfStamp, windowOfKey } from "../../operations/queues/queue-keys.ts";
import {
  decodeLimits,
  groupSizeMax,
  type QueueLimits,
  queueLimitMax,
} from "../../operations/queues/queue-limits.ts";
import type { GroupsReply } from "../../operations/queues/queue-operations.ts";
import { formatDue } from "../../operations/queues/timed-steps.ts";
import { isWindowFull } from "../../operations/rate-window.ts";
import {
  argumentError,
  checkArgument,
  checkCount,
  checkFields,
  checkFlag,
  checkMissingValues,
  checkOptions,
  checkTtl,
} from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn, type ReadOptions } from "../calls.ts";
import { encodeKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Range } from "../range.ts";
import type { AnyTxnStep } from "../transaction.ts";
import { signalStep } from "./job-changes.ts";
import type { QueueCalls, QueueKeys } from "./jobs.ts";
import { type QueueTime, queuedRanges } from "./queue-time.ts";

export type { QueueLimits };

/** The limits to pass to `setLimits`. A limit that is null is removed. */
export type LimitChanges = { readonly [Name in keyof QueueLimits]?: QueueLimits[Name] | null };

/** Options for `setLimits`. */
export type SetLimitsOptions = CallOptions & {
  /** If true, omitted limits are kept, atomically. If false, they are removed. Default: true. */
  readonly merge?: boolean;
};

/**
 * The reason why a queue is not starting any of its waiting jobs:
 *
 * - "pause": the queue is paused, or every group with waiting jobs is paused.
 * - "rate": the queue's `rate` limit or its workers' `limit` is reached.
 * - "running": the `running` limit is reached, or every group with waiting jobs is at its limit.
 *   This is also the value if jobs wait for an earlier job with the same coalescing key or schedule.
 * - "no-worker": no job holds a lease, and no job has started for a second.
 */
export type BlockedBy = "pause" | "rate" | "running" | "no-worker";

/** @internal The exact causes of a blocked queue, and the `BlockedBy` that reports each of them. */
export const blockedByOfCause = {
  "queue-pause": "pause",
  "group-pause": "pause",
  "queue-rate": "rate",
  "worker-rate": "rate",
  "queue-running": "running",
  "group-running": "running",
  "group-running-or-pause": "running",
  "earlier-job": "running",
  "group-running-or-earlier-job": "running",
  "no-worker": "no-worker",
} as const satisfies Record<string, BlockedBy>;

/** @internal */
export type BlockCause = keyof typeof blockedByOfCause;

/**
 * A queue is reported as "no-worker" only after it has gone this long without starting a job. A
 * live worker would start an eligible job within one round trip.
 */
const idleMsMin = 1000;
const windowsMax = 20;
const listedGroupsMax = 100;
const mergeAttemptsMax = 100;
const countLimits = ["running", "runningPerGroup", "waitingPerGroup"] as const;

/** Validates the limits, and returns those that are set. */
function checkLimits(limits: LimitChanges): QueueLimits {
  const call = "setLimits";
  checkFields(limits, [...countLimits, "bytesPerGroup", "rate"], call, "the limits");
  const checked: { -readonly [Name in keyof QueueLimits]: QueueLimits[Name] } = {};
  for (const name of [...countLimits, "bytesPerGroup"] as const) {
    const limit = limits[name] ?? Number.POSITIVE_INFINITY;
    const max = name === "bytesPerGroup" ? groupSizeMax : queueLimitMax;
    if (limit !== Number.POSITIVE_INFINITY) checked[name] = checkCount(limit, { call, name }, max);
  }
  const { rate = null } = limits;
  if (rate === null) return checked;
  checkFields(rate, ["jobs", "windowMs"], call, "`rate`");
  const jobs = checkCount(rate.jobs ?? 0, { call, name: "rate.jobs" }, queueLimitMax);
  const windowMs = checkTtl(rate.windowMs ?? 0, { call, name: "rate.windowMs" })!;
  return { ...checked, rate: { jobs, windowMs } };
}

/** @internal Validates the given limits, and stores them. */
export async function setLimits(
  calls: QueueCalls,
  keys: QueueKeys,
  limits: LimitChanges,
  options: SetLimitsOptions,
): Promise<void> {
  const call = "setLimits";
  const value = checkLimits(limits);
  checkOptions(options, ["merge", ...callOptions], call);
  const { merge = true, ...rest } = options;
  if (!checkFlag(merge, { call, name: "merge" })) {
    const notRemoved = Object.keys(limits).filter((name) => Reflect.get(limits, name) !== null);
    checkMissingValues(limits, notRemoved, call, "the limits", "replaced limits");
    await calls.root.txn({ do: writeSteps(keys, value) }, rest);
    return;
  }
  const given = Object.entries(limits).filter(([, limit]) => limit !== undefined);
  const changes = { ...Object.fromEntries(given), ...value };
  checkArgument(
    Object.keys(changes).length > 0,
    "no limit is given. To remove one limit, set it to null; to remove all, call `setLimits({}, { merge: false })`",
    call,
  );
  await mergeLimits(calls, keys, changes, rest);
}

/**
 * @internal Atomically changes some of a queue's limits, and returns all of them. A limit that is
 * null or undefined in `changes` is removed. `checkCurrent` gets the limits that are about to be
 * replaced, and can throw to keep them.
 */
export async function mergeLimits(
  { root }: QueueCalls,
  keys: QueueKeys,
  changes: LimitChanges,
  options: CallOptions,
  checkCurrent?: (limits: QueueLimits) => Promise<void>,
): Promise<QueueLimits> {
  const key = keys.limits;
  for (let attempt = 0; attempt < mergeAttemptsMax; attempt++) {
    const entry = await root.get(key, options);
    const current = decodeLimits(entry?.bytes);
    const merged = checkLimits({ ...current, ...changes });
    await checkCurrent?.(current);
    // Values are compared, so that instances that start with the same call do not keep conflicting.
    const isUnchanged = entry === null ? { key, exists: false } : { key, value: entry.bytes };
    const change = { if: [isUnchanged], do: writeSteps(keys, merged) };
    if ((await root.txn(change, options)).succeeded) return merged;
  }
  throw argumentError("other clients keep changing the limits; try again", "setLimits", "conflict");
}

/** Returns the steps that replace a queue's limits. */
function writeSteps(keys: QueueKeys, value: QueueLimits): AnyTxnStep[] {
  const change =
    Object.keys(value).length === 0 ? { delete: keys.limits } : { put: keys.limits, value };
  // When a rate limit is set, make workers requeue their prefetched jobs. Those jobs were not
  // counted against the limit, so the queue could exceed the limit if the workers started them.
  const signal = value.rate === undefined ? [] : [signalStep(keys, { isPaused: true })];
  return [change, { put: keys.wake, value: "" }, ...signal];
}

/** @internal */
export async function readLimits(
  { root }: Pick<QueueCalls, "root">,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueLimits> {
  checkOptions(options, callOptions, "limits");
  return decodeLimits((await root.get(keys.limits, options))?.bytes);
}

/** Describes a queue that has waiting jobs, using the data that `summary` has already read. */
type QueueState = {
  readonly keys: QueueKeys;
  readonly limits: QueueLimits;
  readonly isPaused: boolean;
  readonly waiting: number;
  readonly running: number;
  readonly now: QueueTime;
  /** The node's report on the queue's groups. */
  readonly groups: GroupsReply;
};

/**
 * @internal Returns the reason why the waiting jobs are blocked, or undefined if one can
 * start. Every report to a user takes its answer from this function, which needs no write
 * access. The `blockedBy` in the reply to a "take" only tells that worker when to ask again.
 */
export async function findBlocker(
  root: KeyCalls,
  queue: QueueState,
  at: ReadOptions,
): Promise<BlockCause | undefined> {
  const { keys, limits, isPaused, running, now, groups } = queue;
  if (isPaused) return "queue-pause";
  const hasKey = async (...ranges: Range[]): Promise<boolean> => {
    const first = { ...at, limit: 1, keysOnly: true };
    const pages = await Promise.all(ranges.map((range) => root.list(range, first)));
    return pages.some((page) => page.length > 0);
  };
  const leased = (prefix: string): Range => ({ prefix, from: prefix + formatDue(now.cluster + 1) });
  const { plain, ready, unsorted } = queuedRanges(keys, now);
  const [fullWindows, hasLease, hasFreeJob, clock] = await Promise.all([
    listFullWindows(root, queue, at),
    hasKey(leased(keys.running), leased(keys.groupedRunning)),
    groups.open > 0 || hasKey(...plain, ready, unsorted),
    root.get(keys.clock, at),
  ]);
  if (!hasFreeJob && groups.paused > 0 && groups.full === 0) return "group-pause";
  if (fullWindows.length > 0)
    return fullWindows.includes(rateKey(keys)) ? "queue-rate" : "worker-rate";
  // Every job start writes the clock key, so that key holds the time of the last start.
  const isIdle = clock === null || now.cluster - timeOfStamp(clock.text()) >= idleMsMin;
  // Report "no-worker" only if a worker would have something to do. Waiting jobs may be blocked
  // even when no job is running. For example, while a job from a schedule is waiting to be retried,
  // it blocks that schedule's later jobs.
  if (!hasLease && isIdle && (hasFreeJob || running > 0)) return "no-worker";
  if (running >= (limits.running ?? Number.POSITIVE_INFINITY)) return "queue-running";
  return hasFreeJob ? undefined : await explainHeldGroups(root, queue, limitsIn(at));
}

/**
 * Tells the groups that have reached `runningPerGroup` from the coalescing keys and schedules that
 * run one job at a time. The node counts both kinds as full, but lists only the real groups.
 */
async function explainHeldGroups(
  root: KeyCalls,
  { keys, limits: { runningPerGroup }, waiting, running }: QueueState,
  options: CallOptions,
): Promise<BlockCause> {
  if (runningPerGroup === undefined || running < runningPerGroup) return "earlier-job";
  const query = { topic: "groups", prefix: encodeKey(keys.all), limit: listedGroupsMax } as const;
  const { items } = await root.queryQueue(query, options);
  if (items.reduce((sum, group) => sum + group.waiting, 0) >= waiting) {
    const hasPaused = items.some((group) => group.waiting > 0 && group.isPaused);
    return hasPaused ? "group-running-or-pause" : "group-running";
  }
  const mayBeAtLimit =
    items.length === listedGroupsMax || items.some((group) => group.waiting > 0 && !group.isPaused);
  return mayBeAtLimit ? "group-running-or-earlier-job" : "earlier-job";
}

/** Returns the keys of the rate limits that have been reached. */
async function listFullWindows(
  root: KeyCalls,
  { keys, limits: { rate }, now }: QueueState,
  at: ReadOptions,
): Promise<readonly string[]> {
  const entries = await root.list({ prefix: keys.limit }, { ...at, limit: windowsMax });
  const full = entries.filter(({ key, bytes, expiresAt = 0 }) => {
    const stored = { value: bytes, remainingMs: expiresAt - now.unixMs };
    if (key !== rateKey(keys)) return isWindowFull(stored, { windowMs: windowOfKey(keys, key) });
    return (
      rate !== undefined && isWindowFull(stored, { windowMs: rate.windowMs, limit: rate.jobs })
    );
  });
  return full.map(({ key }) => key);
}
