/**
 * Reads a log's records, determines the outcome of each entry, and replays the entries into a
 * store.
 *
 * This module scans the log with the same code that a node uses at startup. `inspect` and the node
 * therefore agree on where the log ends and where it is damaged. `LogStream` yields records during
 * the scan, whereas `readRecords` reads records after `scanLog` has finished. In both cases, memory
 * use is independent of the log's size.
 */

import { basename, dirname, join } from "node:path";
import { must, unreachable } from "../../../base/assert.ts";
import type { OperatorError } from "../../../base/error.ts";
import {
  indexAfter,
  type LogIndex,
  millis,
  noIndex,
  noTerm,
  type Term,
} from "../../../base/ids.ts";
import { latestLevel } from "../../../machine/feature-level.ts";
import type { Restore } from "../../../machine/state-machine.ts";
import type { Reply, StoreCommand } from "../../../operations/command.ts";
import { decodeCommand } from "../../../operations/encoding.ts";
import { entryBytes } from "../../../protocol/entry.ts";
import type { Entry, EntryId, SnapshotId } from "../../../raft/types.ts";
import {
  describeProblem,
  describeReadablePart,
  unreadableJournalError,
} from "../../../storage/errors.ts";
import { snapshotName } from "../../../storage/file-names.ts";
import { countHistorySegments, isSufficient } from "../../../storage/history-segments.ts";
import { isOnlyMember } from "../../../storage/only-member.ts";
import { frameBytes } from "../../../storage/record.ts";
import {
  type ByteSource,
  findStartOfZeros,
  type LocatedRecord,
  type ReadPosition,
  startOfFile,
} from "../../../storage/record-reader.ts";
import {
  type JournalProblem,
  readSegment,
  type ScanOptions,
  type ScanResult,
  type SegmentEnd,
  scanJournal,
  scanRecords,
} from "../../../storage/scan.ts";
import {
  type LoadedSnapshot,
  loadSnapshot,
  type SnapshotLoadFailure,
} from "../../../storage/snapshot.ts";
import { StoreDeserializer } from "../../../store/snapshot-sections.ts";
import { applyCommand, createStore, type Store, setLevel } from "../../../store/store.ts";
import { convertStore } from "../../../upgrade/convert-store.ts";
import { type DataFormat, detectFormat, formatOfCommands } from "../../../upgrade/detect-format.ts";
import { decodeFormat1Command } from "../../../upgrade/format1-commands.ts";
import {
  type Format1Snapshot,
  isFormat1Snapshot,
  loadFormat1Snapshot,
} from "../../../upgrade/format1-snapshot.ts";
import {
  applyFormat1Command,
  createFormat1Store,
  type Format1Store,
} from "../../../upgrade/format1-store.ts";
import { escapeControl } from "../../output/format-values.ts";
import { FileValues } from "./file-values.ts";
import { folderFiles, type LogFile, type LogFiles, statOrNull } from "./log-files.ts";
import type { PinnedFiles } from "./pinned-files.ts";

export type LogScan = {
  readonly log: LogFiles;
  readonly result: ScanResult;
  readonly format: DataFormat;
  /** The last valid entry. Its index is 0 if the log has no entries. */
  readonly last: EntryId;
  readonly commitIndex: number;
  /**
   * The index just before the first entry in the files, or 0 if the files start at the beginning of
   * the log.
   */
  readonly indexBefore: number;
  /** The part of the log that cannot be read, or null if the log is intact. */
  readonly unreadable: UnreadablePart | null;
  /**
   * The error that describes the damage. Null if the log is intact or merely ends with an
   * unfinished write.
   */
  readonly error: OperatorError | null;
};

/** The tail of a file, starting at its first invalid record. */
export type UnreadablePart = {
  readonly file: string;
  readonly offset: number;
  readonly bytes: number;
  readonly kind: JournalProblem["kind"];
  readonly reason: string;
  readonly description: string;
};

export const scanLog = (log: LogFiles, from: ScanOptions["from"] = "any-segment"): LogScan =>
  toLogScan(log, scanJournal(log.files, { from, keep: "nothing" }));

