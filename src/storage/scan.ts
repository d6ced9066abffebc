/**
 * Reads a node's journal files in order and computes the resulting state and log. Does not change them. Opening a journal,
 * `inspect` and the repair use the same scanner, so they always report the same damage.
 *
 * A normal scan stops at the first problem. With `policy: "salvage"`, it continues after a damaged range at the next valid
 * batch header or segment header. Both contain the term, the vote and the last entry at that point, so only entries can be
 * missing. PartialLog records which ones.
 */
import { must, unreachable } from "../base/assert.ts";
import type { LogIndex } from "../base/ids.ts";
import { estimatedEntryBytes } from "../raft/log.ts";
import type { Configuration, Entry } from "../raft/types.ts";
import { type HeaderFields, type Inconsistency, JournalState } from "./journal-state.ts";
import { gapEntriesMax, PartialLog } from "./partial-log.ts";
import {
  type BatchHeader,
  batchHeaderRecordBytes,
  computeChecksum,
  frameBytes,
  type JournalIdentity,
  payloadBytesAt,
  readChecksum,
  recordBytes,
  recordKinds,
  type SegmentHeader,
  writeFrame,
} from "./record.ts";
import {
  type ByteSource,
  findNextBatchHeader,
  type LocatedRecord,
  type ReadPosition,
  RecordReader,
} from "./record-reader.ts";
import { type RecordProblem, type SegmentFile, SegmentReader } from "./segment-reader.ts";

export type { SegmentFile };

/** The first invalid record, at `offset` in `file`. All records before it are valid. */
export type JournalProblem = { readonly file: string; readonly offset: number } & ProblemDetails;

type ProblemDetails =
  | RecordProblem
  | { readonly kind: "inconsistent"; readonly inconsistency: Inconsistency }
  /** The file is intact, but it does not continue the previous one. */
  | { readonly kind: "segment-order"; readonly reason: SegmentOrderProblem };

export type SegmentOrderProblem =
  | "segment-missing"
  | "other-identity"
  | "chain-broken"
  | "header-mismatch";

/** A range that is not readable. `bytes` is 0 if its length is unknown. */
export type DamagedRange = {
  readonly file: string;
  readonly offset: number;
  readonly bytes: number;
};

export type ScanResult = {
  /** Header of the first file, or null if it is not readable. */
  readonly first: SegmentHeader | null;
  /** State after the last valid record; null if `first` is null. */
  readonly state: JournalState | null;
  /** Headers of all files that were read, in order. */
  readonly headers: readonly SegmentHeader[];
  /** Null if `first` is null or if `keep` is "nothing". Has gaps only after damage. */
  readonly log: PartialLog | null;
  /**
   * The configuration at the base of the log. Null if it is unknown: the first file begins after entries that were replaced
   * later by entries of this file. Then a snapshot contains the log up to here.
   */
  readonly baseConfiguration: Configuration | null;
  readonly segment: number;
  readonly openCount: number;
  readonly recordCount: number;
  /** All bytes of the last file before this offset were durable, according to its header and batch headers. */
  readonly durableOffset: number;
  /** Position after the last valid record. */
  readonly end: { readonly file: string; readonly position: ReadPosition } | null;
  /** The problem at which the scan stopped. */
  readonly problem: JournalProblem | null;
  readonly damages: readonly DamagedRange[];
  /** The configurations in segment headers and before damaged ranges. */
  readonly configurations: readonly Configuration[];
};

export type ScanOptions = {
  /** "first-segment": the files must begin with the first segment, or with one that a snapshot covers. */
  readonly from: "first-segment" | "any-segment";
  readonly keep: "entries" | "nothing";
  /** "salvage" requires `keep: "entries"`. Default: "strict". */
  readonly policy?: "strict" | "salvage";
  /** Keeps only about `bytesMax` of the committed entries. Older ones are dropped in order, unless `onDrop` returns false. */
  readonly limit?: { readonly bytesMax: number; readonly onDrop: (entry: Entry) => boolean };
};

