/**
 * Defines the "sizes" read (feature level 3), which reports how much space the keys in a range use.
 * The result groups the keys by the first path segment after the requested prefix.
 */

/**
 * Requests one page of a report on how much space the keys in a range use. Pagination works as for
 * a "list" operation, except that each page is read at the latest revision.
 */
export type SizesOperation = {
  readonly kind: "sizes";
  readonly prefix: string;
  readonly from: string;
  readonly to: string;
  readonly after: string;
};

/**
 * The number and total size of the keys under a prefix. `bytes` is measured as for the store's
 * quota, without the overhead that belongs to no key (diagnostics/reports/store-parts.ts).
 */
export type PrefixSize = { readonly prefix: string; readonly keys: number; readonly bytes: number };

/** One page of sizes. The same prefix can appear on several pages. */
export type SizesReply = {
  readonly kind: "sizes-listed";
  readonly items: readonly PrefixSize[];
  readonly continueAfter: string | null;
};

/**
 * Returns the prefix that a key is grouped under, which is the key up to and including the first
 * "/" after `prefix`. A key with no such "/" is grouped under `prefix` itself.
 */
export function groupOf(prefix: string, key: string): string {
  const end = key.indexOf("/", prefix.length);
  return end < 0 ? prefix : key.slice(0, end + 1);
}

/** Returns the part of `total` that `items` do not account for. */
export const remainderOf = (total: PrefixSize, items: readonly PrefixSize[]): PrefixSize =>
  items.reduce(
    (rest, { keys, bytes }) => ({
      prefix: rest.prefix,
      keys: rest.keys - keys,
      bytes: rest.bytes - bytes,
    }),
    total,
  );

/**
 * Sums the pages of a "sizes" read and keeps the largest prefixes. Memory use is bounded even if a
 * million keys each have their own prefix.
 */
export class LargestPrefixes {
  total: PrefixSize;
  readonly #count: number;
  #sizes = new Map<string, PrefixSize>();

  /** Tracks the `count` largest groups of keys under `prefix`. */
  constructor(prefix: string, count: number) {
    this.total = { prefix, keys: 0, bytes: 0 };
    this.#count = count;
  }

  add(item: PrefixSize): void {
    const { prefix } = item;
    // Keys arrive in sorted order, so when a new group starts, the earlier groups are complete and
    // the small ones can be dropped. The exception is the group of keys with no further "/" after
    // the prefix. Those keys are interleaved with the other groups, so their group can still grow
    // and is always kept.
    const isNew = prefix !== this.total.prefix && !this.#sizes.has(prefix);
    if (isNew && this.#sizes.size > 2 * this.#count + 100) {
      const own = this.#sizes.get(this.total.prefix);
      this.#sizes = new Map(
        [...this.largest(), ...(own ? [own] : [])].map((one) => [one.prefix, one]),
      );
    }
    this.#sizes.set(prefix, sumOf(this.#sizes.get(prefix) ?? { prefix, keys: 0, bytes: 0 }, item));
    this.total = sumOf(this.total, item);
  }

  /** Returns the largest groups in descending order of size. */
  largest(): readonly PrefixSize[] {
    const sizes = [...this.#sizes.values()];
    return sizes
      .sort((a, b) => b.bytes - a.bytes || (a.prefix < b.prefix ? -1 : 1))
      .slice(0, this.#count);
  }
}

const sumOf = (sum: PrefixSize, { keys, bytes }: PrefixSize): PrefixSize => ({
  prefix: sum.prefix,
  keys: sum.keys + keys,
  bytes: sum.bytes + bytes,
});
