/**
 * The script behind `npm test` and `npm run test:all`. It builds the programs that the tests share,
 * starts `bun test` for each tier with suitable JIT options, and prints the progress and a summary.
 */

import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { availableParallelism, constants, setPriority } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { jitEnvironment } from "../../src/platform/jit-tiers.ts";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import {
  buildExecutable,
  buildLibrary,
  plainTestEnvironment,
  root,
  say,
  shortRunEnvironment,
  stopAtExit,
} from "../shared/programs.ts";
import { buildRelease, hasRelease, releaseNames } from "../shared/releases.ts";
import { slowTag, soakTag, withoutTag } from "../shared/test-tags.ts";
import { type Counts, formatCounts, TestOutput } from "./test-output.ts";
import { TestTimings } from "./test-timings.ts";

const { operands, flags } = parseCommandLine({
  name: "verify tests",
  description: `Runs tiers of tests (default: quick and cluster). "cluster" is tests/cluster, "long" is tests/long, and "quick" is
everything else. "sweeps" adds what "quick" and "cluster" leave out: the tests that are tagged ${slowTag}, and all cases
of the tests of which they run a sample.`,
  operands: { placeholder: "[TIER…]", choices: ["quick", "cluster", "sweeps", "long"] },
  flags: {
    soak: toggle(
      "add more faults, more releases and the tests of the checkers, and use the shipped JIT settings everywhere (tests/README.md)",
    ),
  },
});
const tiers = new Set(operands.length > 0 ? operands : ["quick", "cluster"]);

type Environment = Readonly<Record<string, string>>;

/**
 * JIT options for the tests with real processes, which start hundreds of nodes and commands that
 * exit within seconds. Delaying the JIT compiler's middle tier saves a third of their CPU time.
 */
const shortProcessEnvironment: Environment = {
  ...shortRunEnvironment,
  ...jitEnvironment,
  BUN_JSC_thresholdForJITAfterWarmUp: "500",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "20000",
};

const cores = Math.min(8, availableParallelism());

