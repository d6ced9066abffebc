/**
 * Serializes a store into a snapshot (storage/snapshot.ts) and loads it back.
 *
 * The store is written as a series of sections, in the order of the `sections` list. A section
 * consists of any number of non-empty blocks of its kind. Block boundaries depend only on the
 * contents, so equal stores produce identical bytes on every node. A block is valid if its items
 * fill it exactly and the conditions below hold. Where a level is given, it is the minimum feature
 * level for that block.
 *
 * The writer starts a new keys, sessions or leases block as soon as the current block has reached
 * 32 KiB. In a keys block, only the keys and values count toward this size.
 *
 * STORE BLOCK (kind 19): exactly one, which comes first.
 *
 *     0  u48  cluster time of the last command
 *     6  u48  lowest readable revision, at least 1     12  u48  current revision
 *
 * IDENTITY BLOCK (kind 27, level 3): one if the store has an ID or a restore mark. See
 * `identitySchema` in operations/identity.ts.
 *
 * CLOCK BLOCK (kind 28, level 3): one if the store's wall-clock time is set. See
 * time/time-blocks.ts.
 *
 * REVISION TIMES BLOCK (kind 29, level 3): one for each non-empty tier of time/revision-times.ts.
 * See time/time-blocks.ts.
 *
 * JUMP BLOCK (kind 20, level 2): one if the store has made a revision jump (revision-jump.ts).
 *
 *     0  u48  offset added to the log index to form a new lease's ID, at least 1
 *
 * QUOTA BLOCK (kind 21, level 2): one if the store has a quota (machine/quota.ts).
 *
 *     0  u48  memory limit     6  u48  disk limit     12  u48  history budget
 *    18  u48  surcharge, if there is one (level 6)
 *
 * RESERVE BLOCK (kind 32, level 3): one if the store has used its reserve.
 *
 *     0  u48  `reserveBase` (space/usage.ts)    6  u48  `lockReserveBase`, if set (level 7)
 *
 * CLIENT URLS BLOCK (kind 22, level 2): one if any member has client URLs. See `memberUrlsSchema`
 * in encoding.ts.
 *
 * RETENTION BLOCK (kind 24, level 2): one if the store retains its history by time (retention.ts).
 *
 *     0  u48  duration in milliseconds     6  marks, each a u48 cluster time and a u48 revision
 *
 * ACCESS BLOCK (kind 25, level 2): present if a principal was ever created. See access-table.ts.
 *
 * USERS BLOCK (kind 30, level 2): present if a user or role was ever added. See user-operations.ts.
 *
 * LEASES BLOCK (kind 18): the leases in creation order, each with a unique ID. Times are in
 * milliseconds, and a deadline is at most one TTL after the store's time.
 *
 *     0  u48  ID     6  u8  origin (0 = grant, 1 = put)     7  u48  TTL     13  u48  deadline
 *
 * LEASE TAGS BLOCK (kind 23, level 2): one if any lease has a tag (lease-tags.ts).
 *
 *     0  u48  lease ID     6  u16  tag, at least 1
 *
 * TTLS BLOCK (kind 31) and EXPIRIES BLOCK (kind 35): see leases/ttl-blocks.ts. Expiries blocks are
 * interleaved with the keys blocks.
 *
 * KEYS BLOCK (kind 16): key versions in the order of `KeyTable.readScan`. Lengths must be within
 * `storeLimits`.
 *
 * ```
 *  0  u16  key length, or 0 if the extension at offset 28 is present
 *  2  u32  value length, or 2^32 - 1 if the key was deleted
 *  6  u48  revision, at least 1
 * 12  u48  revision at which the key was created, or 0 for a deletion
 * 18  u32  number of writes since the key was created, or 0 for a deletion
 * 22  u48  lease ID, or 0. The lease must exist if this is the key's newest version.
 * 28       optional extension (level 2): u32 key length, u16 lease tag, u32 author number.
 *          Present if the key length needs more than 16 bits, or there is a tag or an author.
 *          key, value
 * ```
 *
 * The keys blocks contain one item for each readable version of each key. The keys that have not
 * changed since the oldest readable revision come first, in byte order. They are followed by every
 * change since that revision, in order. A key has one change in a revision, except that a message
 * at level 9 is a put and a delete. The first change to each key is preceded by the version that it
 * replaced. At level 9 and above, a cache entry's version that has been replaced or deleted has an
 * empty value and no lease.
 *
 * SESSIONS BLOCK (kind 17): see machine/session-blocks.ts. The replies use the encoding in
 * encoding.ts.
 *
 * OWNERS BLOCK (kind 26, level 2): the owners of the leases and sessions that principals created.
 * See `ownersSchema`.
 *
 * QUEUE TURNS BLOCK (kind 36, level 5): the round-robin order in which groups start their jobs. See
 * queues/turn-blocks.ts.
 *
 * LINEAGE BLOCK (kind 37, level 7): one if the store has recorded its origin or a member's address.
 * See `lineageSchema` in operations/lineage.ts.
 *
 * CACHE WRITES BLOCK (kind 38, level 10): one if a write has named a cache entry. See
 * caches/write-log.ts.
 *
 * To add new state to the store, append a section to the list, with a kind that has never been
 * used. Its `serialize` function runs between two log entries and must not copy large amounts of
 * data. Readers reject unknown kinds.
 */

