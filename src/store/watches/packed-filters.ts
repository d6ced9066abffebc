/**
 * Compact storage for a watcher with thousands of filters. The filters are packed into one byte
 * array with a sorted index, which takes a tenth of the memory that they would need in the shared
 * filter index. The drawback is that the node must check every changed key against each of these
 * watchers. That cost is acceptable because a node has few of them.
 */
import type { FilterList } from "./filter-list.ts";

export const packedFiltersMin = 4096;

export class PackedFilters {
  readonly #list: FilterList;
  /**
   * Indexes into the filter list, sorted by key. The array omits any filter that is already covered
   * by a prefix filter. To match a key, it is therefore enough to check the last filter that sorts
   * at or before the key.
   */
  readonly #sorted: Uint32Array;

  constructor(list: FilterList) {
    this.#list = list;
    const sorted = new Uint32Array(list.length).map((_, at) => at);
    sorted.sort((a, b) => compareFilters(list, a, b));
    let kept = 0;
    for (const at of sorted)
      if (kept === 0 || !covers(list, sorted[kept - 1]!, at)) sorted[kept++] = at;
    this.#sorted = sorted.subarray(0, kept);
  }

  /** Number of filters in the original list, including redundant ones. */
  get length(): number {
    return this.#list.length;
  }

  /** Total length of the filters' keys, in bytes. */
  get bytes(): number {
    return this.#list.bytes;
  }

  selects(key: string): boolean {
    const { keys, offsets, isExact } = this.#list;
    let low = 0;
    let high = this.#sorted.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const at = this.#sorted[middle]!;
      const from = offsets[at]!;
      const length = offsets[at + 1]! - from;
      let equal = 0;
      while (equal < length && keys[from + equal] === key.charCodeAt(equal)) equal++;
      if (equal === length && (length === key.length || isExact[at] === 0)) return true;
      if (equal === length || keys[from + equal]! < key.charCodeAt(equal)) low = middle + 1;
      else high = middle;
    }
    return false;
  }
}

const keyLength = ({ offsets }: FilterList, at: number): number => offsets[at + 1]! - offsets[at]!;

/** Compares the keys of two filters up to the length of the shorter one. */
function compareStarts(list: FilterList, a: number, b: number): number {
  const { keys, offsets } = list;
  const length = Math.min(keyLength(list, a), keyLength(list, b));
  for (let byte = 0; byte < length; byte++) {
    const difference = keys[offsets[a]! + byte]! - keys[offsets[b]! + byte]!;
    if (difference !== 0) return difference;
  }
  return 0;
}

/** Orders filters by key. A prefix filter sorts before an exact filter with the same key. */
const compareFilters = (list: FilterList, a: number, b: number): number =>
  compareStarts(list, a, b) ||
  keyLength(list, a) - keyLength(list, b) ||
  list.isExact[a]! - list.isExact[b]!;

/**
 * Returns true if `earlier` is a prefix filter that makes `later` redundant. `earlier` must not
 * sort after `later`.
 */
const covers = (list: FilterList, earlier: number, later: number): boolean =>
  list.isExact[earlier] === 0 && compareStarts(list, earlier, later) === 0;
