/**
 * Reads a journal file record by record and verifies the chain of checksums. Stops at the end of the file or at the
 * first invalid record. Reading can continue later from that position, so a file that is being written can be followed.
 */
import { readU32 } from "../base/little-endian.ts";
import type { Disk } from "./disk.ts";
import {
  type BatchHeader,
  type BodyRecord,
  batchHeaderMagic,
  batchHeaderMagicAt,
  batchHeaderRecordBytes,
  computeChecksum,
  frameBytes,
  payloadBytesAt,
  readBatchHeader,
  readBodyRecord,
  readChecksum,
  readPreviousChecksum,
  readSegmentHeader,
  recordAlignment,
  recordBytes,
  recordKinds,
  type SegmentHeader,
} from "./record.ts";

/** A file with the size that it had when the source was created. */
export type ByteSource = {
  readonly size: number;
  /** Returns `length` bytes from `offset`, or fewer at the end of the file. */
  readonly read: (offset: number, length: number) => Uint8Array;
};

export const fileSource = (disk: Disk, name: string): ByteSource => ({
  size: disk.size(name),
  read: (offset, length) => disk.read(name, offset, length),
});

export type JournalRecord = SegmentHeader | BodyRecord;

/** A record with its position in the file. `length` includes frame and padding. */
export type LocatedRecord = {
  readonly kind: "record";
  readonly offset: number;
  readonly length: number;
  readonly record: JournalRecord;
};

export type BadRecordReason =
  /** The file ends inside the record. */
  | "truncated"
  /** Kind 0: bytes that were never written. */
  | "no-record"
  | "checksum"
  /** The checksum matches: a newer release wrote the record, or there is a bug. */
  | "unknown-kind"
  | "unknown-version"
  | "malformed";

type BadRecord = {
  readonly kind: "bad";
  readonly offset: number;
  readonly reason: BadRecordReason;
};

type ReadResult = LocatedRecord | BadRecord | { readonly kind: "end"; readonly offset: number };

export type ReadPosition = {
  readonly offset: number;
  readonly previousChecksum: number;
  /** Checksum of the file's header record, which may be damaged; 0 before it was read. */
  readonly headerChecksum: number;
};

export const startOfFile: ReadPosition = { offset: 0, previousChecksum: 0, headerChecksum: 0 };

const chunkBytes = 1 << 22;

export class RecordReader {
  readonly #source: ByteSource;
  #offset: number;
  #previousChecksum: number;
  #headerChecksum: number;
  /** The loaded part of the file. It begins at `windowAt`. */
  #window: Uint8Array = new Uint8Array(0);
  #windowAt = 0;

  constructor(source: ByteSource, position: ReadPosition = startOfFile) {
    this.#source = source;
    this.#offset = position.offset;
    this.#previousChecksum = position.previousChecksum;
    this.#headerChecksum = position.headerChecksum;
  }

  get position(): ReadPosition {
    const offset = this.#offset;
    const previousChecksum = this.#previousChecksum;
    const headerChecksum = this.#headerChecksum;
    return { offset, previousChecksum, headerChecksum };
  }

