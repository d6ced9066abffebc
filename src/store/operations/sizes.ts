/** The read "sizes" (feature level 3): how much the keys of a range take, by the next part of their names. */

/** Continues like a list, but each page shows the current revision. */
export type SizesOperation = {
  readonly kind: "sizes";
  readonly prefix: string;
  readonly from: string;
  readonly to: string;
  readonly after: string;
};

/** `bytes`: as the quota counts them, without leases. */
export type PrefixSize = { readonly prefix: string; readonly keys: number; readonly bytes: number };

/** A prefix can be in several pages. */
export type SizesReply = {
  readonly kind: "sizes-listed";
  readonly items: readonly PrefixSize[];
  readonly continueAfter: string | null;
};

/** The key up to its first "/" after `prefix`. A key without one counts for `prefix` itself. */
export function groupOf(prefix: string, key: string): string {
  const end = key.indexOf("/", prefix.length);
  return end < 0 ? prefix : key.slice(0, end + 1);
}

export function addSize(sizes: Map<string, PrefixSize>, { prefix, keys, bytes }: PrefixSize): void {
  const known = sizes.get(prefix) ?? { keys: 0, bytes: 0 };
  sizes.set(prefix, { prefix, keys: known.keys + keys, bytes: known.bytes + bytes });
}

/** The largest one first. */
export const largestSizes = (sizes: Iterable<PrefixSize>, count: number): PrefixSize[] =>
  [...sizes].sort((a, b) => b.bytes - a.bytes || (a.prefix < b.prefix ? -1 : 1)).slice(0, count);
