/**
 * Reads and writes a queue's limits, which the store enforces (store/queues/take-jobs.ts).
 */

import {
  decodeLimits,
  groupSizeMax,
  type QueueLimits,
  queueLimitMax,
} from "../../operations/queues/queue-limits.ts";
import type { BlockCause } from "../../operations/queues/queue-operations.ts";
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
import { type CallOptions, callOptions } from "../calls.ts";
import type { AnyTxnStep } from "../transaction.ts";
import { signalStep } from "./job-changes.ts";
import type { QueueCalls, QueueKeys } from "./jobs.ts";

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
} as const satisfies Record<BlockCause, BlockedBy>;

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
