/**
 * Recognizes the writes that advance a schedule and add its run (library/queue/schedules.ts). At
 * feature level 9 and above, they may use the reserve, so that a schedule that deletes old keys
 * still runs in a full store. A schedule gets this space for only one waiting run.
 */
import { toBinaryString } from "../../base/bytes.ts";
import {
  parsePointer,
  parseQueueKey,
  pointerBytesMax,
  type QueueKeyKind,
  type QueueKeys,
  queueKeysOf,
  waitingKey,
} from "../../operations/queues/queue-keys.ts";
import type { KeyTable } from "../keys/key-table.ts";
import type { KeyWrites } from "../keys/key-writes.ts";
import { bookkeepingAt, controlItemBytesMax } from "./queue-writes.ts";

type Part = "schedule" | "trigger" | "job" | "pointer";

const partsByKind: Partial<Record<QueueKeyKind, Part>> = {
  repeat: "schedule",
  trigger: "trigger",
  groupedTrigger: "trigger",
  waiting: "job",
  ranked: "job",
  grouped: "job",
  id: "pointer",
};

/** A schedule's record may grow by this much, which is enough for `lastAt` and `skipped`. */
const scheduleGrowthBytesMax = 64;

type Write = { readonly key: string; readonly value: Uint8Array };

export function isScheduledRun(writes: KeyWrites, stored: KeyTable, level: number): boolean {
  const isBookkeeping = bookkeepingAt(level, stored);
  const parts: Partial<Record<Part, Write>> = {};
  let queue: string | undefined;
  let removesTrigger = false;
  for (const [key, write] of writes) {
    const parsed = parseQueueKey(key);
    queue ??= parsed?.queue;
    if (parsed === null || parsed.queue !== queue) return false;
    const part = partsByKind[parsed.kind];
    if (write === null) removesTrigger ||= part === "trigger" && stored.has(key);
    else if (part !== undefined && parts[part] === undefined)
      parts[part] = { key, value: write.value };
    else if (!isBookkeeping(key) || write.value.length > controlItemBytesMax) return false;
  }
  const { schedule, job, pointer } = parts;
  const before = schedule && stored.valueViewOf(schedule.key);
  if (!removesTrigger || schedule === undefined || before === undefined) return false;
  if (schedule.value.length - before.length > scheduleGrowthBytesMax) return false;
  // Without a job, the writes record a run that was skipped.
  if (job === undefined) return pointer === undefined;
  const keys = queueKeysOf(queue!);
  const name = schedule.key.slice(keys.repeat.length);
  const idsPrefix = `${keys.id}${name}@`;
  if (pointer === undefined || !pointer.key.startsWith(idsPrefix)) return false;
  // A run's ID ends with its time, so the preceding ID belongs to the previous run.
  const [previous] = stored.readableKeysBefore(pointer.key, stored.revision);
  return !(previous?.startsWith(idsPrefix) && isWaiting(stored, keys, previous));
}

function isWaiting(stored: KeyTable, keys: QueueKeys, idKey: string): boolean {
  const pointer = stored.valueViewOf(idKey)!;
  const position = pointer.length > pointerBytesMax ? null : parsePointer(toBinaryString(pointer));
  if (position === null) return false;
  return (["later", "ready"] as const).some((part) => stored.has(waitingKey(keys, position, part)));
}
