/**
 * Loads the versions of a snapshot into the memory of an empty key table.
 *
 * The snapshot of a small store that has been busy consists almost entirely of history, so this code decides how fast such a store
 * starts. It runs before the JIT compiler has seen anything else, and therefore works on the arrays directly and creates no objects.
 *
 * Most of the cost of a live key is in its hashes and its place among the sorted keys, and most versions in the history are soon
 * replaced. So a version is *pending* at first. It is *activated* only if it outlives the next `pendingVersionsMax` versions, or when
 * the snapshot ends.
 */
import { type ByteRange, copyRange, emptyBytes } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import { writeU48 } from "../../base/little-endian.ts";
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
  atAuthor,
  atChange,
  atKeyHash,
  atKeyLength,
  atRevision,
  atValueLength,
  columns,
  type ExternalValues,
  handleBytes,
  headerBytes,
  linkVersion,
  readNumber,
  tombstone,
  uint32Range,
  type VersionView,
  versionOverheadBytes,
  writeMetadata,
} from "./version-layout.ts";

/** Bounds the work of `finish`, during which a running server handles no messages. */
export const pendingVersionsMax = 16_384;

/** Up to this size, a loop copies faster than a call into the runtime. */
const loopBytesMax = 512;

/** The parts of the table. */
type Target = {
  readonly slabs: SlabAllocator;
  readonly newest: HashIndex;
  readonly changes: RowQueue;
  readonly externalValues: ExternalValues | null;
  /** The lowest and the highest revision of the snapshot. */
  readonly compactRevision: Revision;
  readonly revision: Revision;
  /** Adds the key of this version to the live keys. */
  readonly activate: (record: SlabPointer, value: ByteRange) => void;
  /** Reverts `activate`, because a later version replaces this one. */
  readonly deactivate: (record: SlabPointer) => void;
};

export class VersionLoader {
  /** See `KeyTable.historyBytes`. */
  historyBytes = 0;
  readonly #target: Target;
  /** The pending versions, oldest first; `noRecord` for one that was replaced. */
  readonly #pending = new RowQueue(1);
  /** The revision of the last change. */
  #lastChanged: Revision;
  /** The key of the current version, and a view of the bytes that contain it. */
  readonly #key = { bytes: emptyBytes, from: 0, to: 0 };
  #source: DataView = new DataView(emptyBytes.buffer);
  readonly #changeRow: number[] = Object.keys(columns).map(() => 0);

  constructor(target: Target) {
    this.#target = target;
    this.#lastChanged = target.compactRevision;
  }

  /** Returns false if the version is invalid, or out of order. */
  add(version: VersionView): boolean {
    const { slabs, newest, compactRevision } = this.#target;
    const { revision } = version;
    const key = this.#selectKey(version);
    const hash = newest.bucketHash(key);
    const previous = newest.find(key, hash);
    const isChange = revision > compactRevision;
    if (isChange && (revision < this.#lastChanged || revision > this.#target.revision))
      return false;
    let replacedLength = tombstone;
    if (previous !== noRecord) {
      const words = slabs.words[slabIndex(previous)]!;
      const at = byteOffset(previous) >> 2;
      if (!isChange || readNumber(words, at + atRevision) >= revision) return false;
      replacedLength = words[at + atValueLength]!;
      if (replacedLength !== tombstone) this.#retire(previous, words[at + atKeyHash]!);
    }
    if (version.valueLength === null && replacedLength === tombstone) return false;

    const record = this.#createRecord(version, previous);
    newest.set(hash, { previous, record });
    if (!isChange) return true;
    // The same sizes as in `KeyTable.putBytes` and `KeyTable.delete`.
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

  #createRecord(version: VersionView, previous: SlabPointer): SlabPointer {
    const { slabs, changes, externalValues } = this.#target;
    const { keyLength, valueLength } = version;
    const isExternal = externalValues !== null && (valueLength ?? 0) >= externalValues.bytesMin;
    const copiedBytes = keyLength + (isExternal ? 0 : (valueLength ?? 0));
    // Nothing is freed during a restore, so the slot is new and contains zeros.
    const record = slabs.allocate(headerBytes + copiedBytes + (isExternal ? handleBytes : 0));
    const words = slabs.words[slabIndex(record)]!;
    const at = byteOffset(record) >> 2;
    if (previous !== noRecord) linkVersion(slabs, record, previous);
    writeMetadata(words, at, version);
    words[at + atKeyLength] = keyLength;
    words[at + atValueLength] = valueLength ?? tombstone;
    words[at + atAuthor] = version.authorNumber;
    words[at + atChange] = changes.end;
    this.#copyTo(record, copiedBytes);
    if (isExternal) this.#addExternalValue(record, version, externalValues);
    else if (valueLength !== null) {
      const pending = this.#pending;
      words[at + atKeyHash] = pending.end;
      pending.push([record]);
      if (pending.end - pending.begin > pendingVersionsMax) this.#activateOldest();
    }
    return record;
  }

  /** Copies the current key and what follows it. */
  #copyTo(record: SlabPointer, length: number): void {
    const { slabs } = this.#target;
    const { bytes, from } = this.#key;
    const keyAt = byteOffset(record) + headerBytes;
    // The loop copies whole words. The slot has room for the excess, but the source can end before it.
    if (length > loopBytesMax || from + length + 3 > bytes.length)
      return copyRange({ bytes, from, to: from + length }, slabs.bytes[slabIndex(record)]!, keyAt);
    const words = slabs.words[slabIndex(record)]!;
    const source = this.#source;
    for (let offset = 0, word = keyAt >> 2; offset < length; offset += 4, word++)
      words[word] = source.getInt32(from + offset, true);
  }

  /** The record does not contain such a value, so the version is activated while the value is at hand. */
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
    const from = byteOffset(record) + headerBytes + words[at + atKeyLength]!;
    const to = from + words[at + atValueLength]!;
    this.#target.activate(record, { bytes: slabs.bytes[slabIndex(record)]!, from, to });
  }

  /** An activated record has a hash in place of its `position`. If that looks like a position, the row contains another record. */
  #retire(record: SlabPointer, position: number): void {
    const pending = this.#pending;
    if (position >= pending.begin && position < pending.end && pending.get(position, 0) === record)
      pending.set(position, 0, noRecord);
    else this.#target.deactivate(record);
  }
}
