/**
 * Converts keys and values between their stored form and the public API, where keys are strings and
 * values are bytes, strings or JSON.
 */

import { beyondAscii, encodeUtf8, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { describeValue } from "../base/describe-value.ts";
import { type KeyTimes, type KeyVersion, storeLimits } from "../operations/command.ts";
import { type Argument, checkValue, fieldError, tagOf, tooLongError } from "./arguments.ts";
import { type BoatError, notJsonError } from "./errors.ts";
import { type JsonLimit, toJson } from "./json-value.ts";

/**
 * A value to store. Binary data, including an ArrayBuffer, is stored unchanged. Strings are stored
 * as UTF-8, and other objects and arrays as JSON.
 */
export type Value = string | Uint8Array | object;

/** A key and its value. */
export type Entry = {
  readonly key: string;
  /**
   * The store revision at which the key was last written. Revisions increase with every write to
   * the store. Pass this value as `ifRevision` to make a write fail if the key has changed in the
   * meantime.
   */
  readonly revision: number;
  /**
   * The time at which the key's TTL expires, in Unix milliseconds. Absent if the key has no TTL or
   * is attached to a `lease`.
   */
  readonly expiresAt?: number;
  /**
   * When the key was last written, in Unix milliseconds. Absent in `txn` results and for old data
   * that has no timestamp. The store rounds older timestamps down, so this value can change between
   * reads.
   */
  readonly changedAt?: number;
  /** The value as raw bytes. No other result shares their buffer. */
  readonly bytes: Uint8Array;
  /** Decodes the value as UTF-8. */
  text(): string;
  /**
   * Parses the value as JSON. If it is not valid JSON, throws a SyntaxError that is also a
   * BoatError with the code `invalid-value`.
   */
  json<T = unknown>(): T;
};

/** An entry without its value, as returned by `list` with `keysOnly`. */
export type ListedKey = Pick<Entry, "key" | "revision" | "expiresAt" | "changedAt">;

/**
 * The result of `list`: an array with the additional non-enumerable properties `revision` and
 * `hasMore`.
 */
export type Listed<Item = Entry> = Item[] & {
  /**
   * The store revision at which the list was read. Pass it to `watch` as `after` to receive all
   * later changes.
   */
  readonly revision: number;
  /**
   * True if more keys remain in the range, because the result was cut off by `limit` or the page
   * size.
   */
  readonly hasMore: boolean;
};

/** A change to a key: either a put or a delete. */
export type Change =
  | (Entry & { readonly type: "put" })
  | {
      readonly type: "delete";
      readonly key: string;
      readonly revision: number;
      readonly changedAt?: number;
    };

/** @internal */
export function encodeKey(key: string): string {
  if (typeof key === "string" && !beyondAscii.test(key)) return key;
  // UTF-8 cannot encode lone surrogates, so distinct keys would map to the same bytes.
  checkValue(
    key,
    typeof key === "string" && key.isWellFormed(),
    "a key must be a string without lone surrogates",
  );
  return toBinaryString(encodeUtf8(key));
}

/**
 * @internal Returns whether the string is longer than `bytesMax` bytes in UTF-8. To save time, the
 * string is only encoded if a check of `text.length` is inconclusive.
 */
export function isLongerThan(text: string, bytesMax: number): boolean {
  if (typeof text !== "string" || 3 * text.length <= bytesMax) return false;
  return text.length > bytesMax || encodeUtf8(text).length > bytesMax;
}

const { keyBytesMax, valueBytesMax } = storeLimits;
const keyRule = `at most ${keyBytesMax} bytes long`;
const valueLimit: JsonLimit = {
  lengthMax: valueBytesMax,
  rule: `at most ${valueBytesMax} bytes long`,
};

function keyTypeError(key: unknown, argument: Argument): BoatError {
  const isBulkRead = Array.isArray(key) && ["get", "tx.get"].includes(argument.call);
  const advice = isBulkRead
    ? "; to read many keys, call `get` for each and use `Promise.all` (see docs/patterns/many-keys.md)"
    : "";
  return fieldError(argument, `a string, not ${describeValue(key)}${advice}`);
}

/** @internal Validates and encodes a key or a range bound. The empty string is allowed. */
export function encodeBound(key: string, argument: Argument): string {
  if (typeof key !== "string") throw keyTypeError(key, argument);
  if (isLongerThan(key, keyBytesMax)) throw tooLongError(argument, keyRule, key);
  if (!beyondAscii.test(key)) return key;
  if (!key.isWellFormed())
    throw fieldError(argument, `a string without lone surrogates, not ${describeValue(key)}`);
  return toBinaryString(encodeUtf8(key));
}

/** @internal Like `encodeKey`, but also rejects keys that are empty or too long. */
export function checkedKey(key: string, argument: Argument): string {
  if (key === "") throw fieldError(argument, 'at least 1 byte long, not ""', "key-empty");
  return encodeBound(key, argument);
}

/** Preserves a leading byte order mark, because it is part of the key or value. */
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** @internal */
export const decodeKey = (key: string): string =>
  beyondAscii.test(key) ? decoder.decode(fromBinaryString(key)) : key;

/** @internal */
export function encodeValue(value: Value, argument: Argument): Uint8Array {
  const bytes = toBytes(value, argument);
  if (bytes.length > valueBytesMax) throw valueError(argument, `${bytes.length} bytes`);
  return bytes;
}

const valueError = (argument: Argument, size: string): BoatError =>
  fieldError(argument, `${valueLimit.rule}; received ${size}`, "value-too-long");

function toBytes(value: Value, argument: Argument): Uint8Array {
  if (typeof value === "string") {
    if (value.length > valueBytesMax) throw valueError(argument, `${value.length} characters`);
    if (value.isWellFormed()) return encodeUtf8(value);
    throw fieldError(
      argument,
      "text without lone surrogates, which UTF-8 cannot represent: pass value.toWellFormed()",
    );
  }
  const bytes = viewOf(value);
  if (bytes === null) return encodeUtf8(toJson(value, argument, valueLimit));
  if (bytes.length > valueBytesMax) throw valueError(argument, `${bytes.length} bytes`);
  // Copy the bytes, because the caller may modify them before the request is retried.
  return new Uint8Array(bytes);
}

/**
 * Returns a byte view of a binary value, or null for any other value. The view is never a Buffer,
 * because `Buffer.slice` does not copy.
 */
function viewOf(value: object): Uint8Array | null {
  // Reading `buffer` would make V8 move a small array off its heap.
  if (value instanceof Uint8Array) return value;
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  const tag = tagOf(value);
  const isBuffer = tag === "ArrayBuffer" || tag === "SharedArrayBuffer";
  return isBuffer ? new Uint8Array(value as ArrayBuffer) : null;
}

/** @internal Adds the times that a key has to `item`. A missing time is absent, not undefined. */
export function withTimes<Item extends object>(
  item: Item,
  { expiresAt, changedAt }: KeyTimes,
): Item {
  const times: { expiresAt?: number; changedAt?: number } = item;
  if (expiresAt !== undefined) times.expiresAt = expiresAt;
  if (changedAt !== undefined) times.changedAt = changedAt;
  return item;
}

/** @internal */
export const entryOf = (stored: StoredValue & { readonly key: string }): Entry =>
  entryAt(stored.key, stored);

type StoredValue = { readonly revision: number; readonly value: Uint8Array } & KeyTimes;

/**
 * @internal Like `entryOf`, for a reply that does not repeat the key. The entry takes over the
 * value's buffer. Each value of a decoded reply has a buffer of its own, so only code that keeps a
 * value, or hands it out twice, must copy it.
 */
export function entryAt(storedKey: string, stored: StoredValue): Entry {
  const key = decodeKey(storedKey);
  // The methods refer only to the value, so that an entry does not keep the whole reply in memory.
  const { revision, value: bytes } = stored;
  const text = (): string => decoder.decode(bytes);
  const json = <T>(): T => parseJson(decoder.decode(bytes)) as T;
  return withTimes({ key, revision, bytes, text, json }, stored);
}

/** @internal Returns an equal change that has bytes of its own. */
export function copyChange(change: Change): Change {
  if (change.type === "delete") return { ...change };
  const { key, revision, bytes } = change;
  return { ...change, ...entryAt(encodeKey(key), { revision, value: bytes.slice() }) };
}

/** @internal Decodes a value as `Entry.text` does. */
export const decodeValue = (bytes: Uint8Array): string => decoder.decode(bytes);

/** @internal Like `entryAt`, for a key and a value that have already been decoded. */
export function decodedEntry(
  key: string,
  stored: StoredValue,
  { bytes, decoded }: { readonly bytes: Uint8Array; readonly decoded: string },
): Entry {
  const text = (): string => decoded;
  const json = <T>(): T => parseJson(decoded) as T;
  return withTimes({ key, revision: stored.revision, bytes, text, json }, stored);
}

/**
 * @internal Converts a page of keys to the value that `list` returns. If the page includes values,
 * each item is a full `Entry`.
 */
export function toListed(
  page: {
    readonly items: readonly KeyVersion[];
    readonly revision: number;
    readonly hasMore: boolean;
  },
  showsMore = false,
): Listed<ListedKey> {
  const items: ListedKey[] = page.items.map((item) =>
    item.value === null
      ? withTimes({ key: decodeKey(item.key), revision: item.revision }, item)
      : entryOf(item as KeyVersion & { value: Uint8Array }),
  );
  // Two calls take half as long as one of `Object.defineProperties`.
  Object.defineProperty(items, "revision", { value: page.revision });
  return Object.defineProperty(items, "hasMore", {
    value: page.hasMore,
    enumerable: showsMore,
  }) as Listed<ListedKey>;
}

/** @internal */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text.charCodeAt(0) === 0xfeff ? text.slice(1) : text);
  } catch (error) {
    throw notJsonError((error as SyntaxError).message);
  }
}
