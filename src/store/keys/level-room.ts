/** Predicts how a higher feature level, with its own charges and quota, affects a store's space. */
import type { FeatureLevel } from "../../base/ids.ts";
import { type Capacity, quotaBytesOf, quotaWarningShare } from "../../machine/quota.ts";
import { indexCharge, type SizedKeys, usedBytes } from "./quota.ts";

/**
 * Returns true if the store would be nearly full at `level`, and fuller than it is now.
 * `capacityAt` returns the quota at a level, or null if the store is unlimited.
 */
export function fillsUpAt(
  store: SizedKeys,
  level: FeatureLevel,
  capacityAt: (level: FeatureLevel) => Capacity | null,
): boolean {
  const shareAt = (at: FeatureLevel): number =>
    usedShare({ ...store, level: at, quota: capacityAt(at) });
  const share = shareAt(level);
  return share >= quotaWarningShare && share > shareAt(store.level);
}

/** Returns the share of the quota that is in use, without the data that a write may drop. */
function usedShare(store: SizedKeys): number {
  const { quota, queues } = store;
  if (quota === null) return 0;
  const droppableIndexBytes = indexCharge(store) - indexCharge(store, -queues.droppableIndexBytes);
  return (usedBytes(store) - queues.droppable.bytes - droppableIndexBytes) / quotaBytesOf(quota);
}
