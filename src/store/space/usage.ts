/**
 * Computes the size of the store and of a named key's data. The size is calculated from the keys and
 * leases alone and not from actual memory use, so all replicas reject the same writes.
 *
 * operations/sizes/size-rules.ts has the formula and the charges of each feature level.
 */

import type { FeatureLevel } from "../../base/ids.ts";
import { type Capacity, quotaBytesOf } from "../../machine/quota.ts";
import { type LeaseId, noLease } from "../../operations/command.ts";
import { cacheShare } from "../../operations/limits.ts";
import { type Intervals, intersect } from "../../operations/rights.ts";
import { freeIndexBytes } from "../../operations/sizes/index-charges.ts";
import {
  attachedKeyBytes,
  bytesOf,
  emptyTotals,
  entriesBytesOf,
  extraBytesOf,
  freeAuthors,
  itemsBytesOf,
  type SizeTotals,
  savingsOf,
  sizeRulesAt,
  surchargeFor,
} from "../../operations/sizes/size-rules.ts";
import type { KeyTable } from "../keys/key-table.ts";
import type { KeyWrite, KeyWrites } from "../keys/key-writes.ts";
import { cacheIntervals, rateLimitIntervals } from "../keys/range-sizes.ts";
import { versionOverheadBytes } from "../keys/version-layout.ts";
import type { Leases } from "../leases/leases.ts";
import type { QueueTable } from "../queues/queue-table.ts";

/**
 * The storage quota of a named key (a credential). `intervals` are the key ranges that the
 * credential may write to. The data in those ranges may take up at most `bytes` bytes.
 */
export type KeyQuota = { readonly bytes: number; readonly intervals: Intervals };

/** The keys and leases, with the state needed to enforce quotas on them. */
export type SizedKeys = {
  readonly keys: KeyTable;
  readonly leases: Leases;
  readonly queues: QueueTable;
  /** The names of all past and present principals (access/access-table.ts). */
  readonly authors: string[];
  /** The feature level at which the next command is applied. */
  level: FeatureLevel;
  /** Total length of all live keys, in bytes. */
  keyLengths: number;
  /** The store's quota, or null if no log entry has set one. */
  quota: Capacity | null;
  /**
   * The store size at which the reserve (reserve.ts) begins, or null if the reserve has never been
   * used. It is recorded whenever a write uses the reserve, and normally equals the quota. It is
   * higher than the quota if the quota was lowered below the store's size.
   */
  reserveBase: number | null;
  /**
   * The size of everything outside the queues when the jobs' part of the reserve was last found not
   * to be exceeded, or null. Moving jobs can exceed that part by any amount, so the rest of the
   * reserve is also measured from here. Recorded at feature level 7 and above.
   */
  lockReserveBase: number | null;
  /**
   * The quota of the named key that sent the current command, if any. It is set before each
   * command.
   */
  keyQuota: KeyQuota | null;
  /** Whether the restore mark asks to suspend the store's quota. It is derived from the mark. */
  isRestoringBeyondQuota: boolean;
};

const entryTtlsOf = ({ keys, leases }: SizedKeys): number =>
  keys.sizeRules.hasCaches ? leases.ttls.cacheKeys : 0;

const windowTtlsOf = ({ keys, leases }: SizedKeys): number =>
  keys.sizeRules.hasWindowCounters ? leases.ttls.windowKeys : 0;

function totalsOf(store: SizedKeys): SizeTotals {
  const { keys, keyLengths, leases, authors } = store;
  const { caches, windowCounters } = keys;
  const valueLengths = keys.liveBytes - keys.size * versionOverheadBytes - keyLengths;
  return {
    keys: keys.size - caches.entries - windowCounters.entries,
    keyLengths: keyLengths - caches.keyLengths - windowCounters.keyLengths,
    valueLengths: valueLengths - caches.valueLengths - windowCounters.valueLengths,
    ttls: leases.ttls.size - entryTtlsOf(store) - windowTtlsOf(store),
    leases: leases.byId.size,
    attachedBytes: leases.attachedBytes,
    authors: Math.max(0, authors.length - freeAuthors),
  };
}

/** Returns the number of bytes that the store takes without the queues' index and evictable keys. */
export const storedBytes = (store: SizedKeys): number =>
  bytesOf(totalsOf(store), sizeRulesAt(store.level));

/** Returns the number of bytes that count toward the store's quota, without evictable keys. */
export const usedBytes = (store: SizedKeys): number => storedBytes(store) + extraBytes(store);

/** Returns the number of bytes that the entries of all caches count toward the store's quota. */
export function cacheBytes(store: SizedKeys): number {
  const { caches, sizeRules } = store.keys;
  const { entries: keys, keyLengths, valueLengths } = caches;
  if (keys === 0) return 0;
  const ttls = entryTtlsOf(store);
  const totals = { keys, keyLengths, valueLengths, ttls, leases: 0, attachedBytes: 0, authors: 0 };
  return entriesBytesOf(totals, sizeRules);
}

/** Returns what the window counters in `intervals` count toward their share. */
export const windowCounterBytes = (
  { keys }: SizedKeys,
  intervals: Intervals = rateLimitIntervals,
): number => (keys.windowCounters.entries === 0 ? 0 : keys.sizes.sumIn(intervals, "windowBytes"));

/** Returns what the keys that the store can evict count: cache entries and window counters. */
export const evictableBytes = (store: SizedKeys): number =>
  cacheBytes(store) + windowCounterBytes(store);

