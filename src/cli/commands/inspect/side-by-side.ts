/**
 * The brief view of several logs side by side. There is one column per log and one row per distinct
 * entry, so an index at which the logs differ has several rows. The logs are read in lockstep, one
 * index at a time.
 *
 *   (node      1   2   3)
 *   (7         t1  t1  t1  (put "k" "v"))
 *   (8         t1? -   -   (put "k" "lost"))
 *   (8         -   t2  t2  (noop))
 *   (committed 7   8   8)
 */
import { formatClusterId } from "../../../base/ids.ts";
import { type Sexp, tagged } from "../../../base/sexpr.ts";
import type { Entry } from "../../../raft/types.ts";
import type { CommandContext } from "../../command.ts";
import { type Colors, noColors } from "../../output/output.ts";
import {
  fitSexp,
  indentSexp,
  type Screen,
  type SexpLine,
  screenOf,
} from "../../output/sexpr-printer.ts";
import { formatShortenedHint, shownItemsMax, withComment } from "./brief.ts";
import { briefEntry } from "./brief-entry.ts";
import { differsBy } from "./diff.ts";
import { firstHeaderOf, type LogFiles } from "./log-files.ts";
import {
  type EntryOutcome,
  EntryTracker,
  type LoggedEntry,
  LogStream,
  unfinishedWriteText,
} from "./log-reader.ts";
import { reportMissingEntries } from "./missing-entries.ts";
import { isEntrySelected, type ListOptions } from "./selection.ts";

/**
 * Reads one log's entries index by index. An index can have several entries, because replaced
 * entries are included.
 */
class LogColumn {
  readonly stream: LogStream;
  readonly #entries: Iterator<LoggedEntry, void>;
  /** Entries that have been read but not yet returned by `take`, keyed by index. */
  readonly #ahead = new Map<number, LoggedEntry[]>();
  /**
   * The index of the next entry that was never replaced. Any replaced entries with the same index
   * come earlier in the file, so they have already been read.
   */
  #next: number = Infinity;
  /** The last index passed to `take`. */
  #taken = 0;

  constructor(log: LogFiles) {
    this.stream = new LogStream(log);
    this.#entries = this.#read();
    this.#advance();
  }

  /** The next index for which this log has entries, or Infinity at the end of the log. */
  get nextIndex(): number {
    if (this.#next !== Infinity) return this.#next;
    return this.#ahead.has(this.#taken + 1) ? this.#taken + 1 : Infinity;
  }

  /**
   * Returns whether `index` is covered by a snapshot. The result is only meaningful if this log has
   * no entry at `index`.
   */
  isCompacted(index: number): boolean {
    if (this.#next !== Infinity) return index < this.#next;
    return index <= this.stream.scan.last.index;
  }

  take(index: number): readonly LoggedEntry[] {
    const entries = this.#ahead.get(index) ?? [];
    this.#ahead.delete(index);
    this.#taken = index;
    if (index === this.#next) this.#advance();
    return entries;
  }

  #advance(): void {
    this.#next = Infinity;
    while (this.#next === Infinity) {
      const { done, value } = this.#entries.next();
      if (done === true) return;
      const { index } = value.entry;
      this.#ahead.set(index, [...(this.#ahead.get(index) ?? []), value]);
      if (value.outcome.kind !== "replaced") this.#next = index;
    }
  }

  *#read(): Generator<LoggedEntry, void> {
    const tracker = new EntryTracker();
    for (const record of this.stream.records()) yield* tracker.add(record);
    yield* tracker.end();
  }
}

type CellKind = EntryOutcome["kind"] | "absent" | "compacted";

/**
 * The display style for each kind of table cell. If the log contains the entry, the cell shows the
 * entry's term followed by `mark`, as in `t1?`. Otherwise the cell shows only `mark`.
 */
const cellKinds: Readonly<Record<CellKind, { mark: string; color: keyof Colors; legend: string }>> =
  {
    committed: { mark: "", color: "green", legend: "t1 committed, of term 1" },
    unknown: { mark: "?", color: "magenta", legend: "t1? uncommitted" },
    replaced: { mark: "x", color: "red", legend: "t1x replaced" },
    absent: { mark: "-", color: "dim", legend: "- not in this log" },
    compacted: { mark: "~", color: "dim", legend: "~ in a snapshot" },
  };

type Row = {
  readonly entry: Entry;
  readonly cells: readonly CellKind[];
  readonly isConflict: boolean;
};

function* rowsOf(columns: readonly LogColumn[]): Generator<Row> {
  for (;;) {
    const index = Math.min(...columns.map((column) => column.nextIndex));
    if (index === Infinity) return;
    const gaps = columns.map((column) => (column.isCompacted(index) ? "compacted" : "absent"));
    const logged = columns.map((column) => column.take(index));
    const all = logged.flat();
    const isSame = (a: Entry, b: Entry): boolean => a === b || differsBy(a, b) === null;
    const distinct = all.filter((a) => a === all.find((b) => isSame(a.entry, b.entry)));
    const committed = all.filter(({ outcome }) => outcome.kind === "committed");
    for (const { entry } of distinct.toSorted((a, b) => a.entry.term - b.entry.term)) {
      const cells = logged.map((entries, at): CellKind => {
        if (entries.length === 0) return gaps[at]!;
        return entries.findLast((one) => isSame(one.entry, entry))?.outcome.kind ?? "absent";
      });
      const rivals = distinct.length === 1 ? [] : cells.includes("committed") ? committed : [];
      const isConflict =
        rivals.some((other) => !isSame(other.entry, entry)) ||
        distinct.some((other) => other.entry !== entry && other.entry.term === entry.term);
      yield { entry, cells, isConflict };
    }
  }
}

const labelColumns = "committed".length;
const cellColumnsMin = 3;

/** Prints the readable part of each log, then throws if one of them is damaged. */
export async function printSideBySide(
  logs: readonly LogFiles[],
  options: ListOptions,
  context: CommandContext,
): Promise<void> {
  const { output, messages } = context;
  const screen = screenOf(context);
  const { colors } = screen;
  const identities = logs.map((log) => firstHeaderOf(log)?.identity);
  const clusters = new Set(identities.flatMap((one) => (one ? formatClusterId(one.cluster) : [])));
  const title = tagged("logs", tagged("cluster", ...clusters), ...logs.map(({ path }) => path));
  await output.printLine(indentSexp(title, screen).text);
  if (clusters.size > 1) await output.printLine(colors.red("; the clusters differ"));
  const nodes = identities.map((identity) => `${identity?.node ?? "?"}`);
  const table = new Table(screen, nodes);
  const columns = logs.map((log) => new LogColumn(log));
  for (const row of rowsOf(columns)) {
    if (isEntrySelected(options, row.entry)) await output.printLine(table.formatRow(row));
  }
  const scans = columns.map(({ stream }) => stream.scan);
  const states = scans.map(({ result }) => result.state?.hardState);
  await output.printLine(
    table.formatEnd({
      committed: scans.map(({ commitIndex }) => `${commitIndex}`),
      term: states.map((state) => `${state?.term ?? "?"}`),
      "voted-for": states.map((state) => `${state?.votedFor ?? "-"}`),
    }),
  );
  for (const { stream } of columns) await reportMissingEntries(stream, options, messages);
  for (const { unreadable, error } of scans)
    if (unreadable !== null && error === null)
      await messages.printLine(unfinishedWriteText(unreadable));
  const damaged = scans.find(({ error }) => error !== null);
  if (damaged !== undefined) throw damaged.error;
}

/**
 * Formats the side-by-side table. The column widths are not known in advance because the logs are
 * streamed. Whenever the columns have to be widened, the heading is printed again.
 */
class Table {
  readonly #screen: Screen;
  readonly #nodes: readonly string[];
  readonly #usedKinds = new Set<string>();
  /** The current width of a cell, or 0 if no heading has been printed yet. */
  #cellColumns = 0;
  /** The index of the last entry that was abbreviated, or null if all were printed in full. */
  #shortened: number | null = null;

