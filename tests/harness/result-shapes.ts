/**
 * What programs can depend on in the result of a command line, without the values that differ in
 * each run.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { ReleaseName } from "../../scripts/shared/releases.ts";
import { headSymbol, parseSexp, type Sexp } from "../../src/base/sexpr.ts";
import { type LineResult, objectsIn } from "./command-lines.ts";
import { fieldTypes } from "./public-surface.ts";

export type ResultShape = {
  readonly line: string;
  /** The types of each JSON field, by its path. */
  readonly fields: Readonly<Record<string, readonly string[]>>;
  /** The names of the fields of the s-expressions, and of the fields of an error. */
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

export const shapesPath = (release: ReleaseName): string =>
  join(import.meta.dir, `../fixtures/results-${release}.jsonl`);

/** A copy of the listing of the public surface, as it was in the release. */
export const surfacePath = (release: ReleaseName): string =>
  join(import.meta.dir, `../fixtures/surface-${release}.txt`);

/**
 * What the released executable has printed for its command lines
 * (tests/fixtures/record-results.ts).
 */
export const recordedShapes = (release: ReleaseName): readonly ResultShape[] =>
  objectsIn(readFileSync(shapesPath(release), "utf8")) as readonly ResultShape[];
