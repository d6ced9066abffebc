/** `bun run measure cache-messages`: compares caches and messages with Valkey. */
import { join } from "node:path";
import { usualBasePort } from "../shared/cluster.ts";
import { choice, integer, parseCommandLine } from "../shared/command-line.ts";
import { ethernetMtu, namespaceProblem, sharedNetwork } from "../shared/hosts.ts";
import {
  buildExecutable,
  buildLibrary,
  executable,
  fail,
  machine,
  output,
  root,
  say,
  watchLoad,
} from "../shared/programs.ts";
import {
  type Application,
  bundleApplication,
  runtimePath,
  spawnApplication,
} from "./application-process.ts";
import { callersMax, type Load, type System } from "./cache-messages/plan.ts";
import { median, summary } from "./statistics.ts";
import { clientHostId, startBoat } from "./systems.ts";
import { markdownTable, number } from "./table.ts";
import { prepareBullmq, valkeyWords } from "./valkey.ts";

const { flags } = parseCommandLine({
  name: "measure cache-messages",
  description: `Measures a full cache, and messages to one subscriber, on three nodes and on two setups of Valkey. The durable one has
two replicas, and a write waits until the primary and one replica have synced it. The volatile one is a single server
that stores nothing on disk. Each caller awaits its call, and a publisher also awaits the delivery. The runs are
interleaved, in a network namespace with an MTU of ${ethernetMtu}.
Exit code 1: a cache has lost many of its newest entries, or a message was missed.`,
  flags: {
    runtime: choice(["node", "bun"], "the application's runtime", "node"),
    turns: integer("runs of each load, after one to warm up", { default: 5 }),
  },
});

const durationMs = 1000;
const cache = (writePercent: number, callers: number): Load => ({
  kind: "cache",
  writePercent,
  callers,
  valueBytes: 10_000,
  durationMs,
});
const messages = (valueBytes: number, callers: number): Load => ({
  kind: "messages",
  callers,
  valueBytes,
  durationMs,
});

const workloads: readonly (readonly [name: string, load: Load])[] = [
  ["cache, hits", cache(0, 1)],
  ["cache, hits", cache(0, callersMax)],
  ["cache, puts that evict", cache(100, callersMax)],
  ["cache, nine hits for each put", cache(10, callersMax)],
  ["messages of 200 B", messages(200, 1)],
  ["messages of 200 B", messages(200, callersMax)],
  ["messages of 10 kB", messages(10_000, callersMax)],
];

/** Valkey's limit. The caches of a node with `nodeMemory` hold a similar amount. */
const cacheBytes = 48 << 20;
const nodeMemory = "256MiB";

const runtime = runtimePath(flags.runtime);
const problem = await namespaceProblem();
if (problem !== null) fail(problem);
const bullmq = await prepareBullmq();
if (bullmq.kind === "unavailable") fail(bullmq.reason);
const program = await bundleApplication(join(import.meta.dir, "cache-messages", "application.ts"));
await buildLibrary();
await buildExecutable();

const network = await sharedNetwork(ethernetMtu);
const host = network.host(clientHostId);
const startApplication = (name: string, system: System): Application<Load> =>
  spawnApplication(name, [...host.enter, runtime, program, JSON.stringify(system)]);

const { nodes, secretFile } = await startBoat(network, {
  program: executable,
  nodeFlags: ["--memory-max", nodeMemory],
});
const library = join(root, "dist", "library");
const ours = startApplication("rusty-boat", {
  target: { kind: "cluster", library, nodes, secretFile },
  isDurable: true,
});

const startValkey = (port: number, ...settings: readonly string[]): unknown =>
  host.start([
    ...valkeyWords("127.0.0.1", port),
    ...["--maxmemory", `${cacheBytes}`, "--maxmemory-policy", "allkeys-lru", ...settings],
  ]);

const [volatilePort, primaryPort] = [usualBasePort + 50, usualBasePort + 51];
startValkey(volatilePort, "--appendonly", "no");
// A higher `hz` shortens the time until the primary notices that a WAITAOF has timed out.
startValkey(primaryPort, "--hz", "500", "--repl-diskless-sync-delay", "0");
for (const port of [primaryPort + 1, primaryPort + 2])
  startValkey(port, "--replicaof", "127.0.0.1", `${primaryPort}`);
const peers = [
  { name: "durable Valkey", port: primaryPort, isDurable: true },
  { name: "volatile Valkey", port: volatilePort, isDurable: false },
].map(({ name, port, isDurable }) => {
  const target = { kind: "valkey", module: bullmq.module, port } as const;
  return { name, run: startApplication(name, { target, isDurable }).run };
});

say("filling the caches");
const filling = cache(100, callersMax);
for (const { run } of [ours, ...peers])
  for (let bytes = 0; bytes < 2 * cacheBytes;)
    bytes += ((await run(filling)) * filling.valueBytes * durationMs) / 1000;

const loadAverage = watchLoad();
const rows: string[][] = [];
for (const [name, load] of workloads) {
  /** Each turn has our rate, followed by the rates of the peers. */
  const turns: number[][] = [];
  while (turns.length <= flags.turns) {
    const rates: number[] = [];
    for (const { run } of [ours, ...peers]) rates.push(await run(load));
    turns.push(rates);
  }
  const warmTurns = turns.slice(1);
  const ratios = peers.map((_, at) =>
    summary(warmTurns.map((rates) => rates[0]! / rates[at + 1]!)),
  );
  const row = [
    name,
    `${load.callers}`,
    number(median(warmTurns.map((rates) => rates[0]!))),
    ...ratios.map(
      ({ median, min, max }) =>
        `${median.toPrecision(2)} (${min.toPrecision(2)}–${max.toPrecision(2)})`,
    ),
  ];
  say(row.join(" | "));
  rows.push(row);
}

const header = ["workload:", "callers", "calls/s", ...peers.map(({ name }) => `× ${name}:`)];
const version = (await output([runtime, "--version"])).trim();
process.stdout.write(`${markdownTable(header, rows)}\n\n`);
process.stdout.write(
  `${machine()}, application on ${flags.runtime} ${version}, ${loadAverage()}\n`,
);
process.exit(0);
