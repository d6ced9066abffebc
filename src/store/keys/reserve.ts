/**
 * Decides which writes a full store still accepts, at feature level 3 and above. These writes use a
 * reserve of extra space above the quota. Each kind of write has a threshold, called its share, and
 * is rejected once the reserve has filled to that threshold. For example, job results are rejected
 * once the reserve is a quarter full, so they cannot use up the space that locks need.
 */

import { type LeaseId, noLease } from "../../operations/command.ts";
import { isLockKey } from "../../operations/lock-keys.ts";
import { queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import {
  parseQueueKey,
  type QueueKeyKind,
  queueKeysOf,
} from "../../operations/queues/queue-keys.ts";
import { isControlKey, jobStateOfKey, queueRulesAt } from "../../operations/queues/queue-rules.ts";
import { itemBytes } from "../../operations/sizes/size-rules.ts";

export const reserveShares = {
  /**
   * Share of the reserve for creating counters (operations/counter-keys.ts). It is smaller than
   * `routine`, so that a flood of new names leaves space for the existing counters to grow.
   */
  "new-counter": 1 / 10,
  /**
   * Share of the reserve for rate limits, and for a schedule's one waiting run
   * (queues/scheduled-runs.ts), at feature level 9 and above. Window counters keep the same amount
   * of space in addition (caches/eviction.ts).
   */
  routine: 1 / 8,
  /** Share of the reserve for completing a job, including the writes made by the job's handler. */
  "job-result": 1 / 4,
  /**
   * Share of the reserve for claiming, renewing, retrying, completing or failing a job. This share
   * is also used to pause a queue and to record a job's start against the queue's `limit`.
   */
  job: 2 / 4,
  /**
   * Fraction of the reserve that may be used to grant leases and to write small keys attached to
   * those leases. This is how etcd clients implement sessions, locks and elections.
   */
  session: 3 / 4,
  lock: 1,
} as const;

export type ReserveUse = keyof typeof reserveShares;

const lockItemBytesMax = 16 << 10;
const sessionItemBytesMax = 1 << 10;
/**
 * Maximum size of a queue control key (see `isControlKey`) that may use the reserve. The size is
 * enough for a rate limit window with the maximum number of entries (rate-window.ts).
 */
export const controlItemBytesMax = 8 << 10;
/**
 * The maximum number of bytes by which a write may grow each job and still use the reserve's "job"
 * share. This is enough for an error message and its stack trace.
 */
const jobGrowthBytesMax = 32 << 10;

/**
 * The new state of a key, or null if the key is deleted. If the lease does not exist yet, the write
 * creates it.
 */
export type KeyWrite = {
  readonly value: Uint8Array;
  readonly lease: LeaseId;
  readonly expiresAt?: number | undefined;
} | null;

export type KeyWrites = Iterable<readonly [key: string, write: KeyWrite]>;

/**
 * Classifies a log entry's writes to determine how much of the store's reserved space they may use.
 * Returns a key of `reserveShares`, or null if they may not use the reserve at all.
 * `restartedJobs` of the removed jobs were moved by a producer (queues/coalesce.ts), whose new data
 * may not use the reserve.
 */
export function reserveUseOf(
  writes: KeyWrites,
  growthBytes: number,
  store: {
    readonly level: number;
    readonly restartedJobs?: number;
    has(key: string): boolean;
    isGranted(lease: LeaseId): boolean;
  },
): ReserveUse | null {
  let isLock = true;
  let isSession = true;
  let isInQueues = true;
  let isControl = true;
  let endsRun = false;
  let removedJobs = 0;
  let addedJobs = 0;
  for (const [key, write] of writes) {
    const jobState = jobStateOfKey(key, store.level);
    if (write === null) {
      if (jobState === null || !store.has(key)) continue;
      removedJobs += 1;
      endsRun ||= jobState === "running";
      continue;
    }
    const bytes = itemBytes(key.length, write.value.length);
    isLock &&= isLockKey(key) && write.lease !== noLease && bytes <= lockItemBytesMax;
    isSession &&= store.isGranted(write.lease) && bytes <= sessionItemBytesMax;
    isInQueues &&= key.startsWith(queuesPrefix);
    isControl &&= isControlKey(key, store.level) && bytes <= controlItemBytesMax;
    if (jobState !== null && !store.has(key)) addedJobs += 1;
  }
  if (isLock) return "lock";
  if (isSession) return "session";
  if (isControl) return "job";
  const growthBytesMax = (removedJobs - (store.restartedJobs ?? 0)) * jobGrowthBytesMax;
  if (isInQueues && addedJobs <= removedJobs && growthBytes <= growthBytesMax) return "job";
  return endsRun ? "job-result" : null;
}

/**
 * The kinds of bookkeeping keys that a queue writes when a job changes state, at feature level 4.
 */
const storedIndexKinds: ReadonlySet<QueueKeyKind | undefined> = new Set([
  "clock",
  "signal",
  "limit",
  "wake",
  "place",
  "turns",
  "group",
  "lastTurns",
] as const);

/**
 * The kinds of bookkeeping keys that a queue writes when a job changes state, at feature level 5
 * and above. A queue has only one key of each kind, so these writes cannot make the queue grow
 * without bound.
 */
const singleKeyKinds: readonly QueueKeyKind[] = ["clock", "signal", "wake", "totals"];
/**
 * Maximum number of rate limit keys per queue that count as bookkeeping keys (see `bookkeepingAt`).
 * Each of these keys records recent job starts, to enforce either the queue's `rate` or a worker's
 * `limit` option.
 */
const windowKeysMax = 8;

export type StoredKeys = {
  peek(key: string): { readonly value: Uint8Array } | undefined;
  countBetween(from: string, end: string): number;
};

/**
 * Returns a predicate that identifies bookkeeping keys: the keys that a queue writes alongside a
 * job when the job changes state.
 */
export function bookkeepingAt(level: number, keys: StoredKeys): (key: string) => boolean {
  if (queueRulesAt(level).groupIndex === "stored")
    return (key) => storedIndexKinds.has(parseQueueKey(key)?.kind);
  let newWindows = 0;
  return (key) => {
    const parsed = parseQueueKey(key);
    if (parsed?.kind !== "limit") return parsed !== null && singleKeyKinds.includes(parsed.kind);
    if (keys.peek(key) !== undefined) return true;
    const prefix = queueKeysOf(parsed.queue).limit;
    return keys.countBetween(prefix, `${prefix}\u0100`) + ++newWindows <= windowKeysMax;
  };
}

/** Upper bound on the length of a job's key. Every job key that the library creates is shorter. */
const jobKeyBytesMax = 2 << 10;

/**
 * Classifies writes that use the "job" share of the reserve, at feature level 4 and above:
 *
 * - "move": jobs are claimed, renewed or requeued, and their values do not grow.
 * - "control": only keys that control the workers are written.
 * - "growth": anything else.
 */
export function effectOnJobs(
  writes: KeyWrites,
  keys: StoredKeys,
  level: number,
): "move" | "control" | "growth" {
  const { knowsShortEnds } = queueRulesAt(level);
  const isBookkeepingKey = bookkeepingAt(level, keys);
  let isControl = true;
  let isBookkeeping = true;
  let hasRemovedJob = false;
  let valueGrowthBytes = 0;
  for (const [key, write] of writes) {
    const stored = keys.peek(key)?.value;
    const isJob = jobStateOfKey(key, level) !== null;
    if (isJob) valueGrowthBytes += (write?.value.length ?? 0) - (stored?.length ?? 0);
    if (write === null) {
      hasRemovedJob ||= isJob && stored !== undefined;
      continue;
    }
    // A job that fails in a full store gives up its pointer to make space for its finish time.
    if (knowsShortEnds && write.value.length === 0 && parseQueueKey(key)?.kind === "id")
      valueGrowthBytes -= stored?.length ?? 0;
    isControl &&= isControlKey(key, level);
    if (isJob) isBookkeeping &&= key.length <= jobKeyBytesMax;
    else if (stored === undefined || write.value.length > stored.length)
      isBookkeeping &&= isBookkeepingKey(key) && write.value.length <= controlItemBytesMax;
  }
  if (hasRemovedJob && isBookkeeping && valueGrowthBytes <= 0) return "move";
  return isControl ? "control" : "growth";
}