export function scanJournal(files: readonly SegmentFile[], options: ScanOptions): ScanResult {
  const step = scanRecords(files, { ...options, yieldsRecords: false }).next();
  return must(step.done === true ? step.value : null, "a scan without records has one step");
}

type ScannedRecord<File> = { readonly file: File; readonly located: LocatedRecord };
type ScannerOptions = ScanOptions & { readonly yieldsRecords: boolean };

/** `scanJournal` that can yield each valid record as soon as it is read. */
export function* scanRecords<File extends SegmentFile>(
  files: readonly File[],
  options: ScannerOptions,
): Generator<ScannedRecord<File>, ScanResult> {
  const scanner = new JournalScanner(options);
  let problem: JournalProblem | null = null;
  for (const file of files) {
    // A salvage decides what to keep from bytes that have no valid checksum.
    const source = options.policy === "salvage" ? (file.confirmed ?? file.source) : file.source;
    const found = yield* scanner.readFile(source === file.source ? file : { ...file, source });
    if (found === null) continue;
    problem = { file: file.name, ...found };
    break;
  }
  const result = scanner.result(problem);
  if (problem !== null && problem.kind !== "torn-write") return result;
  return { ...result, problem: findMissingBeginning(files, result, options) ?? problem };
}

/** The first segments may be missing only if a snapshot covers them. */
function findMissingBeginning(
  files: readonly SegmentFile[],
  { first, state, baseConfiguration }: ScanResult,
  { from }: ScanOptions,
): JournalProblem | null {
  const file = files[0]?.name;
  if (from === "any-segment" || file === undefined || first === null) return null;
  if (first.segment === 1 && baseConfiguration !== null) return null;
  if ((state?.snapshot?.last.index ?? 0) >= first.previous.index) return null;
  return { file, offset: 0, kind: "segment-order", reason: "segment-missing" };
}

type SegmentProblem = { readonly offset: number } & ProblemDetails;

/** State at a batch header or segment header. */
type KnownState = Pick<HeaderFields, "hardState" | "commitIndex"> &
  Partial<HeaderFields> & {
    readonly last: HeaderFields["previous"];
    /** Only in batch headers. A segment header starts at 0. */
    readonly overwrittenCount?: number;
  };

/** Differs from every valid count. */
const unknownCount = -1;

/** About this much of the log is dropped at a time. `onDrop` may apply it, and the caller gets no record meanwhile. */
const droppedBytesMax = 256 << 10;

class JournalScanner {
  readonly #options: ScannerOptions;
  readonly #headers: SegmentHeader[] = [];
  readonly #damages: DamagedRange[] = [];
  readonly #configurations: Configuration[] = [];
  #state: JournalState | null = null;
  #log: PartialLog | null = null;
  #baseConfiguration: Configuration | null = null;
  #end: ScanResult["end"] = null;
  /** Checksum from which the next segment header must continue; null if the end of the previous file is damaged. */
  #previousChecksum: number | null = 0;
  #segment = 0;
  #openCount = 0;
  #durableOffset = 0;
  #recordCount = 0;
  /** Size of the entries in `#log`, and of those that they have replaced. */
  #logBytes = 0;

  constructor(options: ScannerOptions) {
    this.#options = options;
  }

  result(problem: JournalProblem | null): ScanResult {
    const state = this.#state;
    const log = this.#log;
    if (state !== null && log !== null) log.commitIndex = state.commitIndex;
    return {
      first: this.#headers[0] ?? null,
      headers: this.#headers,
      baseConfiguration: this.#baseConfiguration,
      segment: this.#segment,
      openCount: this.#openCount,
      recordCount: this.#recordCount,
      durableOffset: this.#durableOffset,
      end: this.#end,
      damages: this.#damages,
      configurations: this.#configurations,
      state,
      log,
      problem,
    };
  }

