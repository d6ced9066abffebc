/**
 * The keys and their versions, stored in byte arrays. One JavaScript object holds kilobytes of keys or versions, so
 * millions of them cost the garbage collector little, and a put touches few cache lines.
 *
 * Every write creates a version that links to the previous one; a deletion creates a version without a value (a tombstone).
 * So the table can be read at each revision from `compactRevision` on. A version that was replaced at or before
 * `compactRevision` is freed; each write frees a few, and `reclaim` the rest. The next version keeps a dangling pointer. That is safe, because readers stop at the
 * first version at or below `compactRevision`.
 *
 * If a small version is replaced by one of a similar size, the old one is copied away (`SlabAllocator.append`), and the new one
 * is written in its place. So the newest versions stay in the same memory, and old ones are written and freed sequentially.
 * version-layout.ts has the layout of a version in memory.
 */

import { assert, must } from "../../base/assert.ts";
import {
  type ByteRange,
  concat,
  copyRange,
  emptyBytes,
  fromBinaryString,
  ownSlice,
  sliceForReading,
  toBinaryString,
  viewBytesMin,
} from "../../base/bytes.ts";
import { maxRevision, nextRevision, noRevision, type Revision } from "../../base/ids.ts";
import { joinWords, readU48, writeU48 } from "../../base/little-endian.ts";
import {
  emptyRevision,
  type KeyMetadata,
  type KeyVersion,
  type LeaseId,
  type LeaseTag,
  noLease,
  type StoredValue,
  type StoreLimits,
  storeLimits,
} from "../operations/command.ts";
import { withLeaseTag } from "../operations/lease-tags.ts";
import { itemBytes } from "../operations/limits.ts";
import { withExpiry } from "../operations/times.ts";
import { addToHash, hashItem, hashKey, removeFromHash } from "./content-hash.ts";
import { HashIndex } from "./hash-index.ts";
import { mergeKeys, OrderedKeys } from "./ordered-keys.ts";
import { RangeSizes } from "./range-sizes.ts";
import { RowQueue } from "./row-queue.ts";
import {
  byteOffset,
  noRecord,
  SlabAllocator,
  type SlabPointer,
  sizeClass,
  slabIndex,
} from "./slab-allocator.ts";
import {
  atAuthor,
  atChange,
  atCreated,
  atItemHash,
  atKeyHash,
  atKeyLength,
  atLease,
  atMilestone,
  atMilestoneRevision,
  atPrevious,
  atRevision,
  atValueLength,
  atVersion,
  columns,
  createView,
  type ExternalValues,
  expiryWords,
  handleBytes,
  headerBytes,
  linkVersion,
  type ReusedView,
  readNumber,
  tombstone,
  uint32Range,
  type VersionView,
  versionOverheadBytes,
  writeMetadata,
} from "./version-layout.ts";
import { VersionLoader } from "./version-loader.ts";

export type WriteOptions = LeaseTag & {
  readonly expiresAt?: number | undefined;
  readonly revision: Revision;
  /** 0: none. */
  readonly lease: LeaseId;
};

/** If one of these limits is exceeded, the oldest revisions are compacted. */
export type HistoryLimits = {
  readonly historyChangesMax: number;
  readonly historyBytesMax: number;
};

/** Progress of reading all versions. */
export type VersionScan = {
  /** The lowest and the highest revision that can be read when the scan begins. */
  readonly compactRevision: Revision;
  readonly revision: Revision;
  /** The last key that was read, or null if the scan has reached the changes. */
  key: string | null;
  /** Positions in `#changes` of the next change, and after the last one. */
  change: number;
  readonly changesEnd: number;
  /** Position in `#held` of the first version that is kept for this scan. */
  readonly heldBegin: number;
  /** The keys after `key` that were deleted during the scan. The scan must still visit them. */
  readonly deletedKeys: OrderedKeys;
};

/** Tells the owner of the table which keys exist while a snapshot is restored. It does not report every short-lived version. */
export type RestoreListener = {
  onKeyAdded(key: string, lease: LeaseId): void;
  onKeyRemoved(key: string, lease: LeaseId): void;
  /** Only keys with this prefix are also reported with their values: 1 if added, -1 if removed. */
  readonly valuesPrefix?: string;
  onValue?(key: string, value: Uint8Array, by: 1 | -1): void;
};

/** `authorNumber`: see `KeyTable.author`; missing if it is 0. */
export type AuthoredVersion = KeyVersion & { readonly authorNumber?: number };

/** Bounds the time of a slice of a snapshot: keys that have changed since `compactRevision` are visited, but not returned. */
const scanKeysMax = 250;
/** Versions that are freed with each write. More than one, so that a backlog shrinks. */
const releasesPerWrite = 3;
/** Versions that one call of `reclaim` frees or moves, in about a millisecond. */
const releasesPerReclaim = 1000;
const movedSlabsPerReclaim = 4;
/** Restored changes that one call of `reclaim` adds to `#deletedKeys`. */
const indexedPerReclaim = 500;
/** A version with more newer versions than this is not moved, because they are searched for links to it. */
const newerVersionsMax = 16;
/** Only records up to this size are overwritten in place. Readers get copies of such small values, so no view is overwritten. */
const copiedBytesMax = viewBytesMin;
/** Number of keys whose versions are loaded into the processor's cache together. */
export const prefetchCount = 64;
/** Size of a record with a short key and a value of 64 bytes. It only decides how much memory is loaded ahead. */
const usualRecordBytes = 160;
/** Receives what `prefetchKeys` loads, so that the compiler does not remove the loads. */
const prefetched = new Int32Array(prefetchCount);
/** The number of writes is stored in 32 bits. It stops at the maximum. */
export const nextVersion = (version: number): number => Math.min(version + 1, uint32Range - 1);

