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
import type { Target } from "./bursts/plan.ts";
import type { Load } from "./cache-messages/plan.ts";
import { median, summary } from "./statistics.ts";
import { clientHostId, startBoat } from "./systems.ts";
import { markdownTable, number } from "./table.ts";
import { prepareBullmq, valkeyWords } from "./valkey.ts";

const { flags } = parseCommandLine({
  name: "measure cache-messages",
  description: `Measures a full cache, and messages to one subscriber, on three nodes and on one Valkey server that stores nothing
on disk. Each caller awaits its call, and a publisher also awaits the delivery. The runs are interleaved, in a network
namespace with an MTU of ${ethernetMtu}. Exit code 1: a cache has lost many of its newest entries, or a message was missed.`,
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
  ["cache, hits", cache(0, 64)],
  ["cache, puts that evict", cache(100, 64)],
  ["cache, nine hits for each put", cache(10, 64)],
  ["messages of 200 B", messages(200, 1)],
  ["messages of 200 B", messages(200, 64)],
  ["messages of 10 kB", messages(10_000, 64)],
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
const startApplication = (name: string, target: Target): Application<Load> =>
  spawnApplication(name, [...host.enter, runtime, program, JSON.stringify(target)]);

const { nodes, secretFile } = await startBoat(network, {
  program: executable,
  nodeFlags: ["--memory-max", nodeMemory],
});
const library = join(root, "dist", "library");
const ours = startApplication("rusty-boat", { kind: "cluster", library, nodes, secretFile });

const port = usualBasePort + 50;
host.start([
  ...valkeyWords("127.0.0.1", port),
  ...["--appendonly", "no", "--maxmemory", `${cacheBytes}`, "--maxmemory-policy", "allkeys-lru"],
]);
const peer = startApplication("Valkey", { kind: "valkey", module: bullmq.module, port });

say("filling the caches");
const filling = cache(100, 64);
for (const { run } of [ours, peer])
  for (let bytes = 0; bytes < 2 * cacheBytes;)
    bytes += ((await run(filling)) * filling.valueBytes * durationMs) / 1000;

const loadAverage = watchLoad();
const rows: string[][] = [];
for (const [name, load] of workloads) {
  const turns: Record<"own" | "other", number>[] = [];
  while (turns.length <= flags.turns)
    turns.push({ own: await ours.run(load), other: await peer.run(load) });
  const warmTurns = turns.slice(1);
  const ratio = summary(warmTurns.map(({ own, other }) => own / other));
  const row = [
    name,
    `${load.callers}`,
    number(median(warmTurns.map(({ own }) => own))),
    number(median(warmTurns.map(({ other }) => other))),
    `${ratio.median.toPrecision(2)} (${ratio.min.toPrecision(2)}–${ratio.max.toPrecision(2)})`,
  ];
  say(row.join(" | "));
  rows.push(row);
}

const header = ["workload:", "callers", "rusty-boat, calls/s", "Valkey, calls/s", "× Valkey:"];
const version = (await output([runtime, "--version"])).trim();
process.stdout.write(`${markdownTable(header, rows)}\n\n`);
process.stdout.write(
  `${machine()}, application on ${flags.runtime} ${version}, ${loadAverage()}\n`,
);
process.exit(0);