import { concat, copyRange, emptyBytes, toBinaryString } from "../base/bytes.ts";
import { millis, type Revision, revision as toRevision } from "../base/ids.ts";
import {
  joinWords,
  readU16,
  readU48,
  writeU16,
  writeU32,
  writeU48,
} from "../base/little-endian.ts";
import { readItems } from "../machine/blocks.ts";
import { deserializeSessions, serializeSessions } from "../machine/session-blocks.ts";
import type {
  Restore,
  SectionBlock,
  SectionLoader,
  SectionReader,
} from "../machine/state-machine.ts";
import {
  emptyRevision,
  type KeyVersion,
  type LeaseId,
  noLease,
  storeLimits,
} from "../operations/command.ts";
import { memberUrlsSchema, replySchema } from "../operations/encoding.ts";
import { identitySchema, noIdentity, type StoreIdentity } from "../operations/identity.ts";
import { withExpiry } from "../operations/key-timestamps.ts";
import { withLeaseTag } from "../operations/lease-tags.ts";
import { lineageSchema, noLineage } from "../operations/lineage.ts";
import { queuesPrefix } from "../operations/queues/names-in-keys.ts";
import { isValidTtl } from "../operations/validation.ts";
import { array, oneOf, positive, struct, text } from "../protocol/schema.ts";
import { deserializeAccess, encodeInBlocks, serializeAccess } from "./access/access-table.ts";
import { deserializeUsers, serializeUsers } from "./access/user-operations.ts";
import { setIdentity } from "./identity.ts";
import type { RestoreListener } from "./keys/key-table.ts";
import { createView, type VersionView } from "./keys/version-layout.ts";
import { attachKey, type Lease, restoreLease } from "./leases/leases.ts";
import {
  deserializeTtls,
  encodeExpiries,
  PendingExpiries,
  readTtls,
  serializeTtls,
} from "./leases/ttl-blocks.ts";
import { deserializeTurns, restoreTurns, serializeTurns } from "./queues/turn-blocks.ts";
import { createStore, type Store, setLevel, setQuota } from "./store.ts";
import { unsetClock, wallClockTimeOf } from "./time/clock.ts";
import {
  deserializeClock,
  deserializeRevisionTimes,
  serializeClock,
  serializeRevisionTimes,
} from "./time/time-blocks.ts";

/** Target size of a snapshot block. Blocks are encoded one at a time. */
const blockBytesDefault = 1 << 15;

/** What is carried from block to block while a snapshot is being loaded. */
type Loading = {
  readonly expiries: PendingExpiries;
  /** The live keys that have a lease, so that attaching them needs no scan of all keys. */
  readonly leasedKeys: Set<string>;
};

type SnapshotSection = {
  readonly kind: number;
  /** The section's name, as shown in messages. */
  readonly name: string;
  /**
   * Captures the section's current state and returns that state as blocks of about `blockBytes`
   * each. A block is valid only until the caller requests the next block. To keep each call short,
   * the iterator may return an empty block when no data is ready yet. Empty blocks are not written
   * to the snapshot.
   */
  readonly serialize: (
    store: Store,
    blockBytes: number,
  ) => Iterator<Uint8Array | SectionBlock, unknown>;
  /** Loads the items of one block into a new store. Returns false if the block is malformed. */
  readonly deserialize: (store: Store, block: Uint8Array, loading: Loading) => boolean;
};

