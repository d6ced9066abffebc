/**
 * Lossless conversion of keys and values to text. Different bytes are always displayed differently,
 * and editing a value changes only the bytes that the user edited.
 */

import { fromHex } from "../../base/bytes.ts";
import { jsonToken } from "../../base/json-token.ts";
import { replaceInvisible } from "../../base/printable.ts";
import { formatKey } from "../format.ts";

/**
 * A run of text to display. If `isEscape` is true, the text is an escape sequence for an
 * unprintable byte or character.
 */
export type Piece = { readonly text: string; readonly isEscape: boolean };

const hexOf = (code: number, digits = 2): string => code.toString(16).padStart(digits, "0");

const escapeOf = (code: number): string =>
  ({ 9: "\\t", 10: "\\n", 13: "\\r" })[code] ??
  (code < 0x80 ? `\\x${hexOf(code)}` : `\\u{${hexOf(code)}}`);

/**
 * Splits text into pieces. Each piece is either a run of printable characters or the escape
 * sequence for an invisible character. If `hasLines` is true, line feeds and tabs are not escaped.
 */
export function textPieces(text: string, hasLines = false): readonly Piece[] {
  // NUL is safe to use as a separator, because any NUL in the text is itself replaced by an escape.
  const marked = replaceInvisible(text, (found) =>
    hasLines && "\n\t".includes(found) ? found : `\0${escapeOf(found.codePointAt(0)!)}\0`,
  );
  return marked
    .split("\0")
    .map((part, at) => ({ text: part, isEscape: at % 2 === 1 }))
    .filter((piece) => piece.text !== "");
}

/**
 * Matches either a run of well-formed UTF-8 (table 3-7 of the Unicode standard) or a single invalid
 * byte.
 */
const utf8 =
  /((?:[^\x80-\xff]|[\xc2-\xdf][\x80-\xbf]|(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f]|(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf])[\x80-\xbf]){1,4096})|./gs;

const bytePieces = (key: string): readonly Piece[] =>
  [...key.matchAll(utf8)].flatMap(([all, valid]) =>
    valid === undefined
      ? { text: `\\x${hexOf(all.charCodeAt(0))}`, isEscape: true }
      : textPieces(formatKey(valid)),
  );

/** Also escapes the spaces at both ends of the key, which would be invisible. */
export function keyPieces(key: string): readonly Piece[] {
  const [, before = "", middle = "", after = ""] = /^( *)(.*[^ ])?( *)$/s.exec(key)!;
  const escaped = (spaces: string): Piece[] =>
    spaces === "" ? [] : [{ text: "\\x20".repeat(spaces.length), isEscape: true }];
  return [...escaped(before), ...bytePieces(middle), ...escaped(after)];
}

/** Returns up to `bytesMax` leading bytes of a key, without splitting a UTF-8 character. */
export function startOfKey(key: string, bytesMax: number): string {
  let end = bytesMax;
  while (end > bytesMax - 3 && /[\x80-\xbf]/.test(key.charAt(end))) end -= 1;
  return key.slice(0, end);
}

/**
 * Decodes bytes as text, or returns null if they look binary. Data is binary if it is not valid
 * UTF-8, or contains control characters other than line breaks, tabs and ESC (used for terminal
 * colors).
 */
export function textOf(bytes: Uint8Array, { isCut = false } = {}): string | null {
  try {
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    const text = decoder.decode(bytes, { stream: isCut });
    return bytes.some((byte) => byte < 32 && ![9, 10, 13, 27].includes(byte)) ? null : text;
  } catch {
    return null;
  }
}

// JSON is reformatted token by token, because a round trip through `JSON.parse` would round large
// numbers and drop duplicate property names.

/** Returns the syntax error message if `text` is not valid JSON, or null if it is. */
export function jsonError(text: string): string | null {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return (error as SyntaxError).message;
  }
}

/**
 * Returns true if `text` is a JSON object or array. Bare strings, numbers and literals do not
 * count.
 */
export const isJson = (text: string): boolean => /^\s*[{[]/.test(text) && jsonError(text) === null;

export const compactJson = (text: string): string => (text.match(jsonToken) ?? []).join("");

const indentsMax = 20;

export function indentJson(text: string): string {
  const tokens = text.match(jsonToken) ?? [];
  const opens = (token?: string): boolean => token === "{" || token === "[";
  const closes = (token?: string): boolean => token === "}" || token === "]";
  let depth = 0;
  const newLine = (): string => `\n${"  ".repeat(Math.min(depth, indentsMax))}`;
  const parts = tokens.map((token, at) => {
    if (opens(token)) depth += 1;
    if (closes(token)) depth -= 1;
    if (closes(token)) return opens(tokens[at - 1]) ? token : newLine() + token;
    if (token === "," || (opens(token) && !closes(tokens[at + 1]))) return token + newLine();
    return token === ":" ? ": " : token;
  });
  return parts.join("");
}

// Binary data.

export const bytesPerLine = 16;

/** Formats bytes as space-separated hex pairs, `bytesPerLine` to a line. */
export const formatHex = (bytes: Uint8Array): string =>
  Array.from(bytes, (byte, at) => `${at % bytesPerLine === 0 ? "\n" : " "}${hexOf(byte)}`)
    .join("")
    .slice(1);

/** Formats bytes in the style of `hexdump -C`. */
export function formatDump(bytes: Uint8Array): string {
  return Array.from({ length: Math.ceil(bytes.length / bytesPerLine) }, (_, line) => {
    const part = bytes.subarray(line * bytesPerLine, (line + 1) * bytesPerLine);
    const letters = String.fromCharCode(...part).replace(/[^ -~]/g, ".");
    return `${hexOf(line * bytesPerLine, 6)}  ${formatHex(part).padEnd(3 * bytesPerLine)} ${letters}`;
  }).join("\n");
}

// Editing.

/**
 * Determines how the editor's text is converted back to bytes. Browser text areas normalize line
 * endings to LF, so "crlf" restores the carriage returns. A "compact-json" value is indented for
 * editing and stored without the indentation.
 */
export type Notation = "text" | "crlf" | "compact-json" | "hex";

export type Editable = { readonly text: string; readonly notation: Notation };

export function toEditable(bytes: Uint8Array): Editable {
  const text = textOf(bytes);
  if (text === null) return { text: formatHex(bytes), notation: "hex" };
  if (isJson(text) && compactJson(text) === text)
    return { text: indentJson(text), notation: "compact-json" };
  if (!text.includes("\r")) return { text, notation: "text" };
  if (/\r(?!\n)|(?<!\r)\n/.test(text)) return { text: formatHex(bytes), notation: "hex" };
  return { text: text.replaceAll("\r\n", "\n"), notation: "crlf" };
}

/**
 * Converts the editor's text to bytes. Returns null if the notation is "hex" and the text is not
 * made of pairs of hex digits.
 */
export function fromEditable({ text, notation }: Editable): Uint8Array | null {
  const encode = (stored: string): Uint8Array => new TextEncoder().encode(stored);
  if (notation === "crlf") return encode(text.replaceAll("\n", "\r\n"));
  if (notation === "compact-json" && isJson(text)) return encode(compactJson(text));
  if (notation !== "hex") return encode(text);
  return fromHex(text.replace(/\s/g, ""));
}
