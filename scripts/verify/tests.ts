/**
 * `npm test` and `npm run test:all`. Bun's runner finds, schedules and reports the tests. This script
 * only builds what they share, and starts `bun test` for each tier with the right JIT options.
 */

import { availableParallelism } from "node:os";
import { jitEnvironment } from "../../src/platform/jit-tiers.ts";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import {
  buildExecutable,
  buildLibrary,
  root,
  say,
  shortRunEnvironment,
  stopAtExit,
} from "../shared/programs.ts";
import { buildRelease, hasRelease, releaseNames } from "../shared/releases.ts";

const { operands, flags } = parseCommandLine({
  name: "verify tests",
  description: `Runs tiers of tests (default: quick and cluster). "cluster" is tests/cluster, "long" is tests/long, and "quick" is
everything else.`,
  operands: { placeholder: "[TIER…]", choices: ["quick", "cluster", "long"] },
  flags: {
    soak: toggle(
      "repeat faults more often, and use the shipped JIT settings everywhere (docs/verification.md)",
    ),
  },
});
const tiers = new Set(operands.length > 0 ? operands : ["quick", "cluster"]);

type Environment = Readonly<Record<string, string>>;

/**
 * The long tests start hundreds of nodes and commands that exit within seconds. Delaying the JIT
 * compiler's middle tier saves a third of their CPU time.
 */
const shortProcessEnvironment: Environment = {
  ...shortRunEnvironment,
  ...jitEnvironment,
  BUN_JSC_thresholdForJITAfterWarmUp: "500",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "20000",
  BUN_JSC_useWarmUpMarkedBlocks: "0",
};

const cores = Math.min(8, availableParallelism());

/** One run of `bun test`. */
type Suite = {
  readonly name: string;
  readonly args: readonly string[];
  readonly environment: Environment;
};

/** Files without real processes share their worker's modules, which are then compiled only once. */
const inProcess = [`--parallel=${cores}`, "--no-isolate"];

/** Tests with real processes mostly wait, so they get more workers than there are cores. */
const withProcesses = [`--parallel=${cores + 1}`];

const ignore = (...folders: readonly string[]): string[] =>
  folders.map((folder) => `--path-ignore-patterns=**/tests/${folder}/**`);

const quick: Suite = {
  name: "quick",
  args: [...inProcess, ...ignore("cluster", "long")],
  environment: shortRunEnvironment,
};

/** No JIT options, so that the executable runs with the settings that it ships with. */
const cluster: Suite = {
  name: "cluster",
  args: [...withProcesses, "./tests/cluster"],
  environment: {},
};

const longSimulation: Suite = {
  name: "long/simulation",
  args: [...inProcess, "./tests/long/simulation"],
  environment: shortRunEnvironment,
};

/**
 * These tests need timely responses, so no other real cluster runs next to them. Linux shares the
 * CPU equally among sessions, so all their nodes together would get as much as one node of `cluster up`.
 */
const longHosts: Suite = {
  name: "long/hosts",
  args: ["--isolate", "./tests/long/hosts"],
  environment: shortProcessEnvironment,
};

const longProcesses: Suite = {
  name: "long, with real processes",
  args: [...withProcesses, ...ignore("long/simulation", "long/hosts"), "./tests/long"],
  environment: shortProcessEnvironment,
};

const results: string[] = [];

async function run({ name, args, environment }: Suite): Promise<void> {
  say(`${name}: running …`);
  const began = performance.now();
  const child = Bun.spawn([process.execPath, "test", "--only-failures", ...args], {
    cwd: root,
    stdio: ["ignore", "inherit", "inherit"],
    env: { ...(flags.soak ? { TEST_SOAK: "1" } : environment), ...process.env },
  });
  const cancelStop = stopAtExit(() => child.kill());
  const hasPassed = (await child.exited) === 0;
  cancelStop();
  const seconds = Math.round((performance.now() - began) / 1000);
  results.push(`${name}: ${hasPassed ? "passed" : "FAILED"} in ${seconds} s`);
  if (!hasPassed) process.exitCode = 1;
}

/** Otherwise several workers would build the same thing at once. If a build fails, a test reports it. */
async function buildPrograms(): Promise<void> {
  const releases = tiers.has("long") ? releaseNames.filter(hasRelease) : [];
  await Promise.allSettled([buildExecutable().then(buildLibrary), ...releases.map(buildRelease)]);
}

if (tiers.has("cluster") || tiers.has("long")) await buildPrograms();
await Promise.all([quick, cluster].filter(({ name }) => tiers.has(name)).map(run));
if (tiers.has("long"))
  await Promise.all([run(longSimulation), run(longHosts).then(() => run(longProcesses))]);
say(`\n${results.join("\n")}`);
