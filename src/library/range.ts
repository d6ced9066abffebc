/** Validates and encodes the key ranges that users pass to the library. */
import type { KeyRange } from "../operations/command.ts";
import {
  type Argument,
  argumentError,
  checkFields,
  checkMissingValues,
  checkValue,
} from "./arguments.ts";
import { encodeBound } from "./entry.ts";

/**
 * A range of keys: those that start with `prefix` and lie between `from` (inclusive) and `to`
 * (exclusive). `to` must not be an empty string.
 */
export type Range = { readonly prefix?: string; readonly from?: string; readonly to?: string };

/** @internal */
export const rangeFields: readonly (keyof Range)[] = ["prefix", "from", "to"];

/**
 * @internal A range that contains no key, so every credential may read it. Like any other read, a
 * read of this range needs a quorum, waits for a restore, and reports the store's revision.
 */
export const emptyRange: Range = { prefix: "b", to: "a" };

const describeRange = (path: string): string => (path === "" ? "the range" : `\`${path}\``);

/** @internal Validates and encodes a range. Error messages prepend `path` to field names. */
export function encodeRange(range: Range, call: string, path = ""): KeyRange {
  checkFields(range, rangeFields, call, describeRange(path));
  const field = (name: string): Argument => ({
    call,
    name: path === "" ? name : `${path}.${name}`,
  });
  const { prefix = "", from = "", to } = range;
  // The store would treat an empty `to` as unbounded.
  if (to === "")
    throw argumentError(`\`${field("to").name}\`, the end of a range, is empty`, call, "key-empty");
  return {
    prefix: encodeBound(prefix, field("prefix")),
    from: encodeBound(from, field("from")),
    to: encodeBound(to === undefined ? "" : to, field("to")),
  };
}

/**
 * @internal Like `encodeRange`, but requires at least one bound and rejects bounds that are
 * `undefined`. A missing or undefined bound would select more keys than the caller intended.
 */
export function encodeExplicitRange(range: Range, call: string, path = ""): KeyRange {
  checkMissingValues(Object(range), rangeFields, call, describeRange(path), "explicit range");
  const hasBound = range?.prefix !== undefined || range?.to !== undefined || Boolean(range?.from);
  checkValue(
    range,
    hasBound && Object.values(range).every((bound) => typeof bound === "string"),
    `\`${path || "keys"}\` must be a key or a range with only the string fields \`prefix\`, \`from\` and \`to\``,
    call,
  );
  return encodeRange(range, call, path);
}
