/**
 * Tracks the term, vote and log that would survive if a server lost power now. They are decoded
 * from the synced bytes on disk with the journal reader, not taken from the server's memory.
 */

import { must } from "../../../../src/base/assert.ts";
import { bytesEqual } from "../../../../src/base/bytes.ts";
import { type NodeId, noTerm, type Term } from "../../../../src/base/ids.ts";
import type { Entry, HardState } from "../../../../src/raft/types.ts";
import type { SimDisk, SimFile } from "../../../../src/simulator/disk.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  parseSnapshotName,
  snapshotName,
} from "../../../../src/storage/file-names.ts";
import {
  batchHeaderRecordBytes,
  type SegmentHeader,
  type SnapshotRecord,
} from "../../../../src/storage/record.ts";
import {
  type JournalRecord,
  type ReadPosition,
  RecordReader,
  startOfFile,
} from "../../../../src/storage/record-reader.ts";
import type { CommittedLog } from "./committed-log.ts";
import { Violation } from "./invariants.ts";
import type { LogMatchingChecker } from "./log-matching.ts";
import type { SnapshotChecker } from "./snapshots.ts";
import { TermList } from "./term-list.ts";

/** The state of the active journal segment at the time the server stopped. */
type SegmentAtStop = {
  readonly file: SimFile | undefined;
  /** The offset at which the synced data ends. `tail` holds the unsynced bytes after it. */
  readonly durableEnd: number;
  readonly tail: Uint8Array;
};

type Checkers = CommittedLog & {
  readonly snapshots: SnapshotChecker;
  readonly entries: LogMatchingChecker;
};

export class DurableState {
  hardState: HardState = { term: noTerm, votedFor: null };
  /** The last log index that the current snapshot covers, or 0 if there is no snapshot. */
  snapshotIndex = 0;
  /** The term of each log entry, and of the entry before the first one. */
  readonly #terms = new TermList(0, noTerm);
  readonly peers = new Map<NodeId, number>();
  readonly incarnation: number;
  /** The number of segments started since this object was created. */
  rotations = -1;
  readonly #disk: SimDisk;
  readonly #node: NodeId;
  readonly #safety: Checkers;
  #lastTime = 0;
  #seenDurableVersion = -1;
  #file: SimFile | null = null;
  /** The index of the last entry in each closed segment. */
  readonly #segmentEnds = new WeakMap<SimFile, number>();
  #position: ReadPosition = startOfFile;
  #hasReadHeader = false;
  #hasReadExistingFiles = false;
  #atStop: SegmentAtStop | null = null;

