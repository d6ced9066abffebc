/**
 * Keeps a store below feature level 9 while it has keys under the prefixes of caches or channels. At
 * that level, an eviction or a message could delete them, and named keys could read them.
 *
 * The leader refuses the raise while one of the prefixes holds keys, and delays it while a command
 * that mentions one of them is in the log but not yet applied. `cluster recover` makes the same
 * check. The raise also compacts the history up to the last change under these prefixes, which
 * watches and backups would otherwise skip.
 */
import { type FeatureLevel, featureLevel, maxRevision } from "../../base/ids.ts";
import { cacheLevel, latestLevel } from "../../machine/feature-level.ts";
import { prefixInterval, reservedPrefixes } from "../../operations/rights.ts";
import type { Keyspace } from "../keys/keyspace.ts";

const levelBeforeCaches: FeatureLevel = featureLevel(cacheLevel - 1);

/** Returns the number of ordinary keys under the prefixes. */
export function countReservedKeys({ keys }: Keyspace): number {
  if (keys.sizeRules.hasCaches) return 0;
  const intervals = reservedPrefixes.map(prefixInterval);
  return intervals.reduce((sum, { from, to }) => sum + keys.countBetween(from, to), 0);
}

/**
 * Returns the highest level that is safe once the `unapplied` commands have been applied. If there
 * are any, the result can be lower than necessary.
 */
export function highestSafeLevel(store: Keyspace, unapplied: Iterable<Uint8Array>): FeatureLevel {
  if (store.level >= cacheLevel) return latestLevel;
  for (const command of unapplied)
    if (reservedPrefixes.some((prefix) => contains(command, prefix))) return levelBeforeCaches;
  return countReservedKeys(store) > 0 ? levelBeforeCaches : latestLevel;
}

/**
 * Compacts the history up to the last change under the prefixes. Call it just before the store gets
 * caches. Afterward, those changes would be taken for entries and messages, so watches and backups
 * would skip them without an error, and named keys could read them.
 */
export function compactReservedChanges({ keys }: Keyspace): void {
  let last = keys.compactRevision;
  for (const prefix of reservedPrefixes)
    for (const key of keys.readableKeysFrom(prefix)) {
      if (!key.startsWith(prefix)) break;
      const [newest] = keys.versionsOf(key, keys.revision);
      last = maxRevision(last, newest!.revision);
    }
  keys.compact(last);
}

/** A command contains its keys as they are, so one that writes under a prefix contains it. */
function contains(bytes: Uint8Array, prefix: string): boolean {
  const initial = prefix.charCodeAt(0);
  for (let from = bytes.indexOf(initial); from >= 0; from = bytes.indexOf(initial, from + 1)) {
    let length = 1;
    while (bytes[from + length] === prefix.charCodeAt(length)) length += 1;
    if (length === prefix.length) return true;
  }
  return false;
}
