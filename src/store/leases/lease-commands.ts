/** Applies the commands that concern leases. */

import type { LogIndex, Millis, Revision } from "../../base/ids.ts";
import { deleteKeys, type Keyspace } from "../keys/keyspace.ts";
import { refuseLease, refuseWrites } from "../keys/quota.ts";
import {
  type KeyExpiry,
  type LeaseId,
  noLease,
  type Operation,
  type Reply,
} from "../operations/command.ts";
import { isLockKey, reserveLevel } from "../operations/limits.ts";
import type { StoreClock } from "../time/clock.ts";
import {
  createLease,
  hasRoomForKeys,
  hasRoomForLease,
  keepAlive,
  type Lease,
  removeLease,
  unusedLeaseId,
} from "./leases.ts";

/** The log entry that is being applied. */
export type EntryContext = {
  readonly index: LogIndex;
  /** Cluster time. */
  readonly time: Millis;
  /** Turns cluster time into real time. */
  readonly clock: StoreClock;
  /** Revision of the keys that the entry changes. */
  readonly revision: Revision;
  /** `Actor.owner`, unless a role key has sent the command. */
  readonly owner?: string | undefined;
};

type LeaseCommand = Extract<
  Operation,
  { readonly kind: "lease-grant" | "lease-revoke" | "lease-keep-alive" }
>;

export function applyLeaseCommand(
  store: Keyspace,
  { index, time, revision, owner }: EntryContext,
  operation: LeaseCommand,
): Reply {
  const { leases, keys } = store;
  const lease = leases.byId.get(operation.lease);
  if (operation.kind === "lease-grant") {
    const { ttlMs } = operation;
    if (lease !== undefined) return { kind: "lease-exists", lease: lease.id };
    if (!hasRoomForLease(leases)) return { kind: "lease-limit", of: "leases" };
    const full = refuseLease(store);
    if (full !== null) return full;
    const id = operation.lease === noLease ? unusedLeaseId(leases, index) : operation.lease;
    createLease(leases, { id, tag: operation.leaseTag, owner, origin: "grant", ttlMs, now: time });
    return { kind: "lease-granted", revision: keys.revision, lease: id };
  }
  if (lease === undefined) return { kind: "lease-unknown", lease: operation.lease };
  if (operation.kind === "lease-revoke") {
    const deleted = endLease(store, lease, revision);
    return { kind: "lease-revoked", revision: keys.revision, lease: lease.id, keys: deleted };
  }
  keepAlive(leases, lease, time);
  return { kind: "lease-renewed", lease: lease.id, ttlMs: lease.ttlMs };
}

export function renewLeases(
  { leases }: Keyspace,
  { time }: EntryContext,
  ids: readonly LeaseId[],
): Reply {
  const unknown: LeaseId[] = [];
  const ttlsMs: number[] = [];
  for (const id of ids) {
    const lease = leases.byId.get(id);
    if (lease === undefined) unknown.push(id);
    else {
      keepAlive(leases, lease, time);
      ttlsMs.push(lease.ttlMs);
    }
  }
  return { kind: "leases-renewed", unknown, ttlsMs };
}

/**
 * Checks that a put is within the limits of leases and within the quota, and returns its lease. A TTL creates a new lease.
 * If the put is not possible, returns its reply.
 */
export function leaseForPut(
  store: Keyspace,
  { index, time, owner }: EntryContext,
  put: { readonly key: string; readonly value: Uint8Array; readonly expiry: KeyExpiry | null },
): LeaseId | Extract<Reply, { kind: "lease-unknown" | "lease-limit" | "store-full" }> {
  const { leases } = store;
  const { key, value, expiry } = put;
  const refuseWith = (lease: LeaseId) => refuseWrites(store, [[key, { value, lease }]]);
  if (expiry === null) return refuseWith(noLease) ?? noLease;
  if (expiry.kind === "ttl") {
    const usesReserve = store.level >= reserveLevel && isLockKey(key);
    if (!hasRoomForLease(leases, { usesReserve })) return { kind: "lease-limit", of: "leases" };
    const id = unusedLeaseId(leases, index);
    const { ttlMs } = expiry;
    return refuseWith(id) ?? createLease(leases, { id, owner, origin: "put", ttlMs, now: time }).id;
  }
  const lease = leases.byId.get(expiry.lease);
  if (lease === undefined) return { kind: "lease-unknown", lease: expiry.lease };
  if (!hasRoomForKeys(leases, lease, [key])) return { kind: "lease-limit", of: "keys" };
  return refuseWith(lease.id) ?? lease.id;
}

/**
 * The leader has proposed to end these leases. Those that have not expired at the time of this entry, because they were
 * renewed earlier in the log, are skipped. If their keys are too many for one entry (`storeLimits`), the leader proposes
 * the rest again. This is checked here, because earlier entries can have attached keys that the leader did not know.
 */
export function expireLeases(
  store: Keyspace,
  { time, revision }: EntryContext,
  proposed: readonly LeaseId[],
): Reply {
  const { limits } = store.leases;
  const leases: LeaseId[] = [];
  let [keys, keyBytes] = [0, 0];
  for (const id of proposed) {
    const lease = store.leases.byId.get(id);
    if (lease === undefined || lease.deadline > time) continue;
    keyBytes += lease.keyBytes;
    const isFull =
      keys + lease.keys.size > limits.expiryKeysMax || keyBytes > limits.deletedKeyBytesMax;
    if (leases.length > 0 && isFull) break;
    keys += endLease(store, lease, revision);
    leases.push(id);
  }
  return { kind: "expired", leases, keys };
}

/** Ends the lease and deletes its keys, sorted: watchers see the deletions in this order. Returns their number. */
function endLease(store: Keyspace, lease: Lease, revision: Revision): number {
  const keys = [...lease.keys].sort();
  deleteKeys(store, keys, revision);
  store.slices.add(1, () => {
    if (store.leases.byId.has(lease.id)) removeLease(store.leases, lease);
  });
  return keys.length;
}
