/**
 * Parses a line entered at the interactive prompt. A line is a command as on the command line, an
 * s-expression (which may span several lines), a builtin such as `.help`, or empty.
 *
 * Words are separated by spaces. Double quotes support the same escapes as s-expressions, while
 * single quotes are literal. Quoted text may be part of a word and may contain line breaks. A line
 * that begins with # or ; is a comment.
 *
 * As in a shell, a trailing backslash continues a command on the next line. Unlike in a shell, a
 * JSON object or array keeps its quotes and spaces.
 */
import type { OperatorError } from "../../base/error.ts";
import { jsonAt, parseJson } from "../../base/json-text.ts";
import { parseSexp, type Sexp, SexpError } from "../../base/sexpr.ts";
import { usageError } from "../args/usage-errors.ts";

export type PromptLine =
  | { readonly kind: "empty" }
  | {
      readonly kind: "words";
      readonly words: readonly string[];
      /** The words that begin with an unquoted `#`, if any. In a shell, they would start a comment. */
      readonly hashWords?: readonly string[];
    }
  | { readonly kind: "expression"; readonly value: Sexp }
  /**
   * The command or s-expression is incomplete. The caller should append the next line and parse it
   * again.
   */
  | { readonly kind: "unfinished" }
  | { readonly kind: "builtin"; readonly builtin: "help" | "exit" }
  /** A quote is not closed. On a terminal, the command continues on the next line. */
  | { readonly kind: "open-quote"; readonly reason: string }
  | { readonly kind: "malformed"; readonly reason: string };

const builtins: Readonly<Record<string, "help" | "exit">> = {
  ".help": "help",
  ".exit": "exit",
  ".quit": "exit",
  help: "help",
  "?": "help",
  exit: "exit",
  quit: "exit",
};

