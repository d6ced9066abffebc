/**
 * The brief view of a single log. It shows terms, votes and entries in file order, along with each
 * entry's outcome. An entry is not printed until the log shows whether it was committed or
 * replaced, or until the log ends.
 *
 *   (log "data/node1.log" (node 1) (cluster "87bbe194d24e") (voters 1 2 3))
 *   (term 1 (voted-for 2))
 *     (7 t1 09:20:01.630 (put "k" "v"))
 *     (8 t1 09:20:04.002 (put "k" "w") uncommitted)
 *   (committed 7)
 */
import { formatClusterId } from "../../../base/ids.ts";
import { headSymbol, type Sexp, symbol, tagged } from "../../../base/sexpr.ts";
import { replyToSexp } from "../../../operations/sexpr.ts";
import type { Entry, HardState } from "../../../raft/types.ts";
import { describeConfiguration } from "../../../replica/raft-status.ts";
import type { SegmentHeader } from "../../../storage/record.ts";
import type { CommandContext } from "../../command.ts";
import { type Colors, noColors, type Output } from "../../output/output.ts";
import {
  atomColumnsMin,
  fitSexp,
  formatTimeOfDay,
  indentSexp,
  type Screen,
  screenOf,
} from "../../output/sexpr-printer.ts";
import { briefEntry, Explainer } from "./brief-entry.ts";
import type { LogFiles } from "./log-files.ts";
import { type EntryOutcome, EntryTracker, type LogRecord, type Replay } from "./log-reader.ts";
import { isEntrySelected, isSelected, type ListOptions } from "./selection.ts";

type HeldEntry = {
  readonly kind: "entry";
  readonly entry: Entry;
  readonly unixMs: number | undefined;
  /** The entry's outcome, or null if it is not known yet. */
  outcome: EntryOutcome | null;
  /**
   * Whether the entry has already been printed as uncommitted. Such an entry is printed again once
   * its outcome is known.
   */
  isAnnounced: boolean;
};

type HeldLine =
  | HeldEntry
  | { readonly kind: "term"; readonly state: HardState }
  | { readonly kind: "note"; readonly value: Sexp; readonly comment: string | null };

/** The maximum number of items shown for a list, such as the steps of a transaction. */
export const shownItemsMax = 8;

const timeColumns = "09:20:01.630".length;
const commandIndent = 4;

/** Appends a comment to the last line of `text`, if it fits on the screen. */
export function withComment(text: string, comment: string | null, screen: Screen): string {
  if (comment === null) return text;
  const commented = `${text} ${screen.colors.dim(`; ${comment}`)}`;
  return Bun.stringWidth(commented.split("\n").at(-1)!) <= screen.columns ? commented : text;
}

export const formatShortenedHint = (index: number, { colors }: Screen): string =>
  colors.dim(
    `; … marks truncated text. To see a whole entry: --records --from ${index} --to ${index}`,
  );

export class BriefPrinter {
  readonly #output: Output;
  readonly #screen: Screen;
  readonly #options: ListOptions;
  readonly #explainer = new Explainer();
  #path = "";
  #tracker = new EntryTracker();
  /** The lines waiting to be printed, in file order. */
  #held: HeldLine[] = [];
  readonly #undecided = new Map<Entry, HeldEntry>();
  #hasHeader = false;
  #commitIndex = 0;
  #date = "";
  /** The index of the last entry that was abbreviated, or null if all were printed in full. */
  #shortened: number | null = null;

  constructor(context: CommandContext, options: ListOptions) {
    this.#output = context.output;
    this.#screen = screenOf(context);
    this.#options = options;
  }

  startLog(log: LogFiles, replay: Replay | null): void {
    this.#path = log.path;
    this.#tracker = new EntryTracker(replay);
  }

  async add(logRecord: LogRecord): Promise<void> {
    this.#hold(logRecord);
    for (const { entry, outcome } of this.#tracker.add(logRecord)) {
      const held = this.#undecided.get(entry);
      if (held !== undefined) held.outcome = outcome;
      this.#undecided.delete(entry);
    }
    // Print the pending lines up to the first entry whose outcome is still unknown. Also hold back
    // the last line if it announces a term. That line includes the node's vote, which may only
    // arrive in the next record.
    const count = this.#held.findIndex((line, at) =>
      line.kind === "entry"
        ? line.outcome === null
        : line.kind === "term" && at === this.#held.length - 1,
    );
    for (const line of this.#held.splice(0, count < 0 ? Infinity : count)) await this.#print(line);
  }

