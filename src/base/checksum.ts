/** CRC-32 (IEEE), the checksum of journal records, snapshots, chunked messages and the contents of the store. */
import { computeCrc32 } from "#crc32";
import { assert } from "./assert.ts";
import { type ByteRange, copyRange } from "./bytes.ts";

/** Continues from `seed`: crc32(b, crc32(a)) is the checksum of a followed by b. */
export const crc32 = (bytes: Uint8Array, seed = 0): number => computeCrc32(bytes, seed);

/** An array of each short length. A copy into one of them takes half the time of a view, and creates no garbage. */
const scratchArrays: Uint8Array[] = [];
const scratchBytesMax = 256;

/** Like `crc32`, for a range. The caller checks that the range is within the bytes. */
export function crc32OfRange(range: ByteRange, seed: number): number {
  const { bytes, from, to } = range;
  const length = to - from;
  assert(from >= 0 && to <= bytes.length, "the range is within the bytes");
  if (length > scratchBytesMax) return crc32(bytes.subarray(from, to), seed);
  scratchArrays[length] ??= new Uint8Array(length);
  copyRange(range, scratchArrays[length], 0);
  return crc32(scratchArrays[length], seed);
}

/** The checksum of the text in UTF-8. */
export const crc32OfText = (text: string, seed = 0): number => computeCrc32(text, seed);