  *readFile<File extends SegmentFile>(
    file: File,
  ): Generator<ScannedRecord<File>, SegmentProblem | null> {
    let reader = new SegmentReader(file);
    for (;;) {
      const problem = yield* this.#readRecords(file, reader);
      const { position } = reader;
      this.#end = { file: file.name, position };
      this.#previousChecksum = position.previousChecksum;
      if (problem?.kind !== "damaged" || this.#options.policy !== "salvage") return problem;
      if (position.offset === 0) this.#onHeaderLost();
      const next = this.#state === null ? null : findHeaderAfterDamage(file, position);
      if (next === null) return this.#skipRest(file, problem);
      const inconsistent = this.#skipDamage(file, position, next);
      if (inconsistent !== null) return { offset: next.offset, ...inconsistent };
      reader = new SegmentReader(file, readerAfter(file, position, next).position);
    }
  }

  /** Returns the first problem, or null at the end of the file. */
  *#readRecords<File extends SegmentFile>(
    file: File,
    reader: SegmentReader,
  ): Generator<ScannedRecord<File>, SegmentProblem | null> {
    for (;;) {
      const next = reader.next();
      if (next.kind === "end-of-log") return null;
      if (next.kind !== "record") return { offset: reader.position.offset, ...next };
      const problem = this.#applyRecord(file, next);
      if (problem !== null) return { offset: next.offset, ...problem };
      this.#recordCount += 1;
      if (this.#options.yieldsRecords) yield { file, located: next };
    }
  }

  #applyRecord(file: SegmentFile, { record, length }: LocatedRecord): ProblemDetails | null {
    if (record.kind === "header") {
      this.#durableOffset = length;
      return this.#applyHeader(file, record);
    }
    const state = must(this.#state, "a file begins with a header");
    switch (record.kind) {
      case "entry":
        return inconsistent(state.applyEntry(record.entry)) ?? this.#appendToLog(record.entry);
      case "state":
        return inconsistent(state.applyHardState(record.hardState));
      case "peer":
        state.applyPeer(record.node, record.incarnation);
        return null;
      case "batch-header":
        this.#openCount = record.openCount;
        this.#durableOffset = record.durableOffset;
        this.#limitLog(state.commitIndex);
        return inconsistent(state.applyBatchHeader(record));
      case "snapshot": {
        const inconsistency = state.applySnapshot(record);
        if (inconsistency !== null || record.log === "kept") return inconsistent(inconsistency);
        this.#log?.resetTo(record.id.last);
        this.#logBytes = 0;
        this.#baseConfiguration = record.configuration;
        return null;
      }
      default:
        return unreachable(record);
    }
  }

  #appendToLog(entry: Entry): null {
    const log = this.#log;
    if (log === null) return null;
    if (entry.index <= log.base.index) this.#baseConfiguration = null;
    log.append(entry);
    this.#logBytes += estimatedEntryBytes(entry);
    return null;
  }

