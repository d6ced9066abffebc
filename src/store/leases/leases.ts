/**
 * Leases: keys that are deleted unless a client renews their lease. A lease ends by a log entry: a revocation by a
 * client, or an expiry that the leader proposes when the TTL has passed. Time is cluster time, which is recorded in
 * entries; no replica uses its own clock. Whether a lease has expired is decided when the expiry entry is applied: a
 * renewal earlier in the log wins, and a late or duplicated expiry has no effect (P30).
 *
 * From feature level 3 on, most leases of puts are in `ttls` instead (key-ttls.ts). The ids of both are distinct.
 */

import { assert, must } from "../../base/assert.ts";
import { addMs, type LogIndex, type Millis } from "../../base/ids.ts";
import {
  type LeaseId,
  type LeaseOrigin,
  type ListedLease,
  noLease,
  type StoreLimits,
  storeLimits,
} from "../operations/command.ts";
import { withLeaseTag } from "../operations/lease-tags.ts";
import { lockLeasesShare } from "../operations/limits.ts";
import { EndedLeases } from "./ended-leases.ts";
import { ExpiryHeap } from "./expiry-heap.ts";
import { type HashedKeys, TtlTable } from "./ttl-table.ts";

export type Lease = {
  readonly id: LeaseId;
  /** See lease-tags.ts. */
  tag?: number | undefined;
  readonly origin: LeaseOrigin;
  /** The principal that has created it (`Actor.owner`). */
  owner?: string | undefined;
  readonly ttlMs: number;
  /** In cluster time. Never decreases. */
  deadline: Millis;
  readonly keys: Set<string>;
  /** Total length of the keys. */
  keyBytes: number;
};

export type Leases = {
  limits: StoreLimits;
  /** In the order in which they were created. */
  readonly byId: Map<LeaseId, Lease>;
  readonly expiryHeap: ExpiryHeap;
  readonly ttls: TtlTable;
  readonly ended: EndedLeases;
  /** Added to the log index for the id of a new lease. Only a jump (jump.ts) raises it. */
  idOffset: number;
};

export const createLeases = (limits: Partial<StoreLimits>, keys: HashedKeys): Leases => ({
  limits: { ...storeLimits, ...limits },
  byId: new Map(),
  expiryHeap: new ExpiryHeap(),
  ttls: new TtlTable(keys),
  ended: new EndedLeases(),
  idOffset: 0,
});

export type NewLease = Pick<Lease, "id" | "tag" | "owner" | "origin" | "ttlMs"> & {
  readonly now: Millis;
};

export const hasLease = ({ byId, ttls }: Leases, id: LeaseId): boolean =>
  byId.has(id) || ttls.has(id);

/** In no particular order. None if there is no such lease or TTL. */
export const keysOfLease = ({ byId, ttls }: Leases, id: LeaseId): Iterable<string> =>
  byId.get(id)?.keys ?? ttls.keysOf(id);

export function hasRoomForLease(leases: Leases, { usesReserve } = { usesReserve: false }): boolean {
  const { leasesMax } = leases.limits;
  return leases.byId.size < leasesMax + (usesReserve ? Math.floor(leasesMax * lockLeasesShare) : 0);
}

/**
 * If an id is in use, this number is added. It is far above all log indexes, so no later entry gets the same id. It is odd, so the
 * search can reach every id.
 */
const leaseIdStep = 2 ** 40 + 1;

/** The log index plus `idOffset`, unless a client has chosen this id for its lease. `previous`: the last id that this entry has taken. */
export function unusedLeaseId(leases: Leases, index: LogIndex, previous?: LeaseId): LeaseId {
  let id: LeaseId =
    (previous === undefined ? index + leases.idOffset : previous + leaseIdStep) % 2 ** 48;
  while (id === 0 || hasLease(leases, id)) id = (id + leaseIdStep) % 2 ** 48;
  return id;
}

export function createLease(
  leases: Leases,
  { id, tag, owner, origin, ttlMs, now }: NewLease,
): Lease {
  assert(hasRoomForLease(leases, { usesReserve: true }), "the limit for leases is not reached");
  assert(!leases.byId.has(id), "the id of a new lease is not in use");
  const lease: Lease = {
    id,
    tag,
    owner,
    origin,
    ttlMs,
    deadline: addMs(now, ttlMs),
    keys: new Set(),
    keyBytes: 0,
  };
  leases.byId.set(id, lease);
  leases.expiryHeap.set(id, lease.deadline);
  return lease;
}

/** Adds a lease from a snapshot. Returns false if its id is in use, or the limit is reached. */
export function restoreLease(leases: Leases, lease: Lease): boolean {
  if (leases.byId.has(lease.id) || !hasRoomForLease(leases, { usesReserve: true })) return false;
  leases.byId.set(lease.id, lease);
  leases.expiryHeap.set(lease.id, lease.deadline);
  return true;
}

