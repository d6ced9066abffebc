/**
 * Which writes a full store still accepts, from feature level 3 on. They use a reserve above the quota. Each kind may fill it up to
 * its own share, so the later kinds always find room that the earlier ones cannot take.
 */

import { type LeaseId, noLease } from "../operations/command.ts";
import { isLockKey, itemBytes } from "../operations/limits.ts";
import {
  isControlKey,
  jobStateOfKey,
  parseQueueKey,
  type QueueKeyKind,
  queueIndexLevel,
  queueKeysOf,
  queueLimitsLevel,
  queuesPrefix,
} from "../operations/queue-keys.ts";

export const reserveShares = {
  /** The completion of a job, with the writes of its handler. */
  "job-result": 1 / 4,
  /** A job is taken, renewed, retried or completed, or has failed; a queue is paused, or counts a start for its `limit`. */
  job: 2 / 4,
  /** A lease, and small keys that end with it. The sessions, locks and elections of etcd's clients are such. */
  session: 3 / 4,
  lock: 1,
} as const;

export type ReserveUse = keyof typeof reserveShares;

const lockItemBytesMax = 16 << 10;
const sessionItemBytesMax = 1 << 10;
/** Room for a window with all its admissions (rate-window.ts). */
const controlItemBytesMax = 8 << 10;
/** Room for an error with its stack. */
const jobGrowthBytesMax = 32 << 10;

/** The new state of a key; null: it is deleted. A lease that does not exist yet is created by the write. */
export type KeyWrite = {
  readonly value: Uint8Array;
  readonly lease: LeaseId;
  readonly expiresAt?: number | undefined;
} | null;

export type KeyWrites = Iterable<readonly [key: string, write: KeyWrite]>;

/** Returns null if the writes of an entry may not use the reserve. */
export function reserveUseOf(
  writes: KeyWrites,
  growthBytes: number,
  store: {
    readonly level: number;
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
  if (isInQueues && addedJobs <= removedJobs && growthBytes <= removedJobs * jobGrowthBytesMax)
    return "job";
  return endsRun ? "job-result" : null;
}

/** What a queue writes when a job moves, at feature level 4. */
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

/** The same from level 5 on. A queue has one key of each, so moving jobs cannot grow it without bound. */
const singleKeyKinds: readonly QueueKeyKind[] = ["clock", "signal", "wake", "totals"];
/** The windows of a queue's `rate` and of its workers' `limit`. */
const windowKeysMax = 8;

type StoredKeys = {
  peek(key: string): { readonly value: Uint8Array } | undefined;
  countBetween(from: string, end: string): number;
};

/** Returns a function that tells whether a written key belongs to the move of a job. */
function bookkeepingAt(level: number, keys: StoredKeys): (key: string) => boolean {
  if (level < queueIndexLevel) return (key) => storedIndexKinds.has(parseQueueKey(key)?.kind);
  let newWindows = 0;
  return (key) => {
    const parsed = parseQueueKey(key);
    if (parsed?.kind !== "limit") return parsed !== null && singleKeyKinds.includes(parsed.kind);
    if (keys.peek(key) !== undefined) return true;
    const prefix = queueKeysOf(parsed.queue).limit;
    return keys.countBetween(prefix, `${prefix}\u0100`) + ++newWindows <= windowKeysMax;
  };
}

/** Above the longest key that the library gives a job. */
const jobKeyBytesMax = 2 << 10;

/**
 * For writes of the use "job", from feature level 4 on. "move": jobs are taken, renewed or put back,
 * and their values do not grow. "control": only keys that control workers are written.
 */
export function effectOnJobs(
  writes: KeyWrites,
  keys: StoredKeys,
  level: number,
): "move" | "control" | "growth" {
  const isBookkeepingKey = bookkeepingAt(level, keys);
  let isControl = true;
  let isBookkeeping = true;
  let hasRemovedJob = false;
  let valueGrowthBytes = 0;
  for (const [key, write] of writes) {
    const stored = keys.peek(key)?.value;
    const isJob = jobStateOfKey(key, queueLimitsLevel) !== null;
    if (isJob) valueGrowthBytes += (write?.value.length ?? 0) - (stored?.length ?? 0);
    if (write === null) {
      hasRemovedJob ||= isJob && stored !== undefined;
      continue;
    }
    isControl &&= isControlKey(key, level);
    if (isJob) isBookkeeping &&= key.length <= jobKeyBytesMax;
    else if (stored === undefined || write.value.length > stored.length)
      isBookkeeping &&= isBookkeepingKey(key) && write.value.length <= controlItemBytesMax;
  }
  if (hasRemovedJob && isBookkeeping && valueGrowthBytes <= 0) return "move";
  return isControl ? "control" : "growth";
}
