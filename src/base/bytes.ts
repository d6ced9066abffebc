/** Conversions between bytes and text. Unless noted, results are copies. */

const encoder = new TextEncoder();
const strictDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export type ByteRange = { readonly bytes: Uint8Array; readonly from: number; readonly to: number };

export const emptyBytes: Uint8Array = new Uint8Array(0);

export const encodeUtf8 = (text: string): Uint8Array => encoder.encode(text);

export function decodeUtf8(bytes: Uint8Array): string | null {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Returns a binary string: one character (0..255) per byte. Binary strings compare like their bytes, and unlike a
 * Uint8Array they can be keys of a Map.
 */
export const toBinaryString = (bytes: Uint8Array, from = 0, to = bytes.length): string =>
  // Several times faster than a loop over the characters.
  latin1Slice.call(bytes, from, to);

/** Methods of `Buffer` that accept any Uint8Array, also on Node.js. */
const { latin1Slice, copy } = Buffer.prototype as unknown as {
  /** Maps each byte to the character with the same code. */
  latin1Slice: (this: Uint8Array, from: number, to: number) => string;
  copy: (this: Uint8Array, target: Uint8Array, at: number, from: number, to: number) => void;
};

export function fromBinaryString(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return bytes;
}

export function bytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false;
  return true;
}

export function toHex(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) text += byte.toString(16).padStart(2, "0");
  return text;
}

/** Returns null if the text is not an even number of hex digits. */
export function fromHex(text: string): Uint8Array | null {
  if (text.length % 2 !== 0 || !/^[0-9a-f]*$/i.test(text)) return null;
  const bytes = new Uint8Array(text.length / 2);
  for (let at = 0; at < bytes.length; at++) {
    bytes[at] = Number.parseInt(text.slice(at * 2, at * 2 + 2), 16);
  }
  return bytes;
}

/** Below this size, a copy is cheaper than a view. */
export const viewBytesMin = 512;
/** The largest buffer (one append or batch of requests) that a small view may keep alive. */
const retainedBytesMax = 5 << 16;

/** Returns a slice to be read at once: a copy if it is short, otherwise a view. Do not keep it. */
export const sliceForReading = (bytes: Uint8Array, from: number, to: number): Uint8Array =>
  to - from < viewBytesMin ? bytes.slice(from, to) : bytes.subarray(from, to);

/** Returns a copy of the result of `sliceForReading`, or the result itself if it is a copy already. */
export const ownSlice = (slice: Uint8Array): Uint8Array =>
  slice.length < viewBytesMin ? slice : slice.slice();

/**
 * Returns a slice that may be kept, of bytes that never change. It is a view, unless that would keep a large buffer
 * alive.
 */
export const sliceForKeeping = (bytes: Uint8Array, from: number, to: number): Uint8Array =>
  to - from < viewBytesMin || bytes.buffer.byteLength > retainedBytesMax
    ? bytes.slice(from, to)
    : bytes.subarray(from, to);

/** Copies the range to `target`, from `at` on. Unlike `subarray` with `set`, it creates no garbage. */
export function copyRange({ bytes, from, to }: ByteRange, target: Uint8Array, at: number): void {
  copy.call(bytes, target, at, from, to);
}

/** Smaller buffers are left to the garbage collector, so small messages pay nothing for this. */
export const freedBytesMin = 16 << 10;

/**
 * Frees a large buffer that nothing reads again, so that the next one reuses its memory. Left to the garbage collector, each one
 * takes new pages from the system. `bytes` is empty afterwards, unless it is only a part of its buffer, or the runtime cannot do that.
 */
export function freeBytes(bytes: Uint8Array): void {
  if (bytes.length < freedBytesMin) return;
  const buffer: { readonly byteLength: number; transfer?(length: number): unknown } = bytes.buffer;
  // On Bun, the result of a cipher has one spare byte.
  if (bytes.byteOffset === 0 && buffer.byteLength <= bytes.length + 1) buffer.transfer?.(0);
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

/** A string if the bytes are UTF-8, otherwise `{"b64":"…"}`. */
export const bytesJson = (bytes: Uint8Array): string | { readonly b64: string } =>
  decodeUtf8(bytes) ?? { b64: Buffer.from(bytes).toString("base64") };

export const keyJson = (key: string): ReturnType<typeof bytesJson> =>
  bytesJson(fromBinaryString(key));
