/**
 * The size of the store, and the refusal of writes that would grow it beyond a quota. The size is logical: it depends only
 * on the keys and leases, so all replicas refuse the same writes. Its terms are part of feature level 2. Level 3 adds the reserve
 * (reserve.ts), the quotas of named keys, and the share of rate limits.
 */

import type { FeatureLevel } from "../../base/ids.ts";
import { type Capacity, quotaBytesOf, scarceResource } from "../../machine/quota.ts";
import type { Leases } from "../leases/leases.ts";
import { type LeaseId, noLease, type Reply } from "../operations/command.ts";
import {
  itemBytes,
  keyOverheadBytes,
  leaseBytes,
  rateLimitShares,
  reserveBytesOf,
  reserveLevel,
  ttlBytes,
} from "../operations/limits.ts";
import { queueLimitsLevel } from "../operations/queue-keys.ts";
import { type Intervals, intersect } from "../operations/rights.ts";
import type { KeyTable } from "./key-table.ts";
import { lockIntervals, rateLimitIntervals } from "./range-sizes.ts";
import {
  effectOnJobs,
  type KeyWrite,
  type KeyWrites,
  type ReserveUse,
  reserveShares,
  reserveUseOf,
} from "./reserve.ts";

/** What a named key may store in the ranges that it may write. */
export type KeyQuota = { readonly bytes: number; readonly intervals: Intervals };

/** Keys and leases with their size. */
export type SizedKeys = {
  readonly keys: KeyTable;
  readonly leases: Leases;
  /** The feature level at which the next command is applied. */
  level: FeatureLevel;
  /** Total length of the keys that exist. */
  keyLengths: number;
  /** null: the log has not set one. */
  quota: Capacity | null;
  /** The size above which the reserve was last used: the quota, or more if that was lowered below the store. null: never. */
  reserveBase: number | null;
  /** The quota of the command's author. It is set for each command. */
  keyQuota: KeyQuota | null;
};

/** `KeyTable.liveBytes` counts each key once, and 64 bytes of its overhead. */
export const usedBytes = ({ keys, keyLengths, leases }: SizedKeys): number =>
  keys.liveBytes +
  keyLengths +
  keys.size * (keyOverheadBytes - 64) +
  leases.byId.size * leaseBytes +
  leases.ttls.size * ttlBytes;

export type StoreFull = Extract<Reply, { kind: "store-full" }>;

export function changeQuota(store: SizedKeys, quota: Capacity): void {
  // The store may have grown up to the old quota since the reserve was used.
  if (store.reserveBase !== null && store.quota !== null)
    store.reserveBase = Math.max(store.reserveBase, quotaBytesOf(store.quota));
  store.quota = quota;
}

/** For a key that may not use the reserve. A write that does not grow the store is accepted, also above a quota. */
export const refuseGrowth = (store: SizedKeys, growthBytes: number): StoreFull | null =>
  refuseByKeyQuota(store, growthBytes) ?? refuseByQuota(store, growthBytes);

export function refuseLease(store: SizedKeys): StoreFull | null {
  const full = refuseByQuota(store, leaseBytes);
  return full === null || useReserve(store, "session", leaseBytes) ? null : full;
}

function refuseByQuota(store: SizedKeys, growthBytes: number): StoreFull | null {
  const { quota } = store;
  if (quota === null || growthBytes <= 0) return null;
  const quotaBytes = quotaBytesOf(quota);
  if (usedBytes(store) + growthBytes <= quotaBytes) return null;
  return { kind: "store-full", resource: scarceResource(quota), quotaBytes };
}

function refuseByKeyQuota({ keys, keyQuota }: SizedKeys, growthBytes: number): StoreFull | null {
  if (keyQuota === null || growthBytes <= 0) return null;
  if (keys.sizes.bytesIn(keyQuota.intervals) + growthBytes <= keyQuota.bytes) return null;
  return { kind: "store-full", resource: "named-key", quotaBytes: keyQuota.bytes };
}

/** Returns false if the share of this use has no room. */
function useReserve(store: SizedKeys, use: ReserveUse | null, growthBytes: number): boolean {
  const { quota, level } = store;
  if (use === null || quota === null || level < reserveLevel) return false;
  const used = usedBytes(store);
  const base = Math.max(quotaBytesOf(quota), Math.min(store.reserveBase ?? used, used));
  store.reserveBase = base;
  return used + growthBytes <= base + reserveShares[use] * reserveBytesOf(quota.memoryBytes);
}

type Excess = {
  readonly use: ReserveUse | null;
  readonly writes: KeyWrites;
  readonly growthBytes: number;
};

