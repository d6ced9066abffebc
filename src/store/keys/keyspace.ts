/**
 * Combines the key table with the leases, and defines the views through which keys are read. All
 * changes to keys go through the functions in this file, except for the fast path for plain puts
 * (apply-plain-put.ts).
 */

import { must } from "../../base/assert.ts";
import { ownSlice } from "../../base/bytes.ts";
import { noRevision, type Revision } from "../../base/ids.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import {
  isInRange,
  type KeyRange,
  type KeyVersion,
  type ListOperation,
  noLease,
  type PublishOperation,
  type Reply,
  type StoredValue,
  type StoreLimits,
} from "../../operations/command.ts";
import { keptMark } from "../../operations/kept-messages.ts";
import { withExpiry } from "../../operations/key-timestamps.ts";
import { withLeaseTag } from "../../operations/lease-tags.ts";
import { attachedKeyBytes } from "../../operations/sizes/size-rules.ts";
import { attachKey, createLeases, detachKey } from "../leases/leases.ts";
import { QueueTable } from "../queues/queue-table.ts";
import { deletionBytes, tombstoneBytes, unboundedDeletionBytesMax } from "../space/tombstones.ts";
import type { SizedKeys } from "../space/usage.ts";
import { KeyTable, type WriteOptions } from "./key-table.ts";
import { Slices } from "./slices.ts";

export type Keyspace = SizedKeys & { slices: Slices };

export const createKeyspace = (limits: StoreLimits, hashSeed?: number): Keyspace => {
  const keys = new KeyTable(limits, hashSeed);
  return {
    keys,
    leases: createLeases(limits, keys),
    authors: [],
    keyLengths: 0,
    level: firstLevel,
    quota: null,
    reserveBase: null,
    lockReserveBase: null,
    keyQuota: null,
    isRestoringBeyondQuota: false,
    slices: new Slices(),
    queues: new QueueTable(keys),
  };
};

/**
 * Writes a key and attaches it to `lease`. Pass the ID of an existing lease or TTL, or 0 to write a
 * key that does not expire.
 */
export function putValue(
  store: Keyspace,
  key: string,
  value: Uint8Array,
  { revision, lease }: Pick<WriteOptions, "revision" | "lease">,
): void {
  const { keys, leases } = store;
  const { size } = keys;
  const owner = lease === noLease ? undefined : leases.byId.get(lease);
  const hasTtl = lease !== noLease && owner === undefined;
  const expiresAt = hasTtl ? keys.expiryOf(lease) : undefined;
  store.queues.beforeWrite(key, value);
  const previous = keys.put(key, value, { revision, lease, leaseTag: owner?.tag, expiresAt });
  if (keys.size > size) store.keyLengths += key.length;
  if (owner !== undefined) attachKey(leases, owner, key);
  if (hasTtl) leases.ttls.attach(lease, key);
  if (previous !== noLease && previous !== owner?.id) detachKey(leases, previous, key);
}

/** Deletes a key and detaches it from its lease. Returns false if the key does not exist. */
export function deleteKey(store: Keyspace, key: string, revision: Revision): boolean {
  const { keys, leases } = store;
  store.queues.beforeWrite(key, null);
  const lease = keys.delete(key, revision);
  if (lease !== null) store.keyLengths -= key.length;
  if (lease !== null && lease !== noLease) detachKey(leases, lease, key);
  return lease !== null;
}

/**
 * Records messages as a put and a delete of their channel's key (operations/channel-keys.ts). If the
 * key had an ordinary value, that value is gone afterward.
 */
export function recordMessages(
  store: Keyspace,
  { key, value, count, keepMs }: PublishOperation,
  revision: Revision,
): void {
  const { keys, leases } = store;
  const { size } = keys;
  const previous = keys.put(key, value, {
    revision,
    lease: keepMs === undefined ? noLease : keptMark,
    joinedCount: count > 1 ? count : undefined,
  });
  keys.delete(key, revision);
  if (keys.size < size) store.keyLengths -= key.length;
  if (previous !== noLease) detachKey(leases, previous, key);
}

/** Deletes the keys in the given order. All of them must exist. */
export function deleteKeys(store: Keyspace, keys: readonly string[], revision: Revision): void {
  if (keys.length > 0) store.keys.advanceTo(revision);
  store.slices.add(keys.length, (at) => deleteKey(store, keys[at]!, revision));
}

/** Returns true if a lease has its own copy of the key, which a deletion frees at once. */
const isAttached = ({ keys, leases }: Keyspace, key: string): boolean =>
  leases.attachedBytes > 0 && leases.byId.has(keys.peek(key)?.lease ?? noLease);

/** Number of keys that `deleteUnboundedRange` lists at a time. */
const deletionBatchKeys = 256;

/**
 * Returns the number of keys in a range, and takes the memory for their tombstones from `budget`.
 * Returns null if they would not fit. A cache entry needs none, because deleting it frees as much.
 */
export function planUnboundedDeletion(
  store: Keyspace,
  range: KeyRange,
  budget: DeletionBudget,
): number | null {
  const { keys } = store;
  let count = 0;
  for (const key of keys.keysFrom(firstKey(range))) {
    if (!isInRange(range, key)) break;
    count += 1;
    if (!budget.isEntry(key)) budget.bytes -= tombstoneBytes(key.length);
    if (isAttached(store, key)) budget.bytes += attachedKeyBytes(key.length);
    if (budget.bytes < 0) return null;
  }
  return count;
}

/**
 * Deletes all keys in a range, which has `count` of them. The keys are listed in batches, because a
 * list of all of them would need as much memory again.
 */
