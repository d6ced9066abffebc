/**
 * Reads and writes little-endian integers directly in a Uint8Array, which is faster than creating a
 * DataView for each record. Callers are responsible for bounds checks.
 */

export const readU16 = (bytes: Uint8Array, at: number): number =>
  bytes[at]! | (bytes[at + 1]! << 8);

export const readU32 = (bytes: Uint8Array, at: number): number =>
  (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;

export const readU48 = (bytes: Uint8Array, at: number): number =>
  joinWords(readU32(bytes, at), readU16(bytes, at + 4));

/**
 * Combines two 32-bit words into one number. When `high` is 0, this function skips the
 * multiplication, which could make the JavaScript engine represent a small result as a float. All
 * the code that uses the result runs faster with an integer.
 */
export const joinWords = (low: number, high: number): number =>
  high === 0 ? low : low + high * 2 ** 32;

export function writeU16(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
}

export function writeU32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
  bytes[at + 2] = value >>> 16;
  bytes[at + 3] = value >>> 24;
}

export function writeU48(bytes: Uint8Array, at: number, value: number): void {
  writeU32(bytes, at, value | 0);
  writeU16(bytes, at + 4, (value / 2 ** 32) | 0);
}