/** Scans only the segments that the node would read at startup (see history-segments.ts). */
export function scanAsAtStartup(log: LogFiles): LogScan {
  const { node, files, pinned } = log;
  const names = pinned.paths.map((path) => basename(path));
  const count = node === null ? 0 : countHistorySegments(node, files, names);
  const scan = scanLog({ ...log, files: files.slice(count) }, "first-segment");
  if (node === null || count === 0 || isSufficient(node, scan.result)) return scan;
  return scanLog(log, "first-segment");
}

/**
 * Yields a log's records while scanning it, so that the first records are available immediately.
 */
export class LogStream {
  readonly #log: LogFiles;
  #scan: LogScan | null = null;
  /** The ranges of entries that the node never wrote, because it received a snapshot instead. */
  readonly skipped: { readonly from: number; readonly to: number }[] = [];

  constructor(log: LogFiles) {
    this.#log = log;
  }

  get scan(): LogScan {
    return must(this.#scan, "all records were read");
  }

  *records(): Generator<LogRecord> {
    const options = { from: "any-segment", keep: "nothing", yieldsRecords: true } as const;
    const steps = scanRecords(this.#log.files, options);
    const reader = new LogReader();
    let step = steps.next();
    let lastIndex = 0;
    for (; step.done !== true; step = steps.next()) {
      const { record } = step.value.located;
      if (record.kind === "header") lastIndex = record.previous.index;
      if (record.kind === "entry") lastIndex = record.entry.index;
      if (record.kind === "snapshot" && record.log !== "kept") {
        const { index } = record.id.last;
        if (index > lastIndex) this.skipped.push({ from: lastIndex + 1, to: index });
        lastIndex = index;
      }
      yield reader.addReplaced(step.value.file, step.value.located);
    }
    this.#scan = toLogScan(this.#log, step.value);
  }
}

function toLogScan(opened: LogFiles, result: ScanResult): LogScan {
  const log = { ...opened, files: opened.files.map((file) => withoutZeros(file, result)) };
  const { state, first, problem } = result;
  const unreadable = problem === null ? null : unreadablePart(log, problem);
  const isDamaged = problem !== null && problem.kind !== "torn-write";
  return {
    log,
    result,
    format: formatOf(log),
    unreadable,
    last: { index: state?.last.index ?? noIndex, term: state?.last.term ?? noTerm },
    commitIndex: state?.commitIndex ?? 0,
    indexBefore: first?.previous.index ?? 0,
    error: isDamaged
      ? unreadableJournalError(
          pathOfFile(log, problem.file),
          problem,
          describeReadablePart(result),
          { isAlone: isOnlyMember(opened.files) },
        )
      : null,
  };
}

/**
 * Trims the active file to the end of the log. This excludes the preallocated zeros, and anything
 * that the node writes after the scan.
 */
function withoutZeros(file: LogFile, { end, problem }: ScanResult): LogFile {
  if (file.role === "closed" || end?.file !== file.name) return file;
  const { offset } = end.position;
  if (problem === null) return withSize(file, offset);
  return offset === 0 ? file : withSize(file, findStartOfZeros(file.source, offset));
}

const withSize = (file: LogFile, size: number): LogFile => ({
  ...file,
  source: { ...file.source, size },
});

/**
 * Detects a log's data format. Normally the format is determined from the node's files in the same
 * folder. If the file name does not identify a node, the format is inferred from the commands in
 * the log.
 */
function formatOf({ path, node, files }: LogFiles): DataFormat {
  const format =
    node === null
      ? formatOfCommands(files.map(({ source }) => source))
      : detectFormat(folderFiles(dirname(path)), node, "complete");
  return format ?? 2;
}

export const decodeCommandOf = (format: DataFormat, body: Uint8Array): StoreCommand | null =>
  format === 1 ? decodeFormat1Command(body) : decodeCommand(body);

/**
 * Decodes a command in either data format, for printing. This is unambiguous because no byte
 * sequence means different things in the two formats.
 */
export const decodeAnyCommand = (body: Uint8Array): StoreCommand | null =>
  decodeCommand(body) ?? decodeFormat1Command(body);

function unreadablePart(log: LogFiles, problem: JournalProblem): UnreadablePart {
  const { offset, kind } = problem;
  const size = log.files.find((file) => file.name === problem.file)?.source.size ?? offset;
  return {
    file: pathOfFile(log, problem.file),
    offset,
    bytes: size - offset,
    kind,
    reason: problem.kind === "inconsistent" ? problem.inconsistency : problem.reason,
    description: describeProblem(problem),
  };
}

const pathOfFile = (log: LogFiles, name: string): string =>
  log.files.find((file) => file.name === name)?.path ?? name;

export const unfinishedWriteText = ({ file, offset, bytes }: UnreadablePart): string =>
  `${escapeControl(file)} ends with an unfinished write: ${bytes} bytes from byte ${offset}. ` +
  "Either the node is writing right now, or it crashed and will remove these bytes when it starts.";

/** A journal record, together with its file, its offset and the entries that it replaces. */
export type LogRecord = {
  /** The entry's wall-clock time in Unix milliseconds, if known. See entry-times.ts. */
  readonly unixMs?: number | undefined;
  readonly path: string;
  readonly source: ByteSource;
  readonly located: LocatedRecord;
  /**
   * The range of log indexes that this record overwrites, or null if the record overwrites nothing.
   * `from` is the index of the record's own entry.
   */
  readonly replaces: { readonly from: LogIndex; readonly to: LogIndex } | null;
};

/** Yields all records of a scanned log, stopping at the first damage. */
export function* readRecords(
  { log, result: { problem } }: LogScan,
  reader: LogReader = new LogReader(),
): Generator<LogRecord> {
  for (const file of log.files) {
    const isDamaged = problem?.file === file.name;
    const endOffset = isDamaged ? problem.offset : file.source.size;
    if (endOffset > 0) yield* reader.read(withSize(file, endOffset), startOfFile);
    if (isDamaged) return;
  }
}

/** Reads a log's files in order and works out which entries each record replaces. */
export class LogReader {
  end: SegmentEnd = { position: startOfFile, problem: null };
  #lastIndex: LogIndex | null = null;

  *read(file: LogFile, from: ReadPosition): Generator<LogRecord> {
    const records = readSegment(file, from);
    for (;;) {
      const next = records.next();
      if (next.done === true) {
        this.end = next.value;
        return;
      }
      yield this.addReplaced(file, next.value);
    }
  }

  addReplaced({ path, source }: LogFile, located: LocatedRecord): LogRecord {
    const { record } = located;
    if (record.kind === "header") this.#lastIndex = record.previous.index;
    if (record.kind === "snapshot" && record.log === "discarded") {
      this.#lastIndex = record.id.last.index;
    }
    if (record.kind !== "entry") return { path, source, located, replaces: null };
    const { index } = record.entry;
    const last = this.#lastIndex;
    const replaces = last !== null && index <= last ? { from: index, to: last } : null;
    this.#lastIndex = index;
    return { path, source, located, replaces };
  }
}

export type EntryOutcome =
  /**
   * The entry was committed. `reply` is null if the entry has no command, or if the store's state
   * is unknown.
   */
  | { readonly kind: "committed"; readonly reply: Reply | null }
  /** Another leader replaced the entry before it was committed. */
  | { readonly kind: "replaced"; readonly by: EntryId }
  /** The log does not show whether the entry was committed. */
  | { readonly kind: "unknown" };

export type LoggedEntry = {
  readonly entry: Entry;
  readonly record: LogRecord;
  readonly outcome: EntryOutcome;
};

/**
 * Determines whether each log entry was committed or replaced. An entry is replaced when a later
 * record overwrites its index. An entry is committed when the commit index in a later batch header
 * reaches the entry. Until either happens, the entry is pending.
 */
export class EntryTracker {
  /**
   * The store's state after the last committed entry. Null if it is unknown because entries are
   * missing or cannot be decoded.
   */
  replay: Replay | null;
  #pending: Omit<LoggedEntry, "outcome">[] = [];
  #commitIndex: LogIndex = noIndex;

  constructor(replay: Replay | null = null) {
    this.replay = replay;
  }

  /** Adds the next record. Returns the entries whose outcome is now known, in log order. */
  add(record: LogRecord): readonly LoggedEntry[] {
    const journalRecord = record.located.record;
    switch (journalRecord.kind) {
      case "entry":
        return this.#addEntry(journalRecord.entry, record);
      case "batch-header":
      case "header":
        return this.#advanceCommit(journalRecord.commitIndex);
      case "snapshot": {
        const { index } = journalRecord.id.last;
        if (journalRecord.log === "kept") return this.#advanceCommit(index);
        // This snapshot replaces the log written so far, so we drop the pending entries. The
        // snapshot already includes either the pending entries or their replacements.
        this.#commitIndex = index;
        this.#pending = [];
        return [];
      }
      default:
        return [];
    }
  }

  /** Returns the entries that are not known to be committed. */
  end(): readonly LoggedEntry[] {
    return this.#pending.map((logged) => ({ ...logged, outcome: { kind: "unknown" } }));
  }

  #addEntry(entry: Entry, record: LogRecord): readonly LoggedEntry[] {
    const first = this.#pending[0]?.entry.index ?? entry.index;
    const replaced = this.#pending.splice(Math.max(0, entry.index - first));
    this.#pending.push({ entry, record });
    const outcome = { kind: "replaced", by: entry } as const;
    return replaced.map((logged) => ({ ...logged, outcome }));
  }

  #advanceCommit(commit: LogIndex): readonly LoggedEntry[] {
    if (commit <= this.#commitIndex) return [];
    this.#commitIndex = commit;
    const first = this.#pending[0]?.entry.index ?? commit + 1;
    const committed = this.#pending.splice(0, Math.max(0, commit - first + 1));
    return committed.map((logged) => {
      const reply = this.#replayEntry(logged);
      return { ...logged, outcome: { kind: "committed", reply } };
    });
  }

  #replayEntry({ entry, record }: Omit<LoggedEntry, "outcome">): Reply | null {
    const result = this.replay?.apply(entry, record);
    if (result?.kind === "gap" || result?.kind === "unreadable") this.replay = null;
    return result?.kind === "replied" ? result.reply : null;
  }
}

