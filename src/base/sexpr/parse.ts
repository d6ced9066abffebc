/**
 * Parses s-expressions (syntax: tokens.ts). Errors contain line and column (both from 1), and what was expected and
 * found. An error for incomplete text has its own kind, so that a prompt can ask for the next line.
 */
import { must } from "../assert.ts";
import { fromHex } from "../bytes.ts";
import { isDelimiter, isIntegerToken, isWhitespace, sexpLimits, symbolProblem } from "./tokens.ts";
import { bytes, dottedList, integer, type Sexp, string } from "./value.ts";

export type SexpErrorDetails = {
  readonly line: number;
  readonly column: number;
  /** `incomplete`: the text is valid so far, but ends too early. */
  readonly kind: "incomplete" | "malformed";
  readonly expected: string;
  readonly found: string;
};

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

/** Parses a text that contains exactly one value. Throws SexpError. */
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

function skipWhitespace(cursor: Cursor): void {
  while (cursor.at < cursor.text.length) {
    if (currentCharacter(cursor) === ";") {
      const lineEnd = cursor.text.indexOf("\n", cursor.at);
      cursor.at = lineEnd < 0 ? cursor.text.length : lineEnd;
    } else if (isWhitespace(currentCharacter(cursor))) {
      cursor.at++;
    } else {
      return;
    }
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
    throw malformed(cursor, open, `at most ${sexpLimits.nestingMax} lists inside each other`);
  }
  cursor.at++;
  const items: Sexp[] = [];
  for (;;) {
    skipWhitespace(cursor);
    if (cursor.at >= cursor.text.length) throw incomplete(cursor, expectedClosing(cursor, open));
    if (currentCharacter(cursor) === ")") {
      cursor.at++;
      return { kind: "list", items };
    }
    if (isDot(cursor)) return parseTail(cursor, { items, open, depth });
    items.push(parseValue(cursor, depth));
  }
}

/** Whether the next token is a single dot. `.5` and `...` are symbols. */
function isDot(cursor: Cursor): boolean {
  if (currentCharacter(cursor) !== ".") return false;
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
  cursor.at++;
  let from = cursor.at;
  for (; cursor.at < text.length; cursor.at++) {
    const character = currentCharacter(cursor);
    if (character === '"') {
      out += text.slice(from, cursor.at);
      cursor.at++;
      return out;
    }
    if (character === "\\") {
      out += text.slice(from, cursor.at) + parseEscape(cursor);
      from = cursor.at + 1;
    }
  }
  throw incomplete(cursor, "a closing quote");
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

/** Parses one escape. The cursor remains on its last character. */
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
  while (cursor.at < cursor.text.length && !isDelimiter(currentCharacter(cursor))) cursor.at++;
  const token = cursor.text.slice(start, cursor.at);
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

/** Returns the token at a position, shortened if it is long. */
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
