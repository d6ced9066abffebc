/**
 * Reads and edits a job's value, which is a JSON object written by the library
 * (library/queue/jobs.ts). The store looks only at top-level fields and never parses the
 * user's data. Parsing would be slow, because the data can be a megabyte in size. Runtimes also
 * differ in how much nesting they accept, so parsing could give different results on different
 * nodes.
 */
import {
  type ByteRange,
  concat,
  decodeUtf8,
  encodeUtf8,
  fromBinaryString,
  sliceForReading,
  toBinaryString,
} from "../../base/bytes.ts";
import { formatGroup } from "./names-in-keys.ts";
import { groupOfSchedule } from "./queue-keys.ts";
import { plainRank } from "./timed-steps.ts";

/**
 * The location of a JSON field. Its quoted name starts at `start`, and its value spans the bytes
 * from `from` to `to` (exclusive).
 */
type Field = { readonly start: number; readonly from: number; readonly to: number };

const [quote, backslash, comma, colon, openBrace, closeBrace, openBracket, closeBracket] =
  fromBinaryString('"\\,:{}[]');

/** Skips the JSON string at `start` and returns the position after its closing quote. */
function skipString(bytes: Uint8Array, start: number): number {
  let at = start + 1;
  while (at < bytes.length && bytes[at] !== quote) at += bytes[at] === backslash ? 2 : 1;
  return at + 1;
}

/**
 * Skips the JSON value at `start` and returns the position of the comma or closing brace that
 * follows it.
 */
function skipValue(bytes: Uint8Array, start: number): number {
  let at = start;
  for (let depth = 0; at < bytes.length;) {
    const byte = bytes[at];
    if (depth === 0 && (byte === comma || byte === closeBrace)) break;
    if (byte === openBrace || byte === openBracket) depth += 1;
    else if (byte === closeBrace || byte === closeBracket) depth -= 1;
    at = byte === quote ? skipString(bytes, at) : at + 1;
  }
  return at;
}

/**
 * Locates the field after `previous`, or the first field if `previous` is null. Returns null at the
 * end of the object or if the object is malformed.
 */
function nextField(bytes: Uint8Array, previous: Field | null): Field | null {
  const start = previous === null ? 1 : previous.to + 1;
  if (bytes[start - 1] !== (previous === null ? openBrace : comma)) return null;
  if (bytes[start] !== quote) return null;
  const from = skipString(bytes, start) + 1;
  if (bytes[from - 1] !== colon) return null;
  const to = skipValue(bytes, from);
  return to < bytes.length ? { start, from, to } : null;
}

function hasName(bytes: Uint8Array, { start, from }: Field, name: string): boolean {
  if (from - start !== name.length + 3) return false;
  for (let at = 0; at < name.length; at++)
    if (bytes[start + 1 + at] !== name.charCodeAt(at)) return false;
  return true;
}

/**
 * Parses a JSON string literal. Returns undefined if `json` is not a string literal. Both the
 * argument and the result are binary strings.
 */
function parseString(json: string): string | undefined {
  if (!json.startsWith('"')) return undefined;
  if (!json.includes("\\")) return json.slice(1, -1);
  try {
    return toBinaryString(encodeUtf8(JSON.parse(decodeUtf8(fromBinaryString(json)) ?? "")));
  } catch {
    return undefined;
  }
}

/** Returns the leading string elements of a JSON array, as binary strings. */
export function parseStrings(bytes: Uint8Array): string[] {
  const strings: string[] = [];
  for (let at = 1; bytes[at] === quote;) {
    const end = Math.min(skipString(bytes, at), bytes.length);
    strings.push(parseString(toBinaryString(bytes, at, end)) ?? "");
    at = end + 1;
  }
  return strings;
}

/**
 * Returns the IDs in the value of a key under `recent/`. Unlike `parseStrings`, it accepts any JSON
 * array, so applying a log entry must not depend on it.
 */
export function parseRecentIds(text: string): string[] {
  try {
    return (JSON.parse(text) as unknown[]).filter((id) => typeof id === "string");
  } catch {
    return [];
  }
}

/**
 * Lazy access to the top-level fields of a JSON object that contains no whitespace. Each field is
 * located when it is first needed.
 */
export class RecordFields {
  readonly #bytes: Uint8Array;
  readonly #fields: Field[] = [];

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** The size of the whole object in bytes. */
  get length(): number {
    return this.#bytes.length;
  }