// Store block

const storeBlockBytes = 18;

function serializeHead({ time, keys }: Store): Iterator<Uint8Array> {
  const block = new Uint8Array(storeBlockBytes);
  writeU48(block, 0, time);
  writeU48(block, 6, keys.compactRevision);
  writeU48(block, 12, keys.revision);
  return [block].values();
}

function deserializeHead(store: Store, block: Uint8Array, { leasedKeys }: Loading): boolean {
  if (block.length !== storeBlockBytes) return false;
  store.time = millis(readU48(block, 0));
  const compactRevision = toRevision(readU48(block, 6));
  const revision = toRevision(readU48(block, 12));
  if (compactRevision < emptyRevision || revision < compactRevision) return false;
  // Reject revisions close to the 48-bit limit, which no real store reaches. If such a snapshot
  // were loaded, the store's revision would soon overflow.
  if (revision > 2 ** 48 - 2 ** 32) return false;
  store.keys.beginRestore(compactRevision, revision, createRestoreListener(store, leasedKeys));
  return true;
}

// Identity block

const serializeIdentity = ({ identity }: Store): Iterator<Uint8Array> =>
  (identity.id === noIdentity.id && identity.restoreMark === null
    ? []
    : [identitySchema.encode(identity)]
  ).values();

function deserializeIdentity(store: Store, block: Uint8Array): boolean {
  const identity = store.identity === noIdentity ? identitySchema.decode(block) : null;
  if (identity !== null) setIdentity(store, identity);
  return identity !== null;
}

// Lineage block

const serializeLineage = ({ lineage }: Store): Iterator<Uint8Array> =>
  (lineage.origin === null && lineage.members.length === 0
    ? []
    : [lineageSchema.encode(lineage)]
  ).values();

function deserializeLineage(store: Store, block: Uint8Array): boolean {
  const lineage = store.lineage === noLineage ? lineageSchema.decode(block) : null;
  if (lineage !== null) store.lineage = lineage;
  return lineage !== null;
}

// Jump block

const jumpBlockBytes = 6;

function serializeJump({ leases }: Store): Iterator<Uint8Array> {
  const block = new Uint8Array(jumpBlockBytes);
  writeU48(block, 0, leases.idOffset);
  return (leases.idOffset === 0 ? [] : [block]).values();
}

function deserializeJump({ leases }: Store, block: Uint8Array): boolean {
  if (block.length !== jumpBlockBytes || leases.idOffset !== 0) return false;
  leases.idOffset = readU48(block, 0);
  return leases.idOffset > 0;
}

// Quota block

const quotaBlockBytes = { plain: 18, withSurcharge: 24 } as const;

function serializeQuota({ quota }: Store): Iterator<Uint8Array> {
  if (quota === null) return [].values();
  const { surchargeBytes } = quota;
  const { plain, withSurcharge } = quotaBlockBytes;
  const block = new Uint8Array(surchargeBytes === undefined ? plain : withSurcharge);
  writeU48(block, 0, quota.memoryBytes);
  writeU48(block, 6, quota.diskBytes);
  writeU48(block, 12, quota.historyBytes);
  if (surchargeBytes !== undefined) writeU48(block, 18, surchargeBytes);
  return [block].values();
}

function deserializeQuota(store: Store, block: Uint8Array): boolean {
  const hasSurcharge = block.length === quotaBlockBytes.withSurcharge;
  if (!(hasSurcharge || block.length === quotaBlockBytes.plain) || store.quota !== null)
    return false;
  const memoryBytes = readU48(block, 0);
  const diskBytes = readU48(block, 6);
  const surcharge = hasSurcharge ? { surchargeBytes: readU48(block, 18) } : {};
  setQuota(store, { memoryBytes, diskBytes, historyBytes: readU48(block, 12), ...surcharge });
  return true;
}

// Reserve block

const reserveBlockBytes = { plain: 6, withLockBase: 12 } as const;

function serializeReserve({ reserveBase, lockReserveBase }: Store): Iterator<Uint8Array> {
  const block = new Uint8Array(
    reserveBlockBytes[lockReserveBase === null ? "plain" : "withLockBase"],
  );
  writeU48(block, 0, reserveBase ?? 0);
  if (lockReserveBase !== null) writeU48(block, 6, lockReserveBase);
  return (reserveBase === null ? [] : [block]).values();
}

