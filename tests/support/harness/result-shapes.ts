/**
 * Describes the shape of a command's output: the parts that scripts can depend on, without the
 * values that change from run to run.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { headSymbol, parseSexp, type Sexp } from "../../../src/base/sexpr.ts";
import { type LineResult, objectsIn } from "./command-lines.ts";
import { fieldTypes } from "./public-surface.ts";

export type ResultShape = {
  readonly line: string;
  /** The types seen in each JSON field, keyed by the field's path. */
  readonly fields: Readonly<Record<string, readonly string[]>>;
  /** The field names in s-expression output, including the fields of errors. */
  readonly sexprFields: readonly string[];
  readonly errorCodes: string;
};

function namesIn(value: Sexp): readonly string[] {
  if (value.kind !== "list") return [];
  return value.items.flatMap((item) => {
    const name = headSymbol(item);
    return name === "error" ? namesIn(item) : (name ?? []);
  });
}

export function shapeOf({ line, stdout, stderr }: LineResult): ResultShape {
  const output = `${stdout}\n${stderr}`;
  const lists = output.split("\n").filter((text) => text.startsWith("("));
  const types = [...fieldTypes(objectsIn(output))];
  return {
    line,
    fields: Object.fromEntries(types.map(([path, names]) => [path, [...names]])),
    sexprFields: [...new Set(lists.map(parseSexp).flatMap(namesIn))],
    errorCodes: objectsIn(stderr)
      .map(({ error }) => (error as { code: string }).code)
      .join(),
  };
}

export const unexpectedResults = (all: readonly LineResult[]) =>
  all.filter(({ exit = 0, exitCode, mayBeDegraded, stdout, prints = "" }) => {
    const isExitExpected = exitCode === exit || (mayBeDegraded === true && exitCode === 1);
    return !isExitExpected || !stdout.includes(prints);
  });

/** The fixtures that tests/support/fixtures/record-results.ts has recorded from the last release. */
export const shapesPath: string = join(import.meta.dir, "../fixtures/released-results.jsonl");
export const surfacePath: string = join(import.meta.dir, "../fixtures/released-surface.txt");

/** Returns the shapes of the output that the last release printed for its command lines. */
export const recordedShapes = (): readonly ResultShape[] =>
  objectsIn(readFileSync(shapesPath, "utf8")) as readonly ResultShape[];
