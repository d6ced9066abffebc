/**
 * Loads the versions from a snapshot into an empty key table.
 *
 * The snapshot of a small, busy store is almost entirely history, so the loader determines how fast
 * such a store starts. The loader runs before the JIT compiler has warmed up. For speed, the loader
 * therefore works directly on the arrays and allocates no objects.
 *
 * Most of the cost of loading a live key comes from hashing the key and inserting it into the
 * sorted keys. That work would be wasted on most versions in the history, which are soon replaced.
 * Each version therefore starts out *pending*. The loader does the work (*activates* the version)
 * only after `pendingVersionsMax` more versions have been loaded, or when the snapshot ends. A
 * version that is replaced before then is never activated.
 */
import { type ByteRange, copyRange, emptyBytes } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import { writeU48 } from "../../base/little-endian.ts";
import { noLease } from "../../operations/command.ts";
import type { HashIndex } from "./hash-index.ts";
import { RowQueue } from "./row-queue.ts";
import {
  byteOffset,
  noRecord,
  type SlabAllocator,
  type SlabPointer,
  slabIndex,
} from "./slab-allocator.ts";
import {
  atChange,
  atKeyHash,
  authorsMax,
  columns,
  type ExternalValues,
  handleBytes,
  headerBytes,
  milestoneFor,
  readKeyLength,
  readRevision,
  readValueLength,
  tombstone,
  uint32Range,
  type VersionView,
  versionOverheadBytes,
  withLeaseTrailer,
  writeHeader,
  writeLeaseTrailer,
} from "./version-layout.ts";

/**
 * Maximum number of pending versions, which are loaded but not yet added to the live keys. `finish`
 * must process all pending versions, and a running node cannot handle messages during that call.
 * This limit keeps the call short.
 */
export const pendingVersionsMax = 16_384;

/**
 * The largest number of bytes for which copying in a loop is faster than calling into the runtime.
 */
const loopBytesMax = 512;

/** The key table's internal data structures, which the loader fills. */
type Target = {
  readonly slabs: SlabAllocator;
  readonly newest: HashIndex;
  readonly changes: RowQueue;
  readonly externalValues: ExternalValues | null;
  /** The lowest readable revision in the snapshot. `revision` is the highest. */
  readonly compactRevision: Revision;
  readonly revision: Revision;
  /** Adds this version's key to the live keys. */
  readonly activate: (record: SlabPointer, value: ByteRange) => void;
  /** Undoes `activate` when a later version replaces this one. */
  readonly deactivate: (record: SlabPointer) => void;
};

export class VersionLoader {
  /** Size of the history loaded so far (see `KeyTable.historyBytes`). */
  historyBytes = 0;
  readonly #target: Target;
  /**
   * The pending versions, oldest first. When a version is replaced, its entry is set to `noRecord`.
   */
  readonly #pending = new RowQueue(1);
  /** Revision of the most recently loaded change. */
  #lastChanged: Revision;
  /** The key of the version being loaded. `#source` is a `DataView` over the same bytes. */
  readonly #key = { bytes: emptyBytes, from: 0, to: 0 };
  #source: DataView = new DataView(emptyBytes.buffer);
  readonly #changeRow: number[] = Object.keys(columns).map(() => 0);

  constructor(target: Target) {
    this.#target = target;
    this.#lastChanged = target.compactRevision;
  }

