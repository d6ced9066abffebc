/** Converts strings to the bytes that a sorted set searches for. */
import { type ByteRange, wideCharacter, writeBinaryString } from "../../base/bytes.ts";

/** A key to search for, or a bound of a range. */
export type Sought = ByteRange & {
  /** If true, the bound sorts after every key that starts with these bytes. */
  readonly isAfterPrefix?: boolean;
};

const scratch = new Uint8Array(4096);

/** Converts a binary string. The result is valid only until the next conversion. */
export function soughtKey(key: string, isAfterPrefix = false): Sought {
  const bytes = key.length > scratch.length ? new Uint8Array(key.length) : scratch;
  writeBinaryString(key, bytes);
  return { bytes, from: 0, to: key.length, isAfterPrefix };
}

/**
 * Like `soughtKey`, for any string. A character above U+00FF sorts after every byte, so the rest of
 * the bound does not matter.
 */
export function soughtBound(bound: string): Sought {
  const end = bound.search(wideCharacter);
  return end < 0 ? soughtKey(bound) : soughtKey(bound.slice(0, end), true);
}
