/**
 * The filters of a watcher that has thousands, in one byte array with a sorted index. As objects in an index, they would take ten
 * times the memory. A server has few such watchers, so each of them can be asked about each key.
 */
import type { FilterList } from "./filter-list.ts";

export const packedFiltersMin = 4096;

export class PackedFilters {
  readonly #list: FilterList;
  /**
   * Positions in the list, sorted by key, without the filters that a prefix covers. So only the last filter that is not greater
   * than a key can select it.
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

  /** The number of filters that were given. */
  get length(): number {
    return this.#list.length;
  }

  /** The total length of their keys. */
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

/** Compares the bytes that both keys have. */
function compareStarts(list: FilterList, a: number, b: number): number {
  const { keys, offsets } = list;
  const length = Math.min(keyLength(list, a), keyLength(list, b));
  for (let byte = 0; byte < length; byte++) {
    const difference = keys[offsets[a]! + byte]! - keys[offsets[b]! + byte]!;
    if (difference !== 0) return difference;
  }
  return 0;
}

/** A prefix precedes the equal exact key. */
const compareFilters = (list: FilterList, a: number, b: number): number =>
  compareStarts(list, a, b) ||
  keyLength(list, a) - keyLength(list, b) ||
  list.isExact[a]! - list.isExact[b]!;

/** `earlier` does not sort after `later`. */
const covers = (list: FilterList, earlier: number, later: number): boolean =>
  list.isExact[earlier] === 0 && compareStarts(list, earlier, later) === 0;