function deserializeReserve(store: Store, block: Uint8Array): boolean {
  const hasLockBase = block.length === reserveBlockBytes.withLockBase;
  if (!(hasLockBase || block.length === reserveBlockBytes.plain) || store.reserveBase !== null)
    return false;
  store.reserveBase = readU48(block, 0);
  if (hasLockBase) store.lockReserveBase = readU48(block, 6);
  return true;
}

// Client URLs block

const serializeUrls = ({ clientUrls }: Store): Iterator<Uint8Array> =>
  (clientUrls.length === 0 ? [] : [memberUrlsSchema.encode(clientUrls)]).values();

function deserializeUrls(store: Store, block: Uint8Array): boolean {
  if (store.clientUrls.length > 0) return false;
  store.clientUrls = memberUrlsSchema.decode(block) ?? [];
  return store.clientUrls.length > 0;
}

// Retention block

const markBytes = 12;

function serializeRetention({ retention }: Store): Iterator<Uint8Array> {
  if (retention === null) return [].values();
  const block = new Uint8Array(6 + markBytes * retention.marks.length);
  writeU48(block, 0, retention.durationMs);
  for (const [at, { time, revision }] of retention.marks.entries()) {
    writeU48(block, 6 + markBytes * at, time);
    writeU48(block, 12 + markBytes * at, revision);
  }
  return [block].values();
}

function deserializeRetention(store: Store, block: Uint8Array): boolean {
  if (block.length % markBytes !== 6 || store.retention !== null) return false;
  const marks = Array.from({ length: (block.length - 6) / markBytes }, (_, at) => ({
    time: millis(readU48(block, 6 + markBytes * at)),
    revision: toRevision(readU48(block, 12 + markBytes * at)),
  }));
  store.retention = { durationMs: readU48(block, 0), marks };
  return store.retention.durationMs > 0;
}

// Lease blocks

const leaseItemBytes = 19;
const origins = ["grant", "put"] as const;

/**
 * Returns the snapshot blocks for all leases. The leases may change before the blocks are written,
 * so this function encodes all leases immediately.
 */
function serializeLeases({ leases }: Store, blockBytes: number): Iterator<Uint8Array> {
  const bytes = new Uint8Array(leaseItemBytes * leases.byId.size);
  let end = 0;
  for (const { id, origin, ttlMs, deadline } of leases.byId.values()) {
    writeU48(bytes, end, id);
    bytes[end + 6] = origins.indexOf(origin);
    writeU48(bytes, end + 7, ttlMs);
    writeU48(bytes, end + 13, deadline);
    end += leaseItemBytes;
  }
  const length = leaseItemBytes * Math.ceil(blockBytes / leaseItemBytes);
  return Array.from({ length: Math.ceil(end / length) }, (_, at) =>
    bytes.subarray(at * length, (at + 1) * length),
  ).values();
}

const deserializeLeases = ({ leases, time }: Store, block: Uint8Array): boolean =>
  readLeases(block, (lease) => lease.deadline <= time + lease.ttlMs && restoreLease(leases, lease));

const readLeases = (block: Uint8Array, add: (lease: Lease) => boolean): boolean =>
  readItems(block, (at) => {
    const end = at + leaseItemBytes;
    if (end > block.length) return null;
    const id = readU48(block, at);
    const origin = origins[block[at + 6]!] ?? null;
    const ttlMs = readU48(block, at + 7);
    const deadline = millis(readU48(block, at + 13));
    if (origin === null || !isValidTtl(ttlMs)) return null;
    const lease = { id, origin, ttlMs, deadline, keys: new Set<string>(), keyBytes: 0 };
    return add(lease) ? end : null;
  });

const tagItemBytes = 8;

function serializeLeaseTags({ leases }: Store): Iterator<Uint8Array> {
  const tagged = [...leases.byId.values()].filter(({ tag }) => tag !== undefined);
  const block = new Uint8Array(tagItemBytes * tagged.length);
  for (const [at, { id, tag }] of tagged.entries()) {
    writeU48(block, tagItemBytes * at, id);
    writeU16(block, tagItemBytes * at + 6, tag!);
  }
  return (tagged.length === 0 ? [] : [block]).values();
}