/** Yields the log's entries in order, skipping those that were replaced. */
export function* finalEntries(scan: LogScan): Generator<LoggedEntry> {
  const tracker = new EntryTracker();
  for (const record of readRecords(scan)) {
    for (const logged of tracker.add(record)) if (logged.outcome.kind === "committed") yield logged;
  }
  yield* tracker.end();
}

type ReplayResult =
  | { readonly kind: "replied"; readonly reply: Reply }
  /**
   * Either the entry was already applied, or it produced no reply (for example, a no-op or a
   * configuration change).
   */
  | { readonly kind: "unchanged" }
  /** Entries before this one are missing. */
  | { readonly kind: "gap" }
  /** The command cannot be decoded, so the store's state is unknown from this entry onward. */
  | { readonly kind: "unreadable" };

/**
 * A store loaded from a snapshot. `values` holds its file-backed values, and is null if the values
 * are kept in memory.
 */
type LoadedStore = Extract<LoadedSnapshot<Store>, { kind: "loaded" }> & {
  readonly values: FileValues | null;
};

export type StartSnapshot = LoadedStore | Format1Snapshot;

/**
 * The place where a replayed store keeps its values. Use "memory" if the files may be closed or
 * deleted while the store is in use.
 */
export type ValueLocation = "files" | "memory";