/** Restarts the TTL. */
export function keepAlive(leases: Leases, lease: Lease, now: Millis): void {
  const deadline = addMs(now, lease.ttlMs);
  assert(deadline >= lease.deadline, "a renewal never shortens a lease");
  lease.deadline = deadline;
  leases.expiryHeap.set(lease.id, deadline);
}

export function hasRoomForKeys(leases: Leases, lease: Lease, keys: readonly string[]): boolean {
  const added = keys.filter((key) => !lease.keys.has(key));
  const addedBytes = added.reduce((bytes, key) => bytes + key.length, 0);
  return (
    lease.keys.size + added.length <= leases.limits.leaseKeysMax &&
    lease.keyBytes + addedBytes <= leases.limits.leaseKeyBytesMax
  );
}

export function attachKey(lease: Lease, key: string): void {
  if (lease.keys.has(key)) return;
  lease.keys.add(key);
  lease.keyBytes += key.length;
}

/** A lease that was created by a put ends with its last key. */
export function detachKey(leases: Leases, id: LeaseId, key: string): void {
  const lease = leases.byId.get(id);
  if (lease === undefined) {
    const ended = leases.ttls.detach(id, key);
    if (ended !== null) noteEnded(leases, id, ended.ttlMs);
    return;
  }
  lease.keys.delete(key);
  lease.keyBytes -= key.length;
  if (lease.origin === "put" && lease.keys.size === 0) removeLease(leases, lease);
}

/** The lease has no keys. */
export function removeLease(leases: Leases, lease: Lease): void {
  leases.byId.delete(lease.id);
  leases.expiryHeap.remove(lease.id);
  noteEnded(leases, lease.id, lease.ttlMs);
}

function noteEnded(leases: Leases, id: LeaseId, ttlMs: number): void {
  // As many as the history can have changes.
  const { historyChangesMax, historyBytesMax, changeHeaderBytes } = leases.limits;
  const countMax = Math.min(historyChangesMax, historyBytesMax / changeHeaderBytes);
  leases.ended.add(id, ttlMs, countMax);
}

/** The TTLs of those of the leases that exist, or have ended recently. */
export function ttlsOf(
  leases: Leases,
  ids: Iterable<LeaseId>,
): { readonly lease: LeaseId; readonly ttlMs: number }[] {
  const { byId, ttls, ended } = leases;
  const distinct = [...new Set(ids)].filter((id) => id !== noLease);
  const endedTtls = ended.find(distinct.filter((id) => !hasLease(leases, id)));
  return distinct.flatMap((lease) => {
    const ttlMs = (byId.get(lease) ?? ttls.get(lease))?.ttlMs ?? endedTtls.get(lease);
    return ttlMs === undefined ? [] : [{ lease, ttlMs }];
  });
}

/** Returns expired leases, as many as one log entry may name. */
export function expiredLeases(leases: Leases, now: Millis): readonly LeaseId[] {
  const expired: LeaseId[] = [];
  leases.expiryHeap.visitExpired(now, (id) => {
    expired.push(id);
    return expired.length < leases.limits.expiryLeasesMax ? "next" : "stop";
  });
  return expired.sort((a, b) => a - b);
}

/** Returns leases with ids greater than `after`, ordered by id. */
export function listLeases(
  leases: Leases,
  { after, limit }: { readonly after: LeaseId; readonly limit: number },
  isVisible?: (lease: Lease) => boolean,
): { readonly items: readonly ListedLease[]; readonly hasMore: boolean } {
  const later: LeaseId[] = [];
  // A client asks for one lease by the id before it. That needs no sorting; a second id shows that there are more.
  const next = limit === 1 ? leases.byId.get(after + 1) : undefined;
  const isLookup = next !== undefined && isVisible?.(next) !== false;
  if (isLookup) later.push(after + 1);
  for (const lease of leases.byId.values()) {
    const { id } = lease;
    if (id > (isLookup ? after + 1 : after) && isVisible?.(lease) !== false) later.push(id);
    if (isLookup && later.length > 1) break;
  }
  const ids = Float64Array.from(later).sort();
  const items = Array.from(ids.subarray(0, limit), (lease): ListedLease => {
    const { origin, ttlMs, deadline, keys, tag } = must(leases.byId.get(lease), "the lease exists");
    return withLeaseTag({ lease, origin, ttlMs, deadline, keys: keys.size }, tag);
  });
  return { items, hasMore: ids.length > items.length };
}

/** Returns the keys of a lease that are greater than `after`, sorted: one page of them, and at least one. */
export function listLeaseKeys(
  leases: Leases,
  { lease, after }: { readonly lease: LeaseId; readonly after: string },
): { readonly keys: readonly string[]; readonly hasMore: boolean } {
  const later = [...keysOfLease(leases, lease)].filter((key) => key > after).sort();
  let bytes = 0;
  const end = later.findIndex((key, at) => {
    bytes += listedKeyHeaderBytes + key.length;
    return at > 0 && bytes > leases.limits.listBytesMax;
  });
  return { keys: end < 0 ? later : later.slice(0, end), hasMore: end >= 0 };
}

/** What a key takes in a message besides its bytes, at most. */
const listedKeyHeaderBytes = 5;