export class KeyTable {
  /** See content-hash.ts. */
  contentHash = 0;
  /** Approximate size of the history: the changes after `compactRevision`, with the versions that they replaced. */
  historyBytes = 0;
  /** Approximate size of the keys that exist now, with their values. It depends only on the contents. */
  liveBytes = 0;
  readonly sizes = new RangeSizes();
  /** Size of the compacted versions that are kept for a scan, as the quota would count them. It differs between replicas. */
  heldBytes = 0;
  limits: StoreLimits;
  /** The following writes and deletions get this number (access-table.ts). It is set for each command. */
  author = 0;
  /** Called while the changes up to the revision can still be read. It must not change the table. */
  beforeCompaction: ((revision: Revision) => void) | null = null;
  /** The time of day at which a TTL (key-ttls.ts) ends now. A renewal changes it, and no version. */
  expiryOf: (lease: LeaseId) => number | undefined = () => undefined;
  readonly #slabs = new SlabAllocator();
  /** The newest version of each key. */
  readonly #newest: HashIndex;
  readonly #liveKeys = new OrderedKeys();
  /** Keys that do not exist now, but at an earlier revision that can be read. */
  readonly #deletedKeys = new OrderedKeys();
  /**
   * Deletions before this position in `#changes` come from a snapshot, and are not in `#deletedKeys` yet. Sorting them would take
   * longer than the rest of the restore, so `reclaim` adds them later, or the first list that needs them.
   */
  #unindexedEnd = 0;
  #loader: VersionLoader | null = null;
  #size = 0;
  #revision = emptyRevision;
  #compactRevision = emptyRevision;
  /** A row for each write and deletion, in their order. */
  readonly #changes = new RowQueue(Object.keys(columns).length);
  /** Position in `#changes` of the first change whose replaced version is not released. */
  #nextRelease = 0;
  /** Position in `#changes` of the first change after `#compactRevision`. */
  #firstChange = 0;
  #scan: VersionScan | null = null;
  /** Compacted versions that are freed after a scan, because the scan needs them. */
  readonly #held = new RowQueue(1);
  #externalValues: ExternalValues | null = null;

  constructor(limits: HistoryLimits = storeLimits, hashSeed?: number) {
    this.#newest = new HashIndex((record, key) => this.#hasKey(record, key), hashSeed);
    this.limits = { ...storeLimits, ...limits };
  }

  get size(): number {
    return this.#size;
  }

  /** The current revision. */
  get revision(): Revision {
    return this.#revision;
  }

  /** The lowest revision at which the table can be read. */
  get compactRevision(): Revision {
    return this.#compactRevision;
  }

