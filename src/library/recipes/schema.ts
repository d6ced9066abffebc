/** Values that are validated by a Standard Schema (standardschema.dev), the interface that Zod, Valibot and ArkType share. */
import { errorMessage } from "../../base/error.ts";
import { dated, type Entry, timesOf } from "../entry.ts";
import { BoatError, shorten } from "../errors.ts";

/** What a schema has found wrong with a value. */
export type SchemaIssue = {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
};

/** The result of a schema's validation. */
export type SchemaResult<T> =
  | { readonly value: T; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

/** The part of a Standard Schema that the library uses. */
export type StandardSchema<T> = {
  readonly "~standard": {
    readonly validate: (value: unknown) => SchemaResult<T> | Promise<SchemaResult<T>>;
  };
};

/** An entry of a mirror. */
export type TypedEntry<T> = Entry & {
  /** The value as JSON, or else as text; with a schema, its output. Throws a BoatError (`invalid-value`) if there are `issues`. */
  readonly value: T;
  /** Why the schema has rejected the value; null if it has not. */
  readonly issues: readonly SchemaIssue[] | null;
};

/** @internal */
export async function toTypedEntry<T>(
  entry: Entry,
  schema: StandardSchema<T> | undefined,
): Promise<TypedEntry<T>> {
  let result = schema === undefined ? null : await validate(entry, schema);
  const { key, revision, bytes, text, json } = entry;
  const value = (): T => {
    result ??= { value: readingsOf(entry)[0] as T };
    if (result.issues === undefined) return result.value;
    const reasons = result.issues.map(formatIssue).join("; ");
    throw new BoatError(`the value of "${shorten(key)}" is invalid: ${reasons}`, {
      code: "invalid-value",
      applied: "no",
    });
  };
  const issues = result?.issues ?? null;
  const typed = dated({ key, revision, ...timesOf(entry), bytes, text, json, issues }, entry);
  // Not enumerable, so that an invalid entry can be copied and printed.
  return Object.defineProperty(typed, "value", { get: value }) as TypedEntry<T>;
}

/** `put` stores a string as it is. So the value `42` can be a number or a text, and the schema decides. */
function readingsOf(entry: Entry): readonly unknown[] {
  try {
    return [entry.json(), entry.text()];
  } catch {
    return [entry.text()];
  }
}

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