const deserializeLeaseTags = ({ leases }: Store, block: Uint8Array): boolean =>
  readItems(block, (at) => {
    if (at + tagItemBytes > block.length) return null;
    const lease = leases.byId.get(readU48(block, at));
    if (lease === undefined) return null;
    lease.tag = readU16(block, at + 6);
    return lease.tag === 0 ? null : at + tagItemBytes;
  });

// Keys blocks

const versionHeaderBytes = 28;
const extensionBytes = 10;
const isExtended = ({ keyLength, leaseTag, authorNumber }: VersionView): boolean =>
  keyLength > 0xffff || (leaseTag ?? 0) !== 0 || authorNumber !== 0;
const expiriesKind = 35;
/** The value length that marks a deletion. This is 2^32 - 1 read as a signed integer. */
const deletedLength = -1;

function serializeKeys(
  { keys }: Store,
  blockBytes: number,
): Iterator<Uint8Array | SectionBlock, unknown> {
  const scan = keys.beginScan();
  let buffer: Uint8Array = new Uint8Array(2 * blockBytes);
  /**
   * `length` is the encoded size of the current block. `contentBytes` counts only the keys and
   * values in the block.
   */
  let length = 0;
  let contentBytes = 0;
  let expiries: number[] = [];
  /**
   * A finished block of keys. It is held back until the block with those keys' expiry times has
   * been returned.
   */
  let waiting: Uint8Array | null = null;
  const add = (version: VersionView): void => {
    const itemBytes = version.keyLength + (version.valueLength ?? 0);
    const end =
      length + versionHeaderBytes + (isExtended(version) ? extensionBytes : 0) + itemBytes;
    if (end > buffer.length) buffer = concat([buffer, new Uint8Array(end)]);
    writeVersion(version, buffer, length);
    if (version.lease !== noLease) expiries.push(version.expiresAt ?? 0);
    contentBytes += itemBytes;
    length = end;
  };
  return {
    next: () => {
      if (waiting !== null) {
        const value = waiting;
        waiting = null;
        return { done: false, value };
      }
      keys.readScan(scan, blockBytes - contentBytes, add);
      const isComplete = keys.isScanComplete(scan);
      if (contentBytes < blockBytes && !isComplete) return { done: false, value: emptyBytes };
      if (length === 0) {
        keys.endScan();
        return { done: true, value: undefined };
      }
      const block = buffer.subarray(0, length);
      const written = expiries;
      length = 0;
      contentBytes = 0;
      expiries = [];
      if (written.every((expiresAt) => expiresAt === 0)) return { done: false, value: block };
      waiting = block;
      return { done: false, value: { kind: expiriesKind, bytes: encodeExpiries(written) } };
    },
    return: () => {
      keys.endScan();
      return { done: true, value: undefined };
    },
  };
}

function writeVersion(view: VersionView, target: Uint8Array, at: number): void {
  const { bytes, keyFrom, keyLength, valueLength } = view;
  writeU16(target, at, isExtended(view) ? 0 : keyLength);
  writeU32(target, at + 2, valueLength ?? deletedLength);
  writeU48(target, at + 6, view.revision);
  writeU48(target, at + 12, view.created);
  writeU32(target, at + 18, view.version);
  writeU48(target, at + 22, view.lease);
  const keyAndValue = { bytes, from: keyFrom, to: keyFrom + keyLength + (valueLength ?? 0) };
  const restAt = at + versionHeaderBytes;
  if (!isExtended(view)) return copyRange(keyAndValue, target, restAt);
  writeU32(target, restAt, keyLength);
  writeU16(target, restAt + 4, view.leaseTag ?? 0);
  writeU32(target, restAt + 6, view.authorNumber);
  copyRange(keyAndValue, target, restAt + extensionBytes);
}

/**
 * Returns the callbacks that update the store's derived state as keys are loaded. The callbacks
 * also attach each key to its TTL. If that work were left to `finish`, attaching a million keys in
 * one go would stall the node.
 */
