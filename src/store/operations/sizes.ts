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

/** What is below `total` and not among `items`. */
export const remainderOf = (total: PrefixSize, items: readonly PrefixSize[]): PrefixSize =>
  items.reduce(
    (rest, { keys, bytes }) => ({
      prefix: rest.prefix,
      keys: rest.keys - keys,
      bytes: rest.bytes - bytes,
    }),
    total,
  );

/** Adds up the items of pages. Its memory is bounded, also if each of a million keys has a prefix of its own. */
export class LargestPrefixes {
  total: PrefixSize;
  readonly #count: number;
  #sizes = new Map<string, PrefixSize>();

  /** Keeps the `count` largest groups below `prefix`. */
  constructor(prefix: string, count: number) {
    this.total = { prefix, keys: 0, bytes: 0 };
    this.#count = count;
  }

  add(item: PrefixSize): void {
    const { prefix } = item;
    // The keys of a group follow each other. So a new group ends all others, except that of the prefix itself.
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

  /** The largest one first. */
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
