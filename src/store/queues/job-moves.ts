/**
 * Recognizes the writes that only move jobs from one state to another: claiming, renewing,
 * requeuing, retrying, snoozing or failing them without storing an error. At feature level 7 and
 * above, no quota refuses such a write, because its job would stay running without a handler.
 *
 * The growth is bounded however often jobs move. A move adds no job. It can lengthen only a job's
 * key, its pointer and its counters, and create only the few keys that each queue has once.
 */

import { toBinaryString } from "../../base/bytes.ts";
import type { KeyWrites, StoredKeys } from "../keys/reserve.ts";
import { bookkeepingAt, controlItemBytesMax, jobKeyBytesMax } from "../keys/reserve.ts";
import { noLease } from "../operations/command.ts";
import { RecordFields } from "../operations/job-record.ts";
import {
  parsePointer,
  parseQueueKey,
  pointerBytesMax,
  type QueueKeyKind,
} from "../operations/queue-keys.ts";

/** The keys that stand for a job. A completed job is represented by the note that expires it. */
const jobKinds: ReadonlySet<QueueKeyKind> = new Set([
  "waiting",
  "ranked",
  "grouped",
  "running",
  "groupedRunning",
  "failed",
  "done",
  "recent",
] as const);

/** The numbers in a job's record that a move may add or change. */
const counters = ["failures", "expiries", "interruptions", "snoozes", "failedAt"];
const counterBytesMax = 20;

/** Returns the size of a short field, including its name and its comma. Otherwise returns 0. */
function shortFieldBytes(record: RecordFields | undefined, name: string): number {
  const length = record?.lengthOf(name) ?? 0;
  return length === 0 || length > counterBytesMax ? 0 : name.length + length + 4;
}

/** Returns the size of a job's record without its counters and the flag of a requeued trace. */
function contentBytes(value: Uint8Array): number {
  const record = new RecordFields(value);
  let bytes = value.length - shortFieldBytes(record.object("trace"), "isLinked");
  for (const name of counters) bytes -= shortFieldBytes(record, name);
  return bytes;
}

const isPointer = (value: Uint8Array): boolean =>
  value.length <= pointerBytesMax && parsePointer(toBinaryString(value)) !== null;

/** Each key must occur only once in `writes`. */
export function isJobMove(writes: KeyWrites, keys: StoredKeys, level: number): boolean {
  const isBookkeepingKey = bookkeepingAt(level, keys);
  let queue: string | undefined;
  let removedJobs = 0;
  let addedJobs = 0;
  let growthBytes = 0;
  for (const [key, write] of writes) {
    const parsed = parseQueueKey(key);
    queue ??= parsed?.queue;
    if (parsed === null || parsed.queue !== queue) return false;
    // Only a rate limit's window expires by itself.
    if (write !== null && write.lease !== noLease && parsed.kind !== "limit") return false;
    const stored = keys.peek(key)?.value;
    if (jobKinds.has(parsed.kind)) {
      if (key.length > jobKeyBytesMax) return false;
      removedJobs += Number(stored !== undefined);
      addedJobs += Number(write !== null);
      growthBytes += (write ? contentBytes(write.value) : 0) - (stored ? contentBytes(stored) : 0);
    } else if (write === null) continue;
    else if (parsed.kind === "id" && stored !== undefined) {
      if (!isPointer(write.value)) growthBytes += write.value.length;
    } else if (write.value.length > controlItemBytesMax || !isBookkeepingKey(key)) return false;
  }
  return removedJobs > 0 && addedJobs <= removedJobs && growthBytes <= 0;
}
