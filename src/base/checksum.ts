/**
 * CRC-32 (IEEE), used to checksum journal records, snapshots, chunked messages and the store's
 * contents.
 */
import { computeCrc32 } from "#crc32";
import { assert } from "./assert.ts";
import { type ByteRange, copyRange } from "./bytes.ts";

/**
 * Computes the CRC-32 of `bytes`, continuing from `seed`: `crc32(b, crc32(a))` is the checksum of
 * `a` followed by `b`.
 */
export const crc32 = (bytes: Uint8Array, seed = 0): number => computeCrc32(bytes, seed);

/**
 * Reusable arrays for checksumming short byte ranges, indexed by length. Copying a short range into
 * such an array takes half as long as creating a view of the range, and does not allocate.
 */
const scratchArrays: Uint8Array[] = [];
const scratchBytesMax = 256;

/**
 * Like `crc32`, but for a range of a byte array. The caller must ensure that the range is in
 * bounds.
 */
export function crc32OfRange(range: ByteRange, seed: number): number {
  const { bytes, from, to } = range;
  const length = to - from;
  assert(from >= 0 && to <= bytes.length, "the range is within the bytes");
  if (length > scratchBytesMax) return crc32(bytes.subarray(from, to), seed);
  scratchArrays[length] ??= new Uint8Array(length);
  copyRange(range, scratchArrays[length], 0);
  return crc32(scratchArrays[length], seed);
}

/** Computes the CRC-32 of a string's UTF-8 encoding. */
export const crc32OfText = (text: string, seed = 0): number => computeCrc32(text, seed);
