/** Keys and values as the library's users see them. Keys are text; values are bytes, text or JSON. */

import { encodeUtf8, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { type KeyTimes, type KeyVersion, storeLimits } from "../store/operations/command.ts";
import { type Argument, checkArgument, describeValue, fieldError, tagOf } from "./arguments.ts";
import { type BoatError, notJsonError } from "./errors.ts";
import { type JsonLimit, toJson } from "./json-value.ts";

/** Bytes (also those of an ArrayBuffer) are stored as they are, text as UTF-8, and other objects and arrays as JSON. */
export type Value = string | Uint8Array | object;

/** A key and its value. */
export type Entry = {
  readonly key: string;
  /** Grows with every write to the store. Pass it as `ifRevision` to write only if the key has not changed since. */
  readonly revision: number;
  /** When its TTL ends, in milliseconds since 1970. Missing without a TTL, with a `lease`, and below feature level 3. */
  readonly expiresAt?: number;
  /**
   * When it was written, in milliseconds since 1970. Old times are rounded down, so the field is not enumerable: it does not make two reads
   * of one entry differ. Missing in the results of `txn`, and for a write below feature level 3.
   */
  readonly changedAt?: number;
  /** The value. */
  readonly bytes: Uint8Array;
  /** Decodes the value as UTF-8. */
  text(): string;
  /** Parses the value as JSON. Otherwise throws a SyntaxError, which is also a BoatError (`invalid-value`). */
  json<T = unknown>(): T;
};

/** An item of a list with `keysOnly`. */
export type ListedKey = Pick<Entry, "key" | "revision" | "expiresAt" | "changedAt">;

/** The result of `list`: an array with two more fields, which are not enumerable. */
export type Listed<Item = Entry> = Item[] & {
  /** The revision of the store that the list shows. Pass it to `watch` as `after` to get all later changes. */
  readonly revision: number;
  /** Whether the range has keys beyond the limit or the page. */
  readonly hasMore: boolean;
};

/** A write to a key, or its deletion. */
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
  // UTF-8 has no form for a lone surrogate, so different keys would become one.
  checkArgument(
    typeof key === "string" && key.isWellFormed(),
    "a key must be a string without lone surrogates",
  );
  return toBinaryString(encodeUtf8(key));
}

/** @internal Whether a string has more bytes as UTF-8. Reads it only if its length leaves doubt. */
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

const beyondAscii = /[^\0-\x7f]/;

/** @internal A key, or the bound of a range, which can be empty. */
export function encodeBound(key: string, argument: Argument): string {
  if (typeof key !== "string") throw fieldError(argument, `a string, not ${describeValue(key)}`);
  if (isLongerThan(key, keyBytesMax)) throw fieldError(argument, keyRule, "key-too-long");
  if (!beyondAscii.test(key)) return key;
  if (!key.isWellFormed()) throw fieldError(argument, "a string without lone surrogates");
  return toBinaryString(encodeUtf8(key));
}

/** @internal Like `encodeKey`, and checks the limits of a key. */
export function checkedKey(key: string, argument: Argument): string {
  if (key === "") throw fieldError(argument, "at least 1 byte long", "key-empty");
  return encodeBound(key, argument);
}

/** Keeps a byte order mark at the beginning, which belongs to the key or the value. */
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** @internal */
export const decodeKey = (key: string): string => decoder.decode(fromBinaryString(key));

/** @internal */
export function encodeValue(value: Value, argument: Argument): Uint8Array {
  const bytes = toBytes(value, argument);
  if (bytes.length > valueBytesMax) throw valueError(argument, `${bytes.length}`);
  return bytes;
}

const valueError = (argument: Argument, size: string): BoatError =>
  fieldError(argument, `${valueLimit.rule}; this one has ${size}`, "value-too-long");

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
  if (bytes.length > valueBytesMax) throw valueError(argument, `${bytes.length}`);
  // A copy, because the caller may change the bytes before the request is sent again.
  return bytes.slice();
}

/** Returns null if the value is not binary. The result is no Buffer, whose `slice` is no copy. */
function viewOf(value: object): Uint8Array | null {
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  const tag = tagOf(value);
  const isBuffer = tag === "ArrayBuffer" || tag === "SharedArrayBuffer";
  return isBuffer ? new Uint8Array(value as ArrayBuffer) : null;
}

/** @internal Only the fields that are known. */
export const timesOf = ({ expiresAt }: KeyTimes): Pick<Entry, "expiresAt"> =>
  expiresAt === undefined ? {} : { expiresAt };

/** @internal Adds `Entry.changedAt`, which a spread does not copy. */
export const dated = <Item extends object>(item: Item, { changedAt }: KeyTimes): Item =>
  changedAt === undefined ? item : Object.defineProperty(item, "changedAt", { value: changedAt });

/** @internal */
export const entryOf = (
  stored: {
    readonly key: string;
    readonly revision: number;
    readonly value: Uint8Array;
  } & KeyTimes,
): Entry =>
  dated(
    {
      key: decodeKey(stored.key),
      revision: stored.revision,
      ...timesOf(stored),
      bytes: stored.value,
      text: () => decoder.decode(stored.value),
      json: <T>() => parseJson(decoder.decode(stored.value)) as T,
    },
    stored,
  );

/** @internal The items are entries if the list includes values. */
export function toListed(page: {
  readonly items: readonly KeyVersion[];
  readonly revision: number;
  readonly hasMore: boolean;
}): Listed<ListedKey> {
  const items: ListedKey[] = page.items.map((item) =>
    item.value === null
      ? dated({ key: decodeKey(item.key), revision: item.revision, ...timesOf(item) }, item)
      : entryOf(item as KeyVersion & { value: Uint8Array }),
  );
  const fields = { revision: { value: page.revision }, hasMore: { value: page.hasMore } };
  return Object.defineProperties(items, fields) as Listed<ListedKey>;
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text.replace(/^\ufeff/, ""));
  } catch (error) {
    throw notJsonError((error as SyntaxError).message);
  }
}
