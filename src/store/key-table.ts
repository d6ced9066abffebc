/**
 * The keys and their versions, stored in byte arrays. One JavaScript object holds kilobytes of keys or versions, so
 * millions of them cost the garbage collector little, and a put touches few cache lines.
 *
 * Every write adds a version that links to the previous one; a deletion adds a version without a value (a tombstone). So
 * the table can be read at each revision from `compactRevision` on. Versions that no such revision shows are freed in the
 * order in which they were replaced, a few with each write.
 *
 * RECORD, in a slab (slab-allocator.ts). A number is two words, the low one first.
 *    0  word    hash of the key, the seed for the hash of the item (content-hash.ts)
 *    4  word    hash of the item, its share of the content hash
 *    8  number  revision
 *   16  word    length of the key
 *   20  word    length of the value; -1: tombstone
 *   24  word    slab pointer + 1 of the previous version; 0: none
 *   28  word    version: number of writes since the key was created
 *   32  number  revision at which the key was created
 *   40  number  lease of the key; 0: none
 *   48  word    position in the list of the key's versions, from 0
 *   52  word    slab pointer + 1 of the last milestone: the last earlier version whose position is a multiple of
 *               `milestoneDistance`; 0: none
 *   56  number  revision of the milestone
 *   64          key, value
 */
import { assert } from "../base/assert.ts";
import { type ByteRange, ownSlice, sliceForReading, toBinaryString } from "../base/bytes.ts";
import {
  maxRevision,
  nextRevision,
  noRevision,
  type Revision,
  revision as toRevision,
} from "../base/ids.ts";
import { joinWords } from "../base/little-endian.ts";
import {
  type KeyMetadata,
  type KeyVersion,
  type LeaseId,
  noLease,
  type StoredValue,
  storeLimits,
} from "./command.ts";
import { addToHash, hashItem, hashKey, removeFromHash } from "./content-hash.ts";
import { bucketHash, HashIndex } from "./hash-index.ts";
import { mergeKeys, OrderedKeys } from "./ordered-keys.ts";
import { PointerQueue } from "./pointer-queue.ts";
import {
  byteOffset,
  noRecord,
  SlabAllocator,
  type SlabPointer,
  slabIndex,
} from "./slab-allocator.ts";

export type WriteOptions = {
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
  /** Positions in `#written` of the next change, and after the last one. */
  change: number;
  readonly changesEnd: number;
};

export const emptyRevision = toRevision(1);

const headerBytes = 64;
/** Positions in a record, in words. */
const atKeyHash = 0;
const atItemHash = 1;
const atRevision = 2;
const atKeyLength = 4;
const atValueLength = 5;
const atPrevious = 6;
const atVersion = 7;
const atCreated = 8;
const atLease = 10;
const atPosition = 12;
const atMilestone = 13;
const atMilestoneRevision = 14;

const tombstone = -1;
const uint32Range = 2 ** 32;
/** Bounds the time of a slice of a snapshot: keys that have changed since `compactRevision` are visited, but not returned. */
const scanKeysMax = 500;
const releasesPerTurn = 5000;
/** Versions that are freed with each write. More than one, so that a backlog shrinks. */
const releasesPerWrite = 3;
/** Records that are loaded into the processor's cache together. */
export const prefetchCount = 64;
/** Receives what `#prefetch` loads, so that the compiler does not remove the loads. */
const prefetched = new Int32Array(prefetchCount);
/** So a search in a million versions of a key takes about two thousand steps. */
const milestoneDistance = 1024;
/** The number of writes is stored in 32 bits. It stops at the maximum. */
export const nextVersion = (version: number): number => Math.min(version + 1, uint32Range - 1);

/** Memory of a version besides its key and value, for `historyBytes`. */
const versionOverheadBytes = 64;

