/**
 * Lets a node report a larger capacity while its store does not fit the usual one.
 *
 * A limit on a parent cgroup lowers a node's default memory. Earlier releases did not see that
 * limit, or let an embedded node use all of it, so their stores and backups can be larger than the
 * lower quota. To keep them working, the node falls back to the capacity that such a release had.
 * A store never moves to a larger capacity by filling the one that it has. It returns to the usual
 * capacity once it takes less than 80% of the lower quota.
 */
import { must } from "../../base/assert.ts";
import type { FeatureLevel } from "../../base/ids.ts";
import { type Capacity, quotaWarningShare } from "../../machine/quota.ts";
import { reserveBytesOf } from "../../operations/limits.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import { reportedStoreBytes } from "../space/reported-usage.ts";
import type { Store } from "../store.ts";
import { capacityFact } from "./capacity.ts";

type CapacityAt = (level: FeatureLevel) => Capacity;

export type CapacityFallback = {
  /** In ascending order. */
  readonly capacities: readonly CapacityAt[];
  /** Called when the store turns out to need a larger capacity. */
  readonly onOutgrown: (usedBytes: number) => void;
};

/** Caches fill whatever quota they get, so they are no reason for a larger one. */
const keptBytes = (store: Store): number => reportedStoreBytes(store, { withCaches: false });

/**
 * Returns true if the store is too large for a quota of `memoryBytes`. A store that has filled that
 * quota by ordinary writes is not, because it has never had a larger one.
 */
function hasOutgrown(store: Store, { memoryBytes }: Capacity): boolean {
  const usedBytes = keptBytes(store);
  const hasLargerQuota = store.quota !== null && store.quota.memoryBytes > memoryBytes;
  return hasLargerQuota
    ? usedBytes >= quotaWarningShare * memoryBytes
    : usedBytes > memoryBytes + 2 * reserveBytesOf(memoryBytes);
}

/**
 * Like `capacityFact`, but an outgrown store gets the first fallback that it fits. A restore gets
 * the largest one, because the nodes do not know the size of the backup.
 */
export function fallbackCapacityFact(
  host: FactHost<{ readonly store: Store }>,
  usualCapacity: (level: FeatureLevel) => Capacity | null,
  fallback: CapacityFallback,
): ReturnType<typeof capacityFact> {
  const largest = must(fallback.capacities.at(-1), "the node has a fallback");
  let wasOutgrown = false;
  /** True from a restore until the store has left the quota that the restore was given. */
  let hasRestoreQuota = false;

  /** Returns the fallback that the store needs, or null if the usual capacity is enough. */
  function chooseFallback(store: Store, usual: Capacity): CapacityAt | null {
    if (store.identity.restoreMark !== null) {
      hasRestoreQuota = true;
      return largest;
    }
    // Otherwise, each restore of a nearly full store would raise its quota.
    const fits = (capacity: Capacity): boolean =>
      hasRestoreQuota ? keptBytes(store) <= capacity.memoryBytes : !hasOutgrown(store, capacity);
    const chosen = fits(usual)
      ? null
      : (fallback.capacities.find((capacity) => fits(capacity(store.level))) ?? largest);
    const { memoryBytes } = chosen?.(store.level) ?? usual;
    hasRestoreQuota &&= store.quota !== null && store.quota.memoryBytes > memoryBytes;
    if (chosen !== null && !wasOutgrown) fallback.onOutgrown(keptBytes(store));
    wasOutgrown = chosen !== null;
    return chosen;
  }

  const fact = capacityFact(host, (level) => {
    const store = host.machine()?.store;
    // A status also asks for the capacity at level 1, which must not affect the choice.
    const usual = store === undefined ? null : usualCapacity(store.level);
    const chosen = store === undefined || usual === null ? null : chooseFallback(store, usual);
    return (chosen ?? usualCapacity)(level);
  });
  return {
    ...fact,
    describe(heard) {
      const level = host.machine()?.store.level;
      if (level === undefined) return fact.describe(heard);
      const { memoryBytes, diskBytes } = largest(level);
      return { ...fact.describe(heard), fallbackCapacity: { memoryBytes, diskBytes } };
    },
  };
}
