/**
 * Measures how long a node with many keys pauses during its snapshots, and between them. For every second snapshot, the load generator
 * is stopped, which shows what the snapshot itself causes. Pauses of the machine and of this process count too.
 */
import { must } from "../../src/base/assert.ts";
import { addMs } from "../../src/base/ids.ts";
import { Client } from "../../src/platform/client.ts";
import {
  benchOps,
  benchWords,
  type Cluster,
  targetOf,
  temporaryFolder,
  usualLoad,
  withCluster,
} from "../measure/cluster.ts";
import { copyLogs, preparedCluster, prepareLogs } from "../measure/prepared.ts";
import { outputOf, say, start, stopAtExit } from "../measure/programs.ts";
import { number } from "../measure/table.ts";
import { bounded, informational, notMeasured, type Row } from "./row.ts";

const goalMs = 10;
const warmupPuts = 200_000;
/** The removal of the old files belongs to a snapshot. */
const cleanupMs = 500;
const requestTimeoutMs = 10_000;
/** A node takes a snapshot after a little more than one put per key. */
const putsPerKey = 7;

/** Response times in milliseconds. */
type Latencies = Readonly<Record<"alone" | "underLoad" | "between", number[]>>;

export async function snapshotRows(keys: number): Promise<readonly Row[]> {
  const { alone, underLoad, between } = await measurePauses(keys);
  const what = `slowest response during snapshots of ${number(keys)} keys`;
  if (underLoad.length === 0) return [notMeasured(what, "the node took too few snapshots")];
  const goal = { value: goalMs, shown: `${number(goalMs)} ms` };
  return [
    bounded(`${what}, without other load`, slowest(alone), goal),
    bounded(`${what}, under full load`, slowest(underLoad), goal),
    informational("slowest response under full load, between snapshots", slowest(between).shown),
  ];
}

function slowest(latencies: readonly number[]) {
  const value = latencies.reduce((max, ms) => Math.max(max, ms), 0);
  const slow = latencies.filter((ms) => ms > goalMs).length;
  const shown = `${number(value)} ms; ${slow} of ${number(latencies.length)} above ${goalMs} ms`;
  return { value, shown };
}

function measurePauses(keys: number): Promise<Latencies> {
  say(`${number(putsPerKey * keys)} puts over ${number(keys)} keys`);
  const load = { ...usualLoad, keys };
  const prepared = temporaryFolder();
  prepareLogs(prepared, 1, { ...load, entries: keys });
  const prepare = (folder: string) => copyLogs(prepared, folder, 1);
  return withCluster({ nodes: 1, flags: [preparedCluster.flag], prepare }, async (cluster) => {
    await benchOps(cluster, load, warmupPuts);
    const words = [
      ...benchWords(cluster, load),
      "--ops",
      `${putsPerKey * keys}`,
      "--timeout",
      "60s",
    ];
    const generator = start(words);
    // A stopped process does not end on Ctrl-C.
    const cancel = stopAtExit(() => generator.kill("SIGKILL"));
    const [latencies] = await Promise.all([
      pollStatus(cluster, generator),
      outputOf(generator, words),
    ]);
    cancel();
    return latencies;
  });
}

/** Asks for the status every millisecond. The response waits for no disk, and says whether the node takes a snapshot. */
async function pollStatus(cluster: Cluster, generator: Bun.Subprocess): Promise<Latencies> {
  const target = targetOf(cluster);
  const { address } = must(target.nodes[0], "the cluster has a node");
  const client = await Client.open(target);
  const latencies: Latencies = { alone: [], underLoad: [], between: [] };
  const requestStatus = async (): Promise<string> => {
    const deadline = addMs(client.now, requestTimeoutMs);
    const result = await client.submitToNode({ address, deadline, query: { kind: "status" } });
    if (result.kind === "node-response" && result.response.kind === "status")
      return result.response.text;
    throw new Error("the node does not respond");
  };
  try {
    // The first request includes the handshake.
    await requestStatus();
    let period: keyof Latencies = "between";
    let snapshots = 0;
    for (let snapshotUntil = 0; generator.exitCode === null; await Bun.sleep(1)) {
      const sentAt = client.now;
      const isTaking = (await requestStatus()).includes("(taking-snapshot ");
      if (isTaking) snapshotUntil = client.now + cleanupMs;
      if (isTaking && period === "between") {
        period = snapshots++ % 2 === 0 ? "alone" : "underLoad";
        if (period === "alone") generator.kill("SIGSTOP");
      }
      latencies[period].push(client.now - sentAt);
      if (period === "between" || client.now < snapshotUntil) continue;
      period = "between";
      generator.kill("SIGCONT");
    }
    return latencies;
  } finally {
    client.close();
  }
}
