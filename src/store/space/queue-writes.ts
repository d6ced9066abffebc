/** Recognizes what a write does to the jobs of a queue, and which keys a queue writes along with them. */

import {
  parseQueueKey,
  type QueueKeyKind,
  queueKeysOf,
} from "../../operations/queues/queue-keys.ts";
import { isControlKey, jobStateOfKey, queueRulesAt } from "../../operations/queues/queue-rules.ts";
import type { KeyWrites } from "../keys/key-writes.ts";

/**
 * Maximum size of a queue control key (see `isControlKey`) that may use the reserve. The size is
 * enough for a rate limit window with the maximum number of entries (rate-window.ts).
 */
export const controlItemBytesMax = 8 << 10;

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
 * Returns what a write that changes or controls jobs does to them, at feature level 4 and above:
 *
 * - "job-change": jobs are claimed, renewed or requeued, and their values do not grow.
 * - "queue-control": only keys that control the workers are written.
 * - "job-growth": anything else.
 */
export function effectOnJobs(
  writes: KeyWrites,
  keys: StoredKeys,
  level: number,
): "job-change" | "queue-control" | "job-growth" {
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
  if (hasRemovedJob && isBookkeeping && valueGrowthBytes <= 0) return "job-change";
  return isControl ? "queue-control" : "job-growth";
}
