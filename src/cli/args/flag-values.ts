/**
 * Helpers for defining flags and arguments, and parsers for their values: durations, sizes, counts,
 * node IDs and keys. For example, a command that defines
 * `timeout: option("Maximum time to wait", duration)` receives the timeout as a number.
 */
import type { ArgDef } from "citty";
import { type Address, parseAddress } from "../../base/address.ts";
import { encodeUtf8, fromHex, toBinaryString } from "../../base/bytes.ts";
import { explainDuration, formatDuration, parseDuration } from "../../base/duration.ts";
import { isUint48, type NodeId, type Revision } from "../../base/ids.ts";
import { parseTimestamp } from "../../base/timestamp.ts";
import { parseRequestId, type RequestId } from "../../client/request.ts";
import { parseClusterId, parseNodeName } from "../../node/config.ts";
import type { LeaseId } from "../../operations/command.ts";
import { expiryRule, isValidExpiry } from "../../operations/validation.ts";
import { closestMatch, invalidValue, usageError } from "./usage-errors.ts";

export type ValueType<Value> = {
  readonly valueHint: string;
  /** Parses the text of a flag or argument. Returns null if it is invalid. */
  readonly parse: (text: string) => Value | null;
  /** A description of valid values for error messages, such as "a size, like 64KiB or 1MiB". */
  readonly expected: string;
  readonly example: string;
  /**
   * Returns the reason why `parse` rejected the text, or null if `expected` is explanation enough.
   */
  readonly explain?: (text: string) => string | null;
  /**
   * The valid words for this value. If the user's input is invalid, the error suggests the closest
   * of these words instead of showing `example`.
   */
  readonly words?: readonly string[];
  /** The word to suggest for each term that other products use. */
  readonly synonyms?: ReadonlyMap<string, string>;
  /** Set if the value is a path, so that shells complete it with file names. */
  readonly isPath?: true;
  /** Set if the flag may be given more than once. See `repeated`. */
  readonly isRepeated?: true;
};

/**
 * Separates the values of a repeated flag. NUL is safe because no command-line argument can contain
 * it.
 */
export const repeatSeparator = "\0";

/**
 * Returns the value type for a flag that may be given more than once. The parser joins the values
 * with `repeatSeparator`, and this type splits them again.
 */
export const repeated = <Value>(type: ValueType<Value>): ValueType<readonly Value[]> => ({
  ...type,
  isRepeated: true,
  parse: (joined) => {
    const values = joined.split(repeatSeparator).map(type.parse);
    return values.includes(null) ? null : (values as Value[]);
  },
});

type Definition<Type extends string, Extras> = Extras & {
  readonly type: Type;
  readonly description: string;
};

/** Defines a boolean flag, which takes no value. */
export function flag<const Extras extends object>(description: string, extras?: Extras) {
  return { type: "boolean", description, ...extras } as Definition<"boolean", Extras>;
}

/** Defines a flag that takes a value. */
export function option<Value, const Extras extends object>(
  description: string,
  type: ValueType<Value>,
  extras?: Extras,
) {
  const definition = { type: "string", description, ...type, ...extras };
  return definition as Definition<"string", ValueType<Value> & Extras>;
}

export function argument<Value = string>(description: string, type?: ValueType<Value>) {
  const definition = { type: "positional", required: true, description, ...(type ?? text()) };
  return definition as Definition<"positional", ValueType<Value> & { readonly required: true }>;
}

export function optionalArgument<Value = string>(description: string, type?: ValueType<Value>) {
  const definition = { type: "positional", required: false, description, ...(type ?? text()) };
  return definition as Definition<"positional", ValueType<Value> & { readonly required: false }>;
}

export function text(valueHint = ""): ValueType<string> {
  return { valueHint, parse: (value) => value, expected: "a text", example: "" };
}

export const filePath = (valueHint = "file"): ValueType<string> => ({
  ...text(valueHint),
  isPath: true,
});

export const hasValueType = (
  definition: ArgDef,
): definition is ArgDef & ValueType<NonNullable<unknown>> => "parse" in definition;

