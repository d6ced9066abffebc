/**
 * The script behind `npm test` and `npm run test:all`. Bun's test runner finds, schedules and
 * reports the tests. This script only builds the programs that they share, and starts `bun test`
 * for each tier with suitable JIT options.
 */

import { availableParallelism, constants, setPriority } from "node:os";
import { join } from "node:path";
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
 * JIT options for the long tests, which start hundreds of nodes and commands that exit within
 * seconds. Delaying the JIT compiler's middle tier saves a third of their CPU time.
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
  /** If true, the suite runs at a lower priority than the suites beside it. */
  readonly isBackground?: boolean;
};

/**
 * Flags for tests that spawn no processes. Their files share modules within a worker, so each
 * module is compiled only once.
 */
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

/** The cluster tier. It sets no JIT options, so the executable runs with its shipped settings. */
const cluster: Suite = {
  name: "cluster",
  args: [...withProcesses, "./tests/cluster"],
  environment: {},
};

/**
 * Simulations have no real deadlines, so they use the CPU time that the real clusters leave. A real
 * node that has to wait for the CPU misses heartbeats, which causes elections.
 */
const longSimulation: Suite = {
  name: "long/simulation",
  args: [...inProcess, "./tests/long/simulation"],
  environment: { ...shortRunEnvironment, TEST_TIMEOUT_MS: `${30 * 60_000}` },
  isBackground: true,
};

/**
 * The tests in long/hosts, which are sensitive to latency and so never run alongside another real
 * cluster. Linux divides the CPU equally among sessions, so all their nodes together would get only
 * as much CPU time as a single node started by `cluster up`.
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

/** Records the duration of each test file if `TEST_TIMINGS_FOLDER` is set. */
function timingFlags(name: string): readonly string[] {
  const folder = process.env["TEST_TIMINGS_FOLDER"];
  if (folder === undefined) return [];
  return ["--update-timings", `--timings=${join(folder, `${name.replaceAll(/\W+/g, "-")}.json`)}`];
}

const results: string[] = [];

async function run({ name, args, environment, isBackground }: Suite): Promise<void> {
  say(`${name}: running …`);
  const began = performance.now();
  const common = ["--only-failures", "--timeout=600000", ...timingFlags(name)];
  const child = Bun.spawn([process.execPath, "test", ...common, ...args], {
    cwd: root,
    stdio: ["ignore", "inherit", "inherit"],
    env: { ...(flags.soak ? { TEST_SOAK: "1" } : environment), ...process.env },
  });
  if (isBackground === true) setPriority(child.pid, constants.priority.PRIORITY_BELOW_NORMAL);
  const cancelStop = stopAtExit(() => child.kill());
  const hasPassed = (await child.exited) === 0;
  cancelStop();
  const seconds = Math.round((performance.now() - began) / 1000);
  results.push(`${name}: ${hasPassed ? "passed" : "FAILED"} in ${seconds} s`);
  if (!hasPassed) process.exitCode = 1;
}

/**
 * Builds shared programs up front, so that test workers do not all build them at the same time.
 * Build failures are ignored here, because a test reports them.
 */
async function buildPrograms(): Promise<void> {
  const releases = tiers.has("long") ? releaseNames.filter(hasRelease) : [];
  await Promise.allSettled([buildExecutable().then(buildLibrary), ...releases.map(buildRelease)]);
}

if (tiers.has("cluster") || tiers.has("long")) await buildPrograms();
await Promise.all([quick, cluster].filter(({ name }) => tiers.has(name)).map(run));
if (tiers.has("long"))
  await Promise.all([run(longSimulation), run(longHosts).then(() => run(longProcesses))]);
say(`\n${results.join("\n")}`);
