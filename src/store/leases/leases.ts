/**
 * The lease table. A client must keep renewing a lease, or else the keys attached to the lease are
 * deleted. A lease ends only through a log entry. Usually, a client revokes it, or the leader
 * proposes its expiry once the TTL has elapsed. A lease created by a put also ends when it loses
 * its last key.
 *
 * Leases run on cluster time, which is recorded in log entries, so no replica uses its own clock.
 * Whether a lease has expired is decided when the expiry entry is applied. A renewal earlier in the
 * log therefore wins, and a late or duplicate expiry has no effect (P30).
 *
 * At feature level 3 and above, most puts with a TTL use `ttls` instead of a lease (key-ttls.ts).
 * Leases and TTLs never share an ID.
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
} from "../../operations/command.ts";
import { withLeaseTag } from "../../operations/lease-tags.ts";
import { lockLeasesShare } from "../../operations/limits.ts";
import { attachedKeyBytes } from "../../operations/sizes/size-rules.ts";
import { EndedLeases } from "./ended-leases.ts";
import { ExpiryHeap } from "./expiry-heap.ts";
import { type HashedKeys, TtlTable } from "./ttl-table.ts";

export type Lease = {
  readonly id: LeaseId;
  /** The lease's tag, if it has one (see lease-tags.ts). */
  tag?: number | undefined;
  readonly origin: LeaseOrigin;
  /** The `Actor.owner` of the principal that created the lease, if any. */
  owner?: string | undefined;
  readonly ttlMs: number;
  /** The cluster time at which the lease expires. Never decreases. */
  deadline: Millis;
  readonly keys: Set<string>;
  /** Total length of the attached keys, in bytes. */
  keyBytes: number;
};

export type Leases = {
  limits: StoreLimits;
  /** All ordinary leases by ID, in creation order. */
  readonly byId: Map<LeaseId, Lease>;
  /** The sum of `attachedKeyBytes` over the keys of all ordinary leases. */
  attachedBytes: number;
  readonly expiryHeap: ExpiryHeap;
  readonly ttls: TtlTable;
  readonly ended: EndedLeases;
  /**
   * Offset added to the log index to form the ID of a new lease. Only a revision jump
   * (revision-jump.ts) or a new store ID raises it.
   */
  idOffset: number;
};

export const createLeases = (limits: Partial<StoreLimits>, keys: HashedKeys): Leases => ({
  limits: { ...storeLimits, ...limits },
  byId: new Map(),
  attachedBytes: 0,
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

/**
 * Returns the keys attached to a lease or TTL, in no particular order. The result is empty if the
 * ID is unknown.
 */
export const keysOfLease = ({ byId, ttls }: Leases, id: LeaseId): Iterable<string> =>
  byId.get(id)?.keys ?? ttls.keysOf(id);

export function hasRoomForLease(leases: Leases, { usesReserve } = { usesReserve: false }): boolean {
  const { leasesMax } = leases.limits;
  return leases.byId.size < leasesMax + (usesReserve ? Math.floor(leasesMax * lockLeasesShare) : 0);
}

/**
 * Increment used to find a free lease ID when the ID derived from the log index is already in use.
 * The increment is far larger than any log index, so the result cannot collide with the ID derived
 * from a later entry's index. The increment is also odd, so that repeated increments can reach
 * every ID.
 */
const leaseIdStep = 2 ** 40 + 1;

/**
 * Returns the ID for a new lease. The ID is normally the log index plus `idOffset`. If a client has
 * already chosen that ID for its own lease, another free ID is returned. When one log entry creates
 * several leases, `previous` is the last ID allocated for that entry.
 */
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

/**
 * Adds a lease from a snapshot. Returns false if its ID is already in use or the lease limit has
 * been reached.
 */
export function restoreLease(leases: Leases, lease: Lease): boolean {
  if (leases.byId.has(lease.id) || !hasRoomForLease(leases, { usesReserve: true })) return false;
  leases.byId.set(lease.id, lease);
  leases.expiryHeap.set(lease.id, lease.deadline);
  return true;
}

/** Renews a lease by restarting its TTL at `now`. */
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

export function attachKey(leases: Leases, lease: Lease, key: string): void {
  if (lease.keys.has(key)) return;
  lease.keys.add(key);
  lease.keyBytes += key.length;
  leases.attachedBytes += attachedKeyBytes(key.length);
}

/**
 * Detaches a key from its lease or TTL. If the lease was created by a put and this was its last
 * key, the lease is removed too.
 */
export function detachKey(leases: Leases, id: LeaseId, key: string): void {
  const lease = leases.byId.get(id);
  if (lease === undefined) {
    const ended = leases.ttls.detach(id, key);
    if (ended !== null) noteEnded(leases, id, ended.ttlMs);
    return;
  }
  lease.keys.delete(key);
  lease.keyBytes -= key.length;
  leases.attachedBytes -= attachedKeyBytes(key.length);
  if (lease.origin === "put" && lease.keys.size === 0) removeLease(leases, lease);
}

/** Removes a lease, which must have no keys left. */
export function removeLease(leases: Leases, lease: Lease): void {
  leases.byId.delete(lease.id);
  leases.expiryHeap.remove(lease.id);
  noteEnded(leases, lease.id, lease.ttlMs);
}

function noteEnded(leases: Leases, id: LeaseId, ttlMs: number): void {
  // Each change in the history may refer to a different ended lease. The number of ended leases to
  // remember therefore equals the maximum number of changes in the history.
  const { historyChangesMax, historyBytesMax, changeHeaderBytes } = leases.limits;
  const countMax = Math.min(historyChangesMax, historyBytesMax / changeHeaderBytes);
  leases.ended.add(id, ttlMs, countMax);
}

/** Returns the TTL of each lease in `ids` that still exists or has ended recently. */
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

/** Returns the IDs of expired leases, up to the number that fits in one log entry. */
export function expiredLeases(leases: Leases, now: Millis): readonly LeaseId[] {
  const expired: LeaseId[] = [];
  leases.expiryHeap.visitExpired(now, (id) => {
    expired.push(id);
    return expired.length < leases.limits.expiryLeasesMax ? "next" : "stop";
  });
  return expired.sort((a, b) => a - b);
}

/** Returns one page of the leases with IDs greater than `after`, ordered by ID. */
export function listLeases(
  leases: Leases,
  { after, limit }: { readonly after: LeaseId; readonly limit: number },
  isVisible?: (lease: Lease) => boolean,
): { readonly items: readonly ListedLease[]; readonly hasMore: boolean } {
  const later: LeaseId[] = [];
  // Fast path for looking up a single lease. A client requests lease N by listing with
  // `after: N - 1` and `limit: 1`. In that case, we only need one more lease with a higher ID to
  // set `hasMore`, so the loop stops early and we avoid sorting all leases.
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

/**
 * Returns one page of the lease's keys that sort after `after`, in ascending order. The page is
 * empty only if no such key exists.
 */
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

/** Maximum encoding overhead per key in a message, in bytes. */
const listedKeyHeaderBytes = 5;
