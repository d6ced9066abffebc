/** `bun run verify tests`: runs `bun test` once for each suite, and adds up the results. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseCommandLine } from "../shared/command-line.ts";
import { output, root } from "../shared/programs.ts";

/** Ends a test that hangs. No test depends on the speed of the machine. */
const testMsMax = 600_000;

/** Each list of arguments is one `bun test`. They run at the same time. */
type Suite = { readonly name: string; readonly lanes: readonly (readonly string[])[] };

/** Unit tests that simulate thousands of runs. They stay in their folders, where `bun run verify mutants` finds them. */
const longUnitTests = [
  "tests/unit/gateway/etcd-ranges.test.ts",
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
  "tests/unit/library/recipes.test.ts",
  "tests/unit/library/transact.test.ts",
  "tests/unit/embedded/lock.test.ts",
  "tests/unit/embedded/open.test.ts",
];

/** Tests with real processes wait most of the time. These share no port with the others, and do not use dist/library. */
const secondLane = [
  "backup",
  "deploy",
  "doctor",
  "etcd-client",
  "etcd-compared",
  "etcd-members",
  "etcd",
  "format1-rules",
  "gateway-lifecycle",
  "gateway",
  "hosts",
  "kill-leader",
  "learned-members",
  "lock-sigterm",
  "maelstrom",
  "moved-nodes",
  "named-keys",
  "operations",
  "quota",
  "relay",
  "released-data",
  "restored",
  "rolling-upgrade",
].map((name) => `tests/cluster/${name}.test.ts`);

const suites: readonly Suite[] = [
  {
    name: "quick",
    lanes: [
      [
        "--parallel=2",
        ...longUnitTests.map((file) => `--path-ignore-patterns=${file}`),
        "tests/tidy.test.ts",
        "tests/documents.test.ts",
        "tests/unit/",
        "tests/contract/",
        "tests/scenarios/",
        "tests/mutants/",
      ],
    ],
  },
  { name: "browser", lanes: [["tests/browser/"]] },
  { name: "simulation", lanes: [["--parallel=2", "tests/simulation/", ...longUnitTests]] },
  {
    name: "cluster",
    lanes: [
      [...secondLane.map((file) => `--path-ignore-patterns=${file}`), "tests/cluster/"],
      secondLane.map((file) => `./${file}`),
    ],
  },
];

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

async function runLane(words: readonly string[], outfile: string): Promise<Counts> {
  const child = Bun.spawn(
    [
      ...[process.execPath, "test", "--only-failures"],
      ...["--reporter=junit", `--reporter-outfile=${outfile}`, `--timeout=${testMsMax}`],
      ...words,
    ],
    {
      cwd: root,
      env: { VERIFY_BASE_PORT: "29000", ...process.env },
      stdin: "ignore",
      stdout: "inherit",
      stderr: "inherit",
    },
  );
  const code = await child.exited;
  const counts = await Bun.file(outfile)
    .text()
    .then(countsIn, () => null);
  if (counts === null) return { passed: 0, failed: 1, skipped: 0 };
  // A file that cannot be loaded fails the run without a failed test.
  if (code !== 0 && counts.failed === 0) counts.failed = 1;
  return counts;
}

const { operands: wanted } = parseCommandLine({
  name: "verify tests",
  description: `Runs the tests (default: all suites). Tests in one process run in parallel. Tests with real processes follow, two
files at a time. The last line is the total.`,
  operands: { placeholder: "[SUITE…]", choices: suites.map(({ name }) => name) },
});

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-tests-"));
const total: Counts = { passed: 0, failed: 0, skipped: 0 };
try {
  for (const suite of suites.filter(({ name }) => wanted.length === 0 || wanted.includes(name))) {
    const began = performance.now();
    // Otherwise two lanes would build it at the same time.
    if (suite.lanes.length > 1)
      await output([
        process.execPath,
        join(root, "scripts", "build", "executable.ts"),
        "--if-stale",
      ]);
    const runs = suite.lanes.map((words, at) =>
      runLane(words, join(folder, `${suite.name}-${at}.xml`)),
    );
    for (const counts of await Promise.all(runs)) {
      total.passed += counts.passed;
      total.failed += counts.failed;
      total.skipped += counts.skipped;
    }
    const seconds = ((performance.now() - began) / 1000).toFixed(1);
    process.stdout.write(`${suite.name} tests took ${seconds} s\n`);
  }
} finally {
  rmSync(folder, { recursive: true, force: true });
}
process.stdout.write(`${total.passed} passed, ${total.failed} failed, ${total.skipped} skipped\n`);
process.exitCode = total.failed === 0 ? 0 : 1;
