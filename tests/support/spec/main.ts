/**
 * Implements `bun run verify spec`, which runs TLC on the models in models.ts or on the seeded bugs
 * in mistakes.ts.
 */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseCommandLine, text, toggle } from "../../../scripts/shared/command-line.ts";
import { type SpecMistake, specMistakes } from "./mistakes.ts";
import {
  type BoundedSpec,
  runOfModel,
  type SpecModel,
  specComparisons,
  specModels,
} from "./models.ts";
import { prepareTlc, runTlc, specFolder } from "./tlc.ts";

const { flags } = parseCommandLine({
  name: "verify spec",
  description: `Checks the specification docs/spec/raft.tla with TLC: every reachable state of small models, and random behaviours
of a large one. Without Java or network it prints the reason and does nothing. Exit code 1: a check failed.`,
  flags: {
    only: text("NAME", "only the checks whose names contain this", ""),
    mistakes: toggle("check the seeded mistakes instead, and expect a violation of each"),
    list: toggle("print the checks and run none"),
  },
});

const print = (line: string): void => {
  process.stdout.write(`${line}\n`);
};

/** Checks a model with TLC. Returns true if TLC finds no violation. */
async function checkModel(model: SpecModel): Promise<boolean> {
  const { behaviours } = model;
  const startedAt = performance.now();
  const { exitCode, output } = await runTlc({
    ...runOfModel(model),
    flags: behaviours === undefined ? [] : ["-simulate", `num=${behaviours}`, "-depth", "100"],
    onLine: (line) => {
      if (line.startsWith("Progress")) print(`  ${line}`);
    },
  });
  const seconds = ((performance.now() - startedAt) / 1000).toFixed(0);
  if (exitCode !== 0) {
    print(output);
    print(`${model.name}: failed after ${seconds} s`);
    return false;
  }
  const states = /([\d,]+) distinct states found, 0 states left/.exec(output)?.[1];
  const checked =
    behaviours === undefined ? `all ${states} states` : `${behaviours} random behaviours`;
  print(`${model.name}: no violation in ${checked}, ${seconds} s (${model.scope})`);
  return true;
}

/** Returns every reachable combination of server logs and committed prefixes in a model. */
async function possibleLogs(model: BoundedSpec): Promise<ReadonlySet<string>> {
  const logs = new Set<string>();
  const { module, configuration } = runOfModel(model);
  const { exitCode, output } = await runTlc({
    module,
    configuration: `${configuration}INVARIANT PrintLogs\n`,
    onLine: (line) => {
      if (line.startsWith('"<<\\"logs')) logs.add(line);
    },
  });
  if (exitCode !== 0) throw new Error(`TLC has failed:\n${output}`);
  return logs;
}

/**
 * Returns true if every combination of logs that is reachable in model.tla is also reachable in
 * atomic.tla, with at least the same entries committed.
 */
async function compareModules({ name, bounds }: SpecModel): Promise<boolean> {
  const logs = await possibleLogs({ bounds });
  const atomicLogs = await possibleLogs({ module: "atomic", bounds, hasSymmetry: false });
  const missing = [...logs].filter((log) => !atomicLogs.has(log));
  for (const log of missing.slice(0, 3)) print(`  possible only in model.tla: ${log}`);
  print(
    `${name}: ${logs.size - missing.length} of ${logs.size} combinations of logs are possible in atomic.tla`,
  );
  return missing.length === 0;
}

/**
 * Applies a seeded bug to raft.tla, and returns true if TLC reports the expected invariant
 * violation.
 */
async function checkMistake(mistake: SpecMistake): Promise<boolean> {
  const { name, before, after, violates } = mistake;
  const text = readFileSync(join(specFolder, "raft.tla"), "utf8");
  const parts = text.split(before);
  if (parts.length !== 2) {
    print(`${name}: its text occurs ${parts.length - 1} times in raft.tla, not once`);
    return false;
  }
  const startedAt = performance.now();
  const { output } = await runTlc({
    ...runOfModel(mistake),
    modules: { raft: parts.join(after) },
  });
  const seconds = ((performance.now() - startedAt) / 1000).toFixed(0);
  const found = /Invariant (\w+) is violated/.exec(output)?.[1];
  const steps = [...output.matchAll(/^State (\d+):/gm)].at(-1)?.[1];
  print(
    `${name}: ${found === undefined ? "not found" : `${found} fails after ${steps} states`}, ${seconds} s`,
  );
  if (found === undefined && !output.includes("No error has been found")) print(output);
  return found === violates;
}

async function main(): Promise<void> {
  const { only, list, mistakes } = flags;
  const checks = mistakes
    ? specMistakes.map((one) => ({
        name: one.name,
        scope: one.violates,
        run: () => checkMistake(one),
      }))
    : [
        ...specModels.map((one) => ({ ...one, run: () => checkModel(one) })),
        ...specComparisons.map((one) => ({ ...one, run: () => compareModules(one) })),
      ];
  const selected = checks.filter(({ name }) => name.includes(only));
  if (list || selected.length === 0) {
    for (const { name, scope } of checks) print(`${name}: ${scope}`);
    process.exitCode = list ? 0 : 2;
    return;
  }
  const tlc = await prepareTlc();
  if (tlc.kind === "unavailable") return print(`skipped: ${tlc.reason}`);
  let failed = 0;
  for (const { run } of selected) if (!(await run())) failed += 1;
  print(`${selected.length - failed} passed, ${failed} failed`);
  process.exitCode = failed === 0 ? 0 : 1;
}

await main();
