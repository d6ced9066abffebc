/** `bun run measure kept-messages`: compares messages with `keepMs` with the streams of Valkey. */
import { join } from "node:path";
import { temporaryFolder, usualBasePort } from "../shared/cluster.ts";
import { choice, integer, parseCommandLine, pattern } from "../shared/command-line.ts";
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
import type { Load, System } from "./kept-messages/plan.ts";
import { median, summary } from "./statistics.ts";
import { clientHostId, startBoat } from "./systems.ts";
import { markdownTable, number } from "./table.ts";
import { prepareBullmq, valkeyWords } from "./valkey.ts";

const { flags } = parseCommandLine({
  name: "measure kept-messages",
  description: `Measures publishing with \`keepMs\`, replaying and resuming. The peer is a stream of a Valkey with two replicas, where a
write waits until the primary and one replica have synced it. CPU times include the application and all servers. The
runs are interleaved, in a network namespace with an MTU of ${ethernetMtu}.
Exit code 1: a message was missed.`,
  flags: {
    only: pattern("the loads to run, by the names in the table"),
    setup: choice(
      ["cluster", "websocket", "embedded"],
      "three nodes, those behind a gateway, or one embedded node",
      "cluster",
    ),
    bytes: integer("size of a message", { default: 200 }),
    runtime: choice(["node", "bun"], "the application's runtime", "node"),
    turns: integer("runs of each load, after one to warm up", { default: 5 }),
  },
});

type Workload = {
  readonly name: string;
  readonly load: Load;
  /** The load of ours to compare with. Without it, the same load runs on Valkey. */
  readonly baseline?: { readonly name: string; readonly load: Load };
};

const publishing = (name: string, clients: 1 | 64): Workload => ({
  name: `publishing, ${name}, CPU µs`,
  load: { kind: "publish", isKept: true, clients },
  baseline: { name: "plain messages", load: { kind: "publish", isKept: false, clients } },
});

/** Large messages are fewer, so that the caches' share holds them. */
const limited = (count: number): number => Math.min(count, Math.floor(40e6 / flags.bytes));

const workloads: readonly Workload[] = [
  publishing("64 callers", 1),
  ...(flags.setup === "embedded" ? [] : [publishing("64 clients", 64)]),
  { name: "200 channels, CPU µs", load: { kind: "channels" } },
  { name: "burst, messages/s", load: { kind: "burst", count: limited(50_000) } },
  ...[true, false].map(
    (wasBurst): Workload => ({
      name: `replay of ${wasBurst ? "a burst" : "single messages"}, messages/s`,
      load: { kind: "replay", count: limited(10_000), wasBurst },
    }),
  ),
  {
    name: `resume with ${limited(100_000).toLocaleString("en")} kept, CPU µs`,
    load: { kind: "resume", count: limited(100_000) },
    baseline: { name: "10 kept", load: { kind: "resume", count: 10 } },
  },
];

const runtime = runtimePath(flags.runtime);
const problem = await namespaceProblem();
if (problem !== null) fail(problem);
const bullmq = await prepareBullmq();
if (bullmq.kind === "unavailable") fail(bullmq.reason);
const program = await bundleApplication(join(import.meta.dir, "kept-messages", "application.ts"));
await buildLibrary();
await buildExecutable();

const network = await sharedNetwork(ethernetMtu);
const host = network.host(clientHostId);

function startApplication(name: string, system: Omit<System, "valueBytes">): Application<Load> {
  const argument = JSON.stringify({ ...system, valueBytes: flags.bytes });
  return spawnApplication(name, [...host.enter, runtime, program, argument]);
}

async function startOurs(): Promise<Omit<System, "valueBytes">> {
  const library = join(root, "dist", "library");
  if (flags.setup === "embedded")
    return { target: { kind: "embedded", library, data: temporaryFolder() }, pids: [] };
  const { nodes, secretFile, generator, words } = await startBoat(network, { program: executable });
  const target = { kind: "cluster", library, nodes, secretFile } as const;
  const pids = generator.pids ?? [];
  if (flags.setup === "cluster") return { target, pids };
  const address = `127.0.0.1:${usualBasePort + 100}`;
  const gateway = host.start(words("cluster", "gateway", "--http", address));
  return { target: { ...target, nodes: `ws://${address}` }, pids: [...pids, gateway.pid] };
}

const port = usualBasePort + 51;
const valkeyServers = [
  // A higher `hz` shortens the time until the primary notices that a WAITAOF has timed out.
  [...valkeyWords("127.0.0.1", port), "--hz", "500", "--repl-diskless-sync-delay", "0"],
  ...[1, 2].map((at) => [
    ...valkeyWords("127.0.0.1", port + at),
    "--replicaof",
    "127.0.0.1",
    `${port}`,
  ]),
].map((words) => host.start(words));
const valkey = startApplication("Valkey", {
  target: { kind: "valkey", module: bullmq.module, port },
  pids: valkeyServers.map(({ pid }) => pid),
});
const ours = startApplication("rusty-boat", await startOurs());

const loadAverage = watchLoad();
const rows: string[][] = [];
for (const { name, load, baseline } of workloads.filter(({ name }) => flags.only.test(name))) {
  const turns: { readonly own: number; readonly other: number }[] = [];
  while (turns.length <= flags.turns) {
    const own = await ours.run(load);
    turns.push({ own, other: await (baseline ? ours.run(baseline.load) : valkey.run(load)) });
  }
  const warmTurns = turns.slice(1);
  const ratio = summary(warmTurns.map(({ own, other }) => own / other));
  const row = [
    name,
    number(median(warmTurns.map(({ own }) => own))),
    baseline?.name ?? "Valkey",
    `${ratio.median.toPrecision(2)} (${ratio.min.toPrecision(2)}–${ratio.max.toPrecision(2)})`,
  ];
  say(row.join(" | "));
  rows.push(row);
}

const version = (await output([runtime, "--version"])).trim();
process.stdout.write(`${markdownTable(["load:", "result", "compared with:", "ratio:"], rows)}\n\n`);
process.stdout.write(
  `${machine()}, application on ${flags.runtime} ${version}, ${loadAverage()}\n`,
);
process.exit(0);