export class KeyTable {
  /** See content-hash.ts. */
  contentHash = 0;
  /** Approximate size of the versions that are kept only for earlier revisions. */
  historyBytes = 0;
  limits: HistoryLimits;
  readonly #slabs = new SlabAllocator();
  /** The newest version of each key. */
  readonly #newest = new HashIndex((record, key) => this.#hasKey(record, key));
  readonly #liveKeys = new OrderedKeys();
  /** Keys that do not exist now, but at an earlier revision that can be read. */
  readonly #deletedKeys = new OrderedKeys();
  #size = 0;
  #revision = emptyRevision;
  #compactRevision = emptyRevision;
  /** Versions in the order in which they were written. */
  readonly #written = new PointerQueue();
  /** Position in `#written` of the first version that has not released the one it replaced. */
  #nextRelease = 0;
  /** Position in `#written` of the first version after `#compactRevision`. */
  #firstChange = 0;
  #scan: VersionScan | null = null;
  /**
   * Compacted versions that the scan needs, in the order of their release after it. A reader never uses the milestone of
   * such a version, so `atMilestone` points to the version that replaced it.
   */
  readonly #held = new PointerQueue();

  constructor(limits: HistoryLimits = storeLimits) {
    this.limits = limits;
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
    return record === noRecord ? 0 : this.#numberOf(record, atLease);
  }

  /** Returns the keys >= `from`, in order. The table must not change before the last one is read. */
  keysFrom(from: string): Generator<string, undefined> {
    return this.#liveKeys.keysFrom(from);
  }