/**
 * The locks of a named key have a reserve, and from level 4 on its jobs have another one. Their
 * results and errors get half of that, so that a queue can still be paused. Jobs move at any size:
 * another key can have filled the queue.
 */
function mayExceedKeyQuota(store: SizedKeys, { use, writes, growthBytes }: Excess): boolean {
  const { keys, keyQuota, level } = store;
  if (keyQuota === null || (use !== "lock" && use !== "job")) return false;
  const reserveBytes = reserveBytesOf(keyQuota.bytes);
  const lockBytes = keys.sizes.bytesIn(intersect(keyQuota.intervals, lockIntervals));
  if (use === "lock") return lockBytes + growthBytes <= reserveBytes;
  if (level < queueLimitsLevel) return true;
  const effect = effectOnJobs(writes, keys, level);
  if (effect === "move") return true;
  const excessBytes = keys.sizes.bytesIn(keyQuota.intervals) + growthBytes - keyQuota.bytes;
  return excessBytes <= (effect === "control" ? reserveBytes : reserveBytes / 2);
}

/** Whether the writes fit even if they free nothing. That needs no lookup of their keys. */
function fitsInAnyCase(store: SizedKeys, writes: KeyWrites): boolean {
  let bytes = 0;
  for (const [key, write] of writes) {
    // `refuseWrites` counts at most one TTL or lease for the old version, and one for the new.
    bytes += 2 * Math.max(leaseBytes, ttlBytes);
    if (write !== null) bytes += itemBytes(key.length, write.value.length);
  }
  return refuseGrowth(store, bytes) === null;
}

/** Checks the writes of one entry together. Each key occurs once. */
export function refuseWrites(store: SizedKeys, writes: KeyWrites): StoreFull | null {
  if (fitsInAnyCase(store, writes)) return null;
  let keyGrowthBytes = 0;
  const addedKeys = new Map<LeaseId, number>();
  let addedTtls = 0;
  const add = (version: KeyWrite | undefined, count: number): void => {
    const id = version?.lease ?? noLease;
    if (version?.expiresAt !== undefined) addedTtls += count;
    else if (id !== noLease) addedKeys.set(id, (addedKeys.get(id) ?? 0) + count);
  };
  for (const [key, write] of writes) {
    const stored = store.keys.peek(key);
    if (stored !== undefined) keyGrowthBytes -= itemBytes(key.length, stored.value.length);
    if (write !== null) keyGrowthBytes += itemBytes(key.length, write.value.length);
    add(stored, -1);
    add(write, 1);
  }
  let growthBytes = keyGrowthBytes + addedTtls * ttlBytes;
  // A put that renews the TTL of its key replaces one lease by another.
  for (const [id, count] of addedKeys) {
    const lease = store.leases.byId.get(id);
    if (lease === undefined) growthBytes += leaseBytes;
    else if (lease.origin === "put" && lease.keys.size + count === 0) growthBytes -= leaseBytes;
  }
  const keyFull = refuseByKeyQuota(store, keyGrowthBytes);
  const full = refuseByQuota(store, growthBytes);
  if (keyFull === null && full === null) return null;
  const use = reserveUseOf(writes, Math.max(growthBytes, keyGrowthBytes), {
    level: store.level,
    has: (key) => store.keys.has(key),
    isGranted: (id) => store.leases.byId.get(id)?.origin === "grant",
  });
  if (keyFull !== null && !mayExceedKeyQuota(store, { use, writes, growthBytes: keyGrowthBytes }))
    return keyFull;
  return full === null || useReserve(store, use, growthBytes) ? null : full;
}

/** For the writes of the step "admit". New names are refused first, so that the known ones have room to go on counting. */
export function refuseAdmissions(store: SizedKeys, writes: KeyWrites): StoreFull | null {
  const { keys, quota, level } = store;
  if (quota === null || level < reserveLevel) return null;
  let growthBytes = 0;
  let hasNewName = false;
  for (const [key, write] of writes) {
    const stored = keys.peek(key);
    hasNewName ||= stored === undefined;
    if (stored !== undefined) growthBytes -= itemBytes(key.length, stored.value.length);
    if (write !== null) growthBytes += itemBytes(key.length, write.value.length);
  }
  const share = hasNewName ? rateLimitShares.newNames : rateLimitShares.all;
  const quotaBytes = Math.floor(share * quotaBytesOf(quota));
  if (growthBytes <= 0 || keys.sizes.bytesIn(rateLimitIntervals) + growthBytes <= quotaBytes)
    return null;
  return { kind: "store-full", resource: "rate-limits", quotaBytes };
}
