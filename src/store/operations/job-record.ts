/**
 * Reads and edits the value of a job, a JSON object that the library writes
 * (library/recipes/queue/jobs.ts). The store looks only at top-level fields, and never parses the
 * user's data: that can be a megabyte, and runtimes differ in how deeply it may be nested.
 */
import {
  concat,
  decodeUtf8,
  encodeUtf8,
  fromBinaryString,
  sliceForReading,
  toBinaryString,
} from "../../base/bytes.ts";
import { formatGroup, groupOfSchedule } from "./queue-keys.ts";
import { plainRank } from "./timed-command.ts";

/** The name begins at `start`, and the value is the bytes from `from` up to `to`. */
type Field = { readonly start: number; readonly from: number; readonly to: number };

const [quote, backslash, comma, colon, openBrace, closeBrace, openBracket, closeBracket] =
  fromBinaryString('"\\,:{}[]');

/** Returns the position after the closing quote. */
function skipString(bytes: Uint8Array, start: number): number {
  let at = start + 1;
  while (at < bytes.length && bytes[at] !== quote) at += bytes[at] === backslash ? 2 : 1;
  return at + 1;
}

/** Returns the position of the comma or the brace that follows the value. */
function skipValue(bytes: Uint8Array, start: number): number {
  let at = start;
  for (let depth = 0; at < bytes.length; ) {
    const byte = bytes[at];
    if (depth === 0 && (byte === comma || byte === closeBrace)) break;
    if (byte === openBrace || byte === openBracket) depth += 1;
    else if (byte === closeBrace || byte === closeBracket) depth -= 1;
    at = byte === quote ? skipString(bytes, at) : at + 1;
  }
  return at;
}

/** Returns null at the end of the object, and if it is malformed. */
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

/** The argument and the result are binary strings. */
function parseString(json: string): string | undefined {
  if (!json.startsWith('"')) return undefined;
  if (!json.includes("\\")) return json.slice(1, -1);
  try {
    return toBinaryString(encodeUtf8(JSON.parse(decodeUtf8(fromBinaryString(json)) ?? "")));
  } catch {
    return undefined;
  }
}

/** The strings at the beginning of a JSON array, as binary strings. */
export function parseStrings(bytes: Uint8Array): string[] {
  const strings: string[] = [];
  for (let at = 1; bytes[at] === quote; ) {
    const end = Math.min(skipString(bytes, at), bytes.length);
    strings.push(parseString(toBinaryString(bytes, at, end)) ?? "");
    at = end + 1;
  }
  return strings;
}

/** A JSON object without white space. Fields are located when they are first needed. */
export class RecordFields {
  readonly #bytes: Uint8Array;
  readonly #fields: Field[] = [];

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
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

  /** The length of the field's JSON; 0 if it is missing. */
  lengthOf(name: string): number {
    const field = this.#find(name);
    return field === null ? 0 : field.to - field.from;
  }

  /** The JSON of the field, as a binary string. */
  json(name: string): string | undefined {
    const field = this.#find(name);
    return field === null ? undefined : toBinaryString(this.#bytes, field.from, field.to);
  }

  number(name: string): number | undefined {
    const number = Number(this.json(name) || Number.NaN);
    return Number.isFinite(number) ? number : undefined;
  }

  /** A string field as a binary string, which is how it appears in keys. */
  text(name: string): string | undefined {
    return parseString(this.json(name) ?? "");
  }

  object(name: string): RecordFields | undefined {
    const field = this.#find(name);
    return field === null
      ? undefined
      : new RecordFields(sliceForReading(this.#bytes, field.from, field.to));
  }

  /** A copy in which fields have new JSON, given as binary strings. undefined removes a field. */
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

/** Whether the value of `id/ID` is a completed job, and not the pointer to an open one. */
export const isCompletedRecord = (value: Uint8Array): boolean => value[0] === openBrace;

/** The fields of a record that decide where its job waits. */
export type JobPlacement = {
  readonly priority?: number | undefined;
  readonly attempts?: number | undefined;
  readonly keepFailedMs?: number | undefined;
  readonly group?: string | undefined;
  readonly schedule?: string | undefined;
  readonly overlap?: string | undefined;
};

/** The group in the keys of the job. */
export function groupOf({ group, schedule = "", overlap }: JobPlacement): string | undefined {
  if (overlap !== undefined) return groupOfSchedule(schedule);
  return group === undefined ? undefined : formatGroup(group);
}

/**
 * undefined: the job waits below `waiting/`. A job with rules that workers of level 2 would ignore
 * gets a rank, because those workers take no ranked job.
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

/** When a failed or completed job ended, by the clock of its worker. */
export function finishedAtOf(record: RecordFields): number | undefined {
  const at = record.object("end")?.number("finishedAt");
  return at === undefined ? undefined : Math.max(0, Math.floor(at));
}
