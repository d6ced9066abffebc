/**
 * The filters of a watcher that has thousands, sorted and in one byte array. As objects in an index, they would take ten times
 * the memory. A server has few such watchers, so each of them can be asked about each key.
 */
import type { KeyFilter } from "../operations/key-filter.ts";

export const packedFiltersMin = 4096;

export class PackedFilters {
  /** The number of filters that were given, and the total length of their keys. */
  readonly length: number;
  readonly bytes: number;
  /** Without the filters that a prefix covers. So only the last filter that is not greater than a key can select it. */
  readonly #keys: Uint8Array;
  /** The offset of each key, and then the end of the last one. */
  readonly #offsets: Uint32Array;
  readonly #isExact: Uint8Array;

  constructor(filters: readonly KeyFilter[]) {
    this.length = filters.length;
    this.bytes = filters.reduce((sum, { prefix }) => sum + prefix.length, 0);
    const kept: KeyFilter[] = [];
    for (const filter of filters.toSorted(compareFilters)) {
      const last = kept.at(-1);
      if (last === undefined || last.isExact || !filter.prefix.startsWith(last.prefix))
        kept.push(filter);
    }
    this.#keys = new Uint8Array(this.bytes);
    this.#offsets = new Uint32Array(kept.length + 1);
    this.#isExact = new Uint8Array(kept.length);
    let end = 0;
    for (const [at, { prefix, isExact }] of kept.entries()) {
      for (let byte = 0; byte < prefix.length; byte++) this.#keys[end++] = prefix.charCodeAt(byte);
      this.#offsets[at + 1] = end;
      this.#isExact[at] = Number(isExact);
    }
  }

  selects(key: string): boolean {
    let [low, high] = [0, this.#isExact.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      const from = this.#offsets[middle]!;
      const length = this.#offsets[middle + 1]! - from;
      let equal = 0;
      while (equal < length && this.#keys[from + equal] === key.charCodeAt(equal)) equal++;
      if (equal === length && (length === key.length || this.#isExact[middle] === 0)) return true;
      if (equal === length || this.#keys[from + equal]! < key.charCodeAt(equal)) low = middle + 1;
      else high = middle;
    }
    return false;
  }
}

/** A prefix precedes the equal exact key. */
function compareFilters(a: KeyFilter, b: KeyFilter): number {
  if (a.prefix === b.prefix) return Number(a.isExact) - Number(b.isExact);
  return a.prefix < b.prefix ? -1 : 1;
}