const valuesIn = (location: ValueLocation): FileValues | null =>
  location === "files" ? new FileValues() : null;

function createStoreWith(values: FileValues | null): Store {
  const store = createStore();
  if (values !== null) store.keys.useExternalValues(values);
  return store;
}

/** Loads a snapshot in either data format. The snapshot must match `id`, unless `id` is null. */
export function loadAnySnapshot(
  source: ByteSource,
  id: SnapshotId | null,
  location: ValueLocation = "files",
): StartSnapshot | SnapshotLoadFailure {
  if (isFormat1Snapshot(source)) return loadFormat1Snapshot(source, id);
  const values = valuesIn(location);
  const restore: Restore<Store> = (level) => {
    const store = createStoreWith(values);
    setLevel(store, level);
    return new StoreDeserializer(store);
  };
  const loaded = loadSnapshot(source, id, restore, (bytes, offset) =>
    values?.setOrigin(source, offset, bytes),
  );
  return loaded.kind === "loaded" ? { ...loaded, values } : loaded;
}

/** Applies a log's entries to a store, using the same code as a node. */
export class Replay {
  readonly #store: Store;
  readonly #values: FileValues | null;
  /** The store that is used for a format 1 log. Null if the log is in the current format. */
  readonly #format1Store: Format1Store | null;
  applied: LogIndex = noIndex;
  term: Term = noTerm;
  time = millis(0);