  /** Loads one version. Returns false if it is invalid or out of order. */
  add(version: VersionView): boolean {
    const { slabs, newest, compactRevision } = this.#target;
    const { revision } = version;
    const key = this.#selectKey(version);
    const hash = newest.bucketHash(key);
    const previous = newest.find(key, hash);
    const isChange = revision > compactRevision;
    if (isChange && (revision < this.#lastChanged || revision > this.#target.revision))
      return false;
    if (version.authorNumber >>> 0 >= authorsMax) return false;
    let replacedLength = tombstone;
    let milestone = 0;
    if (previous !== noRecord) {
      const words = slabs.words[slabIndex(previous)]!;
      const at = byteOffset(previous) >> 2;
      const replacedRevision = readRevision(words, at);
      if (!isChange || replacedRevision > revision) return false;
      // Only a message's put is followed by another version in its own revision: the tombstone.
      if (replacedRevision === revision && version.valueLength !== null) return false;
      if (replacedRevision > compactRevision)
        milestone = milestoneFor(this.#target.changes, words[at + atChange]!);
      replacedLength = readValueLength(words, at);
      if (replacedLength !== tombstone) this.#retire(previous, words[at + atKeyHash]!);
    }
    if (version.valueLength === null && replacedLength === tombstone) return false;

    const record = this.#createRecord(version);
    newest.set(hash, { previous, record });
    if (!isChange) return true;
    // These sizes must match the ones that `KeyTable.putBytes` and `KeyTable.delete` compute.
    let bytes = versionOverheadBytes;
    if (replacedLength !== tombstone) bytes += version.keyLength + replacedLength;
    if (version.valueLength === null) bytes += versionOverheadBytes + version.keyLength;
    const row = this.#changeRow;
    row[columns.revisionLow] = revision | 0;
    row[columns.revisionHigh] = (revision / uint32Range) | 0;
    row[columns.written] = record;
    row[columns.replaced] = previous;
    row[columns.bytes] = bytes;
    row[columns.isDeletion] = version.valueLength === null ? 1 : 0;
    row[columns.milestone] = milestone;
    this.#target.changes.push(row);
    this.historyBytes += bytes;
    this.#lastChanged = revision;
    return true;
  }

  finish(): void {
    while (this.#pending.begin < this.#pending.end) this.#activateOldest();
  }

  #selectKey({ bytes, keyFrom, keyLength }: VersionView): ByteRange {
    const key = this.#key;
    if (key.bytes !== bytes) {
      key.bytes = bytes;
      this.#source = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    }
    key.from = keyFrom;
    key.to = keyFrom + keyLength;
    return key;
  }

  #createRecord(version: VersionView): SlabPointer {
    const { slabs, changes, externalValues } = this.#target;
    const { keyLength, valueLength } = version;
    const isExternal = externalValues !== null && (valueLength ?? 0) >= externalValues.bytesMin;
    const copiedBytes = keyLength + (isExternal ? 0 : (valueLength ?? 0));
    const valueEnd = headerBytes + copiedBytes + (isExternal ? handleBytes : 0);
    const hasLease = version.lease !== noLease;
    // Nothing is freed while a snapshot loads, so the slot is fresh and filled with zeros.
    const record = slabs.allocate(hasLease ? withLeaseTrailer(valueEnd) : valueEnd);
    const words = slabs.words[slabIndex(record)]!;
    const at = byteOffset(record) >> 2;
    writeHeader(words, at, version);
    words[at + atChange] = changes.end;
    this.#copyTo(record, copiedBytes);
    if (hasLease) writeLeaseTrailer(words, byteOffset(record) + valueEnd, version);
    if (isExternal) this.#addExternalValue(record, version, externalValues);
    else if (valueLength !== null) {
      const pending = this.#pending;
      words[at + atKeyHash] = pending.end;
      pending.push([record]);
      if (pending.end - pending.begin > pendingVersionsMax) this.#activateOldest();
    }
    return record;
  }

  /**
   * Copies the current key and the value that follows it into the record. `length` is the total
   * number of bytes to copy.
   */
  #copyTo(record: SlabPointer, length: number): void {
    const { slabs } = this.#target;
    const { bytes, from } = this.#key;
    const keyAt = byteOffset(record) + headerBytes;
    // The loop below copies whole words, so it may read and write up to 3 extra bytes. The
    // destination slot always has space for the extra bytes. However, the source may end too soon,
    // in which case `copyRange` is used instead.
    if (length > loopBytesMax || from + length + 3 > bytes.length)
      return copyRange({ bytes, from, to: from + length }, slabs.bytes[slabIndex(record)]!, keyAt);
    const words = slabs.words[slabIndex(record)]!;
    const source = this.#source;
    for (let offset = 0, word = keyAt >> 2; offset < length; offset += 4, word++)
      words[word] = source.getInt32(from + offset, true);
  }

  /**
   * Stores a version's value outside the table and immediately activates the version (adds it to
   * the live keys). Activation cannot wait, because it needs the value and the version's record
   * holds only a handle to it.
   */
  #addExternalValue(record: SlabPointer, version: VersionView, values: ExternalValues): void {
    const { bytes, to } = this.#key;
    const value = { bytes, from: to, to: to + version.valueLength! };
    const handleAt = byteOffset(record) + headerBytes + version.keyLength;
    writeU48(this.#target.slabs.bytes[slabIndex(record)]!, handleAt, values.add(value));
    this.#target.activate(record, value);
  }

  #activateOldest(): void {
    const pending = this.#pending;
    const record = pending.get(pending.begin, 0);
    pending.dropBefore(pending.begin + 1);
    if (record === noRecord) return;
    const { slabs } = this.#target;
    const words = slabs.words[slabIndex(record)]!;
    const at = byteOffset(record) >> 2;
    const from = byteOffset(record) + headerBytes + readKeyLength(words, at);
    const to = from + readValueLength(words, at);
    this.#target.activate(record, { bytes: slabs.bytes[slabIndex(record)]!, from, to });
  }

  /**
   * Removes a replaced version from the pending queue, or deactivates the version if it was already
   * activated.
   *
   * A record uses one field for two purposes. The field holds the queue position while the version
   * is pending, and the key hash after activation. `position` may therefore be a hash that only
   * looks like a valid position. To tell the two apart, this method checks whether the queue really
   * holds `record` at that position.
   */
  #retire(record: SlabPointer, position: number): void {
    const pending = this.#pending;
    if (position >= pending.begin && position < pending.end && pending.get(position, 0) === record)
      pending.set(position, 0, noRecord);
    else this.#target.deactivate(record);
  }
}
