/**
 * Defines the parts of a job's record that the store may drop when it needs space
 * (store/space/make-space.ts): the data of a completed job and, at feature level 10 and above, the
 * details of a job's errors. A failed job keeps the beginning of its last error's message.
 *
 * A running job is never changed, because its worker relies on the revision of its key.
 */
import { type ByteRange, rangeOf, viewOf } from "../../base/bytes.ts";
import { finishedAtOf, isCompletedRange, RecordFields } from "./job-record.ts";
import { parseQueueKey, type QueueKeyKind } from "./queue-keys.ts";
import type { QueueRules } from "./queue-rules.ts";

export type DropRules = Pick<QueueRules, "dropsErrors">;

/** What the store can drop from one job. */
export type Droppable = {
  /** The number of bytes by which the record would shrink. */
  readonly bytes: number;
  /** The time in Unix milliseconds by which jobs are chosen, oldest first. */
  readonly since: number;
  /** The arguments of `RecordFields.with` that drop these parts. */
  readonly changes: Readonly<Record<string, string | undefined>>;
};

/**
 * A completed job's data is only worth dropping if it is at least this large. Dropping less would
 * not save enough space to justify the write.
 */
const payloadBytesMin = 256;
/**
 * Minimum total size of the fields that every completed job has (`id`, `failures`, `expiries` and
 * `end`). A job record shorter than this size plus `payloadBytesMin` cannot hold enough data to be
 * worth dropping. The store can therefore skip such a record without parsing it.
 */
const otherFieldsBytesMin = 64;
/** The size of the JSON string to which a failed job's `error` is shortened. */
const messageBytesMax = 120;
const openBracket = "[".charCodeAt(0);

/** Errors are only worth dropping if they are larger than their `droppableCharge`. */
const errorBytesMin = (keyLength: number): number => 64 + 2 * keyLength;

const unfinishedKinds: ReadonlySet<QueueKeyKind | null> = new Set([
  "waiting",
  "ranked",
  "grouped",
  "failed",
] as const);

/** Returns null if the key holds no job, or a job with nothing that is worth dropping. */
export function droppableIn(
  kind: QueueKeyKind | null,
  keyLength: number,
  value: ByteRange,
  rules: DropRules,
): Droppable | null {
  if (kind === "id")
    return isCompletedRange(value) ? ofCompletedJob(viewOf(value), keyLength, rules) : null;
  if (!rules.dropsErrors || !unfinishedKinds.has(kind)) return null;
  return errorsIn(viewOf(value), keyLength);
}

/** Like `droppableIn`, but accepts any key and value. */
export const droppableOf = (key: string, value: Uint8Array, rules: DropRules): Droppable | null =>
  droppableIn(parseQueueKey(key)?.kind ?? null, key.length, rangeOf(value), rules);

export const droppableBytesOf = (key: string, value: Uint8Array, rules: DropRules): number =>
  droppableOf(key, value, rules)?.bytes ?? 0;

function ofCompletedJob(value: Uint8Array, keyLength: number, rules: DropRules): Droppable | null {
  const errors = rules.dropsErrors ? errorsIn(value, keyLength) : null;
  if (value.length < otherFieldsBytesMin + payloadBytesMin) return errors;
  const record = new RecordFields(value);
  const dataBytes = record.lengthOf("data");
  if (dataBytes < payloadBytesMin) return errors;
  return {
    bytes: dataBytes + ',"data":'.length + (errors?.bytes ?? 0),
    // A job without a finish time was completed by an older release, so it counts as the oldest.
    since: finishedAtOf(record) ?? 0,
    changes: { ...errors?.changes, data: undefined },
  };
}

function errorsIn(value: Uint8Array, keyLength: number): Droppable | null {
  const bytesMin = errorBytesMin(keyLength);
  // Nearly all jobs have no errors. Searching for one byte is much faster than reading the fields.
  if (value.length < bytesMin || !value.includes(openBracket)) return null;
  const record = new RecordFields(value);
  const errorsBytes = record.lengthOf("errors");
  if (errorsBytes === 0) return null;
  const message = record.json("error");
  const error = message && shortenString(message);
  const bytes = errorsBytes + ',"errors":'.length + (message?.length ?? 0) - (error?.length ?? 0);
  if (bytes < bytesMin) return null;
  const since = finishedAtOf(record) ?? Math.max(0, Math.floor(record.number("addedAt") ?? 0));
  return { bytes, since, changes: { errors: undefined, error } };
}

/** Matches whole characters of a JSON string, so that no escape or UTF-8 sequence is split. */
const wholeCharacters =
  /^"(?:\\u[0-9a-fA-F]{4}|\\[^u]|[^\\\x80-\xff]|[\xc0-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf7][\x80-\xbf]{3})*/;

/** Cuts a JSON string to `messageBytesMax`. The argument and the result are binary strings. */
function shortenString(json: string): string {
  if (json.length <= messageBytesMax) return json;
  const end = '..."';
  const start = wholeCharacters.exec(json.slice(0, messageBytesMax - end.length))?.[0];
  return start === undefined ? json : start + end;
}