  #at(position: number): Field | null {
    const fields = this.#fields;
    if (position < fields.length) return fields[position]!;
    const field = nextField(this.#bytes, fields.at(-1) ?? null);
    if (field !== null) fields.push(field);
    return field;
  }

  #find(name: string): Field | null {
    for (let position = 0; ; position++) {
      const field = this.#at(position);
      if (field === null || hasName(this.#bytes, field, name)) return field;
    }
  }

  /** Returns the length in bytes of the field's JSON value, or 0 if the field is missing. */
  lengthOf(name: string): number {
    const field = this.#find(name);
    return field === null ? 0 : field.to - field.from;
  }

  /** Returns the field's raw JSON value as a binary string. */
  json(name: string): string | undefined {
    const field = this.#find(name);
    return field === null ? undefined : toBinaryString(this.#bytes, field.from, field.to);
  }

  number(name: string): number | undefined {
    const number = Number(this.json(name) || Number.NaN);
    return Number.isFinite(number) ? number : undefined;
  }

  /**
   * Like `number`, for an optional field that directly follows the field `previous`. If the field
   * is missing, this method does not scan the rest of the record, which may be large.
   */
  numberAfter(previous: string, name: string): number | undefined {
    const start = (this.#find(previous)?.to ?? this.#bytes.length) + 1;
    const field = { start, from: start + name.length + 3, to: 0 };
    return hasName(this.#bytes, field, name) ? this.number(name) : undefined;
  }

  /**
   * Returns the value of a string field as a binary string, the form in which it appears in keys.
   */
  text(name: string): string | undefined {
    return parseString(this.json(name) ?? "");
  }

  object(name: string): RecordFields | undefined {
    const field = this.#find(name);
    return field === null
      ? undefined
      : new RecordFields(sliceForReading(this.#bytes, field.from, field.to));
  }

  /**
   * Returns a copy of the object in which a field has the value that it has in `source`. Unless both
   * objects have the field, the copy is unchanged.
   */
  withFieldOf(source: RecordFields, name: string): Uint8Array {
    const bytes = this.#bytes;
    const own = this.#find(name);
    const given = source.#find(name);
    if (own === null || given === null) return concat([bytes]);
    const value = sliceForReading(source.#bytes, given.from, given.to);
    return concat([
      sliceForReading(bytes, 0, own.from),
      value,
      sliceForReading(bytes, own.to, bytes.length),
    ]);
  }

  /**
   * Returns a copy of the object with some fields replaced or added. Each new value is raw JSON in
   * a binary string, or undefined to remove the field.
   */
  with(changes: Readonly<Record<string, string | undefined>>): Uint8Array {
    const bytes = this.#bytes;
    const changed = new Map(Object.entries(changes));
    const parts: Uint8Array[] = [];
    const add = (part: Uint8Array): void => {
      parts.push(fromBinaryString(parts.length === 0 ? "{" : ","), part);
    };
    for (let position = 0, field = this.#at(0); field !== null; field = this.#at(++position)) {
      const name = toBinaryString(bytes, field.start + 1, field.from - 2);
      if (!changed.has(name)) add(bytes.subarray(field.start, field.to));
      else if (changed.get(name) !== undefined)
        add(fromBinaryString(`"${name}":${changed.get(name)}`));
      changed.delete(name);
    }
    for (const [name, json] of changed)
      if (json !== undefined) add(fromBinaryString(`"${name}":${json}`));
    return concat([...parts, fromBinaryString(parts.length === 0 ? "{}" : "}")]);
  }
}

/** An ID has at most 1,024 bytes, and JSON needs up to six bytes for each of them. */
const idFieldBytesMax = 6200;

/** Returns a job's ID. The library writes that field first, so a large record is not scanned. */
export const idOfRecord = (value: Uint8Array): string | undefined =>
  new RecordFields(
    value.length > idFieldBytesMax ? value.subarray(0, idFieldBytesMax) : value,
  ).text("id");

/**
 * Returns true if the value of an `id/ID` key is a completed job's record, as opposed to a pointer
 * to an unfinished job.
 */
export const isCompletedRecord = (value: Uint8Array): boolean => value[0] === openBrace;

export const isCompletedRange = ({ bytes, from, to }: ByteRange): boolean =>
  from < to && bytes[from] === openBrace;

const idStart = fromBinaryString('{"id":"');
const zeroCounts = fromBinaryString('","failures":0,"expiries":0,"');
const interruptionsName = fromBinaryString("interruptions");

/**
 * Returns true if a record starts as the library writes it for a job that has had no failure, crash
 * or interruption. Nearly all records do, and this check is much faster than reading their fields.
 */
export function startsLikeNewJob(record: ByteRange): boolean {
  const { bytes, from, to } = record;
  if (!hasBytesAt(record, from, idStart)) return false;
  let at = from + idStart.length;
  while (at < to && bytes[at] !== quote && bytes[at] !== backslash) at += 1;
  if (!hasBytesAt(record, at, zeroCounts)) return false;
  return !hasBytesAt(record, at + zeroCounts.length, interruptionsName);
}

function hasBytesAt({ bytes, to }: ByteRange, start: number, expected: Uint8Array): boolean {
  if (start + expected.length > to) return false;
  for (let at = 0; at < expected.length; at++) if (bytes[start + at] !== expected[at]) return false;
  return true;
}

/**
 * If a full store has no space for a completed job's record, its `id/ID` key holds an *end note*:
 * this mark, followed by an object with the fields `group` and `end`. The mark keeps the note from
 * counting as a record, for which the store might have to create the queue's `totals` key.
 */
export const endNoteMark = "~";

/** Returns the fields of an end note, or null for any other value. */
export const parseEndNote = (value: Uint8Array): RecordFields | null =>
  value[0] === endNoteMark.charCodeAt(0) ? new RecordFields(value.subarray(1)) : null;

/** Matches the IDs that the library generates. */
export const randomIdPattern = /^[0-9a-f]{24}$/;

/** The value of `overlap` in a coalescing job that has never been claimed (queues/coalesce.ts). */
export const successorMark = "successor";

export const isSuccessorRecord = (record: RecordFields): boolean =>
  record.text("overlap") === successorMark;

/** Returns the value that a job has once it is claimed. It is never longer than `value`. */
export function withoutSuccessorMark(value: Uint8Array): Uint8Array {
  const record = new RecordFields(value);
  return isSuccessorRecord(record) ? record.with({ overlap: '"wait"' }) : value;
}

/** The job record fields that determine which key a job is stored under while it waits. */
export type JobPlacement = {
  readonly priority?: number | undefined;
  readonly attempts?: number | undefined;
  readonly keepFailedMs?: number | undefined;
  readonly group?: string | undefined;
  readonly schedule?: string | undefined;
  readonly overlap?: string | undefined;
};

/** Returns the job's group as it appears in keys, or undefined if the job has no group. */
export function groupOf({ group, schedule = "", overlap }: JobPlacement): string | undefined {
  if (overlap !== undefined) return groupOfSchedule(schedule);
  return group === undefined ? undefined : formatGroup(group);
}

/**
 * Returns the rank (the encoded priority) to put in a job's key. Returns undefined for a plain job,
 * which is stored under `waiting/` without a rank.
 *
 * If a worker built for feature level 2 claimed a job with a newer option such as `attempts`, the
 * worker would ignore the option. However, those workers never claim ranked jobs. A job with a
 * newer option therefore always gets a rank, even if the job has no priority.
 */
export function rankOf(record: JobPlacement): number | undefined {
  const { priority, attempts, keepFailedMs, group, overlap } = record;
  const isPlain = (priority ?? attempts ?? keepFailedMs ?? group ?? overlap) === undefined;
  return isPlain ? undefined : plainRank + (priority ?? 0);
}

export function readPlacement(record: RecordFields): JobPlacement {
  const priority = record.number("priority");
  return {
    priority: Number.isInteger(priority) && Math.abs(priority!) < plainRank ? priority : undefined,
    attempts: record.number("attempts"),
    keepFailedMs: record.number("keepFailedMs"),
    group: record.text("group") || undefined,
    schedule: record.text("schedule"),
    overlap: record.text("overlap"),
  };
}

/**
 * Returns the time at which a failed or completed job finished, according to its worker's clock.
 */
export function finishedAtOf(record: RecordFields): number | undefined {
  const at = record.object("end")?.number("finishedAt");
  return at === undefined ? undefined : Math.max(0, Math.floor(at));
}
