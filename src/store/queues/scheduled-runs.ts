/**
 * Recognizes the writes that advance a schedule and add its run (library/queue/schedules.ts). At
 * feature level 9 and above, they may use the reserve, so that a schedule that deletes old keys
 * still runs in a full store. A schedule gets this space for only one waiting run.
 */
import { toBinaryString } from "../../base/bytes.ts";
import {
  bookkeepingAt,
  controlItemBytesMax,
  type KeyWrites,
  type StoredKeys,
} from "../keys/reserve.ts";
import { RecordFields } from "../operations/queues/job-record.ts";
import {
  parsePointer,
  parseQueueKey,
  pointerBytesMax,
  type QueueKeyKind,
  type QueueKeys,
  queueKeysOf,
  waitingKey,
} from "../operations/queues/queue-keys.ts";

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

export function isScheduledRun(writes: KeyWrites, stored: StoredKeys, level: number): boolean {
  const isBookkeeping = bookkeepingAt(level, stored);
  const parts: Partial<Record<Part, Write>> = {};
  let queue: string | undefined;
  let removesTrigger = false;
  for (const [key, write] of writes) {
    const parsed = parseQueueKey(key);
    queue ??= parsed?.queue;
    if (parsed === null || parsed.queue !== queue) return false;
    const part = partsByKind[parsed.kind];
    if (write === null) removesTrigger ||= part === "trigger" && stored.peek(key) !== undefined;
    else if (part !== undefined && parts[part] === undefined)
      parts[part] = { key, value: write.value };
    else if (!isBookkeeping(key) || write.value.length > controlItemBytesMax) return false;
  }
  const { schedule, job } = parts;
  const before = schedule && stored.peek(schedule.key)?.value;
  if (!removesTrigger || schedule === undefined || before === undefined) return false;
  if (schedule.value.length - before.length > scheduleGrowthBytesMax) return false;
  // Without a job, the writes record a run that was skipped.
  if (job === undefined) return parts.pointer === undefined;
  const keys = queueKeysOf(queue!);
  const name = schedule.key.slice(keys.repeat.length);
  if (new RecordFields(job.value).text("schedule") !== name) return false;
  const lastAt = new Date(new RecordFields(before).number("lastAt") ?? Number.NaN);
  if (Number.isNaN(lastAt.getTime())) return true;
  return !isWaiting(stored, keys, `${name}@${lastAt.toISOString()}`);
}

function isWaiting(stored: StoredKeys, keys: QueueKeys, id: string): boolean {
  const pointer = stored.peek(keys.id + id)?.value;
  if (pointer === undefined || pointer.length > pointerBytesMax) return false;
  const position = parsePointer(toBinaryString(pointer));
  if (position === null) return false;
  return (["later", "ready"] as const).some(
    (part) => stored.peek(waitingKey(keys, position, part)) !== undefined,
  );
}
