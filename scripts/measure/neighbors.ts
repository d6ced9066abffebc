/** `bun run measure neighbors`: measures what one busy application does to another's small calls. */

import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../src/index.ts";
import { type Cluster, connectOptionsOf, statusOf, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine, text } from "../shared/command-line.ts";
import {
  buildExecutable,
  executable,
  machine,
  say,
  stopAtExit,
  watchLoad,
} from "../shared/programs.ts";
import { busyTasks } from "./neighbors/tasks.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure neighbors",
  description: `Runs bursts of bulk work, each in a separate process, while a bystander holds a lock and starts a small call every
10 ms. Exit code 1: with this build, a call failed, the lock was lost or the leader changed.`,
  flags: {
    items: integer("keys or jobs in each burst", { default: 100_000, min: 1000 }),
    connections: integer("connections of the busy application", { default: 1 }),
    nodes: integer("nodes", { default: 3 }),
    against: text("FILE", "another executable, whose runs are interleaved with ours"),
    "base-port": integer("first port of the clusters", { default: 17_700 }),
  },
});

const callIntervalMs = 10;
const rows: string[][] = [];
let isHarmed = false;

async function measure(cluster: Cluster, task: string): Promise<void> {
  const build = cluster.program === executable ? "this" : "other";
  say(`${task}, ${build} build`);
  const before = await statusOf(cluster);
  const { nodes, secretFile } = await connectOptionsOf(cluster);
  const boat = await connect({ nodes, secretFile });
  const lock = await boat.lock(task);
  const words = [`${nodes}`, secretFile, task, `${flags.items}`, `${flags.connections}`];
  const busy = Bun.spawn([process.execPath, `${import.meta.dir}/neighbors/run-task.ts`, ...words]);
  const forget = stopAtExit(() => busy.kill());
  const startedAt = performance.now();
  let failed = 0;
  const timeCall = async (at: number): Promise<number> => {
    const calledAt = performance.now();
    await (at % 2 === 0 ? boat.put("small", "value") : boat.get("small")).catch(() => failed++);
    return performance.now() - calledAt;
  };
  const calls: Promise<number>[] = [];
  while (busy.exitCode === null && busy.signalCode === null) {
    calls.push(timeCall(calls.length));
    await sleep(Math.max(0, startedAt + calls.length * callIntervalMs - performance.now()));
  }
  forget();
  const seconds = (performance.now() - startedAt) / 1000;
  const latencies = (await Promise.all(calls)).sort((a, b) => a - b);
  await boat.put("small", "waits for a leader", { timeoutMs: 120_000 });
  const after = await statusOf(cluster);
  const harms = [
    ...(busy.exitCode === 0 ? [] : ["task failed"]),
    ...(failed === 0 ? [] : [`${failed} calls failed`]),
    ...(lock.signal.aborted ? ["lock lost"] : []),
    ...(after.term === before.term ? [] : ["election"]),
  ];
  isHarmed ||= build === "this" && harms.length > 0;
  const percentiles = [0.5, 0.99].map((share) => latencies[Math.floor(share * latencies.length)]!);
  rows.push([
    task,
    build,
    ...[seconds, ...percentiles].map((one) => number(one)),
    harms.join(", ") || "none",
  ]);
  await boat.close();
}

async function measureAll(...clusters: readonly Cluster[]): Promise<void> {
  for (const task of Object.keys(busyTasks))
    for (const cluster of clusters) await measure(cluster, task);
}

await buildExecutable();
const loadAverage = watchLoad();
const { nodes, against, "base-port": basePort } = flags;
await withCluster({ nodes, basePort }, (ours) =>
  against === undefined
    ? measureAll(ours)
    : withCluster({ nodes, basePort: basePort + 100, program: against }, (other) =>
        measureAll(ours, other),
      ),
);
const header = ["busy task", "build", "its time, s", "bystander's median, ms", "p99, ms", "harm"];
process.stdout.write(`${markdownTable(header, rows)}\n\n${machine()}, ${loadAverage()}\n`);
process.exit(isHarmed ? 1 : 0);