  /** Ends an entry that changed keys, even if its changes cancel each other. */
  advanceTo(revision: Revision): void {
    assert(revision >= this.#revision, "the revision does not decrease");
    this.#revision = revision;
  }

  /** For tests. */
  get allocatedBytes(): number {
    return this.#slabs.allocatedBytes;
  }

  /** Such a table cannot be scanned. */
  useExternalValues(values: ExternalValues): void {
    assert(this.#revision === emptyRevision, "the table is empty");
    this.#externalValues = values;
  }

  // Reads

  has(key: string): boolean {
    return this.#findLive(key) !== noRecord;
  }

  /** Returns a copy of the value. */
  get(key: string): StoredValue | undefined {
    const stored = this.peek(key);
    return stored === undefined ? undefined : { ...stored, value: ownSlice(stored.value) };
  }

  /** Returns a view of the value, which is valid until the table changes. */
  peek(key: string): StoredValue | undefined {
    const record = this.#findLive(key);
    return record === noRecord ? undefined : this.#storedValue(record);
  }

  /** Unlike `peek`, this never copies a short value. The next write can overwrite the result, even a write of the same entry. */
  valueViewOf(key: string): Uint8Array | undefined {
    const record = this.#findLive(key);
    if (record === noRecord) return undefined;
    const range = this.#keyRange(record);
    const length = this.#valueLength(record);
    if (this.#externalFor(length) !== null) return this.#readValue(range, length);
    return range.bytes.subarray(range.to, range.to + length);
  }

  /** The same at a revision from `compactRevision` on. */
  peekAt(key: string, revision: Revision): StoredValue | undefined {
    const record = this.#versionAt(this.#newest.find(toScratchKey(key)), revision);
    return record === noRecord || this.#isTombstone(record) ? undefined : this.#storedValue(record);
  }

  /** Returns 0 if the key does not exist. */
  revisionOf(key: string): Revision {
    const record = this.#findLive(key);
    return record === noRecord ? noRevision : this.#revisionOf(record);
  }

  /** Returns 0 if the key does not exist or has no lease. */
  leaseOf(key: string): LeaseId {
    const record = this.#findLive(key);
    return record === noRecord ? 0 : this.#leaseOf(record);
  }

  hashOf(key: string): number {
    return this.#newest.bucketHash(toScratchKey(key));
  }

  /** The keys of a lease that have this `hashOf`. */
  keysWith(hash: number, lease: LeaseId): readonly string[] {
    const keys: string[] = [];
    for (const record of this.#newest.findAll(hash)) {
      if (this.#leaseOf(record) !== lease) continue;
      const { bytes, from, to } = this.#keyRange(record);
      keys.push(toBinaryString(bytes, from, to));
    }
    return keys;
  }

  /** Returns the keys >= `from`, in order. The table must not change before the last one is read. */
  keysFrom(from: string): Generator<string, undefined> {
    return this.#liveKeys.keysFrom(from);
  }

  /** The number of keys >= `from` and < `end`. */
  countBetween(from: string, end: string): number {
    return this.#liveKeys.countBetween(from, end);
  }

  /** Like `keysFrom`, for all revisions that can be read: also returns the keys that were deleted after the first of them. */
  readableKeysFrom(from: string): Generator<string, undefined> {
    this.#indexDeletedKeys(Number.POSITIVE_INFINITY);
    return mergeKeys(
      this.#liveKeys.keysFrom(from),
      this.#readable(this.#deletedKeys.keysFrom(from)),
    );
  }

  /** Like `readableKeysFrom`, for the keys < `end`, the last one first. */
  readableKeysBefore(end: string, revision: Revision): Generator<string, undefined> {
    const live = this.#liveKeys.keysBefore(end);
    if (revision === this.revision) return live;
    this.#indexDeletedKeys(Number.POSITIVE_INFINITY);
    return mergeKeys(live, this.#readable(this.#deletedKeys.keysBefore(end)), true);
  }

  /** `#deletedKeys` also contains compacted keys that were not released yet. This differs between replicas. */
  *#readable(deletedKeys: Iterable<string>): Generator<string, undefined> {
    for (const key of deletedKeys) {
      const newest = this.#newest.find(toScratchKey(key));
      if (this.#revisionOf(newest) > this.#compactRevision) yield key;
    }
    return undefined;
  }

  /** Continues to add restored deletions to `#deletedKeys`, the newest first. */
  #indexDeletedKeys(changesMax: number): void {
    for (let count = 0; count < changesMax && this.#unindexedEnd > this.#firstChange; count++) {
      const position = --this.#unindexedEnd;
      if (this.#changes.get(position, columns.isDeletion) === 0) continue;
      const record = this.#changes.get(position, columns.written);
      if (this.#newest.find(this.#keyRange(record)) === record)
        this.#deletedKeys.add(this.keyAt(position));
    }
  }

  /** Call this before the tombstone is replaced or freed. */
  #removeDeletedKey(tombstoneRecord: SlabPointer, key: string): void {
    if (this.#changeOf(tombstoneRecord) >= this.#unindexedEnd) this.#deletedKeys.remove(key);
    if (this.#scan?.deletedKeys.has(key) === true) this.#scan.deletedKeys.remove(key);
  }

  /** Returns the versions of the key that can be read, up to `revision`, the newest first. Their values are views. */
  *versionsOf(key: string, revision: Revision): Generator<AuthoredVersion> {
    // Older versions than the one at `compactRevision` cannot be read, but may still be in memory.
    const start = maxRevision(revision, this.#compactRevision);
    let record = this.#versionAt(this.#newest.find(toScratchKey(key)), start);
    while (record !== noRecord) {
      const version = this.#versionOf(record);
      const isCompacted = version.revision <= this.#compactRevision;
      const isReadable = !isCompacted || version.value !== null;
      const authorNumber = this.#wordOf(record, atAuthor);
      if (isReadable && version.revision <= revision)
        yield authorNumber === 0 ? version : { ...version, authorNumber };
      record = isCompacted ? noRecord : this.#previousOf(record);
    }
  }

  *[Symbol.iterator](): Generator<readonly [string, StoredValue]> {
    for (const key of [...this.keysFrom("")]) {
      const stored = this.get(key);
      if (stored !== undefined) yield [key, stored];
    }
  }

  // Writes

  /** Copies key and value. Returns the lease that the key had before, or 0. */
  put(key: string, value: Uint8Array, options: WriteOptions): LeaseId {
    return this.putBytes(toScratchKey(key), { bytes: value, from: 0, to: value.length }, options);
  }

  putBytes(key: ByteRange, value: ByteRange, options: WriteOptions): LeaseId {
    const { revision, lease, leaseTag, expiresAt } = options;
    const hash = this.#newest.bucketHash(key);
    const newest = this.#newest.find(key, hash);
    const isNew = newest === noRecord || this.#isTombstone(newest);
    const previousLease = isNew ? noLease : this.#leaseOf(newest);
    const valueLength = value.to - value.from;
    const historyBytes = isNew ? versionOverheadBytes : this.#historyBytesOf(newest);
    const newKey = isNew ? toBinaryString(key.bytes, key.from, key.to) : null;
    if (newKey !== null && newest !== noRecord) this.#removeDeletedKey(newest, newKey);
    const record =
      newest === noRecord
        ? this.#createRecord(key, valueLength)
        : this.#replaceRecord(newest, valueLength);
    if (newKey !== null) this.#setWord(record, atKeyHash, hashKey(newKey));
    if (record !== newest) this.#newest.set(hash, { previous: newest, record });
    this.#writeMetadata(record, {
      revision,
      created: isNew ? revision : (this.#numberOf(record, atCreated) as Revision),
      version: isNew ? 1 : nextVersion(this.#versionNumberOf(record)),
      lease,
      leaseTag,
      expiresAt,
    });
    this.#writeValue(record, value);
    this.#recordChange(record, historyBytes);
    const bytes = versionOverheadBytes + key.to - key.from + valueLength;
    this.liveBytes += isNew ? bytes : bytes - historyBytes;
    this.sizes.add(key, isNew ? itemBytes(key.to - key.from, valueLength) : bytes - historyBytes);
    if (newKey === null) return previousLease;
    this.#liveKeys.add(newKey);
    this.#size += 1;
    return previousLease;
  }

  /** Returns the lease that the key had, or 0. Returns null if the key does not exist. */
  delete(key: string, revision: Revision): LeaseId | null {
    const range = toScratchKey(key);
    const hash = this.#newest.bucketHash(range);
    const newest = this.#newest.find(range, hash);
    if (newest === noRecord || this.#isTombstone(newest)) return null;
    const previousLease = this.#leaseOf(newest);
    const historyBytes = this.#historyBytesOf(newest) + versionOverheadBytes + key.length;
    this.liveBytes -= this.#historyBytesOf(newest);
    this.sizes.add(range, -itemBytes(key.length, this.#valueLength(newest)));
    const record = this.#replaceRecord(newest, tombstone);
    this.#newest.set(hash, { previous: newest, record });
    this.#writeMetadata(record, { revision, created: noRevision, version: 0, lease: noLease });
    this.#setItemHash(record, 0);
    this.#liveKeys.remove(key);
    this.#deletedKeys.add(key);
    const scan = this.#scan;
    if (scan !== null && scan.key !== null && key > scan.key) scan.deletedKeys.add(key);
    this.#size -= 1;
    this.#recordChange(record, historyBytes);
    return previousLease;
  }

  /**
   * Adds a row to `#changes` for the version that was just written, and adds `bytes` to `historyBytes`. A new key replaces nothing,
   * but its `bytes` are not 0. Otherwise a million new keys would stay in the history, and one later write would compact them all.
   */
  #recordChange(record: SlabPointer, bytes: number): void {
    const revision = this.#revisionOf(record);
    assert(revision > this.#compactRevision, "the revision of a change is not compacted");
    if (this.#revision < revision) this.#revision = revision;
    this.#setWord(record, atChange, this.#changes.end);
    const isDeletion = this.#isTombstone(record) ? 1 : 0;
    const replaced = this.#previousOf(record);
    this.#changes.push([revision, revision / uint32Range, record, replaced, bytes, isDeletion]);
    this.historyBytes += bytes;
    for (let count = 0; count < releasesPerWrite; count++) this.#releaseNext();
  }

  bucketHash(key: ByteRange): number {
    return this.#newest.bucketHash(key);
  }

  /**
   * Loads the newest versions of keys that will be written next into the processor's cache. In a short loop, the processor
   * waits for many of them at once. Otherwise each write would wait. `hashes`: results of `bucketHash`.
   */
  prefetchKeys(hashes: readonly number[]): void {
    const count = Math.min(prefetchCount, hashes.length);
    for (let at = 0; at < count; at++) prefetched[at] = this.#newest.firstCandidate(hashes[at]!);
    for (let at = 0; at < count; at++) {
      if (prefetched[at] !== noRecord) prefetched[at] = this.#load(prefetched[at]!);
    }
    prefetched[0] = this.#slabs.prefetchAppended(count * usualRecordBytes);
  }

  /** Reads from the first three cache lines of a record. The result has no meaning. */
  #load(record: SlabPointer): number {
    const words = this.#slabs.words[slabIndex(record)]!;
    const word = byteOffset(record) >> 2;
    const last = words.length - 1;
    return words[word]! ^ words[word + 16]! ^ words[Math.min(word + 32, last)]!;
  }

  // History

  /** Makes the revisions before `revision` unreadable. Their versions are freed by the next writes, or by `reclaim`. */
  compact(revision: Revision): void {
    assert(revision <= this.#revision, "only revisions of the past are compacted");
    if (revision <= this.#compactRevision) return;
    this.beforeCompaction?.(revision);
    this.#compactRevision = revision;
    for (; this.#firstChange < this.#changes.end; this.#firstChange++) {
      if (this.revisionAt(this.#firstChange) > revision) return;
      this.historyBytes -= this.#changes.get(this.#firstChange, columns.bytes);
    }
  }

  /**
   * Compacts the history to its limits, but not beyond the revision `last`. The result depends only on the writes, so it is the
   * same on all replicas.
   */
  limitHistory(last: Revision = this.#revision): void {
    const { historyBytesMax, historyChangesMax } = this.limits;
    while (
      this.historyBytes > historyBytesMax ||
      this.#changes.end - this.#firstChange > historyChangesMax
    ) {
      const first = this.revisionAt(this.#firstChange);
      if (first > last) return;
      this.compact(first);
    }
  }

  limitHistoryBytes(bytesMax: number): void {
    while (this.historyBytes > bytesMax) this.compact(this.revisionAt(this.#firstChange));
  }

  /** The first revision whose changes are known. */
  get firstKnownRevision(): Revision {
    const { compactRevision } = this;
    return compactRevision === emptyRevision ? emptyRevision : nextRevision(compactRevision);
  }

  // The changes after `compactRevision` have consecutive positions, in the order in which they were written.

  /** Returns the position of the first change after `revision`, or `changesEnd`. */
  findChange(revision: Revision): number {
    let low = this.#firstChange;
    let high = this.#changes.end;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.revisionAt(middle) <= revision) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  get changesEnd(): number {
    return this.#changes.end;
  }

  revisionAt(position: number): Revision {
    const low = this.#changes.get(position, columns.revisionLow) >>> 0;
    return joinWords(low, this.#changes.get(position, columns.revisionHigh)) as Revision;
  }

  keyAt(position: number): string {
    const { bytes, from, to } = this.#keyRange(this.#changes.get(position, columns.written));
    return toBinaryString(bytes, from, to);
  }

  /** 1 if the change has created its key, -1 if it has deleted it, otherwise 0. It does not read the version. */
  growthAt(position: number): number {
    if (this.#changes.get(position, columns.isDeletion) === 1) return -1;
    return this.#changes.get(position, columns.bytes) === versionOverheadBytes ? 1 : 0;
  }

  /** Returns a view of the change. */
  changeAt(position: number): KeyVersion {
    return this.#versionOf(this.#changes.get(position, columns.written));
  }

  #historyBytesOf(record: SlabPointer): number {
    return versionOverheadBytes + this.#wordOf(record, atKeyLength) + this.#valueLength(record);
  }

  #itemBytesOf(record: SlabPointer): number {
    return itemBytes(this.#wordOf(record, atKeyLength), Math.max(0, this.#valueLength(record)));
  }

  /** Frees a version that no readable revision shows, if there is one. */
  #releaseNext(): void {
    if (this.#nextRelease === this.#firstChange) return this.#releaseHeld();
    const position = this.#nextRelease++;
    const replaced = this.#changes.get(position, columns.replaced);
    const isDeletion = this.#changes.get(position, columns.isDeletion) === 1;
    const scan = this.#scan;
    if (scan === null) this.#changes.dropBefore(this.#nextRelease);
    if (replaced === noRecord) return;
    if (scan !== null) {
      if (this.#existedAtScanStart(replaced)) {
        this.heldBytes += this.#itemBytesOf(replaced);
        return this.#held.push([replaced]);
      }
      // The scan still follows the links from the newest version to the one that it reads.
      const written = this.#changes.get(position, columns.written);
      this.#setWord(written, atPrevious, this.#previousOf(replaced) + 1);
    }
    if (isDeletion) this.#releaseTombstone(this.#keyRange(replaced));
    this.#slabs.free(replaced);
  }

  /** Frees one of the versions that an earlier scan has needed. */
  #releaseHeld(): void {
    const held = this.#held;
    if (held.begin === this.#releasableHeldEnd) return;
    const version = held.get(held.begin, 0);
    held.dropBefore(held.begin + 1);
    this.heldBytes -= this.#itemBytesOf(version);
    this.#releaseTombstone(this.#keyRange(version));
    this.#slabs.free(version);
  }

  /** Removes the key if it is deleted and no reader needs an earlier version of it. */
  #releaseTombstone(key: ByteRange): void {
    const newest = this.#newest.find(key);
    if (newest === noRecord || !this.#isTombstone(newest)) return;
    if (this.#isAfterCompaction(newest) && this.#previousOf(newest) !== noRecord) return;
    this.#removeDeletedKey(newest, toBinaryString(key.bytes, key.from, key.to));
    this.#newest.remove(this.#newest.bucketHash(key), newest);
    this.#slabs.free(newest);
  }

  /** Whether `reclaim` has work to do. */
  get canReclaim(): boolean {
    if (this.#unindexedEnd > this.#firstChange) return true;
    return this.#hasUnreleased || (this.#scan === null && this.#slabs.isFragmented);
  }

  get #hasUnreleased(): boolean {
    return this.#nextRelease < this.#firstChange || this.#held.begin < this.#releasableHeldEnd;
  }

  /** Position in `#held` after the versions that no scan needs any more. */
  get #releasableHeldEnd(): number {
    return this.#scan?.heldBegin ?? this.#held.end;
  }

  /**
   * Frees some of the memory that no readable revision needs: first compacted versions, then slabs with few records. It
   * changes nothing that a read returns, but ends the validity of views. After a restore, it also completes `#deletedKeys`.
   */
  reclaim(): void {
    this.#indexDeletedKeys(indexedPerReclaim);
    for (let count = 0; count < releasesPerReclaim && this.#hasUnreleased; count++)
      this.#releaseNext();
    if (this.#hasUnreleased || this.#scan !== null) return;
    this.#changes.dropBefore(this.#nextRelease);
    for (let count = 0; count < movedSlabsPerReclaim && this.#slabs.isFragmented; count++)
      for (const record of this.#slabs.nextRecordsToMove()) this.#move(record);
  }

  /** Moves a version to another slot, and updates all links to it. No scan runs, and all compacted versions are freed. */
  #move(record: SlabPointer): void {
    const key = this.#keyRange(record);
    const hash = this.#newest.bucketHash(key);
    const newer: SlabPointer[] = [];
    for (let at = this.#newest.find(key, hash); at !== record; at = this.#previousOf(at)) {
      assert(at !== noRecord && this.#isAfterCompaction(at), "a record is a readable version");
      if (newer.push(at) > newerVersionsMax) return;
    }
    const length = this.#recordBytes(key.to - key.from, this.#valueLength(record));
    const moved = this.#slabs.allocate(length);
    this.#slabs.copy({ from: record, to: moved, length });
    if (this.#isAfterCompaction(record))
      this.#changes.set(this.#changeOf(record), columns.written, moved);
    const nextVersion = newer.at(-1);
    if (nextVersion === undefined) this.#newest.set(hash, { previous: record, record: moved });
    else {
      this.#setWord(nextVersion, atPrevious, moved + 1);
      this.#changes.set(this.#changeOf(nextVersion), columns.replaced, moved);
    }
    for (const version of newer) {
      if (this.#wordOf(version, atMilestone) === ((record + 1) | 0))
        this.#setWord(version, atMilestone, moved + 1);
    }
    this.#slabs.free(record);
  }

  #existedAtScanStart(record: SlabPointer): boolean {
    return this.#scan !== null && this.#revisionOf(record) <= this.#scan.revision;
  }

  /** Whether the version is newer than `compactRevision`. During a scan, the `compactRevision` of the scan counts. */
  #isAfterCompaction(record: SlabPointer): boolean {
    return this.#revisionOf(record) > (this.#scan?.compactRevision ?? this.#compactRevision);
  }

  // Snapshots: first the keys that have not changed since `compactRevision`, sorted; then all changes since then, each
  // preceded by the version that it replaced, if that one was not read yet.

  /** Starts to read all versions that can be read now. The table may change until `endScan`. One scan at a time. */
  beginScan(): VersionScan {
    assert(this.#scan === null, "the previous scan has ended");
    assert(this.#externalValues === null, "the values are in the table");
    this.#scan = {
      compactRevision: this.#compactRevision,
      revision: this.#revision,
      key: "",
      change: this.#firstChange,
      changesEnd: this.#changes.end,
      heldBegin: this.#held.end,
      deletedKeys: new OrderedKeys(),
    };
    return this.#scan;
  }

  /**
   * Passes the next versions to `visit`, until their keys and values have `bytesMin` bytes. Looks at `scanKeysMax` keys at
   * most, so it can pass fewer, or none, before `isScanComplete`.
   */
  readScan(scan: VersionScan, bytesMin: number, visit: (version: VersionView) => void): void {
    let bytes = 0;
    let visited = 0;
    const version = createView();
    const add = (record: SlabPointer): void => {
      this.#readView(record, version);
      bytes += version.keyLength + (version.valueLength ?? 0);
      visit(version);
    };
    if (scan.key !== null) {
      for (const key of mergeKeys(
        this.#liveKeys.keysFrom(scan.key),
        scan.deletedKeys.keysFrom(scan.key),
      )) {
        if (key === scan.key) continue;
        if (bytes >= bytesMin || visited === scanKeysMax) return;
        visited += 1;
        scan.key = key;
        const record = this.#versionAt(this.#newest.find(toScratchKey(key)), scan.revision);
        if (record !== noRecord && this.#isVisibleAtCompaction(scan, record)) add(record);
      }
      scan.key = null;
    }
    for (; bytes < bytesMin && scan.change < scan.changesEnd; scan.change++) {
      if (scan.change % prefetchCount === 0) this.#prefetchChanges(scan);
      const replaced = this.#changes.get(scan.change, columns.replaced);
      if (replaced !== noRecord && this.#isVisibleAtCompaction(scan, replaced)) add(replaced);
      add(this.#changes.get(scan.change, columns.written));
    }
  }

  /** Loads the versions of the next changes, as `prefetchKeys` does. */
  #prefetchChanges({ change, changesEnd }: VersionScan): void {
    const count = Math.min(prefetchCount, changesEnd - change);
    for (let at = 0; at < count; at++)
      prefetched[at] = this.#load(this.#changes.get(change + at, columns.written));
  }

  isScanComplete({ key, change, changesEnd }: VersionScan): boolean {
    return key === null && change === changesEnd;
  }

  #isVisibleAtCompaction({ compactRevision }: VersionScan, record: SlabPointer): boolean {
    return this.#revisionOf(record) <= compactRevision && !this.#isTombstone(record);
  }

  endScan(): void {
    this.#scan = null;
  }

  /**
   * Starts to load a snapshot that can be read at the revisions from `compactRevision` to `revision`. The table must not be read or
   * written until `endRestore`.
   */
  beginRestore(
    compactRevision: Revision,
    revision: Revision,
    listener: RestoreListener | null = null,
  ): void {
    assert(this.#revision === emptyRevision, "the table is empty");
    this.#revision = revision;
    this.#compactRevision = compactRevision;
    this.#loader = new VersionLoader({
      slabs: this.#slabs,
      newest: this.#newest,
      changes: this.#changes,
      externalValues: this.#externalValues,
      compactRevision,
      revision,
      activate: (record, value) => this.#activate(record, value, listener),
      deactivate: (record) => this.#deactivate(record, listener),
    });
  }

  /** Adds a version in the order of `readScan`, and copies its bytes. Returns false if it is invalid. */
  restore(version: VersionView): boolean {
    return must(this.#loader, "a restore is in progress").add(version);
  }

  endRestore(): void {
    const loader = must(this.#loader, "a restore is in progress");
    loader.finish();
    this.historyBytes = loader.historyBytes;
    this.#unindexedEnd = this.#changes.end;
    this.#loader = null;
  }

  /** Makes a restored version that of a live key. */
  #activate(record: SlabPointer, value: ByteRange, listener: RestoreListener | null): void {
    const range = this.#keyRange(record);
    const key = toBinaryString(range.bytes, range.from, range.to);
    const keyHash = hashKey(key);
    this.#setWord(record, atKeyHash, keyHash);
    this.#setItemHash(record, hashItem(keyHash, value, this.#revisionOf(record)));
    this.#liveKeys.add(key);
    this.#size += 1;
    this.liveBytes += this.#historyBytesOf(record);
    this.sizes.add(range, this.#itemBytesOf(record));
    listener?.onKeyAdded(key, this.#leaseOf(record));
    this.#reportValue(listener, key, record, 1);
  }

  #deactivate(record: SlabPointer, listener: RestoreListener | null): void {
    const range = this.#keyRange(record);
    const key = toBinaryString(range.bytes, range.from, range.to);
    this.#setItemHash(record, 0);
    this.#liveKeys.remove(key);
    this.#size -= 1;
    this.liveBytes -= this.#historyBytesOf(record);
    this.sizes.add(range, -this.#itemBytesOf(record));
    listener?.onKeyRemoved(key, this.#leaseOf(record));
    this.#reportValue(listener, key, record, -1);
  }

  #reportValue(
    listener: RestoreListener | null,
    key: string,
    record: SlabPointer,
    by: 1 | -1,
  ): void {
    if (listener?.valuesPrefix === undefined || !key.startsWith(listener.valuesPrefix)) return;
    listener.onValue?.(key, this.#readValue(this.#keyRange(record), this.#valueLength(record)), by);
  }

  // Records

  /** Returns the record for the first version of a key. The caller writes its metadata and its value. */
  #createRecord(key: ByteRange, valueLength: number): SlabPointer {
    const keyLength = key.to - key.from;
    assert(keyLength <= storeLimits.keyBytesMax, "the key length was checked before");
    const record = this.#slabs.allocate(this.#recordBytes(keyLength, valueLength));
    const bytes = this.#slabs.bytes[slabIndex(record)]!;
    const begin = byteOffset(record);
    bytes.fill(0, begin, begin + headerBytes);
    copyRange(key, bytes, begin + headerBytes);
    this.#setWord(record, atKeyLength, keyLength);
    this.#setWord(record, atValueLength, valueLength);
    return record;
  }

  /**
   * Returns the record for the next version of a key, which can be `newest` itself. It still has the metadata of the replaced
   * version. The caller writes the new metadata and the value.
   */
  #replaceRecord(newest: SlabPointer, valueLength: number): SlabPointer {
    const keyLength = this.#wordOf(newest, atKeyLength);
    const oldBytes = this.#recordBytes(keyLength, this.#valueLength(newest));
    const newBytes = this.#recordBytes(keyLength, valueLength);
    let record = newest;
    let replaced = newest;
    const fits = oldBytes <= copiedBytesMax && sizeClass(oldBytes) === sizeClass(newBytes);
    // A copy that is held for the scan would keep its whole slab in memory.
    if (fits && !this.#existedAtScanStart(newest)) {
      replaced = this.#slabs.append(oldBytes);
      this.#slabs.copy({ from: newest, to: replaced, length: oldBytes });
      if (this.#isAfterCompaction(newest))
        this.#changes.set(this.#changeOf(newest), columns.written, replaced);
    } else {
      record = this.#slabs.allocate(newBytes);
      this.#slabs.copy({ from: newest, to: record, length: headerBytes + keyLength });
    }
    linkVersion(this.#slabs, record, replaced);
    this.#setWord(record, atValueLength, valueLength);
    return record;
  }

  /** Returns the position in `#changes` of the change that wrote a version after the compaction. */
  #changeOf(record: SlabPointer): number {
    const { end } = this.#changes;
    return end - ((end - this.#wordOf(record, atChange)) >>> 0);
  }

  #writeMetadata(record: SlabPointer, metadata: KeyMetadata): void {
    writeMetadata(this.#slabs.words[slabIndex(record)]!, byteOffset(record) >> 2, metadata);
    this.#setWord(record, atAuthor, this.author);
  }

  #writtenExpiry(record: SlabPointer): number | undefined {
    let expiresAt = 0;
    for (let part = 2; part >= 0; part--)
      expiresAt = expiresAt * 0x10000 + (this.#wordOf(record, expiryWords[part]!) >>> 16);
    return expiresAt === 0 ? undefined : expiresAt;
  }

  #writeValue(record: SlabPointer, value: ByteRange): void {
    const { bytes, to } = this.#keyRange(record);
    const keyHash = this.#wordOf(record, atKeyHash) >>> 0;
    const external = this.#externalFor(value.to - value.from);
    if (external === null) copyRange(value, bytes, to);
    else writeU48(bytes, to, external.add(value));
    this.#setItemHash(record, hashItem(keyHash, value, this.#revisionOf(record)));
  }

  #readValue({ bytes, to }: ByteRange, length: number): Uint8Array {
    const external = this.#externalFor(length);
    if (external !== null) return external.read(readU48(bytes, to), length);
    return sliceForReading(bytes, to, to + length);
  }

  /** Returns null if a value of this length is in its record. */
  #externalFor(valueLength: number): ExternalValues | null {
    const external = this.#externalValues;
    return external !== null && valueLength >= external.bytesMin ? external : null;
  }

  #recordBytes(keyLength: number, valueLength: number): number {
    const isExternal = this.#externalFor(valueLength) !== null;
    return headerBytes + keyLength + (isExternal ? handleBytes : Math.max(0, valueLength));
  }

  /** Replaces the share of the key in the content hash. */
  #setItemHash(record: SlabPointer, itemHash: number): void {
    const removedHash = this.#wordOf(record, atItemHash) >>> 0;
    this.contentHash = addToHash(removeFromHash(this.contentHash, removedHash), itemHash);
    this.#setWord(record, atItemHash, itemHash);
  }

  #wordOf(record: SlabPointer, at: number): number {
    return this.#slabs.words[slabIndex(record)]![(byteOffset(record) >> 2) + at]!;
  }

  #setWord(record: SlabPointer, at: number, value: number): void {
    this.#slabs.words[slabIndex(record)]![(byteOffset(record) >> 2) + at] = value;
  }

  #numberOf(record: SlabPointer, at: number): number {
    return readNumber(this.#slabs.words[slabIndex(record)]!, (byteOffset(record) >> 2) + at);
  }

  #revisionOf(record: SlabPointer): Revision {
    return this.#numberOf(record, atRevision) as Revision;
  }

  #leaseOf(record: SlabPointer): LeaseId {
    return this.#numberOf(record, atLease);
  }

  #leaseTagOf(record: SlabPointer): number {
    return this.#wordOf(record, atLease + 1) >>> 16;
  }

  #versionNumberOf(record: SlabPointer): number {
    return this.#wordOf(record, atVersion) >>> 0;
  }

  #previousOf(record: SlabPointer): SlabPointer {
    return (this.#wordOf(record, atPrevious) - 1) | 0;
  }

  #valueLength(record: SlabPointer): number {
    return this.#wordOf(record, atValueLength);
  }

  #isTombstone(record: SlabPointer): boolean {
    return this.#valueLength(record) === tombstone;
  }

  #keyRange(record: SlabPointer): ByteRange {
    const from = byteOffset(record) + headerBytes;
    const bytes = this.#slabs.bytes[slabIndex(record)]!;
    return { bytes, from, to: from + this.#wordOf(record, atKeyLength) };
  }

  #storedValue(record: SlabPointer): StoredValue {
    const value = this.#readValue(this.#keyRange(record), this.#valueLength(record));
    const { revision, created, version, lease } = this.#metadataOf(record);
    // Here and in `#versionOf`, a spread would be several times as slow.
    const stored = { value, revision, created, version, lease };
    if (lease === noLease) return stored;
    const expiresAt = this.expiryOf(lease) ?? this.#writtenExpiry(record);
    return withExpiry(withLeaseTag(stored, this.#leaseTagOf(record)), expiresAt);
  }

  #metadataOf(record: SlabPointer): KeyMetadata {
    return {
      revision: this.#revisionOf(record),
      created: this.#numberOf(record, atCreated) as Revision,
      version: this.#versionNumberOf(record),
      lease: this.#leaseOf(record),
    };
  }

  #versionOf(record: SlabPointer): KeyVersion {
    const range = this.#keyRange(record);
    const key = toBinaryString(range.bytes, range.from, range.to);
    const valueLength = this.#valueLength(record);
    const value = valueLength === tombstone ? null : this.#readValue(range, valueLength);
    const { revision, created, version, lease } = this.#metadataOf(record);
    return this.#withLease({ key, value, revision, created, version, lease }, record);
  }

  #withLease<Item extends KeyMetadata>(item: Item, record: SlabPointer): Item {
    if (item.lease === noLease) return item;
    return withExpiry(withLeaseTag(item, this.#leaseTagOf(record)), this.#writtenExpiry(record));
  }

  /** Overwrites `view`. A snapshot reads every version, so this creates no object. */
  #readView(record: SlabPointer, view: ReusedView): void {
    const words = this.#slabs.words[slabIndex(record)]!;
    const at = byteOffset(record) >> 2;
    const valueLength = words[at + atValueLength]!;
    view.bytes = this.#slabs.bytes[slabIndex(record)]!;
    view.keyFrom = byteOffset(record) + headerBytes;
    view.keyLength = words[at + atKeyLength]!;
    view.valueLength = valueLength === tombstone ? null : valueLength;
    view.revision = readNumber(words, at + atRevision) as Revision;
    view.created = readNumber(words, at + atCreated) as Revision;
    view.version = words[at + atVersion]! >>> 0;
    view.authorNumber = words[at + atAuthor]!;
    view.lease = readNumber(words, at + atLease);
    view.leaseTag = view.lease === noLease ? 0 : words[at + atLease + 1]! >>> 16;
    view.expiresAt = view.lease === noLease ? undefined : this.#writtenExpiry(record);
  }

  /** Returns the version that `revision` shows, which can be a tombstone. */
  #versionAt(newest: SlabPointer, revision: Revision): SlabPointer {
    // Milestones before `compactRevision` can be freed.
    const skippedTo = maxRevision(revision, this.#compactRevision);
    let record = newest;
    while (record !== noRecord && this.#revisionOf(record) > revision) {
      record =
        this.#numberOf(record, atMilestoneRevision) > skippedTo
          ? (this.#wordOf(record, atMilestone) - 1) | 0
          : this.#previousOf(record);
    }
    return record;
  }

  #findLive(key: string): SlabPointer {
    const newest = this.#newest.find(toScratchKey(key));
    return newest === noRecord || this.#isTombstone(newest) ? noRecord : newest;
  }

  #hasKey(record: SlabPointer, { bytes, from, to }: ByteRange): boolean {
    if (this.#wordOf(record, atKeyLength) !== to - from) return false;
    const stored = this.#slabs.bytes[slabIndex(record)]!;
    const gap = byteOffset(record) + headerBytes - from;
    for (let at = from; at < to; at++) if (stored[at + gap] !== bytes[at]) return false;
    return true;
  }
}

/** For `restore`, if the version does not come from a block of a snapshot. */
export function toVersionView({ key, value, ...metadata }: AuthoredVersion): VersionView {
  return {
    ...metadata,
    authorNumber: metadata.authorNumber ?? 0,
    bytes: concat([fromBinaryString(key), value ?? emptyBytes]),
    keyFrom: 0,
    keyLength: key.length,
    valueLength: value?.length ?? null,
  };
}

/** The bytes of a key that was passed as a string. */
const scratchKey = new Uint8Array(4096);
/** A key is usually looked up and then written, so consecutive calls often convert the same one. */
const lastConverted = { key: "", range: { bytes: scratchKey, from: 0, to: 0 } };

/** Returns the bytes of the key, valid until the next call. */
function toScratchKey(key: string): ByteRange {
  if (key === lastConverted.key) return lastConverted.range;
  const bytes = key.length > scratchKey.length ? new Uint8Array(key.length) : scratchKey;
  for (let at = 0; at < key.length; at++) bytes[at] = key.charCodeAt(at);
  lastConverted.key = key;
  lastConverted.range = { bytes, from: 0, to: key.length };
  return lastConverted.range;
}