/**
 * Parses the value of a flag or argument, and throws a usage error if it is invalid. `source` is
 * the name to show in the error, such as `--timeout` or `NODE`.
 */
export function parseValue<Value>(
  type: ValueType<Value>,
  { source, value }: { readonly source: string; readonly value: string },
): Value {
  const parsed = type.parse(value);
  if (parsed !== null) return parsed;
  const valid = type.synonyms?.get(value) ?? closestMatch(value, type.words ?? []) ?? type.example;
  const example = source.startsWith("--") ? `${source} ${valid}` : valid;
  const problem = type.explain?.(value) ?? null;
  throw invalidValue({ source, value, expected: type.expected, problem, example });
}

export const duration: ValueType<number> = {
  valueHint: "duration",
  parse: parseDuration,
  explain: explainDuration,
  expected: "a duration with a unit, like 250ms, 2s, 1h30m or 7d",
  example: "2s",
};

export const moment: ValueType<number> = {
  valueHint: "time",
  parse(text) {
    const parsed = parseTimestamp(text, { unixMs: Date.now() });
    return parsed.kind === "time" && isValidExpiry(parsed.timeMs) ? parsed.timeMs : null;
  },
  explain(text) {
    if (parseDuration(text) !== null) return "it is a duration, not a date and time";
    const parsed = parseTimestamp(text, { unixMs: Date.now() });
    return parsed.kind === "invalid" ? parsed.problem : null;
  },
  expected: `a date and time ${expiryRule}, like "2030-01-31 18:00" (local), 2030-01-31T17:00Z or @1896109200`,
  example: "2030-01-31T17:00Z",
};

type Range = {
  readonly min: number;
  readonly max: number;
  /** The value to suggest in error messages. Defaults to `min`. */
  readonly example?: number;
};

const inRange = (value: number | null, { min, max }: Range): number | null =>
  value !== null && value >= min && value <= max ? value : null;

export const durationIn = (range: Range): ValueType<number> => ({
  ...duration,
  parse: (text) => inRange(parseDuration(text), range),
  expected: `a duration from ${formatDuration(range.min)} to ${formatDuration(range.max)}`,
  example: formatDuration(range.example ?? range.min),
});

export const sizeIn = (range: Range): ValueType<number> => ({
  valueHint: "size",
  parse: (text) => inRange(parseSize(text), range),
  expected: `a size from ${formatSize(range.min)} to ${formatSize(range.max)}`,
  example: formatSize(range.example ?? range.min),
});

export const countIn = (range: Range): ValueType<number> => ({
  valueHint: "count",
  parse: (text) => inRange(parseCount(text), range),
  expected: `a whole number from ${range.min} to ${range.max}`,
  example: `${range.example ?? range.min}`,
});

export const revisionType: ValueType<Revision> = {
  valueHint: "revision",
  parse: (text) => {
    const number = parseCount(text);
    return isUint48(number) ? number : null;
  },
  expected: "a revision, as printed by `client get --revision`",
  example: "42",
};

export const nodeName: ValueType<NodeId> = {
  valueHint: "node",
  parse: parseNodeName,
  expected: "a node id, like 3 or node3",
  example: "3",
};

export const nodeOrLeader: ValueType<NodeId | "leader"> = {
  ...nodeName,
  parse: (text) => (text === "leader" ? text : parseNodeName(text)),
  expected: "a node id, like 3 or node3, or leader",
};

export const nodeList: ValueType<readonly NodeId[]> = {
  valueHint: "node,…",
  parse: parseNodeList,
  expected: "a list of distinct node ids, like 1,2",
  example: "1,2",
};

export const address: ValueType<Address> = {
  valueHint: "host:port",
  parse: parseAddress,
  expected: "host:port",
  example: "127.0.0.1:7101",
};

export const clusterId: ValueType<number> = {
  valueHint: "id",
  parse: parseClusterId,
  expected: "12 hex digits, not all zero",
  example: "0123456789ab",
};

export const leaseId: ValueType<LeaseId> = {
  valueHint: "id",
  parse: (text) => {
    const id = parseCount(text);
    return isUint48(id) && id > 0 ? id : null;
  },
  expected: "a lease id, from 1 to 2^48 - 1",
  example: "42",
};

