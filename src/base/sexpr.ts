/**
 * S-expressions, the notation used for node status, logs, `inspect`, test scenarios and failure
 * reports. Values are normalized so that equal values always format to the same text. For example,
 * the dotted list `(a . (b c))` becomes `(a b c)`.
 *
 * Syntax:
 *
 *   token     a run of characters delimited by whitespace, parentheses, `"` or `;`
 *   integer   a token of digits with an optional sign: `7`, `-7`, `+7`, `007`.
 *             A magnitude above 2^53 - 1 is an error.
 *   symbol    any other token: `put`, `-`, `1a`, `127.0.0.1:7101`. Case-sensitive.
 *   dot       the token `.`, allowed only before the last value of a list
 *   string    `"…"` with the escapes \" \\ \n \t \r \xNN \u{…}. The last two give a code
 *             point in two hex digits and in one to six hex digits, respectively.
 *   bytes     `#x"00ff"`. No other token may start with `#`.
 *   comment   from `;` to the end of the line
 *
 * The characters ' ` , | [ ] { } \ are reserved and cannot appear in tokens.
 */
import { assert, must, unreachable } from "./assert.ts";
import { decodeUtf8, fromHex } from "./bytes.ts";
import { replaceInvisible } from "./printable.ts";

// Values

export type Sexp =
  | { readonly kind: "symbol"; readonly name: string }
  /** A safe integer. Fractions are not supported. */
  | { readonly kind: "integer"; readonly value: number }
  | { readonly kind: "string"; readonly text: string }
  | { readonly kind: "bytes"; readonly bytes: Uint8Array }
  | { readonly kind: "list"; readonly items: readonly Sexp[] }
  /** A dotted list such as `(a b . c)`. It has at least one item, and its tail is not a list. */
  | { readonly kind: "dotted"; readonly items: readonly Sexp[]; readonly tail: Sexp };

export type SexpList = Extract<Sexp, { kind: "list" }>;

/**
 * An argument to the list constructors, which convert plain numbers, strings and byte arrays
 * automatically.
 */
export type SexpInput = Sexp | number | string | Uint8Array;

export function symbol(name: string): Sexp {
  assert(isSymbolToken(name), "the name is valid as a symbol");
  return { kind: "symbol", name };
}

export function integer(value: number): Sexp {
  assert(Number.isSafeInteger(value), "the value is a safe integer");
  return { kind: "integer", value: value === 0 ? 0 : value };
}

export const string = (text: string): Sexp => ({ kind: "string", text });

/** Wraps a byte array without copying it. */
export const bytes = (value: Uint8Array): Sexp => ({ kind: "bytes", bytes: value });

export const list = (...items: readonly SexpInput[]): SexpList => listFrom(items);

export const listFrom = (items: readonly SexpInput[]): SexpList => ({
  kind: "list",
  items: items.map(toSexp),
});

/** Creates a list that starts with a symbol: `(name item item …)`. */
export const tagged = (name: string, ...items: readonly SexpInput[]): SexpList => ({
  kind: "list",
  items: [symbol(name), ...items.map(toSexp)],
});

/** Creates the dotted list `(items … . tail)`, or a plain list if `tail` is a list. */
export function dottedList(items: readonly SexpInput[], tail: SexpInput): Sexp {
  assert(items.length > 0, "a dotted list has an item before the dot");
  const before = items.map(toSexp);
  const after = toSexp(tail);
  if (after.kind === "list") return { kind: "list", items: [...before, ...after.items] };
  if (after.kind !== "dotted") return { kind: "dotted", items: before, tail: after };
  return { kind: "dotted", items: [...before, ...after.items], tail: after.tail };
}

function toSexp(input: SexpInput): Sexp {
  if (typeof input === "number") return integer(input);
  if (typeof input === "string") return string(input);
  return input instanceof Uint8Array ? bytes(input) : input;
}

/**
 * Converts `value` to an s-expression. Printable UTF-8 becomes a string. Anything else becomes a
 * bytes literal that shares its memory with `value`.
 */
export function stringOrBytes(value: Uint8Array): Sexp {
  const text = decodeUtf8(value);
  return text !== null && isPrintableText(text) ? string(text) : bytes(value);
}

/** Returns a symbol if the text is a valid symbol, otherwise a string. */
export const symbolOrString = (text: string): Sexp =>
  isSymbolToken(text) ? { kind: "symbol", name: text } : string(text);

export function headSymbol(value: Sexp): string | null {
  if (value.kind !== "list" && value.kind !== "dotted") return null;
  const head = value.items[0];
  return head?.kind === "symbol" ? head.name : null;
}

/**
 * Finds the first item of the form `(name …)` in a list, and returns the values that follow the
 * name. Returns null if there is no such item.
 */