  async onIdle(): Promise<void> {
    for (const line of this.#held) await this.#print(line);
    for (const held of this.#undecided.values()) held.isAnnounced = true;
    this.#held = [...this.#undecided.values()];
  }

  async endLog(): Promise<void> {
    await this.onIdle();
    if (!this.#hasHeader) return;
    await this.#output.printLine(
      indentSexp(tagged("committed", this.#commitIndex), this.#screen).text,
    );
    if (this.#shortened !== null)
      await this.#output.printLine(formatShortenedHint(this.#shortened, this.#screen));
  }

  #hold({ located: { record }, unixMs }: LogRecord): void {
    if ("commitIndex" in record)
      this.#commitIndex = Math.max(this.#commitIndex, record.commitIndex);
    if (record.kind === "header" && !this.#hasHeader) this.#holdHeader(record);
    if (record.kind === "entry" && isEntrySelected(this.#options, record.entry)) {
      const { entry } = record;
      const held: HeldEntry = { kind: "entry", entry, unixMs, outcome: null, isAnnounced: false };
      this.#held.push(held);
      this.#undecided.set(entry, held);
    }
    const isShown = this.#options.key === null && isSelected(this.#options, record);
    if (record.kind === "state" && isShown) this.#holdTerm(record.hardState);
    if (record.kind !== "snapshot") return;
    const { index, term } = record.id.last;
    const isOwn = record.log === "kept";
    this.#commitIndex = Math.max(this.#commitIndex, index);
    const value = tagged("snapshot", index, symbol(`t${term}`));
    const comment = isOwn
      ? "saves the state up to this entry"
      : "from the leader, replaces the log";
    if (isShown) this.#held.push({ kind: "note", value, comment });
    if (isOwn) return;
    for (const held of this.#undecided.values()) held.outcome = { kind: "unknown" };
    this.#undecided.clear();
  }

  #holdHeader(header: SegmentHeader): void {
    const { identity, configuration, previous, hardState } = header;
    this.#hasHeader = true;
    const value = tagged(
      "log",
      this.#path,
      tagged("node", identity.node),
      tagged("cluster", formatClusterId(identity.cluster)),
      ...describeConfiguration(configuration).filter(
        (group) => headSymbol(group) !== "member-info",
      ),
    );
    this.#held.push({ kind: "note", value, comment: null });
    if (this.#options.key !== null || !isSelected(this.#options, header)) return;
    if (previous.index > 0) {
      const before = tagged("begins-after", previous.index, symbol(`t${previous.term}`));
      this.#held.push({ kind: "note", value: before, comment: "--from 1 also reads older files" });
    }
    if (hardState.term > 0) this.#holdTerm(hardState);
  }

  #holdTerm(state: HardState): void {
    const last = this.#held.at(-1);
    if (last?.kind === "term" && last.state.term === state.term) this.#held.pop();
    this.#held.push({ kind: "term", state });
  }

  async #print(line: HeldLine): Promise<void> {
    const screen = this.#screen;
    if (line.kind === "note")
      return this.#output.printLine(
        withComment(indentSexp(line.value, screen).text, line.comment, screen),
      );
    if (line.kind === "term") {
      const { term, votedFor } = line.state;
      const text = `(term ${term} (voted-for ${votedFor ?? "none"}))`;
      return this.#output.printLine(screen.colors.bold(text));
    }
    if (line.isAnnounced && line.outcome === null) return;
    const date = line.unixMs === undefined ? this.#date : formatDate(line.unixMs);
    if (date !== this.#date) await this.#output.printLine(screen.colors.dim(`  ; ${date}, UTC`));
    this.#date = date;
    await this.#output.printLine(this.#formatEntry(line));
  }

  #formatEntry(held: HeldEntry): string {
    const { entry } = held;
    const brief = briefEntry(entry);
    const outcome = held.outcome ?? { kind: "unknown" };
    const { columns } = this.#screen;
    // If the whole line is printed in one color (`tint`), its parts are not colored individually.
    const tint = tintOf(outcome, brief.isRoutine);
    const screen = tint === null ? this.#screen : { columns, colors: noColors };
    const { colors } = screen;
    const time = formatEntryTime(held, brief.isRoutine).padStart(timeColumns);
    const start = `  ${colors.dim("(")}${colors.bold(`${entry.index}`)} t${entry.term} ${colors.dim(time)}`;
    const author = brief.author === null ? [] : [tagged("by", brief.author)];
    const remarks = [...author, ...describeOutcome(outcome, held.isAnnounced)].map(
      (remark) => ` ${fitSexp(remark, { colors, columns: columns / 3 }, shownItemsMax).text}`,
    );
    const end = remarks.join("") + colors.dim(")");
    const comment = this.#explainer.explain(brief);
    const { text, isShortened } = layOutEntry({ start, end, comment, ...brief }, screen);
    if (isShortened) this.#shortened = entry.index;
    return tint === null ? text : this.#screen.colors[tint](text);
  }
}

type EntryParts = {
  readonly start: string;
  readonly command: Sexp;
  readonly end: string;
  readonly comment: string | null;
  readonly purpose: string | null;
  readonly isRoutine: boolean;
};

/**
 * Lays out an entry on one line if possible, abbreviating the entry's command as needed. If the
 * entry still does not fit, the command is indented on the following lines.
 *
 * A transaction, lock action or queue action is spread over several lines rather than abbreviated
 * to fit on a single line. Routine housekeeping entries can always be abbreviated.
 */
function layOutEntry(
  { start, command, end, comment, purpose, isRoutine }: EntryParts,
  screen: Screen,
): { readonly text: string; readonly isShortened: boolean } {
  const trailing = Bun.stringWidth(end);
  const needed = purpose === null ? 0 : Bun.stringWidth(` ; ${purpose}`);
  const room = screen.columns - Bun.stringWidth(start) - 1 - trailing - needed;
  const isTransaction = ["if", "do", "txn"].includes(headSymbol(command) ?? "");
  const itemsMax = isRoutine && isTransaction ? 0 : shownItemsMax;
  const line = fitSexp(command, { ...screen, columns: room }, itemsMax);
  const mayShorten = isRoutine || (!isTransaction && purpose === null);
  if (line.width <= room && (mayShorten || !line.isShortened))
    return { ...line, text: withComment(`${start} ${line.text}${end}`, comment, screen) };
  const atomColumnsMax = Math.max(atomColumnsMin, Math.floor(screen.columns / 2) - 4);
  const limits = { atomColumnsMax, itemsMax };
  const block = indentSexp(command, screen, { limits, column: commandIndent, trailing });
  const first = withComment(start.trimEnd(), comment, screen);
  return { ...block, text: `${first}\n${" ".repeat(commandIndent)}${block.text}${end}` };
}

function tintOf({ kind }: EntryOutcome, isRoutine: boolean): keyof Colors | null {
  if (kind === "committed") return isRoutine ? "dim" : null;
  return kind === "replaced" ? "red" : "magenta";
}

function describeOutcome(outcome: EntryOutcome, isAnnounced: boolean): readonly Sexp[] {
  if (outcome.kind === "unknown") return [symbol("uncommitted")];
  if (outcome.kind === "replaced") return [symbol("replaced")];
  if (outcome.reply !== null) return [replyToSexp(outcome.reply)];
  return isAnnounced ? [symbol("committed")] : [];
}

const formatDate = (unixMs: number): string => new Date(unixMs).toISOString().split("T")[0]!;

/**
 * Formats an entry's wall-clock time. If the wall-clock time is unknown, returns an empty string
 * for a routine housekeeping entry, and the cluster time (such as `+1.200s`) for any other entry.
 */
function formatEntryTime({ entry, unixMs }: HeldEntry, isRoutine: boolean): string {
  if (unixMs !== undefined) return formatTimeOfDay(new Date(unixMs));
  return isRoutine ? "" : `+${(entry.time / 1000).toFixed(3)}s`;
}
