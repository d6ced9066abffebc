/**
 * Parses a line of the prompt: a command as on the command line, an s-expression (which may continue
 * on the next lines), a builtin such as `.help`, or an empty line.
 *
 * Words are separated by spaces. "…" supports the escapes of s-expressions, '…' is literal, and both
 * may be part of a word and contain line breaks. A line that begins with # or ; is a comment. A command whose line ends with a
 * backslash continues on the next line, as in a shell.
 */
import type { OperatorError } from "../../base/error.ts";
import { parseSexp, type Sexp, SexpError } from "../../base/sexpr.ts";
import { usageError } from "../args/usage-errors.ts";

type PromptLine =
  | { readonly kind: "empty" }
  | { readonly kind: "words"; readonly words: readonly string[] }
  | { readonly kind: "expression"; readonly value: Sexp }
  /** An incomplete command or s-expression: parse it again together with the next line. */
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
  if (line.startsWith("(")) return parseExpressionLine(text);
  const builtin = Object.hasOwn(builtins, line) ? builtins[line] : undefined;
  if (builtin !== undefined) return { kind: "builtin", builtin };
  return splitWords(text.trimStart());
}

/**
 * Returns a multi-line command as one line, for the history; null if that line would have another meaning, for
 * example because a value contains a line break.
 */
export function toOneLine(text: string): string | null {
  const line = text.replace(/\\[ \t]*\n/g, "").replaceAll("\n", " ");
  return Bun.deepEquals(parseLine(line), parseLine(text)) ? line : null;
}

/** A backslash at the end of a line, with the line break. */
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

/** A part of a word: a key in hex, which the command parses; in double quotes, in single quotes, or unquoted. */
const wordPart = /#x"[\da-fA-F]*"|"(?:[^"\\]|\\.)*"|'[^']*'|(?:[^\s"'\\]|\\(?![ \t]*(?:\n|$)))+/y;

function splitWords(line: string): PromptLine {
  const words: string[] = [];
  let word: string | null = null;
  for (let at = 0; at < line.length; ) {
    if (/\s/.test(line.charAt(at))) {
      if (word !== null) words.push(word);
      word = null;
      at++;
      continue;
    }
    continuation.lastIndex = at;
    const lineEnd = continuation.exec(line)?.[0];
    if (lineEnd !== undefined) {
      at += lineEnd.length;
      if (!lineEnd.endsWith("\n")) return { kind: "unfinished" };
      continue;
    }
    wordPart.lastIndex = at;
    const part = wordPart.exec(line)?.[0];
    if (part === undefined)
      return { ...malformed(at, "the closing quote is missing"), kind: "open-quote" };
    const unquoted = unquote(part);
    if (unquoted === null)
      return malformed(at, 'invalid escape; valid are \\" \\\\ \\n \\t \\r \\xNN \\u{NNNN}');
    word = (word ?? "") + unquoted;
    at += part.length;
  }
  if (word !== null) words.push(word);
  return { kind: "words", words: withoutProgramName(words) };
}

const malformed = (at: number, reason: string) => ({
  kind: "malformed" as const,
  reason: `at column ${at + 1}: ${reason}`,
});

/** Returns null if the text contains an invalid escape. */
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

/** Allows complete command lines to be pasted. */
function withoutProgramName(words: readonly string[]): readonly string[] {
  const rest = words[0] === "rusty-boat" ? words.slice(1) : words;
  return rest[0] === "client" ? rest.slice(1) : rest;
}

const scriptLimits = {
  /** Enough for a value of 1 MiB whose bytes are all escaped: `\u0001` in JSON, `\u{1}` in an s-expression. */
  lineCharactersMax: 8 << 20,
} as const;

/**
 * Splits UTF-8 text into lines. Throws for invalid UTF-8, which would otherwise be changed
 * silently.
 */
export async function* splitLines(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  const decoder = new TextDecoder("utf-8", { fatal: true });
  let pending = "";
  for await (const chunk of chunks) {
    pending += decodeOrThrow(() => decoder.decode(chunk, { stream: true }));
    const lines = pending.split("\n");
    pending = lines.pop() ?? "";
    for (const line of lines) yield line.replace(/\r$/, "");
    if (pending.length > scriptLimits.lineCharactersMax) {
      throw invalidLineError(`the line has more than ${scriptLimits.lineCharactersMax} characters`);
    }
  }
  pending += decodeOrThrow(() => decoder.decode());
  if (pending !== "") yield pending;
}

function decodeOrThrow(decode: () => string): string {
  try {
    return decode();
  } catch {
    throw invalidLineError('the input is not valid UTF-8; write bytes in hex: (put "k" #x"00ff")');
  }
}

export const invalidLineError = (reason: string): OperatorError =>
  usageError({ code: "bad-line", message: "invalid line", reason, suggestions: [".help"] });