export const usedBytesWithCaches = (store: SizedKeys): number =>
  usedBytes(store) + cacheBytes(store);

/** Returns the most that all caches together may count. */
export const cacheShareBytesOf = (quota: Capacity): number =>
  Math.floor(cacheShare * quotaBytesOf(quota));

/** Returns the number of bytes that cache entries count toward a named key's quota. */
export const cacheBytesOfKey = ({ keys }: SizedKeys, { intervals }: KeyQuota): number =>
  keys.caches.entries === 0 ? 0 : keys.sizes.bytesIn(intersect(intervals, cacheIntervals));

const windowItemBytesIn = ({ keys }: SizedKeys, intervals: Intervals): number =>
  keys.windowCounters.entries === 0 ? 0 : keys.sizes.sumIn(intervals, "windowItemBytes");

/** The size of rate limit keys other than window counters, and the size of their TTLs. */
export type RateLimitSize = { itemBytes: number; ttlBytes: number };

export function rateLimitSizeIn(store: SizedKeys, intervals: Intervals): RateLimitSize {
  const { sizes, sizeRules } = store.keys;
  return {
    itemBytes: sizes.bytesIn(intervals) - windowItemBytesIn(store, intervals),
    ttlBytes: sizeRules.hasStrictRateLimitShare ? sizes.sumIn(intervals, "rateLimitTtlBytes") : 0,
  };
}

/** Returns what counts toward the rate limits' share of the store's quota. */
export function rateLimitBytes(store: SizedKeys): number {
  const size = rateLimitSizeIn(store, rateLimitIntervals);
  return size.itemBytes + size.ttlBytes;
}

/** Returns the size of the cache entries and window counters under a named key's prefixes. */
export const evictableBytesOfKey = (store: SizedKeys, quota: KeyQuota): number =>
  cacheBytesOfKey(store, quota) + windowItemBytesIn(store, quota.intervals);

/** Returns the number of bytes that count toward a named key's quota, without evictable keys. */
export const bytesOfKey = (store: SizedKeys, quota: KeyQuota): number =>
  store.keys.sizes.bytesIn(quota.intervals) - evictableBytesOfKey(store, quota);

/** Returns how much less the store's keys count than they would at the first level. */
export const savedBytes = (store: SizedKeys): number =>
  savingsOf(totalsOf(store), sizeRulesAt(store.level));

/** Returns the memory that a store of small keys needs in addition (machine/quota.ts). */
export const surcharge = (store: SizedKeys): number =>
  store.quota?.surchargeBytes === undefined ? 0 : surchargeFor(savedBytes(store), store.quota);

/**
 * Returns what the store's quota counts for the queues' index and the surcharge, after the index and
 * the keys' savings have grown by the given amounts. Neither counts toward a named key's quota.
 */
export function extraBytes(store: SizedKeys, indexGrowthBytes = 0, savingsGrowthBytes = 0): number {
  const { queues, quota } = store;
  const rules = sizeRulesAt(store.level);
  const indexBytes = queues.indexBytesBy(rules.indexCharges) + indexGrowthBytes;
  const hasSurcharge = quota?.surchargeBytes !== undefined;
  if (indexBytes <= freeIndexBytes && !hasSurcharge) return 0;
  const saved = hasSurcharge ? savedBytes(store) + savingsGrowthBytes : 0;
  return extraBytesOf({ indexBytes, savedBytes: saved }, rules, quota);
}

/** Returns the differences that writes make to the store's totals. */
export function totalsOfWrites(store: SizedKeys, writes: KeyWrites): SizeTotals {
  const added = emptyTotals();
  const addedKeys = new Map<LeaseId, number>();
  const add = (key: string, version: KeyWrite | undefined, count: number): void => {
    if (version === undefined || version === null) return;
    const id = version.lease ?? noLease;
    // A window counter is not counted. If it is attached to a lease, that lease is.
    const keys = store.keys.isWindowCounter(key, id) ? 0 : count;
    added.keys += keys;
    added.keyLengths += keys * key.length;
    added.valueLengths += keys * version.value.length;
    if (version.expiresAt !== undefined) added.ttls += keys;
    else if (id !== noLease) {
      addedKeys.set(id, (addedKeys.get(id) ?? 0) + count);
      added.attachedBytes += count * attachedKeyBytes(key.length);
    }
  };
  for (const [key, write] of writes) {
    add(key, store.keys.peek(key), -1);
    add(key, write, 1);
  }
  // Count each new lease, and subtract each lease that ends because it loses its last key. A put
  // that renews a key's TTL replaces one lease with another, so the two cancel out.
  for (const [id, count] of addedKeys) {
    const lease = store.leases.byId.get(id);
    if (lease === undefined) added.leases += 1;
    else if (lease.origin === "put" && lease.keys.size + count === 0) added.leases -= 1;
  }
  return added;
}

/** The number of bytes that writes add to the store, and to a named key's data. */
export type Growth = { readonly ofStore: number; readonly ofKey: number };

/** Returns the growth of writes, not counting the queues' index. */
export function growthOfWrites(store: SizedKeys, writes: KeyWrites): Growth {
  const rules = sizeRulesAt(store.level);
  const added = totalsOfWrites(store, writes);
  return { ofStore: bytesOf(added, rules), ofKey: itemsBytesOf(added, rules) };
}
