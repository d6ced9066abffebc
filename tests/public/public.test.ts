/**
 * Runs the tests in behavior/ in each setup. By default, it tests the source files in a
 * `testCluster`. results.ts lists the variables that select other setups and builds.
 */
import { afterAll, describe, test } from "bun:test";
import { appendFileSync } from "node:fs";
import { findFiles } from "../support/harness/find-files.ts";
import { executable, isOwnBuild } from "./build.ts";
import { Context } from "./context.ts";
import { type Result, type SetupName, setupNames } from "./results.ts";
import { realSetups, type Setup, startSimulated } from "./setups.ts";
import { type Behavior, behaviors } from "./suite.ts";
import { Warnings } from "./warnings.ts";

for (const file of findFiles("behavior/*.ts", import.meta.dir).sort()) await import(`./${file}`);

const { SUITE_SETUPS = "testCluster", SUITE_RESULTS } = process.env;

/** How long a test may take. */
const limitMs = 120_000;

async function runWithLimit({ body }: Behavior, context: Context): Promise<void> {
  const running = body(context);
  const { promise, reject } = Promise.withResolvers<never>();
  const timer = setTimeout(reject, limitMs, new Error(`the test did not end in ${limitMs} ms`));
  await Promise.race([running, promise]).finally(() => clearTimeout(timer));
}

function record(result: Result): void {
  if (SUITE_RESULTS !== undefined) appendFileSync(SUITE_RESULTS, `${JSON.stringify(result)}\n`);
}

function declareTests(setupName: SetupName): void {
  // Each test gets a new simulated cluster, which is cheap. All tests share one real setup.
  const isShared = setupName !== "testCluster";
  let shared: Promise<Setup> | undefined;
  let sharedWarnings: Warnings | undefined;
  afterAll(async () => {
    await (await shared)?.stop();
    await sharedWarnings?.stop();
  });

  const runTest = async (behavior: Behavior, prefix: string): Promise<void> => {
    const warnings = sharedWarnings ?? new Warnings();
    if (isShared) sharedWarnings = warnings;
    if (isShared) shared ??= realSetups[setupName]();
    // One simulated node is cheaper, and is enough for a test that causes no faults.
    const hasFaults = behavior.isAlone || behavior.setups.length === 1;
    const setup = await (shared ?? startSimulated(hasFaults ? 3 : 1));
    const context = new Context(setup, isShared ? prefix : "", warnings);
    const result = { name: behavior.name, setup: setupName, marks: context.marks };
    try {
      await runWithLimit(behavior, context).finally(() => context.end());
      // Another release may have other warnings.
      if (isOwnBuild) await warnings.check();
      record({ ...result, error: null });
    } catch (error) {
      record({ ...result, error: Bun.stripANSI(`${error}`) });
      throw error;
    } finally {
      if (!isShared) {
        await setup.stop();
        await warnings.stop();
      }
    }
  };

  const selected = behaviors
    .filter(({ setups, isLong }) => setups.includes(setupName) && (!isLong || executable !== null))
    .sort((a, b) => Number(a.isAlone) - Number(b.isAlone));
  for (const [at, behavior] of selected.entries()) {
    const declare = isShared && !behavior.isAlone ? test.concurrent : test;
    declare(behavior.name, () => runTest(behavior, `t${at}/`));
  }
}

for (const name of SUITE_SETUPS.split(",")) {
  if (!setupNames.some((known) => known === name))
    throw new Error(`SUITE_SETUPS: there is no setup "${name}"`);
  describe(name, () => declareTests(name as SetupName));
}