/** One run of `bun test`. */
type Suite = {
  readonly name: string;
  readonly flags: readonly string[];
  /** The files or folders to run, relative to tests/. */
  readonly paths: readonly string[];
  readonly ignoredPaths?: readonly string[];
  readonly environment: Environment;
  /** Replaces the default timeout of each test. */
  readonly timeoutMs?: number;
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

const testFiles = readdirSync(join(root, "tests"), { recursive: true, encoding: "utf8" })
  .filter((file) => file.endsWith(".test.ts"))
  .map((file) => file.replaceAll("\\", "/"));

function filesOf({ paths, ignoredPaths = [] }: Suite): readonly string[] {
  const isIn = (file: string, places: readonly string[]): boolean =>
    places.some((place) => file.startsWith(place));
  return testFiles.filter((file) => isIn(file, paths) && !isIn(file, ignoredPaths));
}

/**
 * Settings for tests in simulated time. They have no real deadlines, so they use the CPU time that
 * the real clusters leave. A real node that has to wait for the CPU misses heartbeats, which causes
 * elections.
 */
const inBackground = {
  flags: inProcess,
  environment: shortRunEnvironment,
  timeoutMs: 30 * 60_000,
  isBackground: true,
} as const;

/**
 * The tests of the quick tier that have no real deadlines. The long tier spends much of its
 * time waiting, so they run in its background if both tiers are selected.
 */
const quickSimulation: Suite = {
  ...inBackground,
  name: "quick, in simulated time",
  paths: [
    // Backups use the real clock, even on a simulated cluster.
    ...testFiles.filter((file) => /^simulation\/(?!backup|restore)/.test(file)),
    "unit/client/",
    "unit/library/",
    "unit/protocol/",
    "unit/raft/",
    "unit/replica/",
    "unit/storage/",
    "unit/store/",
  ],
};
const isQuickSplit = tiers.has("quick") && tiers.has("long");

const quick: Suite = {
  name: "quick",
  flags: inProcess,
  paths: [""],
  ignoredPaths: ["cluster/", "long/", ...(isQuickSplit ? quickSimulation.paths : [])],
  environment: shortRunEnvironment,
};

/** The cluster tier. With the whole sweeps, the executable runs with its shipped JIT settings. */
const cluster: Suite = {
  name: "cluster",
  flags: withProcesses,
  paths: ["cluster/"],
  environment: tiers.has("sweeps") ? {} : shortProcessEnvironment,
};

function hasSweeps(file: string): boolean {
  const source = readFileSync(join(root, "tests", file), "utf8");
  return source.includes('/harness/sweep.ts"') || source.includes(slowTag);
}

const sweeps: Suite = {
  name: "sweeps",
  flags: inProcess,
  paths: [quick, cluster].flatMap(filesOf).filter(hasSweeps),
  environment: shortRunEnvironment,
};

/** These files test the checkers instead of the product, so only a soak run includes them. */
const checkerTests: readonly string[] = [
  "long/simulation/large-histories.test.ts",
  "long/simulation/planted-bugs.test.ts",
  "long/simulation/two-stores.test.ts",
];

const longSimulation: Suite = {
  ...inBackground,
  name: "long/simulation",
  paths: ["long/simulation/"],
  ignoredPaths: flags.soak ? [] : checkerTests,
};

/**
 * The tests in long/hosts, which are sensitive to latency and so never run alongside another real
 * cluster. Linux divides the CPU equally among sessions, so all their nodes together would get only
 * as much CPU time as a single node started by `cluster up`.
 */
const longHosts: Suite = {
  name: "long/hosts",
  flags: ["--isolate"],
  paths: ["long/hosts/"],
  environment: shortProcessEnvironment,
};

const longProcesses: Suite = {
  name: "long, with real processes",
  flags: withProcesses,
  paths: ["long/"],
  ignoredPaths: ["long/simulation/", "long/hosts/"],
  environment: shortProcessEnvironment,
};

const timingsFolder = process.env["TEST_TIMINGS_FOLDER"];
const timings = timingsFolder ? new TestTimings(resolve(timingsFolder)) : null;
const slowestFilesShown = 20;

function spawnSuite(suite: Suite): Bun.Subprocess<"ignore", "inherit", "pipe"> {
  const { name, paths, ignoredPaths = [], environment } = suite;
  const isLong = [longSimulation, longHosts, longProcesses].includes(suite);
  const isWhole = flags.soak || (!isLong && tiers.has("sweeps"));
  const args = [
    "--timeout=600000",
    ...(timings?.record(name) ?? []),
    ...suite.flags,
    ...(isWhole ? [] : [withoutTag(isLong ? soakTag : slowTag)]),
    ...ignoredPaths.map((path) => `--path-ignore-patterns=**/tests/${path}**`),
    ...paths.map((path) => `./tests/${path}`),
  ];
  return Bun.spawn([process.execPath, "test", ...args], {
    cwd: root,
    stdio: ["ignore", "inherit", "pipe"],
    env: {
      ...(flags.soak ? { TEST_SOAK: "1" } : environment),
      ...(suite.timeoutMs === undefined ? {} : { TEST_TIMEOUT_MS: `${suite.timeoutMs}` }),
      ...(isWhole && !isLong ? { TEST_SWEEPS: "1" } : {}),
      ...plainTestEnvironment(),
    },
  });
}

type Result = {
  readonly name: string;
  readonly output: TestOutput;
  readonly hasPassed: boolean;
  readonly seconds: number;
};

const results: Result[] = [];
const progressMs = tiers.has("long") ? 60_000 : 10_000;

async function run(suite: Suite): Promise<void> {
  const { name, isBackground } = suite;
  const began = performance.now();
  const seconds = (): number => Math.round((performance.now() - began) / 1000);
  const fileCount = filesOf(suite).length;
  say(`${name}: running ${fileCount} files …`);
  const child = spawnSuite(suite);
  if (isBackground === true) setPriority(child.pid, constants.priority.PRIORITY_BELOW_NORMAL);
  const cancelStop = stopAtExit(() => child.kill());
  const output = new TestOutput();
  const progress = setInterval(
    () => say(`${name}: file ${output.files.size} of ${fileCount}, ${seconds()} s`),
    progressMs,
  );
  const lines = createInterface({ input: Readable.from(child.stderr) });
  lines.on("line", (line) => {
    const text = output.read(line);
    if (text !== null) say(text);
  });
  const closed = once(lines, "close");
  const hasPassed = (await child.exited) === 0;
  // A process that a failed test left behind can keep the pipe open.
  await Promise.race([closed, Bun.sleep(5000)]);
  clearInterval(progress);
  cancelStop();
  results.push({ name, output, hasPassed, seconds: seconds() });
}

function printSummary(): void {
  say("");
  if (timings !== null)
    say(["the slowest files:", ...timings.formatSlowest(slowestFilesShown), ""].join("\n"));
  for (const { name, output, hasPassed, seconds } of results)
    say(
      `${name}: ${hasPassed ? "passed" : "FAILED"} in ${seconds} s (${formatCounts(output.counts)})`,
    );
  for (const requirement of new Set(results.flatMap(({ output }) => [...output.missing])))
    say(`skipped: the tests that need ${requirement}`);
  const sum = (outcome: keyof Counts): number =>
    results.reduce((total, { output }) => total + output.counts[outcome], 0);
  say(formatCounts({ pass: sum("pass"), fail: sum("fail"), skip: sum("skip") }));
}

/**
 * Builds shared programs up front, so that test workers do not all build them at the same time.
 * Build failures are ignored here, because a test reports them.
 */
async function buildPrograms(): Promise<void> {
  const releases = tiers.has("long") ? releaseNames.filter(hasRelease) : [];
  await Promise.allSettled([buildExecutable().then(buildLibrary), ...releases.map(buildRelease)]);
}

async function runForeground(): Promise<void> {
  await Promise.all([quick, cluster].filter(({ name }) => tiers.has(name)).map(run));
  // If both tiers are selected, "quick" includes the whole sweeps.
  if (tiers.has("sweeps") && !tiers.has("quick")) await run(sweeps);
  if (!tiers.has("long")) return;
  await run(longHosts);
  await run(longProcesses);
}

async function runBackground(): Promise<void> {
  if (isQuickSplit) await run(quickSimulation);
  if (tiers.has("long")) await run(longSimulation);
}

if (tiers.has("cluster") || tiers.has("long")) await buildPrograms();
await Promise.all([runForeground(), runBackground()]);
printSummary();
process.exit(results.every(({ hasPassed }) => hasPassed) ? 0 : 1);