const createRestoreListener = (store: Store, leasedKeys: Set<string>): RestoreListener => ({
  onKeyAdded(key, lease) {
    store.keyLengths += key.length;
    if (lease === noLease) return;
    const hasTtl = store.leases.ttls.has(lease);
    if (hasTtl) store.leases.ttls.attach(lease, key);
    if (!hasTtl || store.leases.byId.has(lease)) leasedKeys.add(key);
  },
  onKeyRemoved(key, lease) {
    store.keyLengths -= key.length;
    if (lease === noLease) return;
    leasedKeys.delete(key);
    if (store.leases.ttls.has(lease)) store.leases.ttls.detachAndKeep(lease, key);
  },
  valuesPrefix: queuesPrefix,
  onValue: (key, value, by) => store.queues.count(key, value, by),
});

const deserializeKeys = ({ keys }: Store, block: Uint8Array, { expiries }: Loading): boolean =>
  readVersions(block, expiries, (version) => keys.restore(version));

/**
 * Passes each version in a keys block to `add`. Returns false if the block is malformed or `add`
 * returns false.
 */
function readVersions(
  block: Uint8Array,
  expiries: PendingExpiries,
  add: (version: VersionView) => boolean,
): boolean {
  const data = new DataView(block.buffer, block.byteOffset, block.length);
  const view = createView();
  view.bytes = block;
  for (let at = 0; at < block.length;) {
    const restAt = at + versionHeaderBytes;
    if (restAt > block.length) return false;
    const hasExtension = data.getUint16(at, true) === 0;
    const keyFrom = hasExtension ? restAt + extensionBytes : restAt;
    if (keyFrom > block.length) return false;
    const keyLength = hasExtension ? data.getUint32(restAt, true) : data.getUint16(at, true);
    const valueLength = data.getInt32(at + 2, true);
    if (keyLength === 0 || keyLength > storeLimits.keyBytesMax) return false;
    if (valueLength < deletedLength || valueLength > storeLimits.valueBytesMax) return false;
    view.keyFrom = keyFrom;
    view.keyLength = keyLength;
    view.valueLength = valueLength === deletedLength ? null : valueLength;
    view.revision = getU48(data, at + 6) as Revision;
    view.created = getU48(data, at + 12) as Revision;
    view.version = data.getUint32(at + 18, true);
    view.lease = getU48(data, at + 22);
    view.expiresAt = view.lease === noLease ? undefined : expiries.take();
    view.leaseTag = hasExtension ? data.getUint16(restAt + 4, true) : 0;
    view.authorNumber = hasExtension ? data.getUint32(restAt + 6, true) : 0;
    at = keyFrom + keyLength + Math.max(0, valueLength);
    if (at > block.length || view.revision === 0 || !add(view)) return false;
  }
  return expiries.isEmpty;
}

const getU48 = (data: DataView, at: number): number =>
  joinWords(data.getUint32(at, true), data.getUint16(at + 4, true));

function toKeyVersion(view: VersionView): KeyVersion {
  const { bytes, keyFrom, keyLength, valueLength, revision, created, version, lease } = view;
  const valueFrom = keyFrom + keyLength;
  const key = toBinaryString(bytes, keyFrom, valueFrom);
  const value = valueLength === null ? null : bytes.subarray(valueFrom, valueFrom + valueLength);
  return withLeaseTag({ key, value, revision, created, version, lease }, view.leaseTag ?? 0);
}

// Blocks for the owners of leases and sessions

const ownersSchema = array(
  struct({ of: oneOf({ leases: 0, sessions: 1 }), id: positive, owner: text }),
  Number.POSITIVE_INFINITY,
);

function serializeOwners(store: Store): Iterator<Uint8Array> {
  const items = [];
  for (const of of ["leases", "sessions"] as const)
    for (const { id, owner } of store[of].byId.values())
      if (owner !== undefined) items.push({ of, id, owner });
  return encodeInBlocks(ownersSchema, items);
}

const deserializeOwners = (store: Store, block: Uint8Array): boolean =>
  ownersSchema.decode(block)?.every(({ of, id, owner }) => {
    const owned = store[of].byId.get(id);
    if (owned !== undefined) owned.owner = owner;
    return owned !== undefined;
  }) ?? false;

// The complete store

