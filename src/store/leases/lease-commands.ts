/** Applies the commands that grant, renew, revoke and expire leases. */

import { assert } from "../../base/assert.ts";
import type { FeatureLevel, LogIndex, Millis, Revision } from "../../base/ids.ts";
import {
  type KeyExpiry,
  type LeaseId,
  noLease,
  type Operation,
  type Reply,
} from "../../operations/command.ts";
import { isLockKey } from "../../operations/lock-keys.ts";
import { sizeRulesAt } from "../../operations/sizes/size-rules.ts";
import { deleteKeys, type Keyspace } from "../keys/keyspace.ts";
import { wakeAfterPauses } from "../queues/pause-expiry.ts";
import { admitWrite } from "../space/admit-write.ts";
import { makeSpace } from "../space/make-space.ts";
import { type StoreFull, shortageOfLease } from "../space/quota.ts";
import type { StoreClock } from "../time/clock.ts";
import { realTime, wallClockTimeOf } from "../time/clock.ts";
import { renewTtl, ttlFor } from "./key-ttls.ts";
import {
  createLease,
  hasLease,
  hasRoomForKeys,
  hasRoomForLease,
  keepAlive,
  keysOfLease,
  type Leases,
  removeLease,
  unusedLeaseId,
} from "./leases.ts";

/** Information about the log entry that is being applied. */
export type EntryContext = {
  readonly index: LogIndex;
  /** The entry's cluster time. */
  readonly time: Millis;
  /**
   * The store's clock. It converts cluster time, which pauses during downtime, to the time that
   * TTLs use, which does not.
   */
  readonly clock: StoreClock;
  readonly level: FeatureLevel;
  /** The revision assigned to any keys that the entry changes. */
  readonly revision: Revision;
  /** The sender's `Actor.owner`, or undefined if the command was sent with a role key. */
  readonly owner?: string | undefined;
};

type LeaseCommand = Extract<
  Operation,
  { readonly kind: "lease-grant" | "lease-revoke" | "lease-keep-alive" }
>;

export function applyLeaseCommand(
  store: Keyspace,
  context: EntryContext,
  operation: LeaseCommand,
): Reply {
  const { index, time, revision, owner } = context;
  const { leases, keys } = store;
  if (operation.kind === "lease-grant") {
    const { ttlMs } = operation;
    if (hasLease(leases, operation.lease)) return { kind: "lease-exists", lease: operation.lease };
    if (!hasRoomForLease(leases)) return { kind: "lease-limit", of: "leases" };
    const full = makeSpace(store, shortageOfLease(store), revision);
    if (full !== null) return full;
    const id = operation.lease === noLease ? unusedLeaseId(leases, index) : operation.lease;
    createLease(leases, { id, tag: operation.leaseTag, owner, origin: "grant", ttlMs, now: time });
    return { kind: "lease-granted", revision: keys.revision, lease: id };
  }
  const id = operation.lease;
  if (operation.kind === "lease-keep-alive") {
    const ttlMs = renew(leases, id, context);
    return ttlMs === null
      ? { kind: "lease-unknown", lease: id }
      : { kind: "lease-renewed", lease: id, ttlMs };
  }
  if (!hasLease(leases, id)) return { kind: "lease-unknown", lease: id };
  const deleted = [...keysOfLease(leases, id)].sort();
  const { untilRevision } = operation;
  const newer =
    untilRevision === undefined
      ? undefined
      : deleted.find((key) => keys.revisionOf(key) > untilRevision);
  if (newer !== undefined) return { kind: "condition-failed", revision: keys.revisionOf(newer) };
  deleteKeys(store, deleted, revision);
  removeWhenEmpty(store, id);
  return { kind: "lease-revoked", revision: keys.revision, lease: id, keys: deleted.length };
}

/**
 * Renews a lease or a key's TTL and returns its duration in milliseconds. Returns null if the ID is
 * unknown or the TTL has expired. An ordinary lease can be renewed even after its deadline, until
 * an "expire" command removes it.
 */
function renew(leases: Leases, id: LeaseId, context: EntryContext): number | null {
  const lease = leases.byId.get(id);
  if (lease === undefined) return renewTtl(leases, id, context);
  keepAlive(leases, lease, context.time);
  return lease.ttlMs;
}

export function renewLeases(
  { leases }: Keyspace,
  context: EntryContext,
  ids: readonly LeaseId[],
): Reply {
  const unknown: LeaseId[] = [];
  const ttlsMs: number[] = [];
  for (const id of ids) {
    const ttlMs = renew(leases, id, context);
    if (ttlMs === null) unknown.push(id);
    else ttlsMs.push(ttlMs);
  }
  return { kind: "leases-renewed", unknown, ttlsMs };
}

