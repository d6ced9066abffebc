/** Describes an invalid argument in an error message, briefly and without revealing secrets. */
import { hideKeys } from "./safe-message.ts";

const stringLengthMax = 40;
const fieldsMax = 4;

/**
 * Matches secrets that `hideKeys` misses: the hex digits of a truncated or unprefixed secret key,
 * and the password in a URL.
 */
const secretPattern = /[0-9a-f]{32,}|(?<=:\/\/[^\s/:@]*:)[^\s@]+(?=@)/gi;

/**
 * Quotes a string, truncating long strings. Secrets are redacted first, because a truncated secret
 * would no longer match the redaction patterns.
 */
function describeString(text: string): string {
  const safe = hideKeys(text.slice(0, 2000)).replace(secretPattern, "<hidden>");
  if (safe.length <= stringLengthMax && text.length <= 2000) return JSON.stringify(safe);
  const start = JSON.stringify(`${safe.slice(0, stringLengthMax).toWellFormed()}…`);
  return `${start} (${text.length} characters)`;
}

/**
 * Describes a built-in object, such as a Promise or a Map, by its type. Any other object is
 * described by its field names. The description never includes field values, which may be
 * confidential.
 */
function describeObject(value: object): string {
  if (Array.isArray(value)) return value.length === 0 ? "an empty array" : "an array";
  const tag = Object.prototype.toString.call(value).slice(8, -1);
  if (tag !== "Object") return `${/^[AEIO]/.test(tag) ? "an" : "a"} ${tag}`;
  const fields = Object.keys(value);
  if (fields.length === 0) return "an object";
  const names = fields.slice(0, fieldsMax).map(describeString).join(", ");
  const more = fields.length > fieldsMax ? ", …" : "";
  return `an object with ${fields.length === 1 ? "the field" : "the fields"} ${names}${more}`;
}

/** Returns a phrase such as `"5s"`, `NaN`, `a function` or `a Promise`. */
export function describeValue(value: unknown): string {
  if (typeof value === "string") return describeString(value);
  if (typeof value === "object" && value !== null) return describeObject(value);
  return ["function", "bigint", "symbol"].includes(typeof value) ? `a ${typeof value}` : `${value}`;
}