  /** The same for all revisions that can be read: also returns the keys that were deleted after the first of them. */
  readableKeysFrom(from: string): Generator<string, undefined> {
    return mergeKeys(this.#liveKeys.keysFrom(from), this.#readableDeletedKeysFrom(from));
  }

  /** `#deletedKeys` also contains compacted keys that were not released yet. This differs between replicas. */
  *#readableDeletedKeysFrom(from: string): Generator<string, undefined> {
    for (const key of this.#deletedKeys.keysFrom(from)) {
      const newest = this.#newest.find(toScratchKey(key));
      if (this.#revisionOf(newest) > this.#compactRevision) yield key;
    }
    return undefined;
  }

  /** Returns the versions of the key that can be read, up to `revision`, the newest first. Their values are views. */
  *versionsOf(key: string, revision: Revision): Generator<KeyVersion> {
    // Older versions than the one at `compactRevision` cannot be read, but may still be in memory.
    const start = maxRevision(revision, this.#compactRevision);
    let record = this.#versionAt(this.#newest.find(toScratchKey(key)), start);
    while (record !== noRecord) {
      const version = this.#versionOf(record);
      const isCompacted = version.revision <= this.#compactRevision;
      const isReadable = !isCompacted || version.value !== null;
      if (isReadable && version.revision <= revision) yield version;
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

  putBytes(key: ByteRange, value: ByteRange, { revision, lease }: WriteOptions): LeaseId {
    const hash = bucketHash(key);
    const newest = this.#newest.find(key, hash);
    const isNew = newest === noRecord || this.#isTombstone(newest);
    const previousLease = isNew ? noLease : this.#numberOf(newest, atLease);
    const keyText = isNew ? toBinaryString(key.bytes, key.from, key.to) : "";
    const record = this.#createRecord(key, value.to - value.from, {
      keyHash: newest === noRecord ? hashKey(keyText) : this.#wordOf(newest, atKeyHash) >>> 0,
      previous: newest,
      revision,
      version: isNew ? 1 : nextVersion(this.#versionNumberOf(newest)),
      created: isNew ? revision : (this.#numberOf(newest, atCreated) as Revision),
      lease,
    });
    this.#writeValue(record, value);
    this.#newest.set(hash, { previous: newest, record });
    if (isNew) this.#liveKeys.add(keyText);
    if (isNew && newest !== noRecord) this.#deletedKeys.remove(keyText);
    if (isNew) this.#size += 1;
    this.#recordChange(record);
    return previousLease;
  }

  /** Returns the lease that the key had, or 0. Returns null if the key does not exist. */
  delete(key: string, revision: Revision): LeaseId | null {
    const range = toScratchKey(key);
    const hash = bucketHash(range);
    const newest = this.#newest.find(range, hash);
    if (newest === noRecord || this.#isTombstone(newest)) return null;
    const previousLease = this.#numberOf(newest, atLease);
    const record = this.#createRecord(range, tombstone, {
      keyHash: this.#wordOf(newest, atKeyHash) >>> 0,
      previous: newest,
      revision,
      version: 0,
      created: noRevision,
      lease: 0,
    });
    this.#newest.set(hash, { previous: newest, record });
    this.#liveKeys.remove(key);
    this.#deletedKeys.add(key);
    this.#size -= 1;
    this.#recordChange(record);
    return previousLease;
  }

  /** The newest version of a key has been written. */
  #recordChange(record: SlabPointer): void {
    const previous = this.#previousOf(record);
    const removedHash = previous === noRecord ? 0 : this.#wordOf(previous, atItemHash) >>> 0;
    const addedHash = this.#wordOf(record, atItemHash) >>> 0;
    this.contentHash = addToHash(removeFromHash(this.contentHash, removedHash), addedHash);
    const revision = this.#revisionOf(record);
    assert(revision > this.#compactRevision, "the revision of a change is not compacted");
    // Greater only while a snapshot is restored.
    if (this.#revision < revision) this.#revision = revision;
    this.#written.push(record);
    this.historyBytes += this.#historyBytesOf(record);
    for (let count = 0; count < releasesPerWrite; count++) this.#releaseNext();
  }

  // History

  /** Makes the revisions before `revision` unreadable. Their versions are freed with the next writes. */
  compact(revision: Revision): void {
    assert(revision <= this.#revision, "only revisions of the past are compacted");
    if (revision <= this.#compactRevision) return;
    this.#compactRevision = revision;
    for (; this.#firstChange < this.#written.end; this.#firstChange++) {
      const record = this.#written.at(this.#firstChange);
      if (this.#revisionOf(record) > revision) return;
      if (this.#firstChange % prefetchCount === 0)
        this.#prefetch(this.#firstChange + 1, this.#written.end);
      this.historyBytes -= this.#historyBytesOf(record);
    }
  }

  /**
   * Loads the next changes and the versions that they replaced into the processor's cache, which they have left long ago. In a
   * short loop, the processor waits for many of them at once. Otherwise each write would wait twice.
   */
  #prefetch(from: number, end: number): void {
    const count = Math.min(prefetchCount, end - from);
    for (let at = 0; at < count; at++) prefetched[at] = this.#load(this.#written.at(from + at));
    for (let at = 0; at < count; at++) {
      const previous = this.#previousOf(this.#written.at(from + at));
      if (previous !== noRecord) prefetched[at] = this.#load(previous);
    }
  }

  /** Loads the newest versions of keys that will be written next, as `#prefetch` does. `hashes`: results of `bucketHash`. */
  prefetchKeys(hashes: readonly number[]): void {
    const count = Math.min(prefetchCount, hashes.length);
    for (let at = 0; at < count; at++) prefetched[at] = this.#newest.firstCandidate(hashes[at]!);
    for (let at = 0; at < count; at++) {
      if (prefetched[at] !== noRecord) prefetched[at] = this.#load(prefetched[at]!);
    }
  }

  /** Reads from the first three cache lines of a record. The result has no meaning. */
  #load(record: SlabPointer): number {
    const words = this.#slabs.words[slabIndex(record)]!;
    const word = byteOffset(record) >> 2;
    const last = words.length - 1;
    return words[word]! ^ words[word + 16]! ^ words[Math.min(word + 32, last)]!;
  }

  /** Compacts the history to its limits. The result depends only on the writes, so it is the same on all replicas. */
  limitHistory(): void {
    const { historyBytesMax, historyChangesMax } = this.limits;
    const changes = this.#written;
    while (
      this.historyBytes > historyBytesMax ||
      changes.end - this.#firstChange > historyChangesMax
    ) {
      this.compact(this.#revisionOf(changes.at(this.#firstChange)));
    }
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
    let high = this.#written.end;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.revisionAt(middle) <= revision) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  get changesEnd(): number {
    return this.#written.end;
  }

  revisionAt(position: number): Revision {
    return this.#revisionOf(this.#written.at(position));
  }

  /** Returns a view of the change, or null if its key has another prefix. */
  changeAt(position: number, prefix: string): KeyVersion | null {
    const record = this.#written.at(position);
    const { bytes, from, to } = this.#keyRange(record);
    if (to - from < prefix.length) return null;
    for (let at = 0; at < prefix.length; at++) {
      if (bytes[from + at] !== prefix.charCodeAt(at)) return null;
    }
    return this.#versionOf(record);
  }

  /**
   * Size of the version that `record` replaced, and of `record` itself if it is a tombstone. A new key also counts:
   * otherwise one write could exceed the limit after a million new keys, and compact all of them at once.
   */
  #historyBytesOf(record: SlabPointer): number {
    const keyBytes = versionOverheadBytes + this.#wordOf(record, atKeyLength);
    const previous = this.#previousOf(record);
    const valueBytes = previous === noRecord ? tombstone : this.#valueLength(previous);
    const replaced = valueBytes === tombstone ? versionOverheadBytes : keyBytes + valueBytes;
    return this.#isTombstone(record) ? replaced + keyBytes : replaced;
  }

  /** Frees a version that no readable revision shows, if there is one. */
  #releaseNext(): void {
    if (this.#nextRelease === this.#firstChange) return this.#releaseHeld();
    const record = this.#written.at(this.#nextRelease);
    this.#nextRelease += 1;
    if (this.#scan === null) this.#written.dropBefore(this.#nextRelease);
    const replaced = this.#previousOf(record);
    if (replaced === noRecord) return this.#releaseTombstone(record);
    if (this.#isScanned(replaced)) {
      this.#held.push(replaced);
      this.#setWord(replaced, atMilestone, record + 1);
      return;
    }
    const older = this.#previousOf(replaced);
    this.#slabs.free(replaced);
    this.#setWord(record, atPrevious, older + 1);
    if (older === noRecord) this.#releaseTombstone(record);
    else this.#setWord(older, atMilestone, record + 1);
  }

  /** Whether the scan in progress can still read the version. */
  #isScanned(record: SlabPointer): boolean {
    return this.#scan !== null && this.#revisionOf(record) <= this.#scan.revision;
  }

  /** Frees one of the versions that the previous scan has kept. */
  #releaseHeld(): void {
    if (this.#scan !== null || this.#held.length === 0) return;
    const version = this.#held.at(this.#held.begin);
    this.#held.dropBefore(this.#held.begin + 1);
    const replacement = (this.#wordOf(version, atMilestone) - 1) | 0;
    this.#slabs.free(version);
    this.#setWord(replacement, atPrevious, 0);
    this.#releaseTombstone(replacement);
  }

  /**
   * Frees some of the versions that the previous scan has kept. Returns whether none are left. Call it until then before
   * `beginScan`, which would free all of them at once.
   */
  releaseScanned(): boolean {
    for (let count = 0; count < releasesPerTurn; count++) this.#releaseHeld();
    return this.#held.length === 0;
  }

  /** Removes a deleted key with its last version. Without effect if the key was created again or has other versions. */
  #releaseTombstone(record: SlabPointer): void {
    if (!this.#isTombstone(record) || this.#revisionOf(record) > this.#compactRevision) return;
    const key = this.#keyRange(record);
    if (this.#newest.find(key) !== record) return;
    assert(!this.#isScanned(record), "the version before it would be scanned, too");
    this.#deletedKeys.remove(toBinaryString(key.bytes, key.from, key.to));
    this.#newest.remove(bucketHash(key), record);
    this.#slabs.free(record);
  }

  // Snapshots: first the keys that have not changed since `compactRevision`, sorted; then all changes since then, each
  // preceded by the version that it replaced, if that one was not read yet.

  /** Starts to read all versions that can be read now. The table may change until `endScan`. One scan at a time. */
  beginScan(): VersionScan {
    assert(this.#scan === null, "the previous scan has ended");
    while (this.#held.length > 0) this.#releaseHeld();
    this.#scan = {
      compactRevision: this.#compactRevision,
      revision: this.#revision,
      key: "",
      change: this.#firstChange,
      changesEnd: this.#written.end,
    };
    return this.#scan;
  }

  /**
   * Returns the next versions until their size reaches `bytesMin`. Visits at most `scanKeysMax` keys, so it can return
   * fewer, also none, before `isScanComplete`. The values are views.
   */
  readScan(scan: VersionScan, bytesMin: number): readonly KeyVersion[] {
    const versions: KeyVersion[] = [];
    let bytes = 0;
    let visited = 0;
    const add = (record: SlabPointer): void => {
      const version = this.#versionOf(record);
      versions.push(version);
      bytes += version.key.length + (version.value?.length ?? 0);
    };
    if (scan.key !== null) {
      for (const key of mergeKeys(
        this.#liveKeys.keysFrom(scan.key),
        this.#deletedKeys.keysFrom(scan.key),
      )) {
        if (key === scan.key) continue;
        if (bytes >= bytesMin || visited === scanKeysMax) return versions;
        visited += 1;
        scan.key = key;
        const record = this.#versionAt(this.#newest.find(toScratchKey(key)), scan.revision);
        if (record !== noRecord && this.#isUnchanged(scan, record)) add(record);
      }
      scan.key = null;
    }
    for (; bytes < bytesMin && scan.change < scan.changesEnd; scan.change++) {
      if (scan.change % prefetchCount === 0) this.#prefetch(scan.change, scan.changesEnd);
      const record = this.#written.at(scan.change);
      const previous = this.#previousOf(record);
      if (previous !== noRecord && this.#isUnchanged(scan, previous)) add(previous);
      add(record);
    }
    return versions;
  }

  isScanComplete({ key, change, changesEnd }: VersionScan): boolean {
    return key === null && change === changesEnd;
  }

  /** Whether the version is the one that `scan.compactRevision` shows. */
  #isUnchanged({ compactRevision }: VersionScan, record: SlabPointer): boolean {
    return this.#revisionOf(record) <= compactRevision && !this.#isTombstone(record);
  }

  endScan(): void {
    this.#scan = null;
  }

  /** Starts with a snapshot that can be read at the revisions from `compactRevision` to `revision`. */
  beginRestore(compactRevision: Revision, revision: Revision): void {
    assert(this.#revision === emptyRevision, "the table is empty");
    this.#revision = revision;
    this.#compactRevision = compactRevision;
  }

  /** Adds a version in the order of `readScan`. Returns false if it is invalid. */
  restore(version: KeyVersion): boolean {
    const { key, value, revision, lease } = version;
    const range = toScratchKey(key);
    const newest = this.#newest.find(range);
    if (revision > this.#compactRevision) {
      const { begin, end } = this.#written;
      const last = end === begin ? this.#compactRevision : this.revisionAt(end - 1);
      if (revision < last || revision > this.#revision) return false;
      if (newest !== noRecord && this.#revisionOf(newest) >= revision) return false;
      if (value === null) return this.delete(key, revision) !== null;
      this.put(key, value, { revision, lease });
      return true;
    }
    if (value === null || newest !== noRecord) return false;
    const record = this.#createRecord(range, value.length, {
      ...version,
      keyHash: hashKey(key),
      previous: noRecord,
    });
    this.#writeValue(record, { bytes: value, from: 0, to: value.length });
    this.contentHash = addToHash(this.contentHash, this.#wordOf(record, atItemHash) >>> 0);
    this.#newest.set(bucketHash(range), { previous: noRecord, record });
    this.#liveKeys.add(key);
    this.#size += 1;
    return true;
  }

  // Records

  #createRecord(
    key: ByteRange,
    valueLength: number,
    fields: Pick<KeyVersion, "revision" | "created" | "version" | "lease"> & {
      readonly keyHash: number;
      readonly previous: SlabPointer;
    },
  ): SlabPointer {
    const keyLength = key.to - key.from;
    assert(keyLength <= storeLimits.keyBytesMax, "the key length was checked before");
    const record = this.#slabs.allocate(headerBytes + keyLength + Math.max(0, valueLength));
    const words = this.#slabs.words[slabIndex(record)]!;
    const begin = byteOffset(record);
    const word = begin >> 2;
    words[word + atKeyHash] = fields.keyHash;
    words[word + atItemHash] = 0;
    writeNumber(words, word + atRevision, fields.revision);
    words[word + atKeyLength] = keyLength;
    words[word + atValueLength] = valueLength;
    words[word + atPrevious] = fields.previous + 1;
    words[word + atVersion] = fields.version;
    writeNumber(words, word + atCreated, fields.created);
    writeNumber(words, word + atLease, fields.lease);
    this.#writeMilestone(words, word, fields.previous);
    copy(key, this.#slabs.bytes[slabIndex(record)]!, begin + headerBytes);
    return record;
  }

  #writeMilestone(words: Int32Array, word: number, previous: SlabPointer): void {
    const position = previous === noRecord ? -1 : this.#wordOf(previous, atPosition);
    words[word + atPosition] = position + 1;
    words[word + atMilestone] = 0;
    writeNumber(words, word + atMilestoneRevision, 0);
    if (previous === noRecord) return;
    const isMilestone = position % milestoneDistance === 0;
    const milestone = isMilestone ? previous + 1 : this.#wordOf(previous, atMilestone);
    const revisionAt = isMilestone ? atRevision : atMilestoneRevision;
    words[word + atMilestone] = milestone;
    writeNumber(words, word + atMilestoneRevision, this.#numberOf(previous, revisionAt));
  }

  #writeValue(record: SlabPointer, value: ByteRange): void {
    const { bytes, to } = this.#keyRange(record);
    const keyHash = this.#wordOf(record, atKeyHash) >>> 0;
    // Not of the stored copy: its memory is rarely in the processor's cache.
    const written = toScratchValue(value);
    bytes.set(written, to);
    this.#setWord(record, atItemHash, hashItem(keyHash, written, this.#revisionOf(record)));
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
    const { bytes, to } = this.#keyRange(record);
    const value = sliceForReading(bytes, to, to + this.#valueLength(record));
    const { revision, created, version, lease } = this.#metadataOf(record);
    // Here and in `#versionOf`, a spread would be several times as slow.
    return { value, revision, created, version, lease };
  }

  #metadataOf(record: SlabPointer): KeyMetadata {
    return {
      revision: this.#revisionOf(record),
      created: this.#numberOf(record, atCreated) as Revision,
      version: this.#versionNumberOf(record),
      lease: this.#numberOf(record, atLease),
    };
  }

  #versionOf(record: SlabPointer): KeyVersion {
    const { bytes, from, to } = this.#keyRange(record);
    const key = toBinaryString(bytes, from, to);
    const valueLength = this.#valueLength(record);
    const value = valueLength === tombstone ? null : sliceForReading(bytes, to, to + valueLength);
    const { revision, created, version, lease } = this.#metadataOf(record);
    return { key, value, revision, created, version, lease };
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
    const recordBytes = this.#slabs.bytes[slabIndex(record)]!;
    const gap = byteOffset(record) + headerBytes - from;
    for (let at = from; at < to; at++) if (recordBytes[at + gap] !== bytes[at]) return false;
    return true;
  }
}

/** The bytes of a key that was passed as a string. */
const scratchKey = new Uint8Array(storeLimits.keyBytesMax);

/** Returns the bytes of the key, valid until the next call. A key that is too long is truncated, and never found. */
function toScratchKey(key: string): ByteRange {
  for (let at = 0; at < key.length; at++) scratchKey[at] = key.charCodeAt(at);
  return { bytes: scratchKey, from: 0, to: key.length };
}

/** Up to this length, a loop is faster than `set`. */
const loopBytesMax = 128;

function copy({ bytes, from, to }: ByteRange, target: Uint8Array, at: number): void {
  if (to - from > loopBytesMax) target.set(bytes.subarray(from, to), at);
  else for (let byte = from; byte < to; byte++) target[at + byte - from] = bytes[byte]!;
}

/** An array of each short length. A copy into one of them is faster than a new array, which is not in the processor's cache. */
const scratchValues = Array.from(
  { length: loopBytesMax + 1 },
  (_, length) => new Uint8Array(length),
);

/** Returns the bytes of the range, valid until the next call. */
function toScratchValue(range: ByteRange): Uint8Array {
  const { bytes, from, to } = range;
  if (to - from > loopBytesMax) return sliceForReading(bytes, from, to);
  const scratch = scratchValues[to - from]!;
  copy(range, scratch, 0);
  return scratch;
}

const readNumber = (words: Int32Array, at: number): number =>
  joinWords(words[at]! >>> 0, words[at + 1]!);

function writeNumber(words: Int32Array, at: number, value: number): void {
  words[at] = value;
  words[at + 1] = value / uint32Range;
}
