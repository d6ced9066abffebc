/**
 * Validates values with a Standard Schema (standardschema.dev), the interface shared by Zod,
 * Valibot and ArkType.
 */
import { errorMessage } from "../../base/error.ts";
import { type Entry, withTimes } from "../entry.ts";
import { BoatError, shorten } from "../errors.ts";
import { frozenCopy } from "./frozen-copy.ts";

/** A validation error reported by a schema. */
export type SchemaIssue = {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
};

/** The result of validating a value: either the parsed value or a list of issues. */
export type SchemaResult<T> =
  { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly SchemaIssue[] };

/** The part of a Standard Schema that the library uses. */
export type StandardSchema<T> = {
  readonly "~standard": {
    readonly validate: (value: unknown) => SchemaResult<T> | Promise<SchemaResult<T>>;
  };
};

/**
 * An entry in a mirror, with its parsed `value`. All callers share the entry, so the entry and its
 * `value` are frozen, and each access to `bytes` returns a new copy.
 */
export type TypedEntry<T> = Entry & {
  /**
   * The value parsed as JSON, or as text if it is not JSON. If the mirror has a schema, this
   * property holds the schema's output instead. Accessing the property throws a BoatError
   * (`invalid-value`) if the schema reported `issues`.
   */
  readonly value: T;
  /** The schema's validation errors, or null if the value is valid or there is no schema. */
  readonly issues: readonly SchemaIssue[] | null;
};

/** @internal Returns a promise only if the schema does. */
export function toTypedEntry<T>(
  entry: Entry,
  schema: StandardSchema<T> | undefined,
): TypedEntry<T> | Promise<TypedEntry<T>> {
  if (schema === undefined) return createTypedEntry<T>(entry, null);
  const result = validate(readingsOf(entry), schema);
  return result instanceof Promise
    ? result.then((settled) => createTypedEntry(entry, settled))
    : createTypedEntry(entry, result);
}

/** `validated` is null if there is no schema. The value is then parsed when it is first read. */
function createTypedEntry<T>(entry: Entry, validated: SchemaResult<T> | null): TypedEntry<T> {
  let result = validated && frozenResult(validated);
  const { key, revision, bytes, text, json } = entry;
  const value = (): T => {
    result ??= { value: frozenCopy(readingsOf(entry)[0] as T) };
    if (result.issues === undefined) return result.value;
    const reasons = result.issues.map(formatIssue).join("; ");
    throw new BoatError(`the value of "${shorten(key)}" is invalid: ${reasons}`, {
      code: "invalid-value",
      applied: "no",
    });
  };
  const issues = result?.issues ?? null;
  const typed = withTimes({ key, revision, text, json, issues }, entry);
  Object.defineProperty(typed, contents, { value: { bytes, value } });
  Object.defineProperty(typed, "bytes", { get: getBytes, enumerable: true });
  // An invalid entry's getter is not enumerable, so that the entry can be copied and printed.
  Object.defineProperty(typed, "value", { get: getValue, enumerable: issues === null });
  return Object.freeze(typed) as TypedEntry<T>;
}

/**
 * The hidden property that an entry's getters read. All entries share these getters, because V8
 * stores an object with its own getters as a hash table, which is larger and slower to create.
 */
const contents = Symbol("contents");

type WithContents = {
  readonly [contents]: { readonly bytes: Uint8Array; readonly value: () => unknown };
};

function getBytes(this: WithContents): Uint8Array {
  return this[contents].bytes.slice();
}

function getValue(this: WithContents): unknown {
  return this[contents].value();
}

/** A schema's result and its list of issues can be instances of classes, as in ArkType. */
const frozenResult = <T>(result: SchemaResult<T>): SchemaResult<T> =>
  result.issues === undefined
    ? { value: frozenCopy(result.value) }
    : { issues: frozenCopy([...result.issues]) };

/**
 * Returns the possible interpretations of a value, with JSON first. `put` stores strings without
 * quotes, so a stored `42` could be a number or a string. The schema decides which interpretation
 * is used.
 */
function readingsOf(entry: Entry): readonly unknown[] {
  const text = entry.text();
  try {
    return jsonShape.test(text) ? [entry.json(), text] : [text];
  } catch {
    return [text];
  }
}

/** Matches all JSON, but hardly any other text, for which a failed parse would create two errors. */
const jsonShape = /^\s*(?:[{["]|(?:true|false|null|-?\d[\d.eE+-]*)\s*$)/;

/** Returns the result for the first valid reading, or else the issues of the first reading. */
function validate<T>(
  readings: readonly unknown[],
  schema: StandardSchema<T>,
  earlierIssues?: readonly SchemaIssue[],
): SchemaResult<T> | Promise<SchemaResult<T>> {
  if (readings.length === 0) return { issues: earlierIssues ?? [] };
  const onResult = (result: SchemaResult<T>): SchemaResult<T> | Promise<SchemaResult<T>> =>
    result.issues === undefined
      ? result
      : validate(readings.slice(1), schema, earlierIssues ?? result.issues);
  const onError = (error: unknown): SchemaResult<T> | Promise<SchemaResult<T>> =>
    onResult({ issues: [{ message: errorMessage(error) }] });
  try {
    const result = schema["~standard"].validate(readings[0]);
    // The promise can come from another realm, as in Jest.
    if ("then" in result) return Promise.resolve(result).then(onResult).catch(onError);
    return onResult(result);
  } catch (error) {
    return onError(error);
  }
}

function formatIssue({ message, path = [] }: SchemaIssue): string {
  const names = path.map((part) => String(typeof part === "object" ? part.key : part));
  return names.length === 0 ? message : `${names.join(".")}: ${message}`;
}
