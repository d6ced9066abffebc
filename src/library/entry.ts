/** Keys and values as the library's users see them. Keys are text; values are bytes, text or JSON. */

import { encodeUtf8, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { checkArgument } from "./arguments.ts";
import { BoatError } from "./errors.ts";

/** Bytes (also those of an ArrayBuffer) are stored as they are, text as UTF-8, and other objects and arrays as JSON. */
export type Value = string | Uint8Array | object;

/** A key and its value. */
export type Entry = {
  readonly key: string;
  /** Grows with every write to the store. Pass it as `ifRevision` to write only if the key has not changed since. */
  readonly revision: number;
  /** The value. */
  readonly bytes: Uint8Array;
  /** Decodes the value as UTF-8. */
  text(): string;
  /** Parses the value as JSON. Throws a SyntaxError if it is not JSON. */
  json<T = unknown>(): T;
};

/** A write to a key, or its deletion. */
export type Change =
  | (Entry & { readonly type: "put" })
  | { readonly type: "delete"; readonly key: string; readonly revision: number };

/** @internal */
export function encodeKey(key: string): string {
  // UTF-8 has no form for a lone surrogate, so different keys would become one.
  checkArgument(
    typeof key === "string" && key.isWellFormed(),
    "a key must be a string without lone surrogates",
  );
  return toBinaryString(encodeUtf8(key));
}

/** Keeps a byte order mark at the beginning, which belongs to the key or the value. */
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** @internal */
export const decodeKey = (key: string): string => decoder.decode(fromBinaryString(key));

/** @internal */
export const encodeValue = (value: Value): Uint8Array => {
  if (typeof value === "string") return encodeUtf8(value);
  // A copy, because the caller may change the bytes before the request is sent again. `slice` of a Buffer would not be one.
  if (value instanceof ArrayBuffer) return new Uint8Array(value.slice(0));
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  const json: string | undefined = JSON.stringify(value);
  if (json === undefined) {
    const text = `a value of type ${typeof value} cannot be stored: it has no JSON form`;
    throw new BoatError(text, { code: "value-not-json", applied: "no" });
  }
  return encodeUtf8(json);
};

/** @internal */
export const entryOf = (stored: {
  readonly key: string;
  readonly revision: number;
  readonly value: Uint8Array;
}): Entry => ({
  key: decodeKey(stored.key),
  revision: stored.revision,
  bytes: stored.value,
  text: () => decoder.decode(stored.value),
  json: <T>() => JSON.parse(decoder.decode(stored.value).replace(/^\ufeff/, "")) as T,
});