  /** The entry at `commitIndex` stays, because a server needs the term and the time of its last applied entry. */
  #limitLog(commitIndex: LogIndex): void {
    const { limit } = this.#options;
    if (
      limit === undefined ||
      this.#logBytes - limit.bytesMax <= Math.min(limit.bytesMax / 8, droppedBytesMax)
    )
      return;
    this.#log?.dropOldest((entry) => {
      if (this.#logBytes <= limit.bytesMax || entry.index >= commitIndex) return false;
      if (!limit.onDrop(entry)) return false;
      if (entry.kind === "configuration") this.#baseConfiguration = entry.body;
      this.#logBytes -= estimatedEntryBytes(entry);
      return true;
    });
  }

  #applyHeader(file: SegmentFile, header: SegmentHeader): ProblemDetails | null {
    const state = this.#state;
    const reason = state === null ? null : this.#findOrderProblem(header, state);
    this.#headers.push(header);
    this.#configurations.push(header.configuration);
    this.#segment = header.segment;
    this.#openCount = header.openCount;
    if (state === null) {
      this.#baseConfiguration = header.configuration;
      this.#state = new JournalState(header);
      if (this.#options.keep === "entries")
        this.#log = new PartialLog(header.previous, header.commitIndex);
      return null;
    }
    state.overwrittenCount = 0;
    if (reason === null) {
      if (this.#damages.length > 0) state.restoreFromHeader(header);
      return null;
    }
    const problem = { kind: "segment-order", reason } as const;
    if (this.#options.policy !== "salvage" || reason === "other-identity") return problem;
    if (reason === "header-mismatch") {
      // If all records before the header are valid, this is not damage but a bug.
      if (this.#damages.length === 0) return problem;
    } else if (this.#previousChecksum !== null) {
      this.#damages.push({ file: file.name, offset: 0, bytes: 0 });
    }
    return this.#resumeFrom({ ...header, last: header.previous });
  }

  #findOrderProblem(header: SegmentHeader, state: JournalState): SegmentOrderProblem | null {
    const first = must(this.#headers[0], "a journal with a state has a header");
    if (!identitiesEqual(header.identity, first.identity)) return "other-identity";
    if (header.segment !== this.#segment + 1) return "segment-missing";
    if (header.previousChecksum !== this.#previousChecksum) return "chain-broken";
    return isHeaderConsistent(header, state) ? null : "header-mismatch";
  }

  /** The state comes from the previous files and the next batch header. */
  #onHeaderLost(): void {
    this.#segment += 1;
    // Batch headers count replaced entries from the segment header on. Without that header it is not known whether a
    // file before it is missing, in which entries were replaced.
    if (this.#state !== null) this.#state.overwrittenCount = unknownCount;
  }

  /** The header of the next file shows the state at the end of a closed file. After the last file there is none. */
  #skipRest(file: SegmentFile, problem: SegmentProblem): SegmentProblem | null {
    if (file.role === "active") return problem;
    const { offset } = problem;
    this.#damages.push({ file: file.name, offset, bytes: file.source.size - offset });
    this.#previousChecksum = null;
    return null;
  }

  /** Skips the records from `bad` to the next batch header. */
  #skipDamage(file: SegmentFile, bad: ReadPosition, next: BatchHeader): ProblemDetails | null {
    const { offset } = bad;
    this.#damages.push({ file: file.name, offset, bytes: next.offset - offset });
    this.#openCount = next.openCount;
    const hasNoReplacement = next.overwrittenCount === this.#state?.overwrittenCount;
    const problem = this.#resumeFrom(next);
    if (problem !== null || !hasNoReplacement || offset === 0) return problem;
    this.#log?.addRecovered(readEntriesInDamagedRange(file.source, bad, next.offset));
    return null;
  }

  /** Continues with the state in a header after a damaged range. */
  #resumeFrom(known: KnownState): ProblemDetails | null {
    const state = must(this.#state, "the state before the damage is known");
    const log = must(this.#log, "a salvage keeps the entries");
    const { hardState, commitIndex, last } = known;
    if (hardState.term < state.hardState.term) return inconsistent("term-decreases");
    if (commitIndex < state.commitIndex) return inconsistent("commit-decreases");
    if (last.index < commitIndex) return inconsistent("commit-of-unknown-entry");
    if (last.index - log.last.index > gapEntriesMax) return inconsistent("gap-too-long");
    log.commitIndex = state.commitIndex;
    log.resumeAfterDamage(last, {
      termBefore: state.hardState.term,
      termAfter: hardState.term,
      mayHaveReplaced: known.overwrittenCount !== state.overwrittenCount,
    });
    const before = state.headerFields();
    this.#configurations.push(before.configuration);
    this.#state = new JournalState({ ...before, ...known, previous: last });
    this.#state.overwrittenCount = known.overwrittenCount ?? 0;
    return null;
  }
}

const inconsistent = (inconsistency: Inconsistency | null): ProblemDetails | null =>
  inconsistency === null ? null : { kind: "inconsistent", inconsistency };

const identitiesEqual = (a: JournalIdentity, b: JournalIdentity): boolean =>
  a.cluster === b.cluster && a.node === b.node && a.incarnation === b.incarnation;

/** Returns whether a header matches the state after the previous files. */
function isHeaderConsistent(header: SegmentHeader, state: JournalState): boolean {
  const { previous, hardState, commitIndex, snapshot } = state.headerFields();
  return (
    header.previous.index === previous.index &&
    header.previous.term === previous.term &&
    header.hardState.term === hardState.term &&
    header.hardState.votedFor === hardState.votedFor &&
    header.commitIndex === commitIndex &&
    header.snapshot?.checksum === snapshot?.checksum &&
    header.snapshot?.last.index === snapshot?.last.index
  );
}

/**
 * Returns the batch header at which reading continues, or null. If the damage ends in the frame of a trailer, the trailer is
 * found, but the checksum of the next batch header does not match. Then reading continues at that one, whose frame can be
 * damaged too. Otherwise the last batch, possibly with a vote, would look like a torn write.
 */
function findHeaderAfterDamage(file: SegmentFile, bad: ReadPosition): BatchHeader | null {
  let header = findNextBatchHeader(file.source, bad);
  while (header !== null && readerAfter(file, bad, header).next().kind === "bad") {
    const offset = header.offset + batchHeaderRecordBytes;
    const following = findNextBatchHeader(file.source, { ...bad, offset });
    if (following?.offset !== offset) break;
    header = following;
  }
  return header;
}

/**
 * Returns a reader that continues after a batch header, with the checksum from its frame. If that frame is damaged, the
 * checksum is recomputed from the previous record. Otherwise the intact record after it would be lost.
 */
function readerAfter(
  { source }: SegmentFile,
  bad: ReadPosition,
  batchHeader: BatchHeader,
): RecordReader {
  const { headerChecksum } = bad;
  const bytes = source.read(batchHeader.offset, batchHeaderRecordBytes);
  let previousChecksum = readChecksum(bytes, 0);
  if (batchHeader.offset === bad.offset) {
    writeFrame(bytes, 0, {
      kind: recordKinds.batchHeader,
      payloadBytes: batchHeaderRecordBytes - frameBytes,
    });
    previousChecksum = computeChecksum(bytes, 0, batchHeaderRecordBytes, bad.previousChecksum);
  }
  return new RecordReader(source, {
    offset: batchHeader.offset + batchHeaderRecordBytes,
    previousChecksum,
    headerChecksum,
  });
}

/**
 * Returns the entries that are readable between an invalid record and `end`, the next batch header. After a damaged record,
 * reading continues if its length and checksum are intact: only then the next record has a valid checksum.
 */
function readEntriesInDamagedRange(
  source: ByteSource,
  bad: ReadPosition,
  end: number,
): readonly Entry[] {
  const entries: Entry[] = [];
  let { offset } = bad;
  while (offset + frameBytes <= end) {
    const frame = source.read(offset, frameBytes);
    const next = offset + recordBytes(payloadBytesAt(frame, 0));
    if (next >= end) break;
    const previousChecksum = readChecksum(frame, 0);
    const reader = new RecordReader(source, {
      offset: next,
      previousChecksum,
      headerChecksum: bad.headerChecksum,
    });
    offset = readValidRecords(reader, end, entries);
    // The length or the checksum is damaged, so the next record cannot be found.
    if (offset === next) break;
  }
  return entries;
}

/** Returns the offset after the last valid record. */
function readValidRecords(reader: RecordReader, end: number, entries: Entry[]): number {
  while (reader.position.offset < end) {
    const next = reader.next();
    if (next.kind !== "record") break;
    if (next.record.kind === "entry") entries.push(next.record.entry);
  }
  return reader.position.offset;
}

/** End of the readable part of a file. When the file has grown, reading can continue from `position`. */
export type SegmentEnd = {
  readonly position: ReadPosition;
  readonly problem: JournalProblem | null;
};

/**
 * Returns the records of one file from `position` on. To follow a growing file, call it again with a new source and the
 * position where the last call ended. A "torn-write" problem can be a write in progress.
 */
export function* readSegment(
  file: SegmentFile,
  position?: ReadPosition,
): Generator<LocatedRecord, SegmentEnd, undefined> {
  const reader = new SegmentReader(file, position);
  let next = reader.next();
  for (; next.kind === "record"; next = reader.next()) yield next;
  const end = reader.position;
  if (next.kind === "end-of-log") return { position: end, problem: null };
  return { position: end, problem: { file: file.name, offset: end.offset, ...next } };
}
