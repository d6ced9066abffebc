/** Ranges of keys as the library's users write them. */
import type { KeyRange } from "../store/operations/command.ts";
import { type Argument, argumentError, checkArgument, checkFields } from "./arguments.ts";
import { encodeBound } from "./entry.ts";

/** Keys that begin with `prefix`, are at least `from`, and less than `to`. An empty `to` is an error. */
export type Range = { readonly prefix?: string; readonly from?: string; readonly to?: string };

/** @internal */
export const rangeFields: readonly (keyof Range)[] = ["prefix", "from", "to"];

/** @internal `path` comes before the names of the fields in errors. */
export function encodeRange(range: Range, call: string, path = ""): KeyRange {
  checkFields(range, rangeFields, call, path === "" ? "the range" : `\`${path}\``);
  const field = (name: string): Argument => ({
    call,
    name: path === "" ? name : `${path}.${name}`,
  });
  const { prefix = "", from = "", to } = range;
  // For the store, an empty end means no end.
  if (to === "")
    throw argumentError(`\`${field("to").name}\`, the end of a range, is empty`, call, "key-empty");
  return {
    prefix: encodeBound(prefix, field("prefix")),
    from: encodeBound(from, field("from")),
    to: encodeBound(to ?? "", field("to")),
  };
}

/** @internal The range must have a bound, and no bound may be undefined. Such a mistake would select too many keys. */
export function encodeExplicitRange(range: Range, call: string, path = ""): KeyRange {
  const hasBound = range?.prefix !== undefined || range?.to !== undefined || Boolean(range?.from);
  checkArgument(
    hasBound && Object.values(range).every((bound) => typeof bound === "string"),
    `\`${path || "keys"}\` must be a key, or a range that has strings as \`prefix\`, \`from\` or \`to\`, and nothing else`,
    call,
  );
  return encodeRange(range, call, path);
}
