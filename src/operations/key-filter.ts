/**
 * Defines key filters, which select the keys that a watch covers. Also provides an index that finds
 * the watches for a key without scanning every watch.
 */

import { firstLevelLimits } from "./command.ts";
import type { KeyInterval } from "./rights.ts";
import { keyInterval, prefixInterval } from "./rights.ts";

export type KeyFilter = {
  readonly prefix: string;
  /** If true, the filter matches only the key that equals `prefix`. */
  readonly isExact: boolean;
};

/**
 * Truncates a filter that is too long for a watch subscription. The length is limited because a
 * subscription must fit in a datagram and be decodable by every release. The truncated filter is a
 * prefix filter, so it still matches every key that the original filter matches.
 */
export const toShortFilter = (filter: KeyFilter): KeyFilter =>
  filter.prefix.length <= firstLevelLimits.keyBytesMax
    ? filter
    : { prefix: filter.prefix.slice(0, firstLevelLimits.keyBytesMax), isExact: false };

export const filterInterval = ({ prefix, isExact }: KeyFilter): KeyInterval =>
  isExact ? keyInterval(prefix) : prefixInterval(prefix);

/**
 * Returns the total length of the filters' prefixes. If `filters` already stores this total in a
 * `bytes` field, that value is returned.
 */
export const filterBytesOf = (
  filters: readonly KeyFilter[] | { readonly bytes: number },
): number =>
  "bytes" in filters ? filters.bytes : filters.reduce((sum, { prefix }) => sum + prefix.length, 0);

/**
 * The items registered for one filter. Most filters have only one item, and a set around that item
 * would use more memory than the filter itself. A single item is therefore stored directly.
 */
type Group<Item> = Item | Set<Item>;

export class FilterIndex<Item> {
  readonly #byKey = new Map<string, Group<Item>>();
  readonly #byPrefix = new Map<string, Group<Item>>();
  /** Number of registered prefixes of each length. A search does one lookup per distinct length. */
  readonly #lengths = new Map<number, number>();

  add({ prefix, isExact }: KeyFilter, item: Item): void {
    const groups = isExact ? this.#byKey : this.#byPrefix;
    const group = groups.get(prefix);
    if (group instanceof Set) return void group.add(item);
    groups.set(prefix, group === undefined ? item : new Set([group, item]));
    if (group === undefined && !isExact) this.#count(prefix.length, 1);
  }

  delete({ prefix, isExact }: KeyFilter, item: Item): void {
    const groups = isExact ? this.#byKey : this.#byPrefix;
    const group = groups.get(prefix);
    if (group instanceof Set ? !group.delete(item) || group.size > 0 : group !== item) return;
    groups.delete(prefix);
    if (!isExact) this.#count(prefix.length, -1);
  }

  /** Returns one set of items for each filter that matches the key. */
  find(key: string): readonly ReadonlySet<Item>[] {
    const exact = this.#byKey.get(key);
    const found = exact === undefined ? [] : [toSet(exact)];
    for (const length of this.#lengths.keys()) {
      const group = length > key.length ? undefined : this.#byPrefix.get(key.slice(0, length));
      if (group !== undefined) found.push(toSet(group));
    }
    return found;
  }

  /** Returns all distinct filters in the index. */
  filters(): readonly KeyFilter[] {
    return [
      ...Array.from(this.#byKey.keys(), (prefix) => ({ prefix, isExact: true })),
      ...Array.from(this.#byPrefix.keys(), (prefix) => ({ prefix, isExact: false })),
    ];
  }

  #count(length: number, change: 1 | -1): void {
    const count = (this.#lengths.get(length) ?? 0) + change;
    if (count === 0) this.#lengths.delete(length);
    else this.#lengths.set(length, count);
  }
}

const toSet = <Item>(group: Group<Item>): ReadonlySet<Item> =>
  group instanceof Set ? group : new Set<Item>().add(group);

/** Returns the longest prefix shared by all keys that the filters match. */
export function commonPrefixOf(filters: readonly KeyFilter[]): string {
  let common = filters[0]?.prefix ?? "";
  for (const { prefix } of filters) while (!prefix.startsWith(common)) common = common.slice(0, -1);
  return common;
}