  /** Starts from `snapshot`, or from an empty store in the given `format` if `snapshot` is null. */
  constructor(
    snapshot: StartSnapshot | null = null,
    format: DataFormat = 2,
    location: ValueLocation = "files",
  ) {
    const loaded = snapshot !== null && "content" in snapshot ? snapshot : null;
    this.#values = loaded === null ? valuesIn(location) : loaded.values;
    this.#store = loaded?.content ?? createStoreWith(this.#values);
    if (snapshot === null) this.#format1Store = format === 1 ? createFormat1Store() : null;
    else this.#format1Store = "format1Store" in snapshot ? snapshot.format1Store : null;
    if (snapshot === null) return;
    this.applied = snapshot.header.last.index;
    this.term = snapshot.header.last.term;
    this.time = snapshot.header.time;
  }

  /** The store's current state. For a format 1 log, every access builds a new converted store. */
  get store(): Store {
    const old = this.#format1Store;
    return old === null ? this.#store : convertStore(old, { index: this.applied, time: this.time });
  }

  /**
   * Applies the next entry to the store. `record` is the journal record that contains the entry. If
   * `record` is given, the store can keep the file position of each value instead of holding the
   * value in memory.
   */
  apply(entry: Entry, record?: LogRecord): ReplayResult {
    if (entry.index <= this.applied) return { kind: "unchanged" };
    if (entry.index !== indexAfter(this.applied)) return { kind: "gap" };
    this.applied = entry.index;
    this.term = entry.term;
    this.time = entry.time;
    switch (entry.kind) {
      case "command": {
        const old = this.#format1Store;
        const command = decodeCommandOf(old === null ? 2 : 1, entry.body);
        if (command === null) return { kind: "unreadable" };
        if (record !== undefined) {
          const entryEnd = record.located.offset + frameBytes + entryBytes(entry);
          this.#values?.setOrigin(record.source, entryEnd - entry.body.length, entry.body);
        }
        const reply =
          old === null
            ? applyCommand(this.#store, entry, command)
            : applyFormat1Command(old, entry, command);
        return reply === null ? { kind: "unchanged" } : { kind: "replied", reply };
      }
      case "level":
        if (entry.body > latestLevel) return { kind: "unreadable" };
        setLevel(this.#store, entry.body);
        return { kind: "unchanged" };
      case "noop":
      case "configuration":
        return { kind: "unchanged" };
      default:
        return unreachable(entry);
    }
  }
}

/**
 * Returns a replay that is ready for the log's entries, starting from an empty store or from the
 * log's snapshot. Returns null if the snapshot is needed but unavailable.
 */
export function startReplay(scan: LogScan, location: ValueLocation = "files"): Replay | null {
  if (scan.indexBefore === 0) return new Replay(null, scan.format, location);
  const snapshot = loadMatchingSnapshot(scan, location);
  return snapshot === null ? null : new Replay(snapshot);
}

/**
 * Loads the snapshot that the log refers to. Returns null if the log refers to none, or if the file
 * is missing or damaged.
 */
export function loadMatchingSnapshot(
  scan: LogScan,
  location: ValueLocation = "files",
): StartSnapshot | null {
  const expected = expectedSnapshot(scan);
  const loaded = expected === null ? null : loadExpectedSnapshot(expected, location);
  return loaded?.kind === "loaded" ? loaded : null;
}

type ExpectedSnapshot = {
  readonly id: SnapshotId;
  readonly path: string;
  readonly pinned: PinnedFiles;
};

/**
 * Returns the ID and path of the snapshot that the log refers to, or null if the log does not need
 * one.
 */
export function expectedSnapshot({ log, result }: LogScan): ExpectedSnapshot | null {
  const id = result.state?.snapshot ?? null;
  const node = result.first?.identity.node ?? null;
  if (id === null || node === null) return null;
  return {
    id,
    path: join(dirname(log.path), snapshotName(node, id)),
    pinned: log.pinned,
  };
}

/** Returns the contents of a snapshot file, or null if the file is missing. */
const snapshotSource = ({ path, pinned }: ExpectedSnapshot): ByteSource | null =>
  pinned.has(path) || statOrNull(path) !== null ? pinned.source(path) : null;

export function loadExpectedSnapshot(
  expected: ExpectedSnapshot,
  location: ValueLocation = "files",
): StartSnapshot | SnapshotLoadFailure {
  const source = snapshotSource(expected);
  if (source === null) return { kind: "invalid", offset: 0, reason: "missing" };
  return loadAnySnapshot(source, expected.id, location);
}
