/**
 * Pretty-prints s-expressions for human readers: indented to fit the terminal, colored, and
 * optionally abbreviated. Machine-readable output uses `formatSexp` instead, which prints the whole
 * value on one line.
 */
import { formatSexp, headSymbol, type Sexp } from "../../base/sexpr.ts";
import type { CommandContext } from "../command.ts";
import { shorten } from "./format-values.ts";
import { columnsOf } from "./layout.ts";
import type { Colors } from "./output.ts";

export type Screen = { readonly columns: number; readonly colors: Colors };

export const defaultColumns = 80;

/**
 * Returns the width and colors for pretty-printing. The terminal's width is used even if stdout is
 * a pipe, as in `--brief | less`.
 */
export function screenOf(context: CommandContext): Screen {
  const columns = columnsOf(context, { isTerminal: true });
  return {
    columns: Number.isFinite(columns) ? columns : defaultColumns,
    colors: context.output.colors,
  };
}

/**
 * Formats a time of day in UTC, such as `09:20:01.630`. The result is a valid s-expression symbol.
 */
export const formatTimeOfDay = (at: Date): string => at.toISOString().slice(-13, -1);

/** Limits for abbreviating an s-expression. Anything beyond a limit is replaced with `…`. */
export type SexpLimits = {
  /** The maximum width of a string or byte literal, including the quotes and the `…`. */
  readonly atomColumnsMax: number;
  /** The maximum number of items to print after a list's first item. */
  readonly itemsMax: number;
};

const unlimited: SexpLimits = { atomColumnsMax: Infinity, itemsMax: Infinity };

/**
 * Strings are never truncated to fewer than this many columns, because a shorter excerpt would be
 * meaningless.
 */
export const atomColumnsMin = 16;

export type IndentOptions = {
  readonly limits?: SexpLimits;
  /** The column of the opening parenthesis. The caller prints whatever comes before it. */
  readonly column?: number;
  /**
   * The number of columns to leave free after the closing parenthesis, for text that the caller
   * appends.
   */
  readonly trailing?: number;
  /**
   * The names of the top-level fields that always start a new line, even if the whole list would
   * fit on a single line.
   */
  readonly lineStarts?: ReadonlySet<string>;
};

/** A value formatted on one line. `text` includes color codes, which `width` does not count. */
export type SexpLine = {
  readonly text: string;
  readonly width: number;
  readonly isShortened: boolean;
};

type Block = SexpLine & {
  readonly head: string | null;
  /** The items of a list, or null for an atom. */
  readonly items: readonly Block[] | null;
};

export function indentSexp(
  value: Sexp,
  screen: Screen,
  { limits = unlimited, column = 0, trailing = 0, lineStarts }: IndentOptions = {},
): Omit<SexpLine, "width"> {
  const block = toBlock(value, screen.colors, limits);
  const { text } = layOut(block, screen, { column, trailing, lineStarts });
  return { text, isShortened: block.isShortened };
}

export type StdoutOptions = IndentOptions & { readonly colors?: Colors };

/**
 * Formats an s-expression for stdout. Text output on a terminal is pretty-printed. For a pipe, a
 * file or `--sexpr`, the result is a single line without colors.
 */
export function formatForStdout(
  value: Sexp,
  context: CommandContext,
  { colors = context.output.colors, ...options }: StdoutOptions = {},
): string {
  const { isTerminal, format } = context.output;
  if (!isTerminal || format !== "text") return formatSexp(value);
  return indentSexp(value, { ...screenOf(context), colors }, options).text;
}

/**
 * Formats a value on one line, truncating the value's strings until the line fits. Strings are
 * never cut below `atomColumnsMin`, so the line may still be too wide.
 */
export function fitSexp(value: Sexp, { columns, colors }: Screen, itemsMax: number): SexpLine {
  const lineWith = (atomColumnsMax: number): SexpLine =>
    toBlock(value, colors, { atomColumnsMax, itemsMax });
  let low = atomColumnsMin;
  let high = Math.max(low, columns);
  const longest = lineWith(high);
  if (longest.width <= columns) return longest;
  while (low < high) {
    const middle = Math.ceil((low + high) / 2);
    if (lineWith(middle).width <= columns) low = middle;
    else high = middle - 1;
  }
  return lineWith(low);
}

