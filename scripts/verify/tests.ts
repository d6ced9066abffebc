/** `bun run verify tests`: runs the suites, several files at a time, and adds up the results. */

import {
  chmodSync,
  closeSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { jitEnvironment } from "../../src/platform/jit-tiers.ts";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { killIfRunning, killLeftovers, temporaryFolder } from "../shared/leftovers.ts";
import {
  buildExecutable,
  buildLibrary,
  root,
  shortRunEnvironment,
  stopAtExit,
} from "../shared/programs.ts";
import { buildRelease, hasRelease, releaseNames } from "../shared/releases.ts";

/** Ends a test that hangs. No test depends on the speed of the machine. */
const testMsMax = 600_000;

/** Unit tests that take several seconds. They stay in their folders, where `bun run verify mutants` finds them. */
const longUnitTests = [
  "tests/unit/backup/load.test.ts",
  "tests/unit/library/beyond-one-page.test.ts",
  "tests/unit/library/transact-limits.test.ts",
  "tests/unit/replica/backlog.test.ts",
  "tests/unit/measure/function-calls.test.ts",
  "tests/unit/embedded/shared.test.ts",
  "tests/unit/embedded/busy-application.test.ts",
  "tests/unit/gateway/etcd-ranges.test.ts",
  "tests/unit/gateway/etcd-server.test.ts",
  "tests/unit/gateway/etcd-http.test.ts",
  "tests/unit/gateway/http-server.test.ts",
  "tests/unit/gateway/etcd-watches.test.ts",
  "tests/unit/replica/client-url-keeper.test.ts",
  "tests/unit/storage/crash.test.ts",
  "tests/unit/replica/repairing-replica.test.ts",
  "tests/unit/replica/long-run.test.ts",
  "tests/unit/store/snapshot-sections.test.ts",
  "tests/unit/storage/full-disk.test.ts",
  "tests/unit/store/key-table.test.ts",
  "tests/unit/simulator/rot.test.ts",
  "tests/unit/simulator/planted-bugs.test.ts",
  "tests/unit/linearizability/large.test.ts",
  "tests/unit/protocol/stream.test.ts",
  "tests/unit/replica/access.test.ts",
  "tests/unit/replica/network.test.ts",
  "tests/unit/gateway/grpc.test.ts",
  "tests/unit/gateway/etcd-auth.test.ts",
  "tests/unit/gateway/certificates.test.ts",
  "tests/unit/library/named-keys.test.ts",
  "tests/unit/library/queue.test.ts",
  "tests/unit/library/time-of-day.test.ts",
  "tests/unit/library/recipes.test.ts",
  "tests/unit/library/transact.test.ts",
  "tests/unit/embedded/lock.test.ts",
  "tests/unit/embedded/open.test.ts",
  "tests/unit/store/watchers.test.ts",
  "tests/unit/upgrade/convert.test.ts",
  "tests/unit/library/boat.test.ts",
  "tests/unit/replica/single-loss.test.ts",
  "tests/unit/cli/client-output.test.ts",
  "tests/unit/library/holdings.test.ts",
  "tests/unit/cli/client-export.test.ts",
  "tests/unit/raft/explore.test.ts",
  "tests/unit/client/random-faults.test.ts",
  "tests/unit/library/watch.test.ts",
  "tests/unit/library/key-calls.test.ts",
  "tests/unit/page/model.test.ts",
  "tests/unit/replica/memory.test.ts",
  "tests/unit/storage/salvage.test.ts",
  "tests/unit/gateway/etcd-sizes.test.ts",
  "tests/unit/replica/snapshots.test.ts",
  "tests/unit/replica/random-snapshots.test.ts",
  "tests/unit/replica/large-numbers.test.ts",
  "tests/unit/embedded/backup.test.ts",
  "tests/unit/backup/s3.test.ts",
  "tests/unit/backup/stores.test.ts",
  "tests/unit/library/other-store.test.ts",
  "tests/unit/storage/fuzz.test.ts",
  "tests/unit/gateway/fuzz.test.ts",
  "tests/unit/store/fuzz.test.ts",
  "tests/unit/measure/command-line.test.ts",
  "tests/unit/replica/catch-up-monitor.test.ts",
  "tests/unit/library/races.test.ts",
  "tests/unit/library/jobs/calls.test.ts",
  "tests/unit/library/jobs/adding.test.ts",
  "tests/unit/adapters/opentelemetry.test.ts",
  "tests/unit/library/jobs/schedules.test.ts",
  "tests/unit/embedded/monitor.test.ts",
  "tests/unit/embedded/raise-level.test.ts",
  "tests/unit/library/jobs/corrected-clocks.test.ts",
  "tests/unit/library/jobs/key-quota.test.ts",
  "tests/unit/library/jobs/limits.test.ts",
  "tests/unit/library/jobs/worker-limits.test.ts",
  "tests/unit/library/jobs/worker-steps.test.ts",
  "tests/unit/library/sizes.test.ts",
  "tests/unit/store/take-jobs.test.ts",
];

/** They start first, so that no lane is left with one of them at the end. */
const slowFiles = /\/(install|release|package|rolling-upgrade|compatibility|console|recipes)\b/;

/**
 * They need responses in time, so no other test with real processes runs beside them. Linux shares
 * the processors equally among process sessions: all nodes of such a test together would get as
 * much as one node of `cluster up`.
 */
const punctualFiles = ["tests/cluster/hosts.test.ts", "tests/cluster/operations.test.ts"];

type Environment = Readonly<Record<string, string>>;

/**
 * Tests with real processes start hundreds of nodes and commands that end within seconds. A late
 * middle tier of the JIT compiler saves a third of their processor time.
 */
const shortProcessEnvironment: Environment = {
  ...shortRunEnvironment,
  ...jitEnvironment,
  BUN_JSC_thresholdForJITAfterWarmUp: "500",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "20000",
  BUN_JSC_useWarmUpMarkedBlocks: "0",
};

/** One process of `bun test`. */
type Job = {
  readonly name: string;
  readonly files: readonly string[];
  readonly runtimeOptions: Environment;
};

const filesIn = (folder: string): readonly string[] =>
  [...new Bun.Glob(`${folder}/**/*.test.ts`).scanSync(root)].sort();

const isSlow = ({ files }: Job): boolean => files.some((file) => slowFiles.test(file));

const slowFirst = (jobs: readonly Job[]): Job[] =>
  jobs.toSorted((a, b) => Number(isSlow(b)) - Number(isSlow(a)));

/**
 * Divides files among `count` processes. Neighbouring files stay together: they run the same code,
 * so a process loads and compiles it only once, which saves a third of the processor time.
 */
function divide(files: readonly string[], count: number): Job[] {
  return Array.from({ length: count }, (_, at): Job => {
    const startOf = (part: number): number => Math.round((part * files.length) / count);
    const own = files.slice(startOf(at), startOf(at + 1));
    return { name: `${own[0]} to ${own.at(-1)}`, files: own, runtimeOptions: shortRunEnvironment };
  });
}

const quickFiles = [
  "tests/tidy.test.ts",
  "tests/documents.test.ts",
  ...["tests/contract", "tests/scenarios", "tests/mutants", "tests/unit"].flatMap(filesIn),
].filter((file) => !longUnitTests.includes(file));

type Counts = { passed: number; failed: number; skipped: number };

/** Returns the counts of a JUnit report, or null if it is invalid. */
function countsIn(report: string): Counts | null {
  const attribute = (name: string): number =>
    Number(new RegExp(`<testsuites[^>]*\\b${name}="(\\d+)"`).exec(report)?.[1] ?? Number.NaN);
  const [tests, failures, skipped] = [
    attribute("tests"),
    attribute("failures"),
    attribute("skipped"),
  ];
  if ([tests, failures, skipped].some(Number.isNaN)) return null;
  return { passed: tests - failures - skipped, failed: failures, skipped };
}

/** Each job has its own folder for temporary files and its own process group, which show what it has left running. */
async function runJob({ name, files, runtimeOptions }: Job): Promise<Counts> {
  const folder = temporaryFolder();
  // Some tests run programs as a second user.
  chmodSync(folder, 0o711);
  const [report, log] = [join(folder, "report.xml"), join(folder, "output.txt")];
  const logFd = openSync(log, "a");
  const began = performance.now();
  const child = Bun.spawn(
    [
      ...[process.execPath, "test", "--only-failures"],
      ...["--reporter=junit", `--reporter-outfile=${report}`, `--timeout=${testMsMax}`],
      ...files.map((file) => join(root, file)),
    ],
    {
      cwd: workingFolder,
      detached: true,
      stdio: ["ignore", logFd, logFd],
      env: {
        VERIFY_BASE_PORT: "29000",
        ...(flags.soak ? { TEST_SOAK: "1" } : runtimeOptions),
        ...process.env,
        TMPDIR: folder,
      },
    },
  );
  closeSync(logFd);
  const kill = (): void => {
    killIfRunning(-child.pid);
    killLeftovers([folder], null);
  };
  const cancel = stopAtExit(kill);
  const code = await child.exited;
  cancel();
  kill();
  const counts = (await Bun.file(report)
    .text()
    .then(countsIn, () => null)) ?? { passed: 0, failed: 1, skipped: 0 };
  // A file that cannot be loaded fails the run without a failed test.
  if (code !== 0 && counts.failed === 0) counts.failed = 1;
  const text = readFileSync(log, "utf8");
  const seconds = ((performance.now() - began) / 1000).toFixed(1);
  const cpuSeconds = (Number(child.resourceUsage()?.cpuTime.total ?? 0) / 1e6).toFixed(1);
  const times = `${seconds} s (processor: ${cpuSeconds} s)`;
  const output = counts.failed > 0 ? text : text.replace(summaryLines, "");
  process.stdout.write(`${name}: ${formatCounts(counts)}, ${times}\n${output}`);
  if (counts.failed > 0) failures.push(formatFailure(name, text));
  rmSync(folder, { recursive: true, force: true });
  return counts;
}

/** They are printed again before the total, because a log of CI may show only its end. */
const failures: string[] = [];

/** The errors, the differences and the names of the failed tests, or the last lines if the process has reported no test. */
function formatFailure(name: string, text: string): string {
  const lines = text.trimEnd().split("\n");
  const named = lines.filter((line) =>
    /^(\(fail\) |error: |Expected|Received|[-+] |\{ seed: )/.test(line),
  );
  const shown = named.length > 0 ? named.slice(0, 20) : lines.slice(-20);
  return [`FAILED: ${name}`, ...shown.map((line) => `  ${line.slice(0, 300)}`), ""].join("\n");
}

/** What `bun test` prints in every run. */
const summaryLines =
  /^(bun test v.*|tests\/\S+:| *\d+ (pass|skip|fail|expect\(\) calls)|Ran \d+ .*|)\n/gm;

const formatCounts = ({ passed, failed, skipped }: Counts): string =>
  `${passed} passed, ${failed} failed, ${skipped} skipped`;

const suites = ["quick", "browser", "simulation", "cluster"] as const;

const { operands, flags } = parseCommandLine({
  name: "verify tests",
  description: `Runs the tests (default: all suites). The quick suite runs first. Then the others run side by side, with two
processes for each processor. The last line is the total.`,
  operands: { placeholder: "[SUITE…]", choices: suites },
  flags: {
    soak: toggle(
      "the tests with real processes have their full size, and the JIT compiler all its tiers (docs/verification.md)",
    ),
  },
});
const isWanted = (suite: (typeof suites)[number]): boolean =>
  operands.length === 0 || operands.includes(suite);

/**
 * Clients read ./data/secret by default, and `npm start` creates that file. If the checkout has a
 * data folder, the tests run in a folder with links to all its other entries.
 */
function prepareWorkingFolder(): string {
  const names = readdirSync(root);
  if (!names.includes("data")) return root;
  const folder = temporaryFolder();
  // Some tests run programs as a second user.
  chmodSync(folder, 0o755);
  for (const name of names) if (name !== "data") symlinkSync(join(root, name), join(folder, name));
  return folder;
}

const workingFolder = prepareWorkingFolder();
const total: Counts = { passed: 0, failed: 0, skipped: 0 };

/** Takes jobs from the first queue that has one, until all are empty. */
async function runLane(...queues: Job[][]): Promise<void> {
  for (;;) {
    const job = queues.find(({ length }) => length > 0)?.shift();
    if (job === undefined) return;
    const counts = await runJob(job);
    for (const name of ["passed", "failed", "skipped"] as const) total[name] += counts[name];
  }
}

/** Otherwise several files would build the same at the same time. A test reports a build that fails. */
async function buildPrograms(): Promise<void> {
  const releases = isWanted("cluster") ? releaseNames.filter(hasRelease) : [];
  await Promise.allSettled([buildExecutable().then(buildLibrary), ...releases.map(buildRelease)]);
}

const began = performance.now();
if (isWanted("quick")) {
  const quick = divide(quickFiles, 6);
  await Promise.all([runLane(quick), runLane(quick)]);
}
const computing = isWanted("simulation")
  ? slowFirst([...divide(filesIn("tests/simulation"), 6), ...divide(longUnitTests.toSorted(), 7)])
  : [];
const withProcesses: readonly Job[] = (["cluster", "browser"] as const)
  .filter(isWanted)
  .flatMap((name) => filesIn(`tests/${name}`))
  .map((file) => ({ name: file, files: [file], runtimeOptions: shortProcessEnvironment }));
const punctual = withProcesses.filter(({ name }) => punctualFiles.includes(name));
const waiting = slowFirst(withProcesses.filter((job) => !punctual.includes(job)));
const firstLane = runLane(computing);
if (withProcesses.length > 0) await buildPrograms();
await runLane(punctual);
// Tests with real processes wait most of the time. Every second lane fills these gaps with simulations.
const lanes = Array.from({ length: Math.min(8, 2 * availableParallelism()) }, (_, at) => {
  if (at === 0) return firstLane.then(() => runLane(waiting));
  return at % 2 === 0 ? runLane(computing, waiting) : runLane(waiting, computing);
});
await Promise.all(lanes);
process.stdout.write(failures.join(""));
process.stdout.write(`the tests took ${Math.round((performance.now() - began) / 1000)} s\n`);
process.stdout.write(`${formatCounts(total)}\n`);
process.exitCode = total.failed === 0 ? 0 : 1;
