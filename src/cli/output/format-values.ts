/** Formats keys, values and operations as text and JSON. */

import { unreachable } from "../../base/assert.ts";
import { decodeUtf8, fromBinaryString } from "../../base/bytes.ts";
import { pluralize } from "../../base/plural.ts";
import { replaceInvisible } from "../../base/printable.ts";
import { escapeCharacter } from "../../base/safe-message.ts";
import {
  bytes,
  formatSexp,
  integer,
  listFrom,
  type Sexp,
  string,
  stringOrBytes,
  symbol,
  symbolOrString,
} from "../../base/sexpr.ts";
import type { Operation } from "../../operations/command.ts";
import { keyToSexp } from "../../operations/sexpr.ts";

/**
 * Converts JSON to an s-expression with the same data. An object becomes a list of its fields, as
 * in `((revision 3) (max-age-ms 35))`. The items of a nested object or array directly follow the
 * field name, as in `(voters 1 2 3)`. Fractions, true, false and null become symbols.
 */
export const jsonToSexp = (value: unknown): Sexp => toSexp(value, { isOwn: true });

/**
 * Wraps JSON that was stored by an application. S-expression output leaves the field names of such
 * JSON unchanged and does not treat a field named `b64` as bytes.
 */
export class UserJson {
  readonly #value: unknown;

  constructor(value: unknown) {
    this.#value = value;
  }

  toJSON(): unknown {
    return this.#value;
  }
}

function toSexp(value: unknown, origin: { readonly isOwn: boolean }): Sexp {
  if (typeof value === "string") return string(value);
  if (Number.isSafeInteger(value)) return integer(Number(value));
  if (value === null || typeof value !== "object") return symbol(JSON.stringify(value ?? null));
  if (value instanceof UserJson) return toSexp(value.toJSON(), { isOwn: false });
  if (value instanceof Date) return toSexp(value.toJSON(), origin);
  if (Array.isArray(value)) return listFrom(value.map((item) => toSexp(item, origin)));
  if (origin.isOwn && "b64" in value) return bytes(Uint8Array.fromBase64(`${value.b64}`));
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  return listFrom(
    fields.map(([name, field]) => {
      const sexp = toSexp(field, origin);
      const head = symbolOrString(origin.isOwn ? toKebabCase(name) : name);
      return listFrom([head, ...(sexp.kind === "list" ? sexp.items : [sexp])]);
    }),
  );
}

const toKebabCase = (name: string): string =>
  name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);

/** Converts an object's fields to s-expressions, without the enclosing list. */
export function jsonToSexpFields(value: object): readonly Sexp[] {
  const fields = jsonToSexp(value);
  return fields.kind === "list" ? fields.items : [];
}

/**
 * Returns whether a string can be printed without quotes. It must be non-empty, have no control
 * characters, and not look like a quoted string.
 */
const needsNoQuotes = (text: string): boolean =>
  text !== "" && escapeControl(text) === text && !text.startsWith('"') && !text.startsWith('#x"');

/**
 * Formats a key as plain text. Falls back to hex notation, `#x"…"`, if the key contains control
 * characters, is not valid UTF-8, or could be mistaken for hex notation. The result can be passed
 * to any command that takes a key (see `parseKeyArgument`).
 */
export function formatKey(key: string): string {
  const text = decodeUtf8(fromBinaryString(key)) ?? "";
  const isPlain = text !== "" && escapeControl(text) === text && !/^#x"|\ufffd/.test(text);
  return isPlain ? text : formatSexp(bytes(fromBinaryString(key)));
}

const shownCharactersMax = 60;
const shownBytesMax = 16;

/** Like `stringOrBytes`, but text that starts with a byte order mark stays text. */
function quoteValue(value: Uint8Array, text: string): Sexp {
  const isMarkedText =
    text.startsWith("\ufeff") && stringOrBytes(value.subarray(3)).kind === "string";
  return isMarkedText ? string(text) : stringOrBytes(value);
}

/** Formats a value on one line, truncating it if it is long. */
export function formatValue(value: Uint8Array): string {
  const text = decodeUtf8(value);
  if (text === null) {
    if (value.length <= shownBytesMax) return formatSexp(stringOrBytes(value));
    return `${formatSexp(stringOrBytes(value.subarray(0, shownBytesMax)))}… (${value.length} bytes)`;
  }
  const formatted = needsNoQuotes(text) ? text : formatSexp(quoteValue(value, text));
  const shown = shorten(formatted, shownCharactersMax);
  return shown === formatted ? formatted : `${shown} (${value.length} bytes)`;
}