export function findField(items: readonly Sexp[], name: string): readonly Sexp[] | null {
  for (const item of items) {
    if (item.kind !== "list") continue;
    const head = item.items[0];
    if (head?.kind === "symbol" && head.name === name) return item.items.slice(1);
  }
  return null;
}

export const getField = (value: Sexp, name: string): readonly Sexp[] | null =>
  value.kind === "list" ? findField(value.items, name) : null;

/**
 * Like `getField`, but wraps the values in a list so that nested fields can be read from it.
 * Returns an empty list if the field is missing.
 */
export const getListField = (value: Sexp, name: string): SexpList => ({
  kind: "list",
  items: getField(value, name) ?? [],
});

/** Returns the value of an integer field such as `(term 3)`, or null if there is no such field. */
export function getIntegerField(value: Sexp, name: string): number | null {
  const only = getSingleValue(value, name);
  return only?.kind === "integer" ? only.value : null;
}

/**
 * Returns the value of a symbol or string field such as `(role leader)` or `(role "leader")`, or
 * null if there is no such field.
 */
export function getTextField(value: Sexp, name: string): string | null {
  const only = getSingleValue(value, name);
  if (only?.kind === "symbol") return only.name;
  return only?.kind === "string" ? only.text : null;
}

function getSingleValue(value: Sexp, name: string): Sexp | null {
  const parts = getField(value, name);
  return parts?.length === 1 ? (parts[0] ?? null) : null;
}

// Tokens

export const sexpLimits = {
  /**
   * Maximum nesting depth of lists. The parser rejects deeper input so that it cannot overflow the
   * stack.
   */
  nestingMax: 256,
} as const;

