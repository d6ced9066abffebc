/**
 * Keeps a store below feature level 9 while it has keys under the caches' prefix. At that level they
 * would become cache entries, which the store may evict.
 */
import { fromBinaryString } from "../../base/bytes.ts";
import { type FeatureLevel, featureLevel } from "../../base/ids.ts";
import { cacheLevel, latestLevel } from "../../machine/feature-level.ts";
import { cachesPrefix, isCacheKeyBytes } from "../../operations/cache-keys.ts";
import type { Keyspace } from "../keys/keyspace.ts";
import { cacheIntervals } from "../keys/range-sizes.ts";

const levelBeforeCaches: FeatureLevel = featureLevel(cacheLevel - 1);

/** Returns the number of ordinary keys under the prefix. */
export function countReservedKeys({ keys }: Keyspace): number {
  const { from, to } = cacheIntervals[0]!;
  return keys.sizeRules.hasCaches ? 0 : keys.countBetween(from, to);
}

/**
 * Returns the highest level that is safe once the `unapplied` commands have been applied. If there
 * are any, the result can be lower than necessary.
 */
export function highestSafeLevel(store: Keyspace, unapplied: Iterable<Uint8Array>): FeatureLevel {
  if (store.level >= cacheLevel) return latestLevel;
  for (const command of unapplied) if (containsPrefix(command)) return levelBeforeCaches;
  return countReservedKeys(store) > 0 ? levelBeforeCaches : latestLevel;
}

const [initial] = fromBinaryString(cachesPrefix);

/** A command contains its keys as they are, so one that writes under the prefix contains it. */
function containsPrefix(bytes: Uint8Array): boolean {
  for (let from = bytes.indexOf(initial!); from >= 0; from = bytes.indexOf(initial!, from + 1))
    if (isCacheKeyBytes({ bytes, from, to: bytes.length })) return true;
  return false;
}