const bytesPerUnit = { "": 1, b: 1, kib: 1024, mib: 1024 ** 2, gib: 1024 ** 3 } as const;

/**
 * Parses a size such as `64KiB`, `1MiB`, `1GiB`, `512B` or `512` into bytes, or returns null.
 * Decimal units such as `KB` are rejected because they are ambiguous.
 */
export function parseSize(text: string): number | null {
  const match = /^(\d+(?:\.\d+)?) ?(|b|kib|mib|gib)$/i.exec(text);
  if (match === null) return null;
  const unit = (match[2] ?? "").toLowerCase() as keyof typeof bytesPerUnit;
  const bytes = Number(match[1]) * bytesPerUnit[unit];
  return Number.isSafeInteger(bytes) ? bytes : null;
}

export function formatSize(bytes: number): string {
  for (const [unit, name] of [
    ["gib", "GiB"],
    ["mib", "MiB"],
    ["kib", "KiB"],
  ] as const) {
    const size = bytesPerUnit[unit];
    if (bytes >= size && bytes % size === 0) return `${bytes / size}${name}`;
  }
  return `${bytes}B`;
}

/** Parses a non-negative integer that consists only of digits. Returns null for anything else. */
export function parseCount(text: string): number | null {
  if (!/^\d{1,16}$/.test(text)) return null;
  const count = Number(text);
  return Number.isSafeInteger(count) ? count : null;
}

export { parseNodeName };

/**
 * Parses a list of node IDs such as `1,2` or `node1,node2`. Returns null if an ID is invalid or
 * appears twice.
 */
export function parseNodeList(text: string): readonly NodeId[] | null {
  const ids: NodeId[] = [];
  for (const name of text.split(",")) {
    const id = parseNodeName(name.trim());
    if (id === null || ids.includes(id)) return null;
    ids.push(id);
  }
  return ids;
}

/**
 * Returns whether a command-line argument was valid UTF-8. The runtime replaces invalid bytes with
 * U+FFFD and the original bytes are lost, so any U+FFFD is treated as invalid.
 */
export const isValidUtf8 = (argument: string): boolean =>
  !argument.includes("\ufffd") && argument.isWellFormed();

/** Encodes an argument as UTF-8. Throws if it is not valid UTF-8. */
export function encodeArgument(argument: string, name: string): Uint8Array {
  if (isValidUtf8(argument)) return encodeUtf8(argument);
  throw usageError({
    code: "bad-utf8",
    message: `${name} is not valid UTF-8`,
    reason: "arguments must be text",
    suggestions: [
      "pass a value with --stdin or --file",
      'write bytes in hex at the prompt: (put #x"00ff" #x"00ff")',
    ],
  });
}

export const valueType: ValueType<Uint8Array> = {
  ...text(),
  parse: (word) => encodeArgument(word, "the value"),
};

/**
 * A key, given either as text or as hex bytes in the notation that `ls` prints, such as `#x"00ff"`.
 */
export const keyType: ValueType<string> = { ...text("key"), parse: parseKeyArgument };

/**
 * The value type for the end of a key range. The store treats an empty end as unbounded, so an
 * unset shell variable in `--to "$UNSET"` would select all keys. To prevent that mistake, this type
 * rejects the empty string.
 */
export const rangeEndType: ValueType<string> = {
  ...keyType,
  parse: (word) => parseKeyArgument(word) || null,
  expected: "a non-empty key",
  example: "log/2026",
};

function parseKeyArgument(word: string): string {
  if (!word.startsWith('#x"')) return toBinaryString(encodeArgument(word, "the key"));
  const bytes = fromHex(/^#x"([^"]*)"$/.exec(word)?.[1] ?? "invalid");
  if (bytes !== null) return toBinaryString(bytes);
  const expected = 'a key, or bytes like #x"00ff"';
  throw invalidValue({ source: "the key", value: word, expected, example: "'#x\"00ff\"'" });
}

export const requestIdType: ValueType<RequestId> = {
  valueHint: "id",
  parse: parseRequestId,
  expected: "a request id from an earlier error, like 12-3",
  example: "12-3",
};
