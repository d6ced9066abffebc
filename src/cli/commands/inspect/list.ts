/** Prints the records of files or logs, or the history of a key, one record per line. `--follow` also prints new records. */

import { formatSexp, type Sexp, symbolOrString, tagged } from "../../../base/sexpr.ts";
import type { OpenFile } from "../../../platform/disk.ts";
import type { Entry } from "../../../raft/types.ts";
import { unreadableJournalError } from "../../../storage/errors.ts";
import {
  type JournalRecord,
  type ReadPosition,
  startOfFile,
} from "../../../storage/record-reader.ts";
import type { Operation } from "../../../store/operations/command.ts";
import { isInRange } from "../../../store/operations/command.ts";
import { operationKinds } from "../../../store/operations/encoding.ts";
import type { CommandContext, CommandExit } from "../../command.ts";
import { escapeControl } from "../../output/format-values.ts";
import type { Output } from "../../output/output.ts";
import { pollUntilSignal, signalExitCode } from "../../signals.ts";
import { EntryTimes } from "./entry-times.ts";
import { logReplacedError, notFollowableError } from "./errors.ts";
import { operationOf, recordJson, recordSexp, type SelectedRecord } from "./format-record.ts";
import {
  closedLogFile,
  createLogFile,
  type LogFile,
  type LogFiles,
  openSegments,
  statOrNull,
} from "./log-files.ts";
import {
  decodeAnyCommand,
  EntryTracker,
  type LoggedEntry,
  LogReader,
  type LogRecord,
  type LogScan,
  readRecords,
  scanLog,
  startReplay,
  type UnreadablePart,
  unfinishedWriteText,
  type ValueLocation,
} from "./log-reader.ts";

/** A record must match all conditions that are not null. */
export type ListOptions = {
  readonly from: number | null;
  readonly to: number | null;
  readonly term: number | null;
  /** Some of `recordKinds`. */
  readonly kinds: ReadonlySet<string> | null;
  /** Print only the entries that read or write this key, each with its outcome. */
  readonly key: string | null;
};

/** Kinds of records, kinds of entries, and operations of commands. */
export const recordKinds: readonly string[] = [
  ...["header", "batch-header", "entry", "state", "peer", "snapshot"],
  ...["command", "configuration", "level", "register", "expire", "quota", "unreadable"],
  ...["client-urls", "store-id"],
  ...operationKinds,
];

/** Prints the logs, one after the other. If a log is damaged, prints its readable part, then throws. */
export async function listLogs(
  logs: readonly LogFiles[],
  options: ListOptions,
  context: CommandContext,
): Promise<void> {
  const showsFileNames = logs.flatMap(({ files }) => files).length > 1;
  const printer = new RecordPrinter(context.output, { ...options, showsFileNames });
  for (const log of logs) {
    const scan = scanLog(log);
    printer.startLog(scan);
    for (const record of readRecords(scan)) await printer.add(record);
    await printer.endLog();
    await warnOfMissingStart(scan, options, context);
    if (scan.error !== null) throw scan.error;
    if (scan.unreadable === null) continue;
    if (Object.values(options).every((condition) => condition === null))
      await printer.printUnfinishedWrite(scan.unreadable);
    await context.messages.printLine(unfinishedWriteText(scan.unreadable));
  }
}

/** Warns if the requested entries are older than the available files. */
async function warnOfMissingStart(
  { log, indexBefore }: LogScan,
  { key, from }: ListOptions,
  { messages }: CommandContext,
): Promise<void> {
  const first = from ?? (key === null ? null : 1);
  if (first === null || first > indexBefore) return;
  await messages.printLine(
    `${escapeControl(log.path)}: the log begins at entry ${indexBefore + 1}; older entries are not available`,
  );
}

/** Signal handlers run only between two turns of the event loop. */
const recordsPerTurn = 500;

class RecordPrinter {
  readonly #output: Output;
  readonly #options: ListOptions & { readonly showsFileNames: boolean };
  /** Determines the outcome of the entries of a key. */
  #tracker = new EntryTracker();
  #times: EntryTimes | null = null;
  #recordCount = 0;
  #path = "";

  constructor(output: Output, options: ListOptions & { readonly showsFileNames: boolean }) {
    this.#output = output;
    this.#options = options;
  }

