/**
 * Classifies the writes of a log entry that exceeds a quota. Clients do not state the purpose of a
 * write, so the store infers it from the keys. allowances.ts has the space that each kind may use.
 */

import { noLease } from "../../operations/command.ts";
import { isCounterKey } from "../../operations/counter-keys.ts";
import { rateLimitPrefix } from "../../operations/limits.ts";
import { isLockKey } from "../../operations/lock-keys.ts";
import { queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { isControlKey, jobStateOfKey, queueRulesAt } from "../../operations/queues/queue-rules.ts";
import { itemBytes, sizeRulesAt } from "../../operations/sizes/size-rules.ts";
import type { KeyWrites } from "../keys/key-writes.ts";
import { allowances, type WriteKind } from "./allowances.ts";
import { isJobMove } from "./job-moves.ts";
import { controlItemBytesMax, effectOnJobs } from "./queue-writes.ts";
import { shareBytesOf } from "./reserve.ts";
import { isScheduledRun } from "./scheduled-runs.ts";
import { rateLimitBytes, type SizedKeys } from "./usage.ts";

const lockItemBytesMax = 16 << 10;
const sessionItemBytesMax = 1 << 10;
/**
 * The maximum number of bytes by which a write may grow each job and still count as a change of
 * jobs. This is enough for an error message and its stack trace.
 */
const jobGrowthBytesMax = 32 << 10;

/** What a transaction knows about its writes, beyond their keys and values. */
export type WriteOrigins = {
  /**
   * The number of removed jobs that a producer has moved (queues/coalesce.ts). Their new data may not
   * use the reserve.
   */
  readonly restartedJobs?: number | undefined;
  /** Whether all of the writes that store a value were made by rate limits or counters. */
  readonly isRateLimit?: boolean;
};

/** Returns the first kind that describes all of the writes. Each key must occur only once. */
export function classifyWrite(
  store: SizedKeys,
  writes: KeyWrites,
  {
    growthBytes,
    restartedJobs = 0,
    isRateLimit = false,
  }: WriteOrigins & { readonly growthBytes: number },
): WriteKind {
  const { keys, level } = store;
  if (queueRulesAt(level).alwaysMovesJobs && isJobMove(writes, keys, level)) return "job-move";
  const summary = summarize(store, writes);
  if (summary.isLock) return "lock";
  if (summary.isSession) return "session";
  const changesJobs =
    summary.isInQueues &&
    summary.addedJobs <= summary.removedJobs &&
    growthBytes <= (summary.removedJobs - restartedJobs) * jobGrowthBytesMax;
  if (summary.isControl || changesJobs)
    return queueRulesAt(level).enforcesLimits ? effectOnJobs(writes, keys, level) : "job-change";
  if (summary.endsRun) return "job-result";
  const rules = sizeRulesAt(level);
  if (!rules.hasRoutineReserve || !(isRateLimit || isScheduledRun(writes, keys, level)))
    return "ordinary";
  const kind = summary.addsCounter ? "new-counter" : "routine";
  const isReserved =
    rules.keepsRateLimitReserve &&
    summary.isInRateLimits &&
    rateLimitBytes(store) + growthBytes <= shareBytesOf(store, allowances[kind]);
  return isReserved ? "reserved-rate-limit" : kind;
}

/** The fields that begin with `is` hold for every key that gets a value. */
type Summary = {
  isLock: boolean;
  isSession: boolean;
  isInQueues: boolean;
  isInRateLimits: boolean;
  isControl: boolean;
  addsCounter: boolean;
  endsRun: boolean;
  removedJobs: number;
  addedJobs: number;
};

function summarize({ keys, leases, level }: SizedKeys, writes: KeyWrites): Summary {
  const summary: Summary = {
    isLock: true,
    isSession: true,
    isInQueues: true,
    isInRateLimits: true,
    isControl: true,
    addsCounter: false,
    endsRun: false,
    removedJobs: 0,
    addedJobs: 0,
  };
  for (const [key, write] of writes) {
    const jobState = jobStateOfKey(key, level);
    if (write === null) {
      if (jobState === null || !keys.has(key)) continue;
      summary.removedJobs += 1;
      summary.endsRun ||= jobState === "running";
      continue;
    }
    const bytes = itemBytes(key.length, write.value.length);
    const isGranted = leases.byId.get(write.lease)?.origin === "grant";
    summary.isLock &&= isLockKey(key) && write.lease !== noLease && bytes <= lockItemBytesMax;
    summary.isSession &&= isGranted && bytes <= sessionItemBytesMax;
    summary.isInQueues &&= key.startsWith(queuesPrefix);
    summary.isInRateLimits &&= key.startsWith(rateLimitPrefix);
    summary.isControl &&= isControlKey(key, level) && bytes <= controlItemBytesMax;
    summary.addsCounter ||= isCounterKey(key) && !keys.has(key);
    if (jobState !== null && !keys.has(key)) summary.addedJobs += 1;
  }
  return summary;
}