/** All snapshot sections, in the order in which they are written. */
const sections: readonly SnapshotSection[] = [
  { kind: 19, name: "store", serialize: serializeHead, deserialize: deserializeHead },
  { kind: 27, name: "identity", serialize: serializeIdentity, deserialize: deserializeIdentity },
  { kind: 28, name: "clock", serialize: serializeClock, deserialize: deserializeClock },
  {
    kind: 29,
    name: "revision-times",
    serialize: serializeRevisionTimes,
    deserialize: deserializeRevisionTimes,
  },
  { kind: 20, name: "jump", serialize: serializeJump, deserialize: deserializeJump },
  { kind: 21, name: "quota", serialize: serializeQuota, deserialize: deserializeQuota },
  { kind: 32, name: "reserve", serialize: serializeReserve, deserialize: deserializeReserve },
  { kind: 22, name: "client-urls", serialize: serializeUrls, deserialize: deserializeUrls },
  { kind: 24, name: "retention", serialize: serializeRetention, deserialize: deserializeRetention },
  {
    kind: 25,
    name: "access",
    serialize: ({ access }) => serializeAccess(access),
    deserialize: ({ access, keys, slices }, block) => {
      const isValid = deserializeAccess(access, block);
      keys.sizes.count(keys, slices);
      return isValid;
    },
  },
  {
    kind: 30,
    name: "users",
    serialize: ({ access }) => serializeUsers(access.users),
    deserialize: ({ access }, block) => deserializeUsers(access, block),
  },
  { kind: 18, name: "leases", serialize: serializeLeases, deserialize: deserializeLeases },
  {
    kind: 23,
    name: "lease-tags",
    serialize: serializeLeaseTags,
    deserialize: deserializeLeaseTags,
  },
  { kind: 31, name: "ttls", serialize: serializeTtls, deserialize: deserializeTtls },
  { kind: 16, name: "keys", serialize: serializeKeys, deserialize: deserializeKeys },
  {
    kind: 17,
    name: "sessions",
    serialize: ({ sessions }, blockBytes) => serializeSessions(sessions, replySchema, blockBytes),
    deserialize: ({ sessions }, block) => deserializeSessions(sessions, replySchema, block),
  },
  { kind: 26, name: "owners", serialize: serializeOwners, deserialize: deserializeOwners },
  { kind: 36, name: "queue-turns", serialize: serializeTurns, deserialize: deserializeTurns },
  { kind: 37, name: "lineage", serialize: serializeLineage, deserialize: deserializeLineage },
  {
    kind: 38,
    name: "cache-writes",
    serialize: ({ cacheWrites }) => cacheWrites.serialize().values(),
    deserialize: ({ cacheWrites }, block) => cacheWrites.deserialize(block),
  },
];

/**
 * Serializes the store as it is at construction time. The store may keep changing while the blocks
 * are read.
 */
export class StoreSerializer implements SectionReader {
  readonly #remaining: {
    readonly kind: number;
    readonly blocks: Iterator<Uint8Array | SectionBlock, unknown>;
  }[];

  constructor(store: Store, blockBytes: number = blockBytesDefault) {
    this.#remaining = sections.map(({ kind, serialize }) => ({
      kind,
      blocks: serialize(store, blockBytes),
    }));
  }

  /**
   * Returns the next block, which may be empty, or null after the last block. The block is valid
   * only until the next call.
   */
  next(): SectionBlock | null {
    for (let current = this.#remaining[0]; current !== undefined; current = this.#remaining[0]) {
      const block = current.blocks.next();
      if (block.done !== true)
        return block.value instanceof Uint8Array
          ? { kind: current.kind, bytes: block.value }
          : block.value;
      this.#remaining.shift();
    }
    return null;
  }

  /**
   * Abandons the serialization early, so that the store can release the versions retained for it.
   */
  end(): void {
    for (const { blocks } of this.#remaining) blocks.return?.();
    this.#remaining.length = 0;
  }
}

export class StoreDeserializer implements SectionLoader<Store> {
  readonly store: Store;
  /** Index in `sections` of the most recently added block, or -1 before the first block. */
  #at = -1;
  readonly #loading: Loading = { expiries: new PendingExpiries(), leasedKeys: new Set() };

  /** Prepares to load a snapshot into `store`, which must be empty. */
  constructor(store: Store) {
    this.store = store;
  }

