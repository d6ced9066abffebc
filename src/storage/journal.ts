/**
 * The journal writer. Collects records and writes them with one append and one sync at a time (group commit). It does
 * not access the disk: it returns effects, and the caller reports the completion of each sync.
 *
 * `position` counts the records, and `durable` counts those that are synced. After adding a record, the caller notes
 * `position`. When `durable` reaches that value, the record may be acknowledged.
 *
 * During a sync, new records are added to the next batch. Each batch begins with a batch header that records how far the file
 * was durable (record.ts). After a crash, an invalid record before that offset is damage, not a torn write.
 *
 * Batches are appended to the active file (segment). When it is full, a rotation closes it and starts a new one.
 *
 * A sync that changes the size of a file also commits the file system's own journal. So the active
 * file is extended in advance with zeros, which later batches replace. The zeros are cut off before
 * a rotation and at an orderly stop.
 */
import { assert } from "../base/assert.ts";
import { type LogIndex, logIndex, maxIndex, type NodeId } from "../base/ids.ts";
import { entryBytes, writeEntry } from "../protocol/entry.ts";
import type { Configuration, Entry, HardState, SnapshotId } from "../raft/types.ts";
import type { DiskEffect, SegmentRotation } from "./disk.ts";
import { activeSegmentName, closedSegmentName, temporarySegmentName } from "./file-names.ts";
import type { Inconsistency, JournalState } from "./journal-state.ts";
import {
  batchHeaderRecordBytes,
  encodeSegmentHeader,
  frameBytes,
  type JournalIdentity,
  peerRecordBytes,
  readChecksum,
  recordBytes,
  recordKinds,
  type SnapshotRecord,
  snapshotPayloadBytes,
  stateRecordBytes,
  writeBatchHeader,
  writeChecksums,
  writeFrame,
  writeHardStateRecord,
  writePeerRecord,
  writeSnapshotRecord,
} from "./record.ts";
import { extensionAlignment } from "./record-reader.ts";

declare const position: unique symbol;
/** Number of records added since the journal was opened, without headers. */
export type JournalPosition = number & { readonly [position]: true };

/** The position after opening. All earlier records are durable. */
const startPosition = 0 as JournalPosition;

export const journalLimits = { segmentBytesMin: 4096, segmentBytesMax: 2 ** 40 } as const;
export const segmentBytesDefault = 64 * 2 ** 20;

/** How far the active file is extended at a time, on a file system where that gains something. */
export const extensionBytesDefault = 256 * 2 ** 10;
/** A larger batch does not extend the file: writing its bytes twice costs more than it saves. */
const extendingBatchBytesMax = 16 * 2 ** 10;

/** A segment is closed when it has reached either size. */
export type SegmentLimit = { readonly entries: number; readonly bytes: number };

/** Write position in the active file. */
export type ActiveSegmentState = {
  /** Counts the files of the journal, from 1. */
  readonly segment: number;
  /** Number in the name of the last closed file (file-names.ts); 0 if no file was closed. */
  readonly lastClosedNumber: number;
  /** Index of the first entry that the active file can contain. */
  readonly firstIndex: LogIndex;
  /** Offset after the last record. */
  end: number;
  /** Checksum of the last record. The checksum of the next record continues from it. */
  previousChecksum: number;
  /** Checksum of the file's first record. A batch header has a second checksum that continues from it. */
  readonly headerChecksum: number;
};

/**
 * Durable end of a journal. The location file stores this value. It never decreases, so a shorter journal is a
 * restored backup (copy-detection.ts).
 */
export type JournalEnd = Pick<ActiveSegmentState, "segment"> & { readonly bytes: number };

/** A closed file, and the last index of the log when the file was closed. */
export type ClosedSegment = { readonly name: string; readonly lastIndex: LogIndex };

/** A sync in progress. It makes the journal durable up to `position`, which is byte `end` of the active file. */
type Sync = {
  readonly operationId: number;
  readonly position: JournalPosition;
  readonly end: number;
};

const noEffects: readonly DiskEffect[] = [];

export class Journal {
  readonly identity: JournalIdentity;
  /** If set, segments can be closed before they have `segmentBytesMax`. */
  segmentLimit: SegmentLimit | null = null;
  readonly #file: string;
  /** How often the journal has been opened. Every header stores this number. */
  readonly #openCount: number;
  readonly #segmentBytesMax: number;
  readonly #extensionBytes: number;
  /** Size to which the active file was last extended, or 0. A full disk may have refused that. */
  #extendedSize = 0;
  readonly #batch = new WriteBatch();
  /** The state (term, vote, last entry, …) that a restart would read if the current batch were on disk. */
  #recorded: JournalState;
  /** The same state without the current batch. */
  #written: JournalState;
  #activeSegment: ActiveSegmentState;
  /** Oldest first. */
  readonly #closedSegments: ClosedSegment[];
  #bytesWritten = 0;
  /** All bytes of the active file before this offset are durable. */
  #durableOffset: number;
  #durableJournalEnd: JournalEnd;
  /** Lowest log index that the current batch adds or replaces; infinite if there is no such index. */
  #lowestIndex: number = Number.POSITIVE_INFINITY;
  #recordedCount = 0;
  #durablePosition: JournalPosition = startPosition;
  #sync: Sync | null = null;
  #operationId = 0;
  #hasTrailer = true;

