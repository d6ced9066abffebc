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

/** @internal */
export async function toTypedEntry<T>(
  entry: Entry,
  schema: StandardSchema<T> | undefined,
): Promise<TypedEntry<T>> {
  let result = schema === undefined ? null : frozenResult(await validate(entry, schema));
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
  Object.defineProperty(typed, "bytes", { get: () => bytes.slice(), enumerable: true });
  // An invalid entry's getter is not enumerable, so that the entry can be copied and printed.
  Object.defineProperty(typed, "value", { get: value, enumerable: issues === null });
  return Object.freeze(typed) as TypedEntry<T>;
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

async function validate<T>(entry: Entry, schema: StandardSchema<T>): Promise<SchemaResult<T>> {
  let issues: readonly SchemaIssue[] | undefined;
  for (const reading of readingsOf(entry)) {
    try {
      const result = await schema["~standard"].validate(reading);
      if (result.issues === undefined) return result;
      issues ??= result.issues;
    } catch (error) {
      issues ??= [{ message: errorMessage(error) }];
    }
  }
  return { issues: issues ?? [] };
}

function formatIssue({ message, path = [] }: SchemaIssue): string {
  const names = path.map((part) => String(typeof part === "object" ? part.key : part));
  return names.length === 0 ? message : `${names.join(".")}: ${message}`;
}