  /**
   * Loads one block, copying its data. If the result is not "added", the store is incomplete and
   * must be discarded.
   */
  add({ kind, bytes }: SectionBlock): "added" | "unknown-section" | "malformed" {
    if (kind === expiriesKind) return this.#loading.expiries.add(bytes) ? "added" : "malformed";
    const at = sections.findIndex((section) => section.kind === kind);
    if (at < 0) return "unknown-section";
    // The store section must come first and must consist of exactly one block.
    const isFirst = this.#at < 0;
    if (at < this.#at || isFirst !== (at === 0)) return "malformed";
    this.#at = at;
    return sections[at]?.deserialize(this.store, bytes, this.#loading) === true
      ? "added"
      : "malformed";
  }

  /**
   * Finishes loading after the last block, and attaches the keys to their leases. Returns null if
   * the snapshot is inconsistent, for example if a key refers to a missing lease.
   */
  finish(): Store | null {
    const { keys, leases } = this.store;
    if (this.#at >= 0) keys.endRestore();
    if (!restoreTurns(this.store)) return null;
    if (leases.ttls.isHolding || !this.#loading.expiries.isEmpty) return null;
    if (leases.byId.size === 0) return this.store;
    const leasedKeys = [...this.#loading.leasedKeys].sort();
    this.#loading.leasedKeys.clear();
    for (const key of leasedKeys) {
      const id = keys.leaseOf(key);
      const lease = leases.byId.get(id);
      if (lease === undefined) return null;
      attachKey(leases, lease, key);
    }
    return this.store;
  }
}

/**
 * Callbacks for reading a snapshot without building a store. The value passed to `onVersion` is a
 * view into the snapshot block. If a key has several versions, a later version supersedes the
 * earlier versions.
 */
export type SectionVisitor = {
  readonly onRevision: (current: Revision) => void;
  readonly onIdentity?: (identity: StoreIdentity) => void;
  readonly onLease: (lease: Pick<Lease, "id" | "ttlMs">) => void;
  readonly onVersion: (version: KeyVersion) => void;
};

/**
 * Returns a function that feeds one snapshot block at a time to `visitor`, without building a
 * store. The function returns false if a block is malformed. It skips sections for which the
 * visitor has no callback.
 *
 * If a key version's TTL still exists, the visitor receives the TTL's current expiry time in
 * `expiresAt`. That may differ from the expiry time when the version was written.
 */
export function visitSections(visitor: SectionVisitor): (block: SectionBlock) => boolean {
  const expiries = new PendingExpiries();
  const moments = new Map<LeaseId, number>();
  const time = { clock: unsetClock };
  return (block) => {
    const { kind, bytes } = block;
    const name = sectionName(kind);
    if (name === "expiries") return expiries.add(bytes);
    if (name === "clock") return deserializeClock(time, bytes);
    if (name === "ttls")
      return readTtls(bytes, ({ lease, deadline, ttlMs }) => {
        moments.set(lease, wallClockTimeOf(time.clock, deadline));
        visitor.onLease({ id: lease, ttlMs });
        return true;
      });
    if (name !== "keys") return visitSection(block, visitor);
    return readVersions(bytes, expiries, (view) => {
      visitor.onVersion(withExpiry(toKeyVersion(view), moments.get(view.lease) ?? view.expiresAt));
      return true;
    });
  };
}

function visitSection({ kind, bytes }: SectionBlock, visitor: SectionVisitor): boolean {
  const always =
    <Item>(visit: (item: Item) => void) =>
    (item: Item): boolean => {
      visit(item);
      return true;
    };
  const name = sectionName(kind);
  if (name === "leases") return readLeases(bytes, always(visitor.onLease));
  if (name === "identity") {
    const identity = identitySchema.decode(bytes);
    if (identity !== null) visitor.onIdentity?.(identity);
    return identity !== null;
  }
  if (name !== "store") return true;
  if (bytes.length === storeBlockBytes) visitor.onRevision(toRevision(readU48(bytes, 12)));
  return bytes.length === storeBlockBytes;
}

export const storeSections = (store: Store): SectionReader => new StoreSerializer(store);

/**
 * Creates a loader for tools that read snapshots. Nodes load snapshots through `storeDefinition`
 * (machine.ts) instead.
 */
export const restoreStore: Restore<Store> = (level) => {
  const store = createStore();
  setLevel(store, level);
  return new StoreDeserializer(store);
};

export const sectionName = (kind: number): string =>
  sections.find((section) => section.kind === kind)?.name ??
  (kind === expiriesKind ? "expiries" : `section-${kind}`);