/**
 * Checks a put against the lease limits and the quota, and returns the lease ID to write the key
 * with. A put with a TTL gets a new lease. If the put cannot proceed, returns the error reply
 * instead.
 */
export function leaseForPut(
  store: Keyspace,
  context: EntryContext,
  put: { readonly key: string; readonly value: Uint8Array; readonly expiry: KeyExpiry | null },
): LeaseId | Extract<Reply, { kind: "lease-unknown" | "lease-limit" | "store-full" }> {
  const { leases } = store;
  const { index, time, owner } = context;
  const { key, value, expiry } = put;
  const admitWith = (lease: LeaseId, expiresAt?: number): StoreFull | null =>
    admitWrite(store, { key, value, lease, expiresAt }, context.revision);
  if (expiry === null) return admitWith(noLease) ?? noLease;
  const ttl = expiry.kind === "lease" ? null : ttlFor(key, expiry, context);
  if (ttl !== null) {
    const id = unusedLeaseId(leases, index);
    const full = admitWith(id, wallClockTimeOf(context.clock, ttl.deadline));
    if (full === null) leases.ttls.hold(id, ttl);
    return full ?? id;
  }
  if (expiry.kind === "ttl") {
    const usesReserve = sizeRulesAt(store.level).hasReserve && isLockKey(key);
    if (!hasRoomForLease(leases, { usesReserve })) return { kind: "lease-limit", of: "leases" };
    const id = unusedLeaseId(leases, index);
    const { ttlMs } = expiry;
    return admitWith(id) ?? createLease(leases, { id, owner, origin: "put", ttlMs, now: time }).id;
  }
  assert(expiry.kind === "lease", "a moment is no ordinary lease");
  if (!hasLease(leases, expiry.lease)) return { kind: "lease-unknown", lease: expiry.lease };
  const lease = leases.byId.get(expiry.lease);
  if (lease === undefined)
    return admitWith(expiry.lease, store.keys.expiryOf(expiry.lease)) ?? expiry.lease;
  if (store.keys.isEntry(key) || !hasRoomForKeys(leases, lease, [key]))
    return { kind: "lease-limit", of: "keys" };
  return admitWith(lease.id) ?? lease.id;
}

/**
 * Expires the leases listed in an "expire" command from the leader, and deletes the keys attached
 * to those leases. A lease is skipped if it was renewed after the leader proposed the command.
 *
 * One log entry may delete only a limited number of keys (`storeLimits`). If the listed leases
 * exceed that limit, only some of the leases expire. The leader then proposes the rest again.
 * Earlier log entries may have attached more keys since the leader made its proposal, so the limit
 * has to be checked when the command is applied.
 */
export function expireLeases(
  store: Keyspace,
  { time, clock, revision }: EntryContext,
  proposed: readonly LeaseId[],
): Reply {
  const { limits, byId, ttls } = store.leases;
  const leases: LeaseId[] = [];
  const deleted: string[] = [];
  let keyBytes = 0;
  const now = realTime(clock, time);
  // Ordinary leases are expired first, so that releasing a lock never waits behind key TTLs.
  const ordinary = proposed.filter((id) => (byId.get(id)?.deadline ?? Infinity) <= time);
  const passed = proposed.filter((id) => (ttls.get(id)?.deadline ?? Infinity) <= now);
  for (const id of [...ordinary, ...passed]) {
    const keys = [...keysOfLease(store.leases, id)];
    for (const key of keys) keyBytes += key.length;
    const isFull =
      deleted.length + keys.length > limits.expiryKeysMax || keyBytes > limits.deletedKeyBytesMax;
    if (leases.length > 0 && isFull) break;
    // The keys are sorted because watchers see a lease's deletions in this order.
    for (const key of keys.sort()) deleted.push(key);
    leases.push(id);
  }
  deleteKeys(store, deleted, revision);
  wakeAfterPauses(store, deleted, revision);
  for (const id of leases.slice(0, ordinary.length)) removeWhenEmpty(store, id);
  return { kind: "expired", leases: leases.sort((a, b) => a - b), keys: deleted.length };
}

/**
 * Removes a lease after all of its keys have been deleted. Does nothing if deleting the last key
 * has already removed the lease.
 */
function removeWhenEmpty({ leases, slices }: Keyspace, id: LeaseId): void {
  slices.add(1, () => {
    const lease = leases.byId.get(id);
    if (lease !== undefined) removeLease(leases, lease);
  });
}
