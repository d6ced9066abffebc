/**
 * Prints the records of files or whole logs, or the history of a key, one record per line. With
 * `--follow`, the command also prints new records as the node writes them.
 */

import { type Sexp, symbolOrString, tagged } from "../../../base/sexpr.ts";
import type { CommandContext, CommandExit } from "../../command.ts";
import { escapeControl } from "../../output/format-values.ts";
import { noColors, type Output } from "../../output/output.ts";
import { formatForStdout } from "../../output/sexpr-printer.ts";
import { pollUntilSignal, signalExitCode } from "../../signals.ts";
import { BriefPrinter } from "./brief.ts";
import { EntryTimes, withTimes } from "./entry-times.ts";
import { notFollowableError } from "./errors.ts";
import { recordJson, recordSexp, type SelectedRecord } from "./format-record.ts";
import type { LogFiles } from "./log-files.ts";
import { LogFollower } from "./log-follower.ts";
import {
  EntryTracker,
  type LoggedEntry,
  LogReader,
  type LogRecord,
  LogStream,
  type Replay,
  readRecords,
  scanLog,
  startReplay,
  type UnreadablePart,
  unfinishedWriteText,
} from "./log-reader.ts";
import { reportMissingEntries } from "./missing-entries.ts";
import { hasFilter, involvesKey, isSelected, type ListOptions } from "./selection.ts";

/**
 * The style of a listing. "brief" summarizes what happened (see brief.ts), and "records" prints
 * every record in the files.
 */
export type ListView = "brief" | "records";

export type ListPlan = { readonly view: ListView; readonly options: ListOptions };

/** Prints the records of one or more logs, one log at a time. */
type LogPrinter = {
  /**
   * Starts printing a new log. `replay` holds the store's state before the first entry and is used
   * to compute each entry's reply. If `replay` is null, no replies are shown.
   */
  startLog(log: LogFiles, replay: Replay | null): void;
  add(record: LogRecord): Promise<void>;
  /** Called when a log that is being followed has not changed for a while. */
  onIdle?(): Promise<void>;
  /** Ends the current log, printing any entries whose outcome is still unknown. */
  endLog(): Promise<void>;
  printUnfinishedWrite?(part: UnreadablePart): Promise<void>;
};

function createPrinter(
  logs: readonly LogFiles[],
  { view, options }: ListPlan,
  context: CommandContext,
): LogPrinter {
  if (view === "brief") return new BriefPrinter(context, options);
  const showsFileNames = logs.flatMap(({ files }) => files).length > 1;
  return new RecordPrinter(context, { ...options, showsFileNames });
}

/** Prints each log in turn. If a log is damaged, prints its readable part and then throws. */
export async function listLogs(
  logs: readonly LogFiles[],
  plan: ListPlan,
  context: CommandContext,
): Promise<void> {
  const { options } = plan;
  const printer = createPrinter(logs, plan, context);
  for (const log of logs) {
    printer.startLog(log, options.key === null ? null : startReplay(scanLog(log)));
    const stream = new LogStream(log);
    await addRecords(printer, withTimes(stream.records(), new EntryTimes(log)));
    await printer.endLog();
    const { scan } = stream;
    await reportMissingEntries(stream, options, context.messages);
    if (scan.error !== null) throw scan.error;
    if (scan.unreadable === null) continue;
    if (!hasFilter(options)) await printer.printUnfinishedWrite?.(scan.unreadable);
    await context.messages.printLine(unfinishedWriteText(scan.unreadable));
  }
}

/**
 * The number of records to print before yielding to the event loop, so that signal handlers get a
 * chance to run.
 */
const recordsPerTurn = 500;

/**
 * Passes records to the printer until they run out or a signal arrives. Returns the number of
 * records passed.
 */
async function addRecords(
  printer: LogPrinter,
  records: Iterable<LogRecord>,
  isInterrupted: () => boolean = () => false,
): Promise<number> {
  let count = 0;
  for (const record of records) {
    await printer.add(record);
    count += 1;
    if (count % recordsPerTurn === 0) await new Promise((resolve) => setImmediate(resolve));
    if (isInterrupted()) break;
  }
  return count;
}

class RecordPrinter implements LogPrinter {
  readonly #context: CommandContext;
  readonly #output: Output;
  readonly #options: ListOptions & { readonly showsFileNames: boolean };
  /** Determines the outcome of each entry when printing the history of a key. */
  #tracker = new EntryTracker();
  #path = "";

  constructor(
    context: CommandContext,
    options: ListOptions & { readonly showsFileNames: boolean },
  ) {
    this.#context = context;
    this.#output = context.output;
    this.#options = options;
  }

  startLog(_: LogFiles, replay: Replay | null): void {
    this.#tracker = new EntryTracker(replay);
  }

  add(record: LogRecord): Promise<void> {
    if (this.#options.key === null) return this.#print({ ...record, outcome: null });
    return this.#printEntries(this.#tracker.add(record));
  }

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
    const isDimmed = isDim && format === "text";
    const text = formatForStdout(value, this.#context, isDimmed ? { colors: noColors } : {});
    return this.#output.printLine(isDimmed ? colors.dim(text) : text);
  }
}

const pollMs = 100;

/**
 * The number of polls without new records after which the log is considered idle. By then the node
 * has had time to write its commit index to the log. Any entry that still appears uncommitted is
 * therefore really waiting for a majority.
 */
const idlePolls = 10;

/** Prints a log and then its new records, until a signal arrives or stdout is closed. */
export async function followLog(
  log: LogFiles,
  plan: ListPlan,
  context: CommandContext,
): Promise<CommandExit> {
  if (log.active === null) throw notFollowableError(log.path);
  const stream = new LogStream(log);
  for (const _ of stream.records());
  const { scan } = stream;
  await reportMissingEntries(stream, plan.options, context.messages);
  const reader = new LogReader();
  const follower = new LogFollower(log.path, log.active, reader);
  const printer = createPrinter([log], plan, context);
  // The replayed store keeps its values in memory because the node may delete files while the log
  // is being followed.
  printer.startLog(log, plan.options.key === null ? null : startReplay(scan, "memory"));
  const times = new EntryTimes(log);
  let records = readRecords(scan, reader);
  let quietPolls = 0;
  try {
    const signal = await pollUntilSignal(pollMs, async (isInterrupted) => {
      const count = await addRecords(printer, withTimes(records, times), isInterrupted);
      if (scan.error !== null) throw scan.error;
      log.pinned.close();
      if (follower.gap !== null) {
        await printer.endLog();
        await context.output.flush();
        await context.messages.printLine(
          `${escapeControl(log.path)}: the log continues at entry ${follower.gap.nextIndex}; the node has already deleted the entries before it`,
        );
        printer.startLog(log, null);
      }
      quietPolls = count === 0 ? quietPolls + 1 : 0;
      if (quietPolls === idlePolls) await printer.onIdle?.();
      await context.output.flush();
      records = follower.newRecords();
    });
    await printer.endLog();
    return signalExitCode(signal);
  } finally {
    follower.close();
  }
}
