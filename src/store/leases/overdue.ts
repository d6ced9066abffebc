/**
 * Finds the expired keys that a request would see.
 *
 * A key whose TTL has expired still exists until a log entry deletes it. The deletion normally
 * takes one round of replication but can take seconds after a long downtime. No request may see the
 * key in the meantime. If the store simply hid the key, two reads at the same revision could return
 * different results. Instead, a read waits until the key has been deleted, and a write is appended
 * to the log after the deletion. Requests for other keys do not wait.
 */

import {
  isInRange,
  type KeyRange,
  type LeaseId,
  noLease,
  type Operation,
} from "../../operations/command.ts";
import { keysReadBy } from "../../operations/declarations.ts";
import { expiryTtlsMax } from "../../operations/limits.ts";
import { countInRange } from "../keys/count.ts";
import { firstKey, type Keyspace } from "../keys/keyspace.ts";

/**
 * Limits for finding the expired keys in an operation's ranges. If the store has at most
 * `dueKeysMax` expired keys, and no more than the ranges have keys, each expired key is tested
 * against the ranges. Otherwise, the ranges are scanned instead. That scan is limited to ranges
 * with at most `rangeKeysMax` keys in total, and takes up to about 5 ms.
 */
const dueKeysMax = 1000;
const rangeKeysMax = 10_000;

/**
 * Returns the IDs of the expired TTLs whose keys the operation could see. `now` is on the real-time
 * scale (time/clock.ts). Returns "many" if there are too many keys to check, or too many TTLs to
 * expire in one log entry.
 */
export function overdueTtls(
  store: Keyspace,
  operation: Operation,
  now: number,
): readonly LeaseId[] | "many" {
  const { keys, leases } = store;
  if (leases.ttls.firstDeadline > now) return [];
  const found = new Set<LeaseId>();
  const check = (key: string): void => {
    const id = keys.leaseOf(key);
    if (id !== noLease && (leases.ttls.get(id)?.deadline ?? Infinity) <= now) found.add(id);
  };
  const ranges: KeyRange[] = [];
  for (const seen of keysReadBy(operation))
    if (typeof seen === "string") check(seen);
    else ranges.push(seen);
  if (ranges.length > 0) {
    const rangeKeys = ranges.reduce((sum, range) => sum + countInRange(keys, range), 0);
    const due = dueKeys(store, now, Math.min(rangeKeys, dueKeysMax));
    if (due !== null) for (const key of due.filter(isInAny(ranges))) check(key);
    else if (rangeKeys > rangeKeysMax) return "many";
    else for (const range of ranges) for (const key of keysIn(store, range)) check(key);
  }
  return found.size > expiryTtlsMax ? "many" : [...found].sort((a, b) => a - b);
}

const isInAny = (ranges: readonly KeyRange[]) => (key: string) =>
  ranges.some((range) => isInRange(range, key));

function* keysIn({ keys }: Keyspace, range: KeyRange): Generator<string> {
  for (const key of keys.keysFrom(firstKey(range))) {
    if (!isInRange(range, key)) return;
    yield key;
  }
}

/** Returns the keys whose TTLs have expired, or null if there are more than `countMax`. */
function dueKeys({ leases: { ttls } }: Keyspace, now: number, countMax: number): string[] | null {
  const ids: LeaseId[] = [];
  for (const id of ttls.due(now)) if (ids.push(id) > countMax) return null;
  const keys: string[] = [];
  for (const id of ids)
    for (const key of ttls.keysOf(id)) if (keys.push(key) > countMax) return null;
  return keys;
}
