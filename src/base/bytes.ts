/**
 * Byte array helpers and conversions between bytes and strings. Results are copies unless stated
 * otherwise.
 */

import { assert } from "./assert.ts";

const encoder = new TextEncoder();
const strictDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export type ByteRange = { readonly bytes: Uint8Array; readonly from: number; readonly to: number };

export const emptyBytes: Uint8Array = new Uint8Array(0);

/** Matches a character that takes more than one byte in UTF-8. */
export const beyondAscii = /[^\0-\x7f]/;

/** V8 keeps an array of up to this size on its heap, which is ten times as fast to allocate. */
const heapArrayBytesMax = 64;

export const encodeUtf8 = (text: string): Uint8Array =>
  text.length <= heapArrayBytesMax && !beyondAscii.test(text)
    ? fromBinaryString(text)
    : encoder.encode(text);

export function decodeUtf8(bytes: Uint8Array): string | null {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Converts bytes to a binary string, which has one character (0..255) per byte. Binary strings sort
 * in the same order as their bytes and, unlike a Uint8Array, can be used as Map keys.
 */
export const toBinaryString = (bytes: Uint8Array, from = 0, to = bytes.length): string =>
  // `latin1Slice` is several times faster than building the string in a loop.
  latin1Slice.call(bytes, from, to);

/** `Buffer` methods that also work on a plain Uint8Array, in both Bun and Node.js. */
const { latin1Slice, latin1Write, copy } = Buffer.prototype as unknown as {
  /** Maps each byte to the character with the same code. */
  latin1Slice: (this: Uint8Array, from: number, to: number) => string;
  latin1Write: (this: Uint8Array, text: string, at: number, length: number) => void;
  copy: (this: Uint8Array, target: Uint8Array, at: number, from: number, to: number) => void;
};

/** Matches a character that a binary string cannot have. */
export const wideCharacter = /[^\0-\xff]/;

/** Writes a binary string to the start of `target`, three times as fast as a loop for a job's key. */
export function writeBinaryString(text: string, target: Uint8Array): void {
  latin1Write.call(target, text, 0, text.length);
}

export const rangeOf = (bytes: Uint8Array): ByteRange => ({ bytes, from: 0, to: bytes.length });

export const viewOf = ({ bytes, from, to }: ByteRange): Uint8Array =>
  to - from === bytes.length ? bytes : bytes.subarray(from, to);

export function fromBinaryString(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return bytes;
}

/** Scratch space for `ownString`, which would otherwise allocate an array for each call. */
const copiedString = new Uint8Array(512);

/**
 * Copies a binary string that will be kept for long. A string that was made by slicing or joining
 * other strings keeps all of those strings in memory.
 */
export function ownString(text: string): string {
  const bytes = text.length > copiedString.length ? new Uint8Array(text.length) : copiedString;
  writeBinaryString(text, bytes);
  return toBinaryString(bytes, 0, text.length);
}

export function bytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false;
  return true;
}

/** Parses a hex string. Returns null unless it consists of an even number of hex digits. */
export function fromHex(text: string): Uint8Array | null {
  try {
    return Uint8Array.fromHex(text);
  } catch {
    return null;
  }
}

/** Minimum size for which a slice is returned as a view. Below this size, copying is cheaper. */
export const viewBytesMin = 512;

/**
 * Returns a slice of `bytes` that the caller must use immediately and must not retain. A short
 * slice is a copy, and a longer one is a view.
 */
export const sliceForReading = (bytes: Uint8Array, from: number, to: number): Uint8Array =>
  to - from < viewBytesMin ? bytes.slice(from, to) : bytes.subarray(from, to);

/**
 * Converts a result of `sliceForReading` into a slice that the caller may retain. The slice is
 * copied if it is a view, or if its owner could free it.
 */
export const ownSlice = (slice: Uint8Array): Uint8Array =>
  slice.length < viewBytesMin && !isWorthFreeing(slice.length) ? slice : slice.slice();

/**
 * Converts a Buffer, as returned by sockets, to a plain Uint8Array. A Buffer's `slice` returns a
 * view instead of a copy. Without the conversion, decoded values would therefore change when the
 * buffer is reused.
 */
export function asUint8Array(bytes: Uint8Array): Uint8Array {
  if (bytes.constructor === Uint8Array) return bytes;
  return bytes.length < viewBytesMin
    ? new Uint8Array(bytes)
    : new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/**
 * Copies the range into `target` at offset `at`. Unlike `subarray` followed by `set`, this does not
 * allocate.
 */
export function copyRange({ bytes, from, to }: ByteRange, target: Uint8Array, at: number): void {
  copy.call(bytes, target, at, from, to);
}

/** Smaller buffers are left to the garbage collector, because freeing them would save no time. */
export const freedBytesMinDefault = 4 << 10;
let freedBytesMin = freedBytesMinDefault;

/** Tests and the simulator free even small buffers, so that they find any late reader. */
export function setFreedBytesMin(bytes: number): void {
  freedBytesMin = bytes;
}

/** Returns whether `freeBytes` frees a buffer of this size. */
export const isWorthFreeing = (length: number): boolean => length >= freedBytesMin;

/**
 * Frees a large buffer at once, so that the next allocation reuses its memory. As garbage, it would
 * cause collections, and every new buffer would cause page faults.
 *
 * Only the buffer's single owner may free it (see "The path of a value" in docs/internals/memory.md).
 * All of its views are empty afterwards, and `set`, `slice` and `subarray` throw for them. Nothing is
 * freed if `bytes` covers only part of its buffer.
 */
export function freeBytes(bytes: Uint8Array): void {
  if (bytes.length === 0) assert(!(bytes.buffer as ArrayBuffer).detached, "a buffer is freed once");
  if (!isWorthFreeing(bytes.length)) return;
  const buffer = bytes.buffer as ArrayBuffer;
  // Allow for one extra byte, because on Bun a cipher returns its result in a buffer that is one
  // byte too long.
  if (bytes.byteOffset !== 0 || buffer.byteLength > bytes.length + 1) return;
  buffer.transfer(0);
}

export function concat(parts: readonly Uint8Array[]): Uint8Array {
  let length = 0;
  for (const part of parts) length += part.length;
  const bytes = new Uint8Array(length);
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/**
 * Returns the JSON representation of bytes: a string if they are valid UTF-8, otherwise
 * `{"b64":"…"}`.
 */
export const bytesJson = (bytes: Uint8Array): string | { readonly b64: string } =>
  decodeUtf8(bytes) ?? { b64: bytes.toBase64() };

export const keyJson = (key: string): ReturnType<typeof bytesJson> =>
  bytesJson(fromBinaryString(key));