  /** Reads the files of a server that has just started. */
  constructor({ disk, id }: SimServer, incarnation: number, safety: Checkers) {
    this.#disk = disk;
    this.#node = id;
    this.#safety = safety;
    this.incarnation = incarnation;
    const { durableFiles } = disk;
    for (const name of closedSegmentNames(this.#node, [...durableFiles.keys()])) {
      this.#startFile(must(durableFiles.get(name), "a name that is listed has a file"));
    }
    this.rotations = -1;
    this.refresh();
    this.#hasReadExistingFiles = true;
  }

  /**
   * Returns the term of an entry, even if the snapshot has replaced it. Returns null if there is no
   * such entry.
   */
  termAt(index: number): Term | null {
    const term = this.#terms.at(index);
    if (term !== undefined) return term;
    return index <= this.snapshotIndex ? this.#safety.termAt(index) : null;
  }

  get lastIndex(): number {
    return this.#terms.lastIndex;
  }

  /**
   * Forgets the peer incarnations that are not in `readable`. After the files are damaged, a repair
   * keeps only the records that can still be read.
   */
  keepPeers(readable: ReadonlyMap<NodeId, number>): void {
    for (const id of [...this.peers.keys()]) if (!readable.has(id)) this.peers.delete(id);
  }

  /** Reads the records that have become durable since the last call. */
  refresh(): void {
    if (this.#seenDurableVersion === this.#disk.durableVersion) return;
    this.#seenDurableVersion = this.#disk.durableVersion;
    const active = this.#disk.durableFiles.get(activeSegmentName(this.#node));
    // In the middle of a segment rotation there is no active file, so there is nothing new to read.
    if (active === undefined) return;
    this.#readNewRecords();
    if (active !== this.#file) this.#startFile(active);
  }

  /**
   * Checks that the named file may be removed (I14). The in-memory log can be compacted without a
   * snapshot, but a file may be deleted only if a durable snapshot replaces it.
   */
  checkRemoval(name: string): void {
    this.refresh();
    const id = this.#node;
    if (parseSnapshotName(name) === this.snapshotIndex)
      throw new Violation("I14", `n${id} removes ${name}, which its durable journal refers to`);
    if (closedSegmentNames(id, [name]).length === 0) return;
    const file = this.#disk.durableFiles.get(name);
    const last = (file && this.#segmentEnds.get(file)) ?? this.lastIndex;
    if (last <= this.snapshotIndex) return;
    throw new Violation("I14", `n${id} removes entry ${last}, which is in no durable snapshot`);
  }

  /**
   * Records the state of the active segment when the server stops. Must be called before the disk
   * loses its unsynced data.
   */
  onStopped(): void {
    this.refresh();
    const disk = this.#disk;
    const name = activeSegmentName(this.#node);
    this.#atStop = null;
    if (!disk.list().includes(name)) return;
    const durableEnd = this.#position.offset;
    const tail = disk.read(name, durableEnd, disk.size(name));
    this.#atStop = { file: disk.durableFiles.get(name), durableEnd, tail };
  }

  /** Discards the recorded state of the active segment, which a failed start may have modified. */
  onStartFailed(): void {
    this.#atStop = null;
  }

  /**
   * Compares this state with the state `after` a restart. Durable data must not be lost, unwritten
   * data must not appear, and only an unsynced tail may be truncated.
   */
  checkRecovery(after: DurableState): void {
    this.#checkHardState(after.hardState);
    let last = Math.min(this.lastIndex, this.#safety.commitIndex);
    while (last > 0 && this.termAt(last) !== this.#safety.termAt(last)) last -= 1;
    if (after.termAt(last) !== this.termAt(last)) {
      throw new Violation("I8", `n${this.#node} lost committed entry ${last} in a restart`);
    }
    if (this.#atStop?.file === after.#file) this.#checkTail(this.#atStop);
  }

  #checkHardState(restored: HardState): void {
    const id = this.#node;
    const { term, votedFor } = this.hardState;
    if (restored.term < term) {
      throw new Violation("I9", `n${id} was in term ${term}, and starts in ${restored.term}`);
    }
    if (restored.term > term || votedFor === null || votedFor === restored.votedFor) return;
    throw new Violation("I11", `n${id} forgot its vote of term ${term} for n${votedFor}`);
  }

  /**
   * Checks that the active segment still has its synced length and contains only bytes written
   * before the stop, apart from the batch header that opening the journal appends.
   */
  #checkTail({ durableEnd, tail }: SegmentAtStop): void {
    const id = this.#node;
    const name = activeSegmentName(id);
    const end = this.#disk.size(name) - batchHeaderRecordBytes;
    if (end < durableEnd) {
      const what = `n${id} cut its log at byte ${end}`;
      throw new Violation("I22", `${what}, although ${durableEnd} bytes were synced`);
    }
    const kept = this.#disk.read(name, durableEnd, end - durableEnd);
    if (bytesEqual(kept, tail.subarray(0, kept.length))) return;
    throw new Violation("I22", `n${id} reads bytes after ${durableEnd} that it had not written`);
  }

  #startFile(file: SimFile): void {
    if (this.#file !== null) this.#segmentEnds.set(this.#file, this.lastIndex);
    this.#file = file;
    this.#position = startOfFile;
    this.rotations += 1;
    this.#readNewRecords();
  }

  #readNewRecords(): void {
    const file = this.#file;
    if (file === null || file.durableSize === this.#position.offset) return;
    const reader = new RecordReader(file.durableSource(), this.#position);
    for (;;) {
      const next = reader.next();
      if (next.kind === "end") break;
      if (next.kind === "bad") {
        const what = `${next.reason} at byte ${next.offset} of what n${this.#node} has synced`;
        throw new Violation("I22", what);
      }
      this.#applyRecord(next.record);
    }
    this.#position = reader.position;
  }

  #applyRecord(record: JournalRecord): void {
    if (record.kind === "entry") this.#applyEntry(record.entry);
    else if (record.kind === "state") this.hardState = record.hardState;
    else if (record.kind === "peer") this.peers.set(record.node, record.incarnation);
    else if (record.kind === "snapshot") this.#applySnapshot(record);
    else if (record.kind === "header") this.#applyHeader(record);
  }

  #applyHeader(header: SegmentHeader): void {
    for (const [node, incarnation] of header.peers) this.peers.set(node, incarnation);
    if (this.#hasReadHeader) return;
    this.#hasReadHeader = true;
    const { previous, hardState, snapshot } = header;
    this.hardState = hardState;
    this.#terms.restart(previous.index, previous.index === 0 ? noTerm : previous.term);
    this.snapshotIndex = snapshot?.last.index ?? 0;
  }

  #applySnapshot({ id, log }: SnapshotRecord): void {
    const { index, term } = id.last;
    // A snapshot that has since been deleted was already checked when it was new.
    if (this.#disk.durableFiles.has(snapshotName(this.#node, id)))
      this.#safety.snapshots.check(this.#disk, this.#node, id);
    else if (this.#hasReadExistingFiles) {
      throw new Violation(
        "I17",
        `n${this.#node} has recorded a snapshot of entry ${index} without a file`,
      );
    }
    this.snapshotIndex = index;
    if (log === "kept") return;
    this.#terms.restart(index, term);
    this.#lastTime = 0;
  }

  #applyEntry(entry: Entry): void {
    const terms = this.#terms;
    const replaces = entry.index <= terms.lastIndex;
    const term = terms.at(entry.index - 1);
    if (term === undefined && entry.index <= Math.max(this.snapshotIndex, terms.lastIndex + 1)) {
      // The first segment may start after entries that were replaced later.
      terms.restart(entry.index, entry.term);
      this.#lastTime = entry.time;
      return;
    }
    if (term === undefined) {
      throw new Violation(
        "I22",
        `the disk of n${this.#node} lacks the entries before entry ${entry.index}`,
      );
    }
    // We do not keep the times of earlier entries, so if this entry replaces another, only the
    // terms are compared.
    const time = replaces ? 0 : this.#lastTime;
    this.#safety.entries.checkEntry(entry, { term, time }, { node: this.#node, isDisk: true });
    this.#lastTime = entry.time;
    terms.truncate(entry.index - 1);
    terms.push(entry.term);
  }
}
