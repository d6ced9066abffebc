/** The sizes by prefix, for `client du` and the page. */

import { covers, type Intervals, intersect, prefixInterval } from "../store/operations/rights.ts";
import { LargestPrefixes, type PrefixSize, type SizesReply } from "../store/operations/sizes.ts";
import { type SizesSource, sizesReader } from "./older-levels.ts";

export type PrefixSizes = {
  /** The largest one first. */
  readonly items: readonly PrefixSize[];
  /** Of all keys, also those below the prefixes that are left out. */
  readonly total: PrefixSize;
  /** The caller may read only some of the keys. The others are not counted. */
  readonly isPartial: boolean;
};

type Request = {
  readonly prefix: string;
  readonly count: number;
  /** What the caller may read; null: all keys. If that is no key below the prefix, the node's refusal is thrown. */
  readonly readable: Intervals | null;
  readonly onProgress?: (total: PrefixSize) => void;
};

/** Reads one page at a time. Each shows the keys as they are then. */
export async function readPrefixSizes(
  source: SizesSource,
  { prefix, count, readable, onProgress }: Request,
): Promise<PrefixSizes> {
  const whole = prefixInterval(prefix);
  const parts = readable === null || covers(readable, whole) ? [] : intersect(readable, [whole]);
  const sizes = new LargestPrefixes(prefix, count);
  const readSizes = sizesReader(source);
  for (const { from, to } of parts.length > 0 ? parts : [whole]) {
    // The end of an interval that has none is no byte.
    const range = { prefix, from, to: to.charCodeAt(0) > 0xff ? "" : to };
    for (let after: string | null = ""; after !== null; ) {
      const page: SizesReply = await readSizes({ kind: "sizes", ...range, after });
      for (const item of page.items) sizes.add(item);
      after = page.continueAfter;
      onProgress?.(sizes.total);
    }
  }
  return { items: sizes.largest(), total: sizes.total, isPartial: parts.length > 0 };
}