  startLog(scan: LogScan, location: ValueLocation = "files"): void {
    this.#times = new EntryTimes(scan);
    if (this.#options.key !== null) this.#tracker = new EntryTracker(startReplay(scan, location));
  }

  async add(record: LogRecord): Promise<void> {
    const read = record.located.record;
    const unixMs = (read.kind === "entry" ? this.#times?.next(read.entry) : null) ?? undefined;
    if (this.#options.key === null) await this.#print({ ...record, outcome: null, unixMs });
    else await this.#printEntries(this.#tracker.add({ ...record, unixMs }));
    this.#recordCount += 1;
    if (this.#recordCount % recordsPerTurn === 0)
      await new Promise((resolve) => setImmediate(resolve));
  }

  /** Prints the entries whose outcome is still unknown. */
  async endLog(): Promise<void> {
    if (this.#options.key !== null) await this.#printEntries(this.#tracker.end());
  }

  async #printEntries(entries: readonly LoggedEntry[]): Promise<void> {
    for (const { entry, record, outcome } of entries)
      if (involvesKey(entry, this.#options.key ?? "")) await this.#print({ ...record, outcome });
  }

  async #print(selected: SelectedRecord): Promise<void> {
    const { record } = selected.located;
    if (!isSelected(this.#options, record)) return;
    if (this.#output.format === "json") {
      return this.#output.printJson(recordJson(selected));
    }
    await this.#printFileName(selected.path);
    await this.#printSexp(recordSexp(selected), record.kind !== "entry" && record.kind !== "state");
  }

  async printUnfinishedWrite({ file, offset, bytes, reason }: UnreadablePart): Promise<void> {
    if (this.#output.format === "json") {
      const noEntry = { index: null, term: null, command: null };
      const line = { file, offset, length: bytes, kind: "unfinished", ...noEntry, reason };
      return this.#output.printJson(line);
    }
    await this.#printFileName(file);
    const fields = [tagged("offset", offset), tagged("bytes", bytes)];
    await this.#printSexp(
      tagged("unfinished", ...fields, tagged("reason", symbolOrString(reason))),
    );
  }

  async #printFileName(path: string): Promise<void> {
    if (!this.#options.showsFileNames || path === this.#path) return;
    this.#path = path;
    await this.#printSexp(tagged("file", path));
  }

  #printSexp(value: Sexp, isDim = false): Promise<void> {
    const { format, colors } = this.#output;
    const line = formatSexp(value);
    return this.#output.printLine(isDim && format === "text" ? colors.dim(line) : line);
  }
}

function isSelected({ from, to, term, kinds }: ListOptions, record: JournalRecord): boolean {
  if (from !== null || to !== null) {
    if (record.kind !== "entry") return false;
    const { index } = record.entry;
    if (index < (from ?? 0) || index > (to ?? Number.POSITIVE_INFINITY)) return false;
  }
  if (term !== null && termOf(record) !== term) return false;
  return kinds === null || kindsOf(record).some((kind) => kinds.has(kind));
}

function termOf(record: JournalRecord): number | null {
  if (record.kind === "entry") return record.entry.term;
  return record.kind === "header" || record.kind === "state" ? record.hardState.term : null;
}

function kindsOf(record: JournalRecord): readonly string[] {
  if (record.kind !== "entry") return [record.kind];
  const { entry } = record;
  if (entry.kind !== "command") return [record.kind, entry.kind];
  return [record.kind, entry.kind, operationOf(decodeAnyCommand(entry.body))];
}

/** Whether the entry may read or write this key. */
function involvesKey(entry: Entry, key: string): boolean {
  const command = entry.kind === "command" ? decodeAnyCommand(entry.body) : null;
  return command?.kind === "request" && isKeyIn(command.operation, key);
}

function isKeyIn(operation: Operation, key: string): boolean {
  if (operation.kind === "txn") {
    return [...operation.success, ...operation.failure].some((step) => isKeyIn(step, key));
  }
  if (operation.kind === "delete-range") return isInRange(operation, key);
  return "key" in operation && operation.key === key;
}

const pollMs = 100;

/** Runs until a signal or until stdout is closed. */
export async function followLog(
  log: LogFiles,
  options: ListOptions,
  context: CommandContext,
): Promise<CommandExit> {
  if (log.active === null) throw notFollowableError(log.path);
  const scan = scanLog(log);
  await warnOfMissingStart(scan, options, context);
  const reader = new LogReader();
  const follower = new LogFollower(log.path, log.active, reader);
  const showsFileNames = log.files.length > 1;
  const printer = new RecordPrinter(context.output, { ...options, showsFileNames });
  // The node removes files while the log is followed.
  printer.startLog(scan, "memory");
  let records = readRecords(scan, reader);
  try {
    const signal = await pollUntilSignal(pollMs, async (isInterrupted) => {
      for (const record of records) {
        await printer.add(record);
        if (isInterrupted()) break;
      }
      if (scan.error !== null) throw scan.error;
      await context.output.flush();
      records = follower.newRecords();
    });
    await printer.endLog();
    return signalExitCode(signal);
  } finally {
    follower.close();
  }
}

/**
 * `inspect --follow`: prints new records, across segment rotations. If the node has rotated the log, the follower reads
 * the previous active file to its end, then the closed segments after it, then the new active file.
 */
class LogFollower {
  readonly #path: string;
  readonly #reader: LogReader;
  readonly #first: OpenFile;
  #active: OpenFile;

  /** `reader` must have read the log up to now when `newRecords` is called first. */
  constructor(path: string, active: OpenFile, reader: LogReader) {
    this.#path = path;
    this.#first = active;
    this.#active = active;
    this.#reader = reader;
  }

  /** Closes the active file, unless it is the first one: the caller closes that with the log. */
  close(): void {
    if (this.#active !== this.#first) this.#active.close();
  }

  *newRecords(): Generator<LogRecord> {
    // Check before reading: once the file is renamed, nothing is appended to it.
    const inode = statOrNull(this.#path)?.ino;
    yield* this.#read(createLogFile(this.#path, this.#active.source()), this.#reader.end.position);
    if (inode === this.#active.inode || statOrNull(this.#path) === null) return;
    const { active, closed } = openSegments(this.#path, "log");
    const previous = closed.findLastIndex((path) => statOrNull(path)?.ino === this.#active.inode);
    this.close();
    this.#active = active;
    if (previous < 0) throw logReplacedError(this.#path);
    let { position } = this.#reader.end;
    for (const path of closed.slice(previous)) {
      // A segment is closed after it was synced, so an incomplete record at its end is damage.
      yield* this.#read(closedLogFile(path), position);
      position = startOfFile;
    }
    yield* this.#read(createLogFile(this.#path, active.source()), startOfFile);
  }

  *#read(file: LogFile, position: ReadPosition): Generator<LogRecord> {
    if (file.source.size < position.offset) throw logReplacedError(this.#path);
    yield* this.#reader.read(file, position);
    const { problem, position: end } = this.#reader.end;
    if (problem === null || problem.kind === "torn-write") return;
    throw unreadableJournalError(file.path, problem, `the records before byte ${end.offset}`);
  }
}
