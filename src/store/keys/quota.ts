/**
 * The size of the store, and the refusal of writes that would grow it beyond its quota. The size is logical: it depends only
 * on the keys and leases, so all replicas refuse the same writes. Its terms are part of feature level 2.
 */

import { type Capacity, quotaBytesOf, scarceResource } from "../../machine/quota.ts";
import type { Leases } from "../leases/leases.ts";
import { type LeaseId, noLease, type Reply } from "../operations/command.ts";
import { itemBytes, keyOverheadBytes, leaseBytes } from "../operations/limits.ts";
import type { KeyTable } from "./key-table.ts";

/** Keys and leases with their size. */
export type SizedKeys = {
  readonly keys: KeyTable;
  readonly leases: Leases;
  /** Total length of the keys that exist. */
  keyLengths: number;
  /** null: the log has not set one. */
  quota: Capacity | null;
};

/** `KeyTable.liveBytes` counts each key once, and 64 bytes of its overhead. */
export const usedBytes = ({ keys, keyLengths, leases }: SizedKeys): number =>
  keys.liveBytes + keyLengths + keys.size * (keyOverheadBytes - 64) + leases.byId.size * leaseBytes;

export type StoreFull = Extract<Reply, { kind: "store-full" }>;

/** A write that does not grow the store is accepted, also above the quota. */
export function refuseGrowth(store: SizedKeys, growthBytes: number): StoreFull | null {
  const { quota } = store;
  if (quota === null || growthBytes <= 0) return null;
  const quotaBytes = quotaBytesOf(quota);
  if (usedBytes(store) + growthBytes <= quotaBytes) return null;
  return { kind: "store-full", resource: scarceResource(quota), quotaBytes };
}

/** The new state of a key; null: it is deleted. A lease that does not exist yet is created by the write. */
export type KeyWrite = { readonly value: Uint8Array; readonly lease: LeaseId } | null;

/** Checks the writes of one entry together. Each key occurs once. */
export function refuseWrites(
  store: SizedKeys,
  writes: Iterable<readonly [key: string, write: KeyWrite]>,
): StoreFull | null {
  if (store.quota === null) return null;
  let growthBytes = 0;
  const addedKeys = new Map<LeaseId, number>();
  const add = (id: LeaseId, count: number): void => {
    if (id !== noLease) addedKeys.set(id, (addedKeys.get(id) ?? 0) + count);
  };
  for (const [key, write] of writes) {
    const stored = store.keys.peek(key);
    if (stored !== undefined) growthBytes -= itemBytes(key.length, stored.value.length);
    if (write !== null) growthBytes += itemBytes(key.length, write.value.length);
    add(stored?.lease ?? noLease, -1);
    add(write?.lease ?? noLease, 1);
  }
  // A put that renews the TTL of its key replaces one lease by another.
  for (const [id, count] of addedKeys) {
    const lease = store.leases.byId.get(id);
    if (lease === undefined) growthBytes += leaseBytes;
    else if (lease.origin === "put" && lease.keys.size + count === 0) growthBytes -= leaseBytes;
  }
  return refuseGrowth(store, growthBytes);
}
