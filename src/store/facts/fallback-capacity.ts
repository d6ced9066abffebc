/**
 * Lets a node report a larger capacity while its store does not fit the usual one.
 *
 * A limit on a parent cgroup lowers a node's default memory. Earlier releases did not see that
 * limit, so their stores and backups can be larger than the lower quota. To keep them working, the
 * node falls back to the capacity that it would have without the limit.
 */
import type { FeatureLevel } from "../../base/ids.ts";
import { type Capacity, quotaWarningShare } from "../../machine/quota.ts";
import { reserveBytesOf } from "../../operations/limits.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import { reportedStoreBytes } from "../queues/payloads.ts";
import type { Store } from "../store.ts";
import { capacityFact } from "./capacity.ts";

export type CapacityFallback = {
  readonly capacity: (level: FeatureLevel) => Capacity;
  /** Called when the store turns out to need the larger capacity. */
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

/** Like `capacityFact`, but announces the fallback during a restore and for an outgrown store. */
export function fallbackCapacityFact(
  host: FactHost<{ readonly store: Store }>,
  usualCapacity: (level: FeatureLevel) => Capacity | null,
  fallback: CapacityFallback,
): ReturnType<typeof capacityFact> {
  let wasOutgrown = false;
  const fact = capacityFact(host, (level) => {
    const usual = usualCapacity(level);
    const store = host.machine()?.store;
    if (usual === null || store === undefined) return usual;
    if (store.identity.restoreMark !== null) return fallback.capacity(level);
    const isOutgrown = hasOutgrown(store, usual);
    if (isOutgrown && !wasOutgrown) fallback.onOutgrown(keptBytes(store));
    wasOutgrown = isOutgrown;
    return isOutgrown ? fallback.capacity(level) : usual;
  });
  return {
    ...fact,
    describe(heard) {
      const level = host.machine()?.store.level;
      if (level === undefined) return fact.describe(heard);
      const { memoryBytes, diskBytes } = fallback.capacity(level);
      return { ...fact.describe(heard), fallbackCapacity: { memoryBytes, diskBytes } };
    },
  };
}
