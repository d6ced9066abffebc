/**
 * `bun run verify etcd-kubernetes-storage`: builds the tests in etcd/kubernetes-storage and runs
 * each one against both etcd and rusty-boat.
 */
import { join } from "node:path";
import { integer, parseCommandLine, pattern, toggle } from "../shared/command-line.ts";
import { withEtcd, withRustyBoat } from "../shared/etcd-servers.ts";
import { etcdVersion, prepareEtcd, prepareGoProgram } from "../shared/go-programs.ts";
import { buildExecutable, fail, output, start } from "../shared/programs.ts";

const modules = ["k8s.io/apiserver@v0.37.2", `go.etcd.io/etcd/client/v3@v${etcdVersion}`];

/** Timeout for each test. It is generous because the tests wait up to 30 s for an event. */
const testTimeout = "60s";
const failureLinesMax = 20;
/** Matches the tests that watch from revision 1, and therefore need fresh servers. */
const needsNewServers = /^WatchSemantics/;

const { flags } = parseCommandLine({
  name: "verify etcd-kubernetes-storage",
  description: `Runs the storage tests of Kubernetes (${modules[0]}) with its etcd3 storage, against etcd and against
rusty-boat, and prints both results of each test. Needs Go. Exit code 1: a test passes only with etcd.`,
  flags: {
    only: pattern("only the tests whose names match"),
    nodes: integer("nodes of rusty-boat", { default: 3 }),
    verbose: toggle(`print more than ${failureLinesMax} lines of a failed test`),
  },
});

const print = (text: string): void => {
  process.stdout.write(`${text}\n`);
};

type Result = { readonly verdict: "pass" | "skip" | "FAIL"; readonly log: string };

/** Runs a test in its own process, so that a panic or a timeout does not affect other tests. */
async function runTest(program: string, test: { name: string; address: string }): Promise<Result> {
  const child = start([
    ...[program, "-endpoint", test.address],
    ...["-test.run", `^${test.name}$`, "-test.timeout", testTimeout, "-test.v"],
  ]);
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  const log = (stdout + stderr).replaceAll(/^\s*(=== [A-Z]+|--- PASS:) .*\n/gm, "");
  if ((await child.exited) !== 0) return { verdict: "FAIL", log };
  return { verdict: stdout.includes(`--- PASS: ${test.name} `) ? "pass" : "skip", log };
}

function printFailure(server: string, { verdict, log }: Result): void {
  if (verdict !== "FAIL") return;
  const lines = log.trimEnd().split("\n");
  for (const line of flags.verbose ? lines : lines.slice(0, failureLinesMax))
    print(`  ${server}: ${line}`);
}

type Results = readonly [etcd: Result, rustyBoat: Result];

async function runTests(
  names: readonly string[],
  { program, etcdFolder }: Readonly<Record<"program" | "etcdFolder", string>>,
): Promise<readonly Results[]> {
  const all: Results[] = [];
  // Some tests wait for a progress notification.
  const withFirst = withEtcd(etcdFolder, { flags: ["--watch-progress-notify-interval=1s"] });
  const withSecond = withRustyBoat(flags.nodes, { nodeFlags: ["--etcd-progress-interval=1s"] });
  await withFirst((first) =>
    withSecond(async (second) => {
      for (const name of names) {
        const [etcd, rustyBoat] = await Promise.all([
          runTest(program, { name, address: first }),
          runTest(program, { name, address: second }),
        ]);
        print(`${etcd.verdict}  ${rustyBoat.verdict}        ${name}`);
        printFailure("etcd", etcd);
        printFailure("rusty-boat", rustyBoat);
        all.push([etcd, rustyBoat]);
      }
    }),
  );
  return all;
}

const passes = ({ verdict }: Result): boolean => verdict === "pass";

async function main(): Promise<void> {
  const etcd = await prepareEtcd();
  if (etcd.kind === "unavailable") return print(`skipped: ${etcd.reason}`);
  const source = join(import.meta.dir, "etcd", "kubernetes-storage");
  const built = await prepareGoProgram(source, modules, "several minutes");
  if (built.kind === "unavailable") return print(`skipped: ${built.reason}`);
  const program = join(built.folder, "kubernetes-storage");
  const all = (await output([program, "-test.list", "."])).trimEnd().split("\n");
  const names = all.filter((name) => flags.only.test(name));
  if (names.length === 0) fail(`no test matches --only; the tests are: ${all.join(" ")}`);
  await buildExecutable();

  print("etcd  rusty-boat");
  const results: Results[] = [];
  const groups = Map.groupBy(names, (name) => (needsNewServers.test(name) ? name : ""));
  for (const group of groups.values())
    results.push(...(await runTests(group, { program, etcdFolder: etcd.folder })));
  const ofEtcd = results.filter(([first]) => passes(first));
  const ofRustyBoat = results.filter(([, second]) => passes(second));
  const onlyEtcd = ofEtcd.filter(([, second]) => !passes(second));
  print(
    `${names.length} tests: ${ofEtcd.length} pass with etcd, ${ofRustyBoat.length} with rusty-boat, ${onlyEtcd.length} only with etcd`,
  );
  // If no test passes against etcd, the harness itself is broken.
  process.exitCode = onlyEtcd.length === 0 && ofEtcd.length > 0 ? 0 : 1;
}

await main();
