/** `bun run measure app-cost`: measures the CPU time that a call costs the application. */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder, usualBasePort } from "../shared/cluster.ts";
import { choice, integer, parseCommandLine, pattern, toggle } from "../shared/command-line.ts";
import { type Child, ethernetMtu, namespaceProblem, sharedNetwork } from "../shared/hosts.ts";
import {
  buildExecutable,
  buildLibrary,
  fail,
  machine,
  output,
  root,
  say,
  watchLoad,
} from "../shared/programs.ts";
import { buildRelease, releaseNames } from "../shared/releases.ts";
import { callerCounts, callNames, type Load } from "./app-cost/plan.ts";
import {
  type Application,
  bundleApplication,
  runtimePath,
  spawnApplication,
} from "./application-process.ts";
import type { Target } from "./bursts/plan.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";
import { prepareBullmq, valkeyWords } from "./valkey.ts";

const { flags, usageError } = parseCommandLine({
  name: "measure app-cost",
  description: `Measures the CPU time of an application's process for each call: with one caller, with 64, and in a burst of 10,000 calls.
The peer is ioredis with BullMQ, on a Valkey server that syncs every write. Each application has its own process and one server,
whose time counts only with --with-server. The runs are interleaved, in a network namespace with an MTU of ${ethernetMtu}.`,
  flags: {
    only: pattern(`the calls to measure: ${callNames.join(", ")}`),
    callers: integer("measure only with this number of callers"),
    "value-bytes": integer("the size of each value", { default: 100 }),
    "with-server": toggle("add the CPU time of the node or of Valkey"),
    runtime: choice(["node", "bun"], "the application's runtime", "node"),
    turns: integer("runs of each load", { default: 9 }),
    release: choice(
      releaseNames.slice(releaseNames.indexOf("af227e35")),
      "also compare with this release",
    ),
  },
});

const calls = callNames.filter((name) => flags.only.test(name));
if (calls.length === 0) usageError("--only matches no call");
const runtime = runtimePath(flags.runtime);
const problem = await namespaceProblem();
if (problem !== null) fail(problem);

const program = await bundleApplication(join(import.meta.dir, "app-cost", "application.ts"));
await buildLibrary();
await buildExecutable();
const host = (await sharedNetwork(ethernetMtu)).host(1);

/** The application answers each load with its CPU time per call in µs. */
function startApplication(name: string, target: Target, server: Child): Application<Load> {
  const words = [runtime, program, JSON.stringify(target), `${flags["value-bytes"]}`];
  const { run } = spawnApplication<Load>(name, [...host.enter, ...words]);
  const serverPid = flags["with-server"] ? server.pid : undefined;
  return { name, run: (load) => run({ ...load, serverPid }) };
}

function startBuild(
  { name, tree }: Record<"name" | "tree", string>,
  port: number,
): Application<Load> {
  const folder = temporaryFolder();
  const nodes = `${host.ip}:${port}`;
  const secretFile = join(folder, "secret");
  writeFileSync(secretFile, `peer:${randomBytes(32).toString("hex")}\n`, { mode: 0o600 });
  const server = host.start([
    join(tree, "dist", "rusty-boat"),
    "node",
    "--id=1",
    `--listen=${nodes}`,
    `--peers=1=${nodes}`,
    `--data=${join(folder, "data")}`,
    `--secret-file=${secretFile}`,
  ]);
  const library = join(tree, "dist", "library");
  return startApplication(name, { kind: "cluster", library, nodes, secretFile }, server);
}

const ours = startBuild({ name: "this build", tree: root }, usualBasePort);
const others: Application<Load>[] = [];
if (flags.release !== undefined) {
  const { tree } = await buildRelease(flags.release);
  others.push(startBuild({ name: flags.release, tree }, usualBasePort + 1));
}
const bullmq = await prepareBullmq();
if (bullmq.kind === "unavailable") say(`Valkey is skipped: ${bullmq.reason}`);
else {
  const port = usualBasePort + 2;
  const server = host.start(valkeyWords("127.0.0.1", port));
  others.push(
    startApplication("the peer", { kind: "valkey", module: bullmq.module, port }, server),
  );
}

/** Returns the results of all applications, with this build's first. */
async function runTurn(load: Load): Promise<number[]> {
  const results: number[] = [];
  for (const { run } of [ours, ...others]) results.push(await run(load));
  return results;
}

const warmUpCallers = [64, 64, 1] as const;
const loadAverage = watchLoad();
const rows: string[][] = [];
for (const call of calls) {
  for (const callers of warmUpCallers) await runTurn({ call, callers });
  for (const callers of flags.callers === undefined ? callerCounts : [flags.callers]) {
    const turns: number[][] = [];
    while (turns.length < flags.turns) turns.push(await runTurn({ call, callers }));
    const ownUs = median(turns.map((turn) => turn[0]!));
    const ratios = others.map((_, at) => median(turns.map((turn) => turn[0]! / turn[at + 1]!)));
    const row = [call, `${callers}`, number(ownUs), ...ratios.map((ratio) => ratio.toFixed(2))];
    say(row.join(" | "));
    rows.push(row);
  }
}

const header = ["call:", "callers", "CPU time, µs", ...others.map(({ name }) => `× ${name}`)];
const version = (await output([runtime, "--version"])).trim();
process.stdout.write(`${markdownTable(header, rows)}\n\n`);
process.stdout.write(
  `${machine()}, application on ${flags.runtime} ${version}, ${loadAverage()}\n`,
);
process.exit(0);