export function deleteUnboundedRange(
  store: Keyspace,
  range: KeyRange,
  { count, revision }: { readonly count: number; readonly revision: Revision },
): void {
  const { keys } = store;
  if (count > 0) keys.advanceTo(revision);
  const batch: string[] = [];
  store.slices.add(count, (at) => {
    if (at % deletionBatchKeys === 0) {
      batch.length = 0;
      for (const key of keys.keysFrom(firstKey(range)))
        if (batch.push(key) === deletionBatchKeys) break;
    }
    deleteKey(store, must(batch[at % deletionBatchKeys], "every counted key exists"), revision);
  });
}

/**
 * A read-only view of the keys. It shows either the keys at one revision, or the keys inside a
 * transaction, including the transaction's changes so far.
 */
export type KeyView = {
  readonly limits: StoreLimits;
  readonly revision: Revision;
  /** Returns the key's value as a view that is valid only until the table changes. */
  peek(key: string): StoredValue | undefined;
  /**
   * Iterates over the keys >= `from` in ascending order. It may include extra keys for which `peek`
   * returns undefined.
   */
  keysFrom(from: string): Iterable<string>;
};

/**
 * Returns a view of the keys at `revision`, where 0 means the current revision. Returns null if the
 * revision is compacted or in the future.
 */
export function viewAt(keys: KeyTable, revision: Revision): KeyView | null {
  if (revision === noRevision || revision === keys.revision) return keys;
  if (revision < keys.compactRevision || revision > keys.revision) return null;
  return {
    limits: keys.limits,
    revision,
    peek: (key) => keys.peekAt(key, revision),
    keysFrom: (from) => keys.readableKeysFrom(from),
  };
}

export function getKey(view: KeyView, key: string): Extract<Reply, { kind: "found" | "absent" }> {
  const stored = view.peek(key);
  if (stored === undefined) return { kind: "absent" };
  const { revision, created, version, lease } = stored;
  const value = ownSlice(stored.value);
  const found = { kind: "found", revision, created, version, lease, value } as const;
  return withExpiry(withLeaseTag(found, stored.leaseTag), stored.expiresAt);
}

export function listKeys(
  view: KeyView,
  operation: ListOperation,
): Extract<Reply, { kind: "listed" }> {
  const first = maxKey(operation.after, firstKey(operation));
  // A range that covers a single key is looked up directly in the hash table, which is faster than
  // searching the sorted keys. This case is common, because etcd's API expresses every get as a
  // range.
  return fillPage(view, operation, operation.to === `${first}\0` ? [first] : view.keysFrom(first));
}

export function listKeysReversed(keys: KeyTable, view: KeyView, operation: ListOperation): Reply {
  const { prefix, to, after } = operation;
  // Keys are binary strings, so U+0100 sorts after every byte that a key can contain.
  const end = [to, after].reduce((a, b) => (b !== "" && b < a ? b : a), `${prefix}\u0100`);
  return fillPage(view, operation, keys.readableKeysBefore(end, view.revision));
}

/**
 * Builds one page of a list reply. `candidates` must start inside the requested range. The listing
 * ends at the first candidate outside that range.
 */
function fillPage(
  view: KeyView,
  operation: ListOperation,
  candidates: Iterable<string>,
): Extract<Reply, { kind: "listed" }> {
  const { after, includeValues, limit } = operation;
  const { revision } = view;
  const items: KeyVersion[] = [];
  let bytes = 0;
  let skipped = 0;
  for (const key of candidates) {
    if (key === after) continue;
    if (!isInRange(operation, key)) break;
    const stored = view.peek(key);
    if (stored === undefined) {
      skipped += 1;
      if (skipped < view.limits.listSkippedKeysMax) continue;
      return { kind: "listed", revision, items, continueAfter: key };
    }
    bytes += key.length + (includeValues ? stored.value.length : 0);
    const last = items.at(-1);
    if (last !== undefined && (items.length >= limit || bytes > view.limits.listBytesMax)) {
      return { kind: "listed", revision, items, continueAfter: last.key };
    }
    const { created, version, lease } = stored;
    const value = includeValues ? ownSlice(stored.value) : null;
    const item = { key, value, revision: stored.revision, created, version, lease };
    items.push(withExpiry(withLeaseTag(item, stored.leaseTag), stored.expiresAt));
  }
  return { kind: "listed", revision, items, continueAfter: null };
}

/** The memory that the deletes of one unbounded request may still use. */
export type DeletionBudget = { bytes: number; isEntry(key: string): boolean };

export const createDeletionBudget = (store: Keyspace): DeletionBudget => ({
  bytes: unboundedDeletionBytesMax(store),
  isEntry: (key) => store.keys.isEntry(key),
});

/**
 * Returns the keys in a range, or null if the range contains more keys than a single log entry may
 * delete. An unbounded delete has a `budget`, which replaces the usual limits.
 */
export function keysToDelete(
  view: KeyView,
  range: KeyRange,
  budget: DeletionBudget | null,
): readonly string[] | null {
  const isCurrent = view instanceof KeyTable;
  const keys: string[] = [];
  let bytes = 0;
  for (const key of view.keysFrom(firstKey(range))) {
    if (!isInRange(range, key)) break;
    if (!isCurrent && view.peek(key) === undefined) continue;
    keys.push(key);
    bytes += key.length;
    if (budget !== null) {
      budget.bytes -= deletionBytes(key.length);
      if (budget.isEntry(key)) budget.bytes += tombstoneBytes(key.length);
      if (budget.bytes < 0) return null;
    }
    if (budget !== null || keys.length === 1) continue;
    if (keys.length > view.limits.rangeKeysMax || bytes > view.limits.deletedKeyBytesMax)
      return null;
  }
  return keys;
}

/** Returns the inclusive lower bound of a range. */
export const firstKey = ({ prefix, from }: KeyRange): string => maxKey(prefix, from);

const maxKey = (a: string, b: string): string => (b > a ? b : a);
