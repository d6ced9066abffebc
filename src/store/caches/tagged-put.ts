/**
 * Applies the put of a cache entry with tags (operations/cache-tags.ts).
 *
 * A missing tag key invalidates the entries with that tag, so a tag key must outlive them. The put
 * therefore writes its tag keys again, which makes them as young as the entry for eviction, and gives
 * them the entry's TTL unless their own ends later.
 */
import { assert } from "../../base/assert.ts";
import { emptyBytes } from "../../base/bytes.ts";
import { encodeTaggedValue, tagKeysOf } from "../../operations/cache-tags.ts";
import { type LeaseId, noLease, type Reply, type TaggedPut } from "../../operations/command.ts";
import { deleteKey, type Keyspace, putValue } from "../keys/keyspace.ts";
import { ttlFor } from "../leases/key-ttls.ts";
import type { EntryContext } from "../leases/lease-commands.ts";
import { unusedLeaseId } from "../leases/leases.ts";
import { EntrySpace } from "../space/entry-space.ts";

/** The caller has checked the put's condition. */
export function applyTaggedPut(store: Keyspace, context: EntryContext, put: TaggedPut): Reply {
  const { keys, leases } = store;
  const { revision } = context;
  const { key, expiry, tags } = put;
  const ttl = expiry && ttlFor(key, expiry, context);
  assert((ttl === null) === (expiry === null), "a cache entry gets no ordinary lease");
  const lease = ttl === null ? noLease : unusedLeaseId(leases, context.index);
  const leaseOfTag = (tagKey: string): LeaseId => {
    if (ttl === null || keys.peek(tagKey) === undefined) return lease;
    const own = keys.leaseOf(tagKey);
    return own === noLease || leases.ttls.get(own)!.deadline >= ttl.deadline ? own : lease;
  };
  const entry = { value: encodeTaggedValue({ revision, tags }, put.value), lease };
  const tagWrites = tagKeysOf(put).map(
    (tagKey) => [tagKey, { value: emptyBytes, lease: leaseOfTag(tagKey) }] as const,
  );

  const space = new EntrySpace(store);
  for (const [written, write] of [[key, entry] as const, ...tagWrites]) {
    const full = space.take(written, write);
    if (full === null) continue;
    // The entry's older value must not be served any longer.
    deleteKey(store, key, revision);
    return full;
  }

  if (ttl !== null) leases.ttls.hold(lease, ttl);
  putValue(store, key, entry.value, { revision, lease });
  // Clients use only the revision that created a tag key, so their copies stay current.
  keys.caches.withoutReports(() => {
    for (const [tagKey, write] of tagWrites)
      putValue(store, tagKey, write.value, { revision, lease: write.lease });
  });
  return { kind: "written", revision, lease };
}
