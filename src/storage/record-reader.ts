/**
 * Reads a journal file record by record, verifying the checksum chain. The reader stops at the end
 * of the file or at the first invalid record. Reading can resume from that position later, which
 * makes it possible to follow a file that is still being written.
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

/** Read access to a file. `size` is the file's size at the time the source was created. */
export type ByteSource = {
  readonly size: number;
  /** Returns `length` bytes starting at `offset`, or fewer at the end of the file. */
  readonly read: (offset: number, length: number) => Uint8Array;
};

export const fileSource = (disk: Disk, name: string): ByteSource => ({
  size: disk.size(name),
  read: (offset, length) => disk.read(name, offset, length),
});

export type JournalRecord = SegmentHeader | BodyRecord;

/** A record and its position in the file. `length` includes the frame and padding. */
export type LocatedRecord = {
  readonly kind: "record";
  readonly offset: number;
  readonly length: number;
  readonly record: JournalRecord;
};

export type BadRecordReason =
  /** The file ends in the middle of the record. */
  | "truncated"
  /** The record kind is 0, which indicates bytes that were never written. */
  | "no-record"
  | "checksum"
  /**
   * The kind is unknown even though the checksum matches. Either a newer release wrote the record,
   * or there is a bug.
   */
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
  /**
   * The checksum stored in the file's header record, even if that record is damaged. It is 0 until
   * the header has been read.
   */
  readonly headerChecksum: number;
};

export const startOfFile: ReadPosition = { offset: 0, previousChecksum: 0, headerChecksum: 0 };

const chunkBytes = 1 << 22;

export class RecordReader {
  readonly #source: ByteSource;
  #offset: number;
  #previousChecksum: number;
  #headerChecksum: number;
  /** The part of the file that is currently in memory. It starts at file offset `#windowAt`. */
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

  /**
   * Returns the next record. After a "bad" or "end" result, further calls return the same result.
   */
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

  /**
   * Makes sure that `length` bytes from the current offset are in memory. Returns false if the file
   * is too short.
   */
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

/** Reads only the header of a segment. Returns null if it is invalid. */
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

/** The size of a zero-padded active segment is always a multiple of this. */
export const extensionAlignment = 4096;

/**
 * Returns the offset at which a file's zero padding begins. The result is at least `from`.
 *
 * A padded file's size is always a multiple of `extensionAlignment`. If the file has any other
 * size, its trailing zeros indicate lost data rather than padding, and the function returns the
 * file's size.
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

// The functions below distinguish a torn write from damage. Both show up as an invalid record.
// Every write starts with a batch header that records how much of the file was durable. If a later
// batch header shows that the invalid record was once durable, the record is damaged. Otherwise a
// crash interrupted the write, and no record in that write was ever acknowledged.

/**
 * Searches the rest of the file for a batch header that proves that the byte at `bad.offset` had
 * been synced to disk. Returns the first such header, or null.
 *
 * If the file was previously truncated at this offset, stale bytes from the removed part may still
 * be present. They cannot cause a false positive, because the truncation happened only after this
 * same search found nothing in them.
 */
export function findDurabilityHeader(
  source: ByteSource,
  bad: Omit<ReadPosition, "previousChecksum">,
): BatchHeader | null {
  for (const header of batchHeadersAfter(source, bad))
    if (header.durableOffset > bad.offset) return header;
  return null;
}

/**
 * Returns the first valid batch header after the damaged position `bad`, or null if there is none.
 * The caller can resume reading at that header.
 */
export function findNextBatchHeader(
  source: ByteSource,
  bad: Omit<ReadPosition, "previousChecksum">,
): BatchHeader | null {
  for (const header of batchHeadersAfter(source, bad)) return header;
  return null;
}

/**
 * Yields every valid batch header after the position `bad`, even if there are damaged records in
 * between.
 */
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
