/**
 * Compiles programs against a build's type declarations. The programs are the old release's type
 * tests and examples, plus a generated grid that passes valid values, typed in various ways, to
 * each generic call.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { compile } from "./compile.ts";
import type { Example } from "./examples.ts";
import type { Probes } from "./probe.ts";

/**
 * Pairs of a declared type and an expression whose value matches that type after a JSON round trip.
 */
const shapes = [
  ["number", "1"],
  ['"a" | "b"', '"a"'],
  ["true", "true"],
  ["string | null", "null"],
  ["[number, string]", '[1, "a"]'],
  ["readonly number[]", "[1, 2]"],
  ['{ state: "a" | "b"; rows?: number }', '{ state: "a" }'],
  ['{ kind: "a"; size: number } | { kind: "b" }', '{ kind: "a", size: 1 }'],
  ["{ at: string }", "{ at: new Date() }"],
  ["{ at: Date }", "{ at: new Date() }"],
  ["Record<string, 1 | 2>", "{ first: 1 }"],
  ['{ items: { tag: "a" }[] }', '{ items: [{ tag: "a" }] }'],
] as const;

/** Ways to declare the variable `value`, each of which gives it a different static type. */
const ways: Readonly<Record<string, (type: string, literal: string) => string>> = {
  inferred: (_, literal) => `let value = ${literal};`,
  declared: (type) => `const value = some<${type}>();`,
  optional: (type) => `const value = some<(${type}) | undefined>();`,
  partial: (type) => `const value = some<Partial<${type}>>();`,
  unknown: () => "const value = some<unknown>();",
  generic: () => "const value = some<Other>();",
};

const uses: Readonly<Record<string, (type: string) => string>> = {
  put: () => 'await boat.put("k", value);',
  add: (type) => `await boat.queue<${type}>("q").add(value);`,
  "tx.add": (type) => `await boat.transact((tx) => tx.add(boat.queue<${type}>("q"), value));`,
  repeat: (type) => `await boat.queue<${type}>("q").repeat("s", value, { everyMs: 100 });`,
  work: (type) => `await boat.queue<0, ${type}>("q").work(async () => value);`,
  progress: () => 'await boat.queue("q").work((_, { progress }) => progress(value));',
};

/**
 * Every combination of shape, declaration and call. Each becomes a one-line function in grid.mts,
 * starting at line 2.
 */
const grid = shapes.flatMap(([type, literal]) =>
  Object.entries(ways).flatMap(([way, bind]) =>
    Object.entries(uses).map(([call, use]) => ({
      name: `${call} of ${type}, ${way}`,
      line: `void async function <Other>() { ${bind(type, literal)} ${use(type)} };`,
    })),
  ),
);

const declareBoat = 'declare global { const boat: import("rusty-boat").Boat; } export {};';

function readTypeTests(tree: string): Map<string, string> {
  // Releases up to 0.6.0 have the second path.
  const path = ["tests/support/types", "tests/types"].find((one) => existsSync(join(tree, one)));
  if (path === undefined) return new Map();
  const folder = join(tree, path);
  const read = (name: string): string =>
    readFileSync(join(folder, name), "utf8").replaceAll(/(\.\.\/)+src\/index\.ts/g, "rusty-boat");
  return new Map(readdirSync(folder).map((name) => [`${path}/${name}`, read(name)]));
}

export function typeProbes(tree: string, examples: readonly Example[]): Probes {
  const programs = [
    ...readTypeTests(tree),
    ...examples.map(({ name, code }) => [name, `${code}\nexport {};`] as const),
  ];
  const files = new Map([
    ["globals.mts", declareBoat],
    ["grid.mts", ["declare const some: <T>() => T;", ...grid.map(({ line }) => line)].join("\n")],
    ...programs.map(([, text], at) => [`program${at}.mts`, text] as const),
  ]);
  const places = [
    ...grid.map(({ name }, at) => [name, `grid.mts:${at + 2}`] as const),
    ...programs.flatMap(([name, text], at) =>
      text
        .split("\n")
        .map(
          (code, line) =>
            [`${name}:${line + 1} ${code.trim()}`, `program${at}.mts:${line + 1}`] as const,
        ),
    ),
  ];
  return async ({ project }) => {
    const outcomeAt = await compile(join(project, "types"), files);
    return new Map(places.map(([name, place]) => [`type ${name}`, outcomeAt(place)]));
  };
}
