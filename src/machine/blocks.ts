/** Functions for the blocks of a snapshot that consist of items. */
import { concat } from "../base/bytes.ts";

/** Joins items to blocks of at least `bytesMin`. */
export function* joinItems(items: Iterable<Uint8Array>, bytesMin: number): Generator<Uint8Array> {
  let parts: Uint8Array[] = [];
  let length = 0;
  for (const item of items) {
    parts.push(item);
    length += item.length;
    if (length < bytesMin) continue;
    yield concat(parts);
    parts = [];
    length = 0;
  }
  if (length > 0) yield concat(parts);
}

/**
 * Reads all items of a block. `readItem` returns the end of the item at an offset, or null if it is malformed. Returns
 * false if an item is malformed.
 */
export function readItems(block: Uint8Array, readItem: (at: number) => number | null): boolean {
  let at: number | null = 0;
  while (at !== null && at < block.length) at = readItem(at);
  return at !== null;
}
