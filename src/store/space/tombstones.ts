/** Bounds the memory that the tombstones of one unbounded delete may use. */

import type { Capacity } from "../../machine/quota.ts";
import { sizeRulesAt } from "../../operations/sizes/size-rules.ts";
import { evictableBytes, type SizedKeys, storedBytes } from "./usage.ts";

/**
 * Returns the memory that one entry's unbounded deletes may use (see `tombstoneBytes`). A deleted
 * key stays in memory until its revision is compacted, so deleting a full store of small keys at
 * once would need twice the store's memory. The deletes may use the free part of the quota, and
 * borrow from the node's budgets (node/budgets.ts), which are idle while the entry is applied. The
 * space that evictable keys use counts as free.
 */
export function unboundedDeletionBytesMax(store: SizedKeys): number {
  const { quota, level } = store;
  if (quota === null || !sizeRulesAt(level).limitsTombstones) return Number.POSITIVE_INFINITY;
  const freeBytes = freeBytesOf(store, quota);
  const { memoryBytes, historyBytes } = quota;
  // These amounts let one range delete empty any store that fitted at the lower levels. They
  // also cover every transaction that fitted in a node's memory there.
  return freeBytes + Math.max(8 << 20, memoryBytes / 8 + 3 * historyBytes, memoryBytes / 4);
}

/**
 * Returns how much must be evicted before an unbounded delete, given what it leaves of
 * `unboundedDeletionBytesMax`.
 */
export function evictedBytesForDeletion(store: SizedKeys, leftBytes: number): number {
  const { quota } = store;
  return quota === null
    ? 0
    : Math.min(evictableBytes(store), freeBytesOf(store, quota)) - leftBytes;
}

const freeBytesOf = (store: SizedKeys, quota: Capacity): number =>
  Math.max(0, quota.memoryBytes - storedBytes(store) - store.queues.indexBytes);

/** Returns the memory for a key's tombstone and its change. */
export const tombstoneBytes = (keyLength: number): number => 96 + keyLength;

/** Returns the memory for deleting a key in a transaction, which also keeps a list of its writes. */
export const deletionBytes = (keyLength: number): number =>
  tombstoneBytes(keyLength) + 48 + keyLength;
