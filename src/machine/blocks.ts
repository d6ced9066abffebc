/** Helpers for snapshot blocks that consist of a sequence of items. */
import { concat } from "../base/bytes.ts";

/** Concatenates items into blocks of at least `bytesMin` bytes. The last block may be smaller. */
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
 * Calls `readItem` for each item in a block, and returns false if any item is malformed. `readItem`
 * receives an item's start offset. It must return the item's end offset, or null for a malformed
 * item.
 */
export function readItems(block: Uint8Array, readItem: (at: number) => number | null): boolean {
  let at: number | null = 0;
  while (at !== null && at < block.length) at = readItem(at);
  return at !== null;
}
