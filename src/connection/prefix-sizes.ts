/** Measures how much space each key prefix uses, for `client du` and the web UI. */

import { covers, type Intervals, intersect, prefixInterval } from "../operations/rights.ts";
import {
  LargestPrefixes,
  type PrefixSize,
  type SizesOperation,
  type SizesReply,
} from "../operations/sizes/sizes-read.ts";

export type PrefixSizes = {
  /** The largest prefixes, in descending order of size. */
  readonly items: readonly PrefixSize[];
  /** The total size, including the prefixes that are not listed in `items`. */
  readonly total: PrefixSize;
  /** True if the caller may read only some of the keys, in which case the rest are not counted. */
  readonly isPartial: boolean;
};

type Request = {
  readonly prefix: string;
  readonly count: number;
  /**
   * The key ranges that the caller may read, or null for all keys. If no range overlaps the prefix,
   * the request is sent anyway, so that the caller gets the node's "permission denied" error.
   */
  readonly readable: Intervals | null;
  readonly onProgress?: (total: PrefixSize) => void;
};

/**
 * Measures the prefixes under `prefix` and returns the `count` largest. The sizes are read page by
 * page, and the store can change between pages. The result is therefore not a consistent snapshot.
 */
export async function readPrefixSizes(
  readSizes: (operation: SizesOperation) => Promise<SizesReply>,
  { prefix, count, readable, onProgress }: Request,
): Promise<PrefixSizes> {
  const whole = prefixInterval(prefix);
  const parts = readable === null || covers(readable, whole) ? [] : intersect(readable, [whole]);
  const sizes = new LargestPrefixes(prefix, count);
  for (const { from, to } of parts.length > 0 ? parts : [whole]) {
    // If the interval has no upper bound, its `to` sorts after "\xff". Requests use an empty `to`
    // for this case, so convert it.
    const range = { prefix, from, to: to.charCodeAt(0) > 0xff ? "" : to };
    for (let after: string | null = ""; after !== null;) {
      const page: SizesReply = await readSizes({ kind: "sizes", ...range, after });
      for (const item of page.items) sizes.add(item);
      after = page.continueAfter;
      onProgress?.(sizes.total);
    }
  }
  return { items: sizes.largest(), total: sizes.total, isPartial: parts.length > 0 };
}
