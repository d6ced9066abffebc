/**
 * Runs the examples from a release's manual on a simulated cluster and records what they print and
 * store.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { TestCluster } from "../../../src/testing.ts";
import { type Build, outcomeOf, type Probes } from "./probe.ts";

export type Example = { readonly page: string; readonly name: string; readonly code: string };

/**
 * Timeout for one example, in simulated time. Some examples wait for another program and never
 * finish.
 */
const exampleMs = 20_000;
const importLine = /^import (.*) from "(.*)";?.*$/gm;
const knownModules =
  /^(rusty-boat(\/testing|\/embedded)?|node:(test|assert\/strict|timers\/promises))$/;

/** Returns whether the example parses. Examples that omit parts of the code may not. */
function isValidSyntax({ code }: Example): boolean {
  try {
    new Bun.Transpiler({ loader: "ts" }).scan(code);
    return true;
  } catch {
    return false;
  }
}

/**
 * Extracts the code examples from the docs and the README. Skips the internals and the generated
 * reference, which contains signatures and examples without their imports.
 */
export function readExamples(tree: string): Example[] {
  const pages = [...new Bun.Glob("docs/**/*.md").scanSync(tree), "README.md"].sort();
  return pages
    .filter((page) => !/reference.library|internals/.test(page))
    .flatMap((page) => {
      const blocks = readFileSync(join(tree, page), "utf8").matchAll(/```[jt]s\n([\s\S]*?)```/g);
      return Array.from(blocks, ([, code = ""], at) => ({
        page,
        name: `${page} #${at + 1}`,
        code,
      }));
    })
    .filter(isValidSyntax);
}

const isRunnable = ({ code }: Example): boolean =>
  !/^export /m.test(code) &&
  [...code.matchAll(importLine)].every(([, , module = ""]) => knownModules.test(module));

/**
 * Wraps the example in a module that exports one function. The example's imports and free variables
 * become parameters of that function.
 */
function asModule({ code }: Example): string {
  const body = code.replaceAll(importLine, (_, names: string, module: string) =>
    names.startsWith("type ")
      ? ""
      : `const ${names.replaceAll(/type \w+,?/g, "")} = modules[${JSON.stringify(module)}];`,
  );
  return `export default async ({ modules, boat, console, process }) => { {\n${body}\n} };`;
}

async function runExample(build: Build, cluster: TestCluster, example: Example): Promise<unknown> {
  const file = join(build.project, `${example.name.replaceAll(/\W/g, "-")}.mts`);
  writeFileSync(file, asModule(example));
  const printed: unknown[] = [];
  const tests: (() => unknown)[] = [];
  const print = (...values: unknown[]): void => void printed.push(values);
  const connect = () => cluster.connect();
  const modules = {
    "rusty-boat": { ...build.library, connect },
    "rusty-boat/embedded": { open: connect },
    "rusty-boat/testing": { testCluster: build.testCluster },
    "node:test": { test: (_: string, run: () => unknown) => tests.push(run) },
    "node:assert/strict": (await import("node:assert/strict")).default,
    "node:timers/promises": { setTimeout: (ms: number) => cluster.advance(ms) },
  };
  const boat = await connect();
  const console = { log: print, error: print, warn: print };
  const process = { env: {}, on() {}, once() {} };
  const { default: run } = await import(file);
  let end: unknown = "still waits";
  void outcomeOf(() => run({ modules, boat, console, process })).then((outcome) => (end = outcome));
  for (let ms = 0; ms < exampleMs && end === "still waits"; ms += 500) await cluster.advance(500);
  const testOutcomes = [];
  for (const test of tests) testOutcomes.push(await outcomeOf(test));
  const entries = await (await connect()).list();
  const stored = entries.filter(({ key }) => !/^(queue|lock|elect|rate-limit)\//.test(key));
  const seen = { end, printed, testOutcomes, keys: stored.map(({ key }) => key) };
  return await outcomeOf(() => seen).finally(() => boat.close());
}

/**
 * Creates the probes that run the examples. Examples from the same page share a cluster, because an
 * example may use keys that an earlier one wrote.
 */
export const exampleProbes =
  (examples: readonly Example[]): Probes =>
  async (build) => {
    const outcomes = new Map<string, unknown>();
    for (const ofPage of Map.groupBy(examples.filter(isRunnable), ({ page }) => page).values()) {
      const cluster = await build.testCluster({ nodes: 1 });
      for (const example of ofPage)
        outcomes.set(`example ${example.name}`, await runExample(build, cluster, example));
      cluster.close();
    }
    return outcomes;
  };