function toBlock(value: Sexp, colors: Colors, limits: SexpLimits): Block {
  if (value.kind !== "list") return atomBlock(value, colors, limits.atomColumnsMax);
  const head = headSymbol(value);
  const items = value.items.slice(0, limits.itemsMax + 1).map((item, at) => {
    const block = toBlock(item, colors, limits);
    return at === 0 && head !== null ? { ...block, text: colors.cyan(head) } : block;
  });
  if (items.length < value.items.length)
    items.push({ text: "…", width: 1, isShortened: true, head: null, items: null });
  return {
    text: `${colors.dim("(")}${items.map(({ text }) => text).join(" ")}${colors.dim(")")}`,
    width: items.reduce((sum, { width }) => sum + width + 1, items.length === 0 ? 2 : 1),
    isShortened: items.some(({ isShortened }) => isShortened),
    head,
    items,
  };
}

function atomBlock(value: Sexp, colors: Colors, columnsMax: number): Block {
  const isQuoted = value.kind === "string" || value.kind === "bytes";
  const plain = isQuoted ? formatQuoted(value, columnsMax) : formatSexp(value);
  return {
    text: isQuoted ? colors.green(plain) : plain,
    width: Bun.stringWidth(plain),
    isShortened: isQuoted && plain.endsWith("…"),
    head: null,
    items: null,
  };
}

type Quoted = Extract<Sexp, { kind: "string" | "bytes" }>;

/**
 * Formats a string or byte literal, truncated to `columnsMax`. The `…` goes after the closing quote
 * so that it cannot be mistaken for part of the value.
 */
function formatQuoted(value: Quoted, columnsMax: number): string {
  const length = value.kind === "string" ? value.text.length : value.bytes.length;
  if (length <= columnsMax) {
    const whole = formatSexp(value);
    if (Bun.stringWidth(whole) <= columnsMax) return whole;
  }
  // Escapes and wide characters take up several columns each, so we cannot compute directly how
  // much of the string fits. Instead, the loop searches for the longest prefix that fits.
  for (let count = Math.min(length - 1, columnsMax - '""…'.length); ; count--) {
    const text = `${formatSexp(startOf(value, count))}…`;
    if (count <= 1 || Bun.stringWidth(text) <= columnsMax) return text;
  }
}

const startOf = (value: Quoted, count: number): Quoted =>
  value.kind === "string"
    ? { ...value, text: shorten(value.text, count).replace(/…$/, "") }
    : { ...value, bytes: value.bytes.subarray(0, count) };

/**
 * Forms that are laid out like code: the first argument follows the name, and each remaining
 * argument gets its own line.
 */
const forms: ReadonlySet<string | null> = new Set(["if", "do", "and", "or", "not", "txn"]);

type Place = {
  readonly column: number;
  readonly trailing: number;
  readonly lineStarts?: ReadonlySet<string> | undefined;
};

/**
 * Lays out a block, filling each line with as many items as fit. Returns the text and `end`, the
 * column after its last character.
 */
function layOut(block: Block, screen: Screen, place: Place): { text: string; end: number } {
  const { items } = block;
  const { column, lineStarts } = place;
  const { columns, colors } = screen;
  const isFlat = lineStarts === undefined && column + block.width + place.trailing <= columns;
  if (items === null || isFlat) return { text: block.text, end: column + block.width };
  const isForm = forms.has(block.head);
  const margin = column + (isForm ? items[0]!.width + 2 : 2);
  let text = colors.dim("(");
  let end = column + 1;
  let isLineClosed = false;
  for (const [at, item] of items.entries()) {
    const trailing = at === items.length - 1 ? place.trailing + 1 : 0;
    // A list that does not start with a symbol is treated as a table row, so it starts a new line.
    const isRow = item.items !== null && item.head === null;
    const startsLine = isLineClosed || isRow || lineStarts?.has(item.head ?? "") === true;
    const isBeside = isForm ? at === 1 : !startsLine && end + 1 + item.width + trailing <= columns;
    const start = at === 0 ? end : isBeside ? end + 1 : margin;
    if (at > 0) text += isBeside ? " " : `\n${" ".repeat(margin)}`;
    const laidOut = layOut(item, screen, { column: start, trailing });
    text += laidOut.text;
    end = laidOut.end;
    isLineClosed = laidOut.text !== item.text;
  }
  return { text: text + colors.dim(")"), end: end + 1 };
}