  constructor(parts: {
    readonly identity: JournalIdentity;
    readonly segmentBytesMax: number;
    /** Default: the active file is not extended. */
    readonly extensionBytes?: number | undefined;
    readonly state: JournalState;
    readonly activeSegment: ActiveSegmentState;
    readonly closed: readonly ClosedSegment[];
    readonly openCount: number;
  }) {
    const { segmentBytesMin, segmentBytesMax } = journalLimits;
    assert(parts.segmentBytesMax >= segmentBytesMin, "segmentBytesMax is not below its minimum");
    assert(parts.segmentBytesMax <= segmentBytesMax, "segmentBytesMax is not above its maximum");
    this.identity = parts.identity;
    this.#file = activeSegmentName(parts.identity.node);
    this.#openCount = parts.openCount;
    this.#segmentBytesMax = parts.segmentBytesMax;
    this.#extensionBytes = parts.extensionBytes ?? 0;
    this.#recorded = parts.state;
    this.#written = parts.state.copy();
    this.#activeSegment = { ...parts.activeSegment };
    this.#closedSegments = [...parts.closed];
    this.#durableOffset = parts.activeSegment.end;
    this.#durableJournalEnd = {
      segment: parts.activeSegment.segment,
      // Opening a journal appends a trailer. If that trailer is damaged, a restart truncates it as a torn write, so it
      // does not count.
      bytes: parts.activeSegment.end - batchHeaderRecordBytes,
    };
  }

  get position(): JournalPosition {
    return this.#recordedCount as JournalPosition;
  }

  /** All records before this position are durable. */
  get durable(): JournalPosition {
    return this.#durablePosition;
  }

  /** During a rotation, this stays in the closed file until the first sync of the new file has completed. */
  get end(): JournalEnd {
    return this.#durableJournalEnd;
  }

  /** Number of bytes written since the journal was opened. */
  get bytesWritten(): number {
    return this.#bytesWritten;
  }

  /** Whether the active file ends with a trailer (see `writeTrailer`). */
  get hasTrailer(): boolean {
    return this.#hasTrailer;
  }

  /** Returns a new unique id for a sync or a read. */
  nextOperationId(): number {
    this.#operationId += 1;
    return this.#operationId;
  }

  /**
   * Records an entry. It replaces the entry with the same index and all later ones. If its term is new, call
   * `recordState` first.
   */
  recordEntry(entry: Entry): void {
    assertConsistent(this.#recorded.applyEntry(entry));
    this.#batch.addEntry(entry);
    if (entry.index < this.#lowestIndex) this.#lowestIndex = entry.index;
    this.#recordedCount += 1;
  }

  recordState(state: HardState): void {
    assertConsistent(this.#recorded.applyHardState(state));
    this.#batch.addState(state);
    this.#recordedCount += 1;
  }

  /**
   * Records the incarnation of a node, and replaces an earlier record of that node. The replica calls this when it first
   * hears from a peer, and for itself once all peers have stored its incarnation (replica/identity-handshake.ts).
   */
  recordPeer(node: NodeId, incarnation: number): void {
    this.#recorded.applyPeer(node, incarnation);
    this.#batch.addPeer({ node, incarnation });
    this.#recordedCount += 1;
  }

  /**
   * Records that a restart begins with this snapshot. Its file must be durable under its final name. `log` is
   * "discarded" if the log does not contain the snapshot's last entry; the log then restarts after that entry.
   */
  recordSnapshot(
    id: SnapshotId,
    options: { readonly log: "kept" | "discarded"; readonly configuration: Configuration },
  ): void {
    const record = { kind: "snapshot", id, ...options } as const;
    assertConsistent(this.#recorded.applySnapshot(record));
    this.#batch.addSnapshot(record);
    // The discarded entries are still in the file and may conflict with the snapshot. So the header of this batch must
    // not mark any more of them as committed.
    if (options.log === "discarded") this.#lowestIndex = 1;
    this.#recordedCount += 1;
  }

  /**
   * Returns the oldest closed file if it contains no entry after `base`, otherwise null. The caller removes the files
   * one by one, so that a crash leaves no gap. The snapshot that contains their entries must be durable, and so must
   * its record in the journal.
   */
  takeObsoleteSegment(base: LogIndex): string | null {
    const [oldest] = this.#closedSegments;
    if (oldest === undefined || oldest.lastIndex > base) return null;
    this.#closedSegments.shift();
    return oldest.name;
  }

  /**
   * Returns the effects that write the current batch and start a sync. Returns no effects if the batch is empty or a
   * sync is in progress. The caller performs the effects in order before it calls flush or writeTrailer again.
   */
  flush(known: { readonly commitIndex: LogIndex }): readonly DiskEffect[] {
    if (this.#batch.isEmpty || this.#sync !== null) return noEffects;
    const effects: DiskEffect[] = [];
    const { end, firstIndex } = this.#activeSegment;
    const limit = this.segmentLimit;
    const entries = this.#written.last.index - firstIndex + 1;
    const isAtLimit = limit !== null && (end >= limit.bytes || entries >= limit.entries);
    if (isAtLimit || end >= this.#segmentBytesMax) effects.push(...this.cutZeros(), this.#rotate());
    const bytes = this.#batch.drain();
    effects.push(this.#append(bytes, known.commitIndex));
    if (this.#shouldExtend(bytes.length)) effects.push(this.#extend());
    this.#written = this.#recorded.copy();
    this.#lowestIndex = Number.POSITIVE_INFINITY;
    this.#hasTrailer = false;
    const operationId = this.nextOperationId();
    this.#sync = { operationId, position: this.position, end: this.#activeSegment.end };
    effects.push({ kind: "sync", file: this.#file, operationId });
    return effects;
  }

  /**
   * Whether the id belongs to the journal's sync in progress. Syncs of snapshot files get their ids from the journal
   * too.
   */
  isOwnSync(operationId: number): boolean {
    return this.#sync?.operationId === operationId;
  }

  /** Called when the sync has completed successfully. Returns the durable position. */
  onSynced(operationId: number): JournalPosition {
    const sync = this.#sync;
    assert(sync !== null, "a sync is in progress");
    assert(sync.operationId === operationId, "the completed sync is the one that was started");
    this.#sync = null;
    this.#durableOffset = sync.end;
    this.#durableJournalEnd = { segment: this.#activeSegment.segment, bytes: sync.end };
    this.#durablePosition = sync.position;
    return this.#durablePosition;
  }

  /**
   * Writes a trailer to an idle journal: a batch header without a batch. It proves that all records before it were
   * durable, so a later invalid byte in them is recognized as damage. No acknowledgement depends on the trailer, so it
   * is not synced.
   */
  writeTrailer(known: { readonly commitIndex: LogIndex }): readonly DiskEffect[] {
    if (this.#hasTrailer || this.#sync !== null || !this.#batch.isEmpty) return noEffects;
    this.#hasTrailer = true;
    return [this.#append(new Uint8Array(batchHeaderRecordBytes), known.commitIndex)];
  }

  /** Returns the effects that end the active file at its last record. No sync may be running. */
  cutZeros(): readonly DiskEffect[] {
    assert(this.#sync === null, "the file is not truncated during a sync");
    const { end } = this.#activeSegment;
    const hasZeros = this.#extendedSize > end;
    this.#extendedSize = 0;
    return hasZeros ? [{ kind: "truncate", file: this.#file, size: end }] : noEffects;
  }

  #shouldExtend(batchBytes: number): boolean {
    const { end } = this.#activeSegment;
    if (end < this.#extendedSize || end >= this.#segmentBytesMax) return false;
    return this.#extensionBytes > 0 && batchBytes <= extendingBatchBytesMax;
  }

  /** The zeros follow a batch that has grown the file, so one sync commits the size for both. */
  #extend(): DiskEffect {
    const { end } = this.#activeSegment;
    const wanted = Math.min(end + this.#extensionBytes, this.#segmentBytesMax);
    this.#extendedSize = Math.ceil(wanted / extensionAlignment) * extensionAlignment;
    return { kind: "extend", file: this.#file, end, size: this.#extendedSize };
  }

  /** `bytes` begins with free space for the batch header. Fills in that header and the checksums, and returns the write. */
  #append(bytes: Uint8Array, commitIndex: LogIndex): DiskEffect {
    const { end, headerChecksum, previousChecksum } = this.#activeSegment;
    const written = this.#written;
    // The header describes the records before this batch, so its commit index excludes entries that the batch adds or replaces.
    const committedInFile = Math.min(commitIndex, written.last.index, this.#lowestIndex - 1);
    const knownCommitIndex = maxIndex(written.commitIndex, logIndex(committedInFile));
    assertConsistent(written.applyCommit(knownCommitIndex));
    assertConsistent(
      this.#recorded.applyCommit(maxIndex(knownCommitIndex, this.#recorded.commitIndex)),
    );
    this.#bytesWritten += bytes.length;
    const { hardState, last, overwrittenCount } = written;
    writeBatchHeader(bytes, 0, {
      offset: end,
      durableOffset: this.#durableOffset,
      headerChecksum,
      commitIndex: knownCommitIndex,
      openCount: this.#openCount,
      hardState,
      last,
      overwrittenCount,
    });
    this.#activeSegment.end = end + bytes.length;
    this.#activeSegment.previousChecksum = writeChecksums(bytes, previousChecksum);
    return { kind: "append", file: this.#file, bytes, offset: end };
  }

  #rotate(): SegmentRotation {
    const { node } = this.identity;
    const { segment, previousChecksum, lastClosedNumber, firstIndex } = this.#activeSegment;
    const parts = this.#written.headerFields();
    const header = encodeSegmentHeader({
      ...parts,
      identity: this.identity,
      segment: segment + 1,
      previousChecksum,
      openCount: this.#openCount,
    });
    const number = Math.max(firstIndex, lastClosedNumber + 1);
    this.#closedSegments.push({
      name: closedSegmentName(node, number),
      lastIndex: parts.previous.index,
    });
    this.#activeSegment = {
      segment: segment + 1,
      lastClosedNumber: number,
      firstIndex: logIndex(parts.previous.index + 1),
      end: header.length,
      previousChecksum: readChecksum(header, 0),
      headerChecksum: readChecksum(header, 0),
    };
    this.#durableOffset = header.length;
    // `overwrittenCount` is per file, so only the current batch counts in the new file.
    this.#recorded.overwrittenCount -= this.#written.overwrittenCount;
    this.#written.overwrittenCount = 0;
    return {
      kind: "rotate",
      active: this.#file,
      closed: closedSegmentName(node, number),
      temporary: temporarySegmentName(node),
      header,
    };
  }
}

function assertConsistent(inconsistency: Inconsistency | null): void {
  if (inconsistency === null) return;
  assert(false, `a record is consistent with the records before it: ${inconsistency}`);
}

const initialBytes = 1 << 16;
/** A batch buffer that has grown beyond this size is not reused, so that one large batch does not hold memory forever. */
const keptBytesMax = 1 << 23;

/**
 * Collects the records of the next write while the previous write is synced. A batch begins with space for a batch
 * header. The checksums are computed when the batch is written: each continues from the previous one, and the batch
 * header is not known earlier.
 *
 * Two buffers are used alternately, so returned bytes stay valid while the next batch is collected, and no memory is
 * allocated per record.
 */
export class WriteBatch {
  #bytes = new Uint8Array(initialBytes);
  #spareBuffer = new Uint8Array(initialBytes);
  #used = batchHeaderRecordBytes;

  get isEmpty(): boolean {
    return this.#used === batchHeaderRecordBytes;
  }

  addEntry(entry: Entry): void {
    const payloadBytes = entryBytes(entry);
    const at = this.#reserve(recordBytes(payloadBytes));
    writeFrame(this.#bytes, at, { kind: recordKinds.entry, payloadBytes });
    writeEntry(entry, this.#bytes, at + frameBytes);
  }

  addState(state: HardState): void {
    const at = this.#reserve(stateRecordBytes);
    writeHardStateRecord(this.#bytes, at, state);
  }

  addPeer(peer: Parameters<typeof writePeerRecord>[2]): void {
    const at = this.#reserve(peerRecordBytes);
    writePeerRecord(this.#bytes, at, peer);
  }

  addSnapshot(record: SnapshotRecord): void {
    const at = this.#reserve(recordBytes(snapshotPayloadBytes(record)));
    writeSnapshotRecord(this.#bytes, at, record);
  }

  /** Returns the batch and starts a new one. The caller writes the batch header and the checksums. */
  drain(): Uint8Array {
    assert(!this.isEmpty, "the batch is not empty");
    const drained = this.#bytes.subarray(0, this.#used);
    const next = this.#spareBuffer;
    this.#spareBuffer =
      this.#bytes.length > keptBytesMax ? new Uint8Array(initialBytes) : this.#bytes;
    this.#bytes = next;
    this.#used = batchHeaderRecordBytes;
    return drained;
  }

  /** Reserves `count` bytes and returns their offset. */
  #reserve(count: number): number {
    const at = this.#used;
    this.#used = at + count;
    if (this.#used > this.#bytes.length) {
      const larger = new Uint8Array(Math.max(this.#used, this.#bytes.length * 2));
      larger.set(this.#bytes.subarray(0, at));
      this.#bytes = larger;
    }
    return at;
  }
}