export function parseLine(text: string): PromptLine {
  const line = text.trim();
  if (line === "" || /^[#;]/.test(line)) return { kind: "empty" };
  if (line.startsWith("("))
    return parseExpressionLine(text.replace(/^\s+/, (spaces) => " ".repeat(spaces.length)));
  const builtin = Object.hasOwn(builtins, line) ? builtins[line] : undefined;
  if (builtin !== undefined) return { kind: "builtin", builtin };
  return splitWords(text.trimStart());
}

/**
 * Joins a multi-line command into one line for the history. Returns null if joining would change
 * the command's meaning, for example because a value contains a line break.
 */
export function toOneLine(text: string): string | null {
  const line = text.replace(/\\[ \t]*\n/g, "").replaceAll("\n", " ");
  return Bun.deepEquals(parseLine(line), parseLine(text)) ? line : null;
}

/** Matches a backslash at the end of a line, including the line break. */
const continuation = /\\[ \t]*(?:\n|$)/y;

function parseExpressionLine(text: string): PromptLine {
  try {
    return { kind: "expression", value: parseSexp(text) };
  } catch (error) {
    if (!(error instanceof SexpError)) throw error;
    if (error.details.kind === "incomplete") return { kind: "unfinished" };
    return { kind: "malformed", reason: `at ${error.message}` };
  }
}

/**
 * Returns whether the line's last word is a lone `{` or `[`, which could be either a literal value
 * or the start of multi-line JSON.
 */
export const endsWithBracket = (line: string): boolean =>
  /\s[{[]$/.test(line.trimEnd().slice(-2)) && parseLine(line).kind === "words";

/**
 * Limits how many characters may be scanned while looking for JSON. Every bracket could start JSON
 * that extends to the end of the line, so an unlimited search would take quadratic time.
 */
type SearchBudget = { characters: number };

function splitWords(line: string): PromptLine {
  const budget: SearchBudget = { characters: 100_000 + 4 * line.length };
  const words: string[] = [];
  const hashWords: string[] = [];
  for (let at = 0; at < line.length;) {
    if (/\s/.test(line.charAt(at))) {
      at++;
      continue;
    }
    const isAlone = isSingleBracket(line, at, withoutProgramName(words.slice(0, 4)));
    const word = isAlone ? { text: line.charAt(at), end: at + 1 } : readWord(line, at, budget);
    if ("kind" in word) return word;
    if (word.text !== null) words.push(word.text);
    if (word.text !== null && line[at] === "#" && !line.startsWith('#x"', at))
      hashWords.push(word.text);
    at = word.end;
  }
  return {
    kind: "words",
    words: withoutProgramName(words),
    ...(hashWords.length > 0 && { hashWords }),
  };
}

/**
 * Returns whether the bracket at `at` is a word of its own rather than the start of JSON. For
 * example, `put { }` writes the value `}` to the key `{`, and `lock NAME [ "text" ]` runs the
 * program `[`.
 */
function isSingleBracket(line: string, at: number, before: readonly string[]): boolean {
  if (!/^[{[] /.test(line.slice(at, at + 2))) return false;
  const runsProgram = before[0] === "lock" || before[0] === "elect";
  return before.length === 1 || (runsProgram && line.charAt(at) === "[");
}

/**
 * A parsed word and the offset just after it. `text` is null if the word was nothing but a line
 * continuation.
 */
type Word = { readonly text: string | null; readonly end: number };

function readWord(line: string, from: number, budget: SearchBudget): Word | PromptLine {
  let text: string | null = null;
  let at = from;
  let depth = 0;
  let wasQuoted = false;
  let losesQuotes = false;
  while (at < line.length && !/\s/.test(line.charAt(at))) {
    continuation.lastIndex = at;
    const lineEnd = continuation.exec(line)?.[0];
    if (lineEnd !== undefined) {
      at += lineEnd.length;
      if (!lineEnd.endsWith("\n")) return { kind: "unfinished" };
      continue;
    }
    const json: Part | PromptLine | null =
      depth === 0 ? readJson(line, at, text === null, budget) : null;
    const part: Part | PromptLine = json ?? readPart(line, at);
    if ("kind" in part) return part;
    losesQuotes ||= depth > 0 && part.isQuoted !== wasQuoted;
    for (const [bracket] of json === null ? part.text.matchAll(/[{}[\]]/g) : [])
      depth = "{[".includes(bracket) ? depth + 1 : Math.max(0, depth - 1);
    text = (text ?? "") + part.text;
    at = part.end;
    wasQuoted = part.isQuoted;
  }
  // Parsing strips the quotes from a word. If it stripped quotes from inside brackets, the word is
  // usually malformed JSON, so report an error. The exception is a word like `{'"port"':80}`, which
  // is valid JSON once the single quotes are gone.
  if (losesQuotes && !(text?.includes('"') && parseJson(text) !== undefined)) return notJson(from);
  return { text, end: at };
}

type Part = { readonly text: string; readonly end: number; readonly isQuoted: boolean };

const notJson = (at: number): PromptLine =>
  malformed(
    at,
    "the text in brackets is not valid JSON and would lose its quotes; fix it, or quote the whole word: '…'",
  );

/**
 * Reads the JSON object or array that starts at `at`. Returns null if no JSON starts there. In the
 * middle of a word, brackets are treated as JSON only if they contain a quoted string. For example,
 * the `[1, 2]` in `a[1, 2]` is not treated as JSON.
 */
function readJson(
  line: string,
  at: number,
  isWordStart: boolean,
  budget: SearchBudget,
): Part | PromptLine | null {
  if (!"{[".includes(line.charAt(at))) return null;
  if (budget.characters < 0)
    return malformed(at, "too many nested brackets that are not JSON; put the text in quotes: '…'");
  const { kind, end } = jsonAt(line, at);
  budget.characters -= end - at;
  if (kind === "json") {
    const json = line.slice(at, end);
    const isWord = isWordStart && line.charAt(end).trim() === "";
    return isWord || json.includes('"') ? { text: json, end, isQuoted: false } : null;
  }
  const start = untilFirstName.exec(line.slice(at))![0];
  budget.characters -= start.length;
  const isMeantAsJson = isWordStart && jsonStart.test(start);
  if (!isMeantAsJson) return null;
  return kind === "open" ? { kind: "unfinished" } : notJson(at);
}

/**
 * Matches the start of text that may be JSON: the opening brackets and the first quoted string. The
 * `jsonStart` pattern is tested against this match rather than the whole line.
 */
const untilFirstName = /^[{[\s]*(?:"[^"\\]*(?:"\s*[:,]?)?)?/;

/**
 * Matches text that was clearly meant as JSON: an object with a field name, an array that starts
 * with a string, or an opening bracket followed by a line break.
 */
const jsonStart = /^(?:[{[\s]*\{\s*"[^"\\]*"\s*:|\[[[\s]*"[^"\\]*"\s*,|[{[][ \t]*\n)/;

/**
 * Matches one part of a word: a hex key (left for the command to parse), single-quoted text, or
 * unquoted text up to the next bracket or backslash.
 */
const plainPart = /#x"[\da-fA-F]*"|'[^']*'|[^\s"'][^\s"'\\{[]*/y;

function readPart(line: string, at: number): Part | PromptLine {
  plainPart.lastIndex = at;
  const source = line.charAt(at) === '"' ? doubleQuoted(line, at) : plainPart.exec(line)?.[0];
  if (source === undefined)
    return { ...malformed(at, "the closing quote is missing"), kind: "open-quote" };
  const text = unquote(source);
  if (text === null)
    return malformed(at, 'invalid escape; valid escapes are \\" \\\\ \\n \\t \\r \\xNN \\u{NNNN}');
  return { text, end: at + source.length, isQuoted: text !== source };
}

/**
 * Returns the double-quoted string that starts at `from`, or undefined if the closing quote is
 * missing. A regular expression would fail on long text with many escapes, so the function uses a
 * loop.
 */
function doubleQuoted(line: string, from: number): string | undefined {
  for (let at = from + 1; at < line.length; at += line.charAt(at) === "\\" ? 2 : 1)
    if (line.charAt(at) === '"') return line.slice(from, at + 1);
  return undefined;
}

const malformed = (at: number, reason: string) => ({
  kind: "malformed" as const,
  reason: `at column ${at + 1}: ${reason}`,
});

/**
 * Removes the quotes from part of a word and resolves its escapes. Returns null if an escape is
 * invalid.
 */
function unquote(text: string): string | null {
  if (text.startsWith("'")) return text.slice(1, -1);
  if (!text.startsWith('"')) return text;
  try {
    const value = parseSexp(text);
    return value.kind === "string" ? value.text : null;
  } catch (error) {
    if (error instanceof SexpError) return null;
    throw error;
  }
}

/**
 * Strips a leading `rusty-boat` and `client`, so that complete command lines can be pasted at the
 * prompt.
 */
function withoutProgramName(words: readonly string[]): readonly string[] {
  const rest = words[0] === "rusty-boat" ? words.slice(1) : words;
  return rest[0] === "client" ? rest.slice(1) : rest;
}

/**
 * Creates the error for a line that cannot be parsed. `lineNumber` is given if the line comes from
 * a script.
 */
export const invalidLineError = (reason: string, lineNumber?: number): OperatorError =>
  usageError({
    code: "bad-line",
    message: lineNumber === undefined ? "invalid line" : `invalid line ${lineNumber}`,
    reason,
    suggestions: [".help"],
  });