  constructor(screen: Screen, nodes: readonly string[]) {
    this.#screen = screen;
    this.#nodes = nodes;
  }

  formatRow({ entry, cells, isConflict }: Row): string {
    const { colors, columns } = this.#screen;
    const heading = this.#widen(`t${entry.term}?`.length);
    const painted = cells.map((kind) => {
      const { mark, color } = cellKinds[kind];
      const term = kind === "absent" || kind === "compacted" ? "" : `t${entry.term}`;
      this.#usedKinds.add(kind);
      return colors[color]((term + mark).padEnd(this.#cellColumns));
    });
    const start = `${colors.dim("(")}${`${entry.index}`.padEnd(labelColumns)} ${painted.join(" ")} `;
    const end = (isConflict ? ` ${colors.red("conflict")}` : "") + colors.dim(")");
    const { command, purpose, isRoutine } = briefEntry(entry);
    const room =
      columns - Bun.stringWidth(start + end) - (purpose === null ? 0 : purpose.length + 3);
    const line = fitInLine(command, { columns: room, colors: isRoutine ? noColors : colors });
    if (line.isShortened) this.#shortened = entry.index;
    const text = start + (isRoutine ? colors.dim(line.text) : line.text) + end;
    return heading + withComment(text, purpose, this.#screen);
  }

  formatEnd(rows: Readonly<Record<string, readonly string[]>>): string {
    const screen = this.#screen;
    const widest = Math.max(
      ...Object.values(rows).flatMap((cells) => cells.map((cell) => cell.length)),
    );
    const heading = this.#widen(widest);
    const lines = Object.entries(rows).map(([label, cells]) => this.#formatCells(label, cells));
    const legend = Object.entries(cellKinds).filter(([kind]) => this.#usedKinds.has(kind));
    let comment = ";";
    for (const text of legend.map(([, cell]) => cell.legend)) {
      if (comment.length + text.length + 3 > screen.columns) {
        lines.push(screen.colors.dim(comment));
        comment = ";";
      }
      comment += comment === ";" ? ` ${text}` : `   ${text}`;
    }
    if (legend.length > 0) lines.push(screen.colors.dim(comment));
    if (this.#shortened !== null) lines.push(formatShortenedHint(this.#shortened, screen));
    return heading + lines.join("\n");
  }

  /**
   * Widens the cells to at least `cellColumns`. Returns a new heading line including its newline,
   * or "" if the cells were already wide enough.
   */
  #widen(cellColumns: number): string {
    if (cellColumns <= this.#cellColumns) return "";
    this.#cellColumns = Math.max(
      cellColumns,
      cellColumnsMin,
      ...this.#nodes.map((id) => id.length),
    );
    return `${this.#formatCells("node", this.#nodes)}\n`;
  }

  #formatCells(label: string, cells: readonly string[]): string {
    const padded = cells.map((cell) => cell.padEnd(this.#cellColumns)).join(" ");
    return this.#screen.colors.bold(`(${label.padEnd(labelColumns)} ${padded.trimEnd()})`);
  }
}

/** Formats a command on one line, omitting more and more items until it fits. */
function fitInLine(command: Sexp, screen: Screen): SexpLine {
  for (const itemsMax of [shownItemsMax, 2, 1]) {
    const line = fitSexp(command, screen, itemsMax);
    if (line.width <= screen.columns) return line;
  }
  return fitSexp(command, screen, 0);
}