  /** Returns the next record. After "bad" or "end", returns the same result again. */
  next(): ReadResult {
    const offset = this.#offset;
    if (offset === this.#source.size) return { kind: "end", offset };
    if (!this.#ensureLoaded(frameBytes)) return this.#bad("truncated");
    const frameAt = offset - this.#windowAt;
    if (offset === 0) this.#headerChecksum = readChecksum(this.#window, frameAt);
    const kind = this.#window[frameAt + 7]!;
    if (kind === 0) return this.#bad("no-record");
    const payloadBytes = payloadBytesAt(this.#window, frameAt);
    const length = recordBytes(payloadBytes);
    if (!this.#ensureLoaded(length)) return this.#bad("truncated");
    return this.#readRecord(kind, payloadBytes, length);
  }

  #readRecord(kind: number, payloadBytes: number, length: number): ReadResult {
    const window = this.#window;
    const offset = this.#offset;
    const at = offset - this.#windowAt;
    const payload = at + frameBytes;
    const end = payload + payloadBytes;
    const previousChecksum =
      offset === 0 ? readPreviousChecksum(window, payload, end) : this.#previousChecksum;
    const checksum = readChecksum(window, at);
    if (
      previousChecksum === null ||
      checksum !== computeChecksum(window, at, at + length, previousChecksum)
    )
      return this.#bad("checksum");
    const record =
      offset === 0
        ? this.#readHeader(kind, payload, end)
        : readBodyRecord(window, kind, {
            payload,
            end,
            offset,
            headerChecksum: this.#headerChecksum,
          });
    if (record === "unknown-version") return this.#bad("unknown-version");
    if (record === null) return this.#bad(isKnownKind(kind) ? "malformed" : "unknown-kind");
    this.#previousChecksum = checksum;
    this.#offset += length;
    return { kind: "record", offset, length, record };
  }

  #readHeader(
    kind: number,
    payload: number,
    end: number,
  ): SegmentHeader | "unknown-version" | null {
    const header = readSegmentHeader(this.#window, payload, end);
    if (kind !== recordKinds.header || header === "not-a-header") return null;
    return header;
  }

  #bad(reason: BadRecordReason): BadRecord {
    return { kind: "bad", offset: this.#offset, reason };
  }

  /** Loads `length` bytes from the offset. Returns false if the file is shorter. */
  #ensureLoaded(length: number): boolean {
    const offset = this.#offset;
    const windowAt = this.#windowAt;
    const window = this.#window;
    if (offset + length <= windowAt + window.length) return true;
    if (offset + length > this.#source.size) return false;
    const wanted = Math.min(Math.max(length, chunkBytes), this.#source.size - offset);
    this.#window = this.#source.read(offset, wanted);
    this.#windowAt = offset;
    return this.#window.length >= length;
  }
}

/** Returns the header of a segment, or null if it is invalid. Reads nothing else. */
export function readFirstHeader(
  source: ByteSource,
): (LocatedRecord & { readonly record: SegmentHeader }) | null {
  if (source.size < frameBytes) return null;
  const length = recordBytes(payloadBytesAt(source.read(0, frameBytes), 0));
  const first = new RecordReader({ ...source, size: Math.min(source.size, length) }).next();
  if (first.kind !== "record" || first.record.kind !== "header") return null;
  return { ...first, record: first.record };
}

const isKnownKind = (kind: number): boolean =>
  kind === recordKinds.header ||
  kind === recordKinds.batchHeader ||
  kind === recordKinds.entry ||
  kind === recordKinds.state ||
  kind === recordKinds.peer ||
  kind === recordKinds.snapshot;

/** The size of an active file that was extended with zeros is a multiple of this. */
export const extensionAlignment = 4096;

/**
 * Returns where the zeros of an extended file begin, at the earliest at `from`. A file of another
 * size was not extended. Zeros at its end are lost bytes, so the result is its size.
 */
export function findStartOfZeros(source: ByteSource, from: number): number {
  if (source.size % extensionAlignment !== 0) return source.size;
  for (let end = source.size; end > from; end -= chunkBytes) {
    const at = Math.max(from, end - chunkBytes);
    const chunk = source.read(at, end - at);
    let length = chunk.length;
    while (length > 0 && chunk[length - 1] === 0) length -= 1;
    if (length > 0) return at + length;
  }
  return from;
}

// Distinguishing a torn write from damage. Both begin with an invalid record. Every write starts with a batch header that
// records how far the file was durable. If a later batch header covers the invalid byte, the byte was durable before:
// damage. Otherwise a crash interrupted the write, and no record in it was ever acknowledged.

/**
 * Returns the first later batch header that proves that the byte at `offset` was durable, or null. Leftover bytes of an
 * earlier truncation at this offset cannot give a false proof: they were truncated because they contained no such
 * batch header.
 */
export function findDurabilityHeader(
  source: ByteSource,
  bad: Omit<ReadPosition, "previousChecksum">,
): BatchHeader | null {
  for (const header of batchHeadersAfter(source, bad))
    if (header.durableOffset > bad.offset) return header;
  return null;
}

/** Returns the first valid batch header after an invalid byte, or null. Reading can continue there. */
export function findNextBatchHeader(
  source: ByteSource,
  bad: Omit<ReadPosition, "previousChecksum">,
): BatchHeader | null {
  for (const header of batchHeadersAfter(source, bad)) return header;
  return null;
}

/** Finds all valid batch headers after an offset, whether or not the records between them are valid. */
function* batchHeadersAfter(
  source: ByteSource,
  bad: Omit<ReadPosition, "previousChecksum">,
): Generator<BatchHeader> {
  const step = chunkBytes - batchHeaderRecordBytes + recordAlignment;
  for (let at = bad.offset; at + batchHeaderRecordBytes <= source.size; at += step) {
    const chunk = source.read(at, Math.min(chunkBytes, source.size - at));
    for (
      let within = 0;
      within + batchHeaderRecordBytes <= chunk.length;
      within += recordAlignment
    ) {
      if (readU32(chunk, within + batchHeaderMagicAt) !== batchHeaderMagic) continue;
      const header = readBatchHeader(chunk, within, {
        offset: at + within,
        headerChecksum: bad.headerChecksum,
      });
      if (header !== null) yield header;
    }
  }
}
