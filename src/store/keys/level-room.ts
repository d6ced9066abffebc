/** Predicts how a higher feature level, with its own charges and quota, affects a store's space. */
import type { FeatureLevel } from "../../base/ids.ts";
import { type Capacity, quotaBytesOf, quotaWarningShare } from "../../machine/quota.ts";
import { extraBytes, type SizedKeys, storedBytes } from "./quota.ts";

export type LevelRaise = {
  readonly level: FeatureLevel;
  /** Whether this node is the only member, so that its capacity alone sets the quota. */
  readonly isAlone: boolean;
};

/**
 * Returns true if the store would count more at the new level, and would then be nearly full and
 * fuller than it is now. `capacityAt` returns this node's capacity at a level, or null if it is
 * unlimited.
 */
export function fillsUpAt(
  store: SizedKeys,
  { level, isAlone }: LevelRaise,
  capacityAt: (level: FeatureLevel) => Capacity | null,
): boolean {
  const own = capacityAt(store.level);
  // The other members report their capacity only for the current level. If one of them sets the
  // quota, assume that it stays as it is, because a new level never lowers it.
  const isLimitedByOther =
    !isAlone && store.quota !== null && store.quota.memoryBytes < (own?.memoryBytes ?? Infinity);
  const quota = isLimitedByOther ? store.quota : own;
  const newQuota = isLimitedByOther ? store.quota : capacityAt(level);
  if (quota === null || newQuota === null) return false;
  const bytes = keptBytes({ ...store, quota });
  const newBytes = keptBytes({ ...store, level, quota: newQuota });
  const newShare = newBytes / quotaBytesOf(newQuota);
  return (
    newBytes > bytes && newShare >= quotaWarningShare && newShare > bytes / quotaBytesOf(quota)
  );
}

/** Returns the size of the store without the data that a write may drop. */
function keptBytes(store: SizedKeys): number {
  const { droppable, droppableIndexBytes } = store.queues;
  return storedBytes(store) - droppable.bytes + extraBytes(store, -droppableIndexBytes);
}
