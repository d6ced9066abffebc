/**
 * Prints s-expressions for people: indented to the width of the terminal, coloured, and on request
 * shortened. Output for programs uses `formatSexp`, which gives one line with everything.
 */
import { formatSexp, headSymbol, type Sexp } from "../../base/sexpr.ts";
import type { CommandContext } from "../command.ts";
import { shorten } from "./format-values.ts";
import { columnsOf } from "./layout.ts";
import type { Colors } from "./output.ts";

export type Screen = { readonly columns: number; readonly colors: Colors };

export const defaultColumns = 80;

/** In `--brief | less`, the width is still that of the terminal. */
export function screenOf(context: CommandContext): Screen {
  const columns = columnsOf(context, { isTerminal: true });
  return {
    columns: Number.isFinite(columns) ? columns : defaultColumns,
    colors: context.output.colors,
  };
}

/** `09:20:01.630`, in UTC. It is valid as a symbol. */
export const formatTimeOfDay = (at: Date): string => at.toISOString().slice(-13, -1);

/** What exceeds a limit is left out, and `…` stands in its place. */
export type SexpLimits = {
  /** Of a string or of bytes, with the quotes and the `…`. */
  readonly atomColumnsMax: number;
  /** Of a list, without its first item. */
  readonly itemsMax: number;
};

const unlimited: SexpLimits = { atomColumnsMax: Infinity, itemsMax: Infinity };

/** A shorter string would say nothing. */
export const atomColumnsMin = 16;

export type IndentOptions = {
  readonly limits?: SexpLimits;
  /** The column of the opening parenthesis. The caller prints what precedes it. */
  readonly column?: number;
  /** The columns that the caller needs after the closing parenthesis. */
  readonly trailing?: number;
  /** The fields of the outermost list that begin a line, even if the whole list fits in one. */
  readonly lineStarts?: ReadonlySet<string>;
};

/** A value in one line. `text` has the colours. */
export type SexpLine = {
  readonly text: string;
  readonly width: number;
  readonly isShortened: boolean;
};

type Block = SexpLine & {
  readonly head: string | null;
  /** null for an atom. */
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

/** A pipe, a file and `--sexpr` get one line without colours. */
export function formatForStdout(
  value: Sexp,
  context: CommandContext,
  { colors = context.output.colors, ...options }: StdoutOptions = {},
): string {
  const { isTerminal, format } = context.output;
  if (!isTerminal || format !== "text") return formatSexp(value);
  return indentSexp(value, { ...screenOf(context), colors }, options).text;
}

/** Shortens the strings until the value fits, but not below `atomColumnsMin`. */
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

/** The `…` follows the closing quote, so it cannot be taken for a part of the value. */
function formatQuoted(value: Quoted, columnsMax: number): string {
  const length = value.kind === "string" ? value.text.length : value.bytes.length;
  if (length <= columnsMax) {
    const whole = formatSexp(value);
    if (Bun.stringWidth(whole) <= columnsMax) return whole;
  }
  // Escapes and wide characters take several columns each.
  for (let count = Math.min(length - 1, columnsMax - '""…'.length); ; count--) {
    const text = `${formatSexp(startOf(value, count))}…`;
    if (count <= 1 || Bun.stringWidth(text) <= columnsMax) return text;
  }
}

const startOf = (value: Quoted, count: number): Quoted =>
  value.kind === "string"
    ? { ...value, text: shorten(value.text, count).replace(/…$/, "") }
    : { ...value, bytes: value.bytes.subarray(0, count) };

/** In these forms, the first argument follows the name, and each further argument has its own line. */
const forms: ReadonlySet<string | null> = new Set(["if", "do", "and", "or", "not", "txn"]);

type Place = {
  readonly column: number;
  readonly trailing: number;
  readonly lineStarts?: ReadonlySet<string> | undefined;
};

/** Fills each line with as many items as fit. `end` is the column after the last character. */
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
    // A list without a name is a row of a table.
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