const integerPattern = /^[+-]?[0-9]+$/;
const reservedPattern = /['`,|[\]{}\\]/;

/** Matches Unicode spaces that look like delimiters but do not end a token. */
const unusualSpace = /[\xa0\u2000-\u200a\u202f\u205f\u3000]/;

const isIntegerToken = (token: string): boolean => integerPattern.test(token);

const isWhitespace = (character: string): boolean =>
  character === " " || character === "\n" || character === "\t" || character === "\r";

const isDelimiter = (character: string): boolean =>
  isWhitespace(character) ||
  character === "(" ||
  character === ")" ||
  character === '"' ||
  character === ";";

function symbolProblem(token: string): string | null {
  if (token.startsWith("#")) return '"#" begins bytes: #x"00ff"';
  const reserved = reservedPattern.exec(token)?.[0];
  if (reserved === "'" || reserved === "`") return 'strings need double quotes: "text"';
  if (reserved !== undefined) return `"${reserved}" is allowed only in a string`;
  const isVisible = isPrintableText(token) && !unusualSpace.test(token);
  return isVisible ? null : "it contains an invisible character";
}

/** Fast path for `isSymbolToken` that matches nearly all symbols in practice. */
const simpleSymbolPattern = /^[a-zA-Z][a-zA-Z0-9-]*$/;

export function isSymbolToken(token: string): boolean {
  if (simpleSymbolPattern.test(token)) return true;
  if (token === "" || token === "." || isIntegerToken(token)) return false;
  for (const character of token) if (isDelimiter(character)) return false;
  return symbolProblem(token) === null;
}

const printableAsciiPattern = /^[ -~\n\t\r]*$/;

/** Returns whether the text contains only printable characters, spaces, tabs and line breaks. */
function isPrintableText(text: string): boolean {
  if (printableAsciiPattern.test(text)) return true;
  return replaceInvisible(text, (character) => (isWhitespace(character) ? character : "")) === text;
}

// Formatting

/** Formats a value on a single line. Invisible characters in strings are escaped as `\u{…}`. */
export const formatSexp = (value: Sexp): string => formatAt(value, 0);

function formatAt(value: Sexp, depth: number): string {
  assert(depth <= sexpLimits.nestingMax, "the value is not nested too deeply to be parsed");
  switch (value.kind) {
    case "symbol":
      return value.name;
    case "integer":
      return String(value.value);
    case "string":
      return formatString(value.text);
    case "bytes":
      return `#x"${value.bytes.toHex()}"`;
    case "list":
      return `(${formatItems(value.items, depth + 1)})`;
    case "dotted":
      return `(${formatItems(value.items, depth + 1)} . ${formatAt(value.tail, depth + 1)})`;
    default:
      return unreachable(value);
  }
}

const formatItems = (items: readonly Sexp[], depth: number): string =>
  items.map((item) => formatAt(item, depth)).join(" ");

const escapedPattern = /["\\]|[^ -~]/;
const shortEscapes: ReadonlyMap<string, string> = new Map([
  ['"', '\\"'],
  ["\\", "\\\\"],
  ["\n", "\\n"],
  ["\t", "\\t"],
  ["\r", "\\r"],
]);

function formatString(text: string): string {
  if (!escapedPattern.test(text)) return `"${text}"`;
  return `"${replaceInvisible(text.replace(/["\\]/g, escapeCharacter), escapeCharacter)}"`;
}

const escapeCharacter = (character: string): string =>
  shortEscapes.get(character) ??
  `\\u{${must(character.codePointAt(0), "a character").toString(16)}}`;

// Parsing

export type SexpErrorDetails = {
  readonly line: number;
  readonly column: number;
  /** `incomplete` means that the text is valid so far but ends too early. */
  readonly kind: "incomplete" | "malformed";
  readonly expected: string;
  readonly found: string;
};

/**
 * A syntax error in an s-expression. Incomplete input is distinguished from malformed input so that
 * an interactive prompt can ask for another line. Lines and columns start at 1.
 */
export class SexpError extends Error {
  override readonly name = "SexpError";
  readonly details: SexpErrorDetails;

  constructor(details: SexpErrorDetails) {
    super(
      `${details.line}:${details.column}: expected ${details.expected}, found ${details.found}`,
    );
    this.details = details;
  }
}

/** Parses text that contains exactly one value. Throws a SexpError if the text is invalid. */
export function parseSexp(text: string): Sexp {
  const cursor: Cursor = { text, at: 0 };
  skipWhitespace(cursor);
  const value = parseValue(cursor, 0);
  skipWhitespace(cursor);
  if (cursor.at < text.length) throw malformed(cursor, cursor.at, "the end after one value");
  return value;
}

type Cursor = { readonly text: string; at: number };

const currentCharacter = (cursor: Cursor): string => cursor.text.charAt(cursor.at);

/**
 * Moves the cursor past the characters that a sticky pattern matches. The pattern must also match
 * the empty string.
 */
function skip(cursor: Cursor, pattern: RegExp): void {
  pattern.lastIndex = cursor.at;
  pattern.test(cursor.text);
  cursor.at = pattern.lastIndex;
}

// The parser scans with regular expressions because they are much faster than loops in unoptimized
// code. A client only runs the parser once a second, to read a node's status, which is usually too
// rare for the JIT to optimize it.
const whitespacePattern = /[ \n\t\r]*/y;
const restOfLinePattern = /[^\n]*/y;
const tokenPattern = /[^ \n\t\r()";]*/y;
const unescapedPattern = /[^"\\]*/y;

/** Skips whitespace and comments. Returns the next character, or "" at the end of the text. */
function skipWhitespace(cursor: Cursor): string {
  for (;;) {
    skip(cursor, whitespacePattern);
    const character = cursor.text.charAt(cursor.at);
    if (character !== ";") return character;
    skip(cursor, restOfLinePattern);
  }
}

function parseValue(cursor: Cursor, depth: number): Sexp {
  if (cursor.at >= cursor.text.length) throw incomplete(cursor, "a value");
  switch (currentCharacter(cursor)) {
    case "(":
      return parseList(cursor, depth + 1);
    case ")":
      throw malformed(cursor, cursor.at, "a value");
    case '"':
      return string(parseString(cursor));
    case "#":
      return parseBytes(cursor);
    default:
      return parseToken(cursor);
  }
}

function parseList(cursor: Cursor, depth: number): Sexp {
  const open = cursor.at;
  if (depth > sexpLimits.nestingMax) {
    throw malformed(cursor, open, `at most ${sexpLimits.nestingMax} nested lists`);
  }
  cursor.at++;
  const items: Sexp[] = [];
  for (;;) {
    const character = skipWhitespace(cursor);
    if (character === "") throw incomplete(cursor, expectedClosing(cursor, open));
    if (character === ")") {
      cursor.at++;
      return { kind: "list", items };
    }
    if (character === "." && isLoneDot(cursor)) return parseTail(cursor, { items, open, depth });
    items.push(parseValue(cursor, depth));
  }
}

/**
 * Returns whether the dot at the cursor is a token by itself. Tokens such as `.5` and `...` are
 * symbols.
 */
function isLoneDot(cursor: Cursor): boolean {
  const next = cursor.text.charAt(cursor.at + 1);
  return next === "" || isDelimiter(next);
}

type OpenList = { readonly items: readonly Sexp[]; readonly open: number; readonly depth: number };

function parseTail(cursor: Cursor, list: OpenList): Sexp {
  if (list.items.length === 0) throw malformed(cursor, cursor.at, "a value before the dot");
  cursor.at++;
  skipWhitespace(cursor);
  const tail = parseValue(cursor, list.depth);
  skipWhitespace(cursor);
  if (cursor.at >= cursor.text.length) throw incomplete(cursor, expectedClosing(cursor, list.open));
  if (currentCharacter(cursor) !== ")") {
    throw malformed(
      cursor,
      cursor.at,
      `one value after the dot, then ${expectedClosing(cursor, list.open)}`,
    );
  }
  cursor.at++;
  return dottedList(list.items, tail);
}

function expectedClosing(cursor: Cursor, open: number): string {
  const position = positionOf(cursor.text, open);
  return `")" for the "(" at ${position.line}:${position.column}`;
}

function parseString(cursor: Cursor): string {
  const { text } = cursor;
  let out = "";
  // At the start of each iteration, the cursor is on the opening quote or on the last character of
  // an escape sequence.
  for (;;) {
    const from = ++cursor.at;
    skip(cursor, unescapedPattern);
    if (cursor.at >= text.length) throw incomplete(cursor, "a closing quote");
    out += text.slice(from, cursor.at);
    if (currentCharacter(cursor) === '"') break;
    out += parseEscape(cursor);
  }
  cursor.at++;
  return out;
}

const simpleEscapes: ReadonlyMap<string, string> = new Map([
  ['"', '"'],
  ["\\", "\\"],
  ["n", "\n"],
  ["t", "\t"],
  ["r", "\r"],
]);
const codeEscape = /x([0-9a-fA-F]{2})|u\{([0-9a-fA-F]{1,6})\}/y;
const codePointMax = 0x10ffff;

/** Parses one escape sequence and leaves the cursor on its last character. */
function parseEscape(cursor: Cursor): string {
  const backslash = cursor.at;
  if (backslash + 1 >= cursor.text.length)
    throw incomplete(cursor, "an escape and a closing quote");
  const simple = simpleEscapes.get(cursor.text.charAt(backslash + 1));
  if (simple !== undefined) {
    cursor.at++;
    return simple;
  }
  codeEscape.lastIndex = backslash + 1;
  const match = codeEscape.exec(cursor.text);
  const code = Number.parseInt(match?.[1] ?? match?.[2] ?? "", 16);
  if (match === null || code > codePointMax) {
    throw malformed(cursor, backslash, 'one of the escapes \\" \\\\ \\n \\t \\r \\xNN \\u{NNNN}');
  }
  cursor.at += match[0].length;
  return String.fromCodePoint(code);
}

function parseBytes(cursor: Cursor): Sexp {
  const start = cursor.at;
  if (!cursor.text.startsWith('#x"', start)) {
    throw malformed(cursor, start, 'bytes as #x"00ff"');
  }
  const close = cursor.text.indexOf('"', start + 3);
  if (close < 0) {
    cursor.at = cursor.text.length;
    throw incomplete(cursor, "a closing quote");
  }
  const value = fromHex(cursor.text.slice(start + 3, close));
  if (value === null) throw malformed(cursor, start + 3, "an even number of hex digits");
  cursor.at = close + 1;
  return bytes(value);
}

function parseToken(cursor: Cursor): Sexp {
  const start = cursor.at;
  skip(cursor, tokenPattern);
  const token = cursor.text.slice(start, cursor.at);
  if (simpleSymbolPattern.test(token)) return { kind: "symbol", name: token };
  if (isIntegerToken(token)) {
    const value = Number(token);
    if (Number.isSafeInteger(value)) return integer(value);
    throw malformed(cursor, start, "an integer between -(2^53 - 1) and 2^53 - 1");
  }
  if (token === ".") throw malformed(cursor, start, "a value (a dot is allowed only in a list)");
  const problem = symbolProblem(token);
  if (problem !== null) throw malformed(cursor, start, `a value (${problem})`);
  return { kind: "symbol", name: token };
}

const incomplete = (cursor: Cursor, expected: string): SexpError =>
  new SexpError({
    ...positionOf(cursor.text, cursor.text.length),
    kind: "incomplete",
    expected,
    found: "the end of the text",
  });

const malformed = (cursor: Cursor, at: number, expected: string): SexpError =>
  new SexpError({
    ...positionOf(cursor.text, at),
    kind: "malformed",
    expected,
    found: excerpt(cursor.text, at),
  });

const excerptLength = 20;

/** Returns the token at offset `at` for use in an error message, truncated if it is long. */
function excerpt(text: string, at: number): string {
  if (at >= text.length) return "the end of the text";
  let end = at + 1;
  while (end < text.length && !isDelimiter(text.charAt(end))) end++;
  const token = text.slice(at, end);
  const isLong = token.length > excerptLength;
  return JSON.stringify(isLong ? `${token.slice(0, excerptLength)}…` : token);
}

function positionOf(text: string, at: number): { readonly line: number; readonly column: number } {
  const lines = text.slice(0, at).split("\n");
  const last = must(lines.at(-1), "a text has at least one line");
  return { line: lines.length, column: [...last].length + 1 };
}