/**
 * Truncates a string that is longer than `charactersMax` code points, and appends `…`. Avoids
 * separating a letter from its accents.
 */
export function shorten(text: string, charactersMax: number): string {
  if (text.length <= charactersMax) return text;
  const start = [...text.slice(0, 2 * charactersMax)].slice(0, charactersMax).join("");
  if (start === text) return text;
  if (/^[ -~]{2}/.test(text.slice(start.length - 1, start.length + 1))) return `${start}…`;
  const graphemes = new Intl.Segmenter().segment(text.slice(0, start.length + 2));
  const boundary = graphemes.containing(start.length);
  return `${text.slice(0, boundary?.index || start.length)}…`;
}

/**
 * Formats a whole value for a terminal, escaping all control characters except newlines and tabs.
 */
export function formatForTerminal(value: Uint8Array): string {
  const text = decodeUtf8(value);
  if (text === null) return formatSexp(stringOrBytes(value));
  return replaceInvisible(text, (one) => (one === "\n" || one === "\t" ? one : escapeControl(one)));
}

/** Rounds milliseconds to one decimal place. */
export const roundMs = (ms: number): number => Math.round(ms * 10) / 10;

/** Returns a short description of an operation for use in messages, such as `put "color"`. */
export function describeOperation(operation: Operation): string {
  switch (operation.kind) {
    case "put":
    case "cas":
    case "get":
    case "incr":
    case "history":
    case "publish":
      return `${operation.kind} ${quoteKey(operation.key)}`;
    case "update":
    case "tagged-put":
      return `put ${quoteKey(operation.key)}`;
    case "delete":
      return `del ${quoteKey(operation.key)}`;
    case "delete-range":
      return `del --prefix ${quoteKey(operation.prefix)}`;
    case "list":
      return operation.prefix === "" ? "ls" : `ls ${quoteKey(operation.prefix)}`;
    case "count":
      return `ls ${quoteKey(operation.prefix)} --count-only`;
    case "schedule":
    case "take":
    case "sweep":
    case "queue-query":
      return `${operation.kind} ${quoteKey(operation.prefix)}`;
    case "cache-check":
      return `cache-check ${quoteKey(operation.key)}`;
    case "admit":
      return `admit ${quoteKey(operation.key)}`;
    case "txn":
      return "the transaction";
    case "noop":
    case "abort":
    case "keep-history":
      return operation.kind;
    case "time":
      return "the request for the store's time";
    case "identity":
      return "the request for the store id";
    case "restore-begin":
    case "restore-end":
      return "the restore";
    case "compact":
      return `compact ${operation.revision}`;
    case "jump":
      return `the jump to revision ${operation.revision}`;
    case "lease-grant":
      return "lease grant";
    case "lease-revoke":
      return `lease revoke ${operation.lease}`;
    case "lease-keep-alive":
      return `lease keep-alive ${operation.lease}`;
    case "leases-keep-alive":
      return `the renewal of ${pluralize(operation.leases.length, "lease")}`;
    case "sizes":
      return "du";
    case "lease-keys":
      return `the keys of lease ${operation.lease}`;
    case "leases":
      return "lease ls";
    case "access":
    case "access-read":
      return "the request for named keys";
    default:
      return unreachable(operation);
  }
}

export function quoteKey(key: string): string {
  const whole = keyToSexp(key);
  if (whole.kind === "string") {
    const shown = shorten(whole.text, shownCharactersMax);
    return shown === whole.text ? formatSexp(whole) : `${formatSexp(string(shown.slice(0, -1)))}…`;
  }
  return key.length <= shownCharactersMax
    ? formatSexp(whole)
    : `${formatSexp(keyToSexp(key.slice(0, shownCharactersMax)))}…`;
}

/** Escapes control characters, so that untrusted text cannot control the terminal. */
export const escapeControl = (text: string): string => replaceInvisible(text, escapeCharacter);

export { shellQuote } from "../../base/data-flag.ts";
export { pluralize };
