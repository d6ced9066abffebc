/**
 * Recognizes the writes that only move jobs from one state to another: claiming, renewing,
 * requeuing, retrying, snoozing or failing them without storing an error. At feature level 7 and
 * above, no quota refuses such a write, because its job would stay running without a handler.
 *
 * The growth is bounded however often jobs move, and whichever client moves them. A move adds no
 * job and no content, and a job keeps its ID and its group. Only its counters can grow, and its key
 * and pointer up to their usual forms. A move can also create the few keys that each queue has once.
 */
import { toBinaryString } from "../../base/bytes.ts";
import { noLease } from "../../operations/command.ts";
import { groupOf, RecordFields } from "../../operations/queues/job-record.ts";
import {
  parsePointer,
  parseQueueKey,
  parseRunning,
  parseWaiting,
  pointerBytesMax,
  type QueueKeyKind,
  type QueueKeys,
  queueKeysOf,
} from "../../operations/queues/queue-keys.ts";
import type { KeyWrites } from "../keys/key-writes.ts";
import { bookkeepingAt, controlItemBytesMax, type StoredKeys } from "./queue-writes.ts";

const jobKinds: ReadonlySet<QueueKeyKind> = new Set([
  "waiting",
  "ranked",
  "grouped",
  "running",
  "groupedRunning",
  "failed",
] as const);

/**
 * A move may lengthen a key until its path has this many bytes besides the job's group. Every form
 * of a key fits, except for a running job's label, which a worker leaves out in a full store.
 */
const pathBytesMax = 70;
/** The numbers in a job's record that a move may add or change. */
const counters = ["failures", "expiries", "interruptions", "snoozes", "failedAt"];
const counterBytesMax = 13;

/** A job's ID and its group, in the form that they have in keys. */
type Identity = { readonly id: string; readonly group: string | undefined };

function identityOf(record: RecordFields): Identity | null {
  const [id, group, schedule, overlap] = ["id", "group", "schedule", "overlap"].map((name) =>
    record.text(name),
  );
  return id === undefined ? null : { id, group: groupOf({ group, schedule, overlap }) };
}

/** Returns the size of a short field, including its name and its comma. Otherwise returns 0. */
function shortFieldBytes(record: RecordFields | undefined, name: string): number {
  const length = record?.lengthOf(name) ?? 0;
  return length === 0 || length > counterBytesMax ? 0 : name.length + length + 4;
}

/** Returns the size of a job's record without its counters and the flag of a requeued trace. */
function contentBytes(record: RecordFields): number {
  let bytes = record.length - shortFieldBytes(record.object("trace"), "isLinked");
  for (const name of counters) bytes -= shortFieldBytes(record, name);
  return bytes;
}

/** Returns true if `key` is one that the job can have. It replaces a key of `oldLength` bytes. */
function isKeyOf(
  { id, group }: Identity,
  keys: QueueKeys,
  key: string,
  oldLength: number,
): boolean {
  if (key.startsWith(keys.failed)) return key === keys.failed + id;
  const parsed = key.startsWith(keys.anyRunning)
    ? parseRunning(keys, key)
    : parseWaiting(keys, key);
  const lengthMax = Math.max(oldLength, keys.all.length + pathBytesMax + (group?.length ?? 0));
  return parsed !== null && parsed.group === group && key.length <= lengthMax;
}

/** Each key must occur only once in `writes`. */
export function isJobMove(writes: KeyWrites, stored: StoredKeys, level: number): boolean {
  const isBookkeepingKey = bookkeepingAt(level, stored);
  let keys: QueueKeys | undefined;
  /** The jobs that the writes remove, by ID. */
  const removed = new Map<string, Identity & { readonly key: string }>();
  const added: (Identity & { readonly key: string })[] = [];
  const pointers: Identity[] = [];
  // A completed job is counted by the note under `done/` or `recent/` that expires it.
  let removedCount = 0;
  let addedCount = 0;
  let growthBytes = 0;
  for (const [key, write] of writes) {
    const parsed = parseQueueKey(key);
    if (parsed === null) return false;
    const { kind, queue } = parsed;
    keys ??= queueKeysOf(queue);
    // Only a rate limit's window expires by itself.
    if (queue !== keys.name || (write && write.lease !== noLease && kind !== "limit")) return false;
    const before = stored.peek(key)?.value;
    const isNote = kind === "done" || kind === "recent";
    if (isNote || jobKinds.has(kind)) {
      removedCount += Number(before !== undefined);
      addedCount += Number(write !== null);
    }
    if (isNote) {
      if (key.length - keys.all.length > pathBytesMax) return false;
      growthBytes += (write?.value.length ?? 0) - (before?.length ?? 0);
    } else if (jobKinds.has(kind)) {
      if (before !== undefined) {
        const record = new RecordFields(before);
        const job = identityOf(record);
        if (job !== null) removed.set(job.id, { ...job, key });
        growthBytes -= contentBytes(record);
      }
      if (write === null) continue;
      const record = new RecordFields(write.value);
      const job = identityOf(record);
      if (job === null) return false;
      added.push({ ...job, key });
      growthBytes += contentBytes(record);
    } else if (write === null) continue;
    else if (kind === "id" && before !== undefined) {
      const isShort = write.value.length <= pointerBytesMax;
      const pointer = isShort ? parsePointer(toBinaryString(write.value)) : null;
      if (pointer === null) growthBytes += write.value.length;
      else pointers.push({ id: key.slice(keys.id.length), group: pointer.group });
    } else if (write.value.length > controlItemBytesMax || !isBookkeepingKey(key)) return false;
  }
  if (removedCount === 0 || addedCount > removedCount || growthBytes > 0) return false;
  const wasRemoved = ({ id, group }: Identity): boolean =>
    removed.has(id) && removed.get(id)!.group === group;
  return (
    pointers.every(wasRemoved) &&
    added.every(
      (job) => wasRemoved(job) && isKeyOf(job, keys!, job.key, removed.get(job.id)!.key.length),
    )
  );
}
