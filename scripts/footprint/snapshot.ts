/**
 * Measures how long a node with many keys pauses under load: during its snapshots, and between them. Pauses of the machine and of
 * this process count too.
 */
import { must } from "../../src/base/assert.ts";
import { addMs } from "../../src/base/ids.ts";
import { Client } from "../../src/platform/client.ts";
import {
  benchOps,
  type Cluster,
  targetOf,
  temporaryFolder,
  usualLoad,
  withCluster,
} from "../measure/cluster.ts";
import { copyLogs, preparedCluster, prepareLogs } from "../measure/prepared.ts";
import { say } from "../measure/programs.ts";
import { number } from "../measure/table.ts";
import { bounded, informational, notMeasured, type Row } from "./row.ts";

const goalMs = 10;
const warmupPuts = 200_000;
/** The removal of the old files belongs to a snapshot. */
const cleanupMs = 500;
const requestTimeoutMs = 10_000;

/** Response times in milliseconds. */
type Latencies = { readonly during: number[]; readonly between: number[] };

export async function snapshotRows(keys: number): Promise<readonly Row[]> {
  const { during, between } = await measurePauses(keys);
  const what = `slowest response during snapshots of ${number(keys)} keys`;
  if (during.length === 0) return [notMeasured(what, "the node took no snapshot")];
  const goal = { value: goalMs, shown: `${number(goalMs)} ms` };
  return [
    bounded(what, slowest(during), goal),
    informational("slowest response between these snapshots", slowest(between).shown),
  ];
}

function slowest(latencies: readonly number[]) {
  const value = latencies.reduce((max, ms) => Math.max(max, ms), 0);
  const slow = latencies.filter((ms) => ms > goalMs).length;
  const shown = `${number(value)} ms; ${slow} of ${number(latencies.length)} above ${goalMs} ms`;
  return { value, shown };
}

/** Writes twice as many values as there are keys, so that a snapshot replaces another one. */
function measurePauses(keys: number): Promise<Latencies> {
  say(`${number(2 * keys)} puts over ${number(keys)} keys`);
  const load = { ...usualLoad, keys };
  const prepared = temporaryFolder();
  prepareLogs(prepared, 1, { ...load, entries: keys });
  const prepare = (folder: string) => copyLogs(prepared, folder, 1);
  return withCluster({ nodes: 1, flags: [preparedCluster.flag], prepare }, async (cluster) => {
    await benchOps(cluster, load, warmupPuts);
    const done = new AbortController();
    const writes = benchOps(cluster, load, 2 * keys).finally(() => done.abort());
    const [latencies] = await Promise.all([pollStatus(cluster, done.signal), writes]);
    return latencies;
  });
}

/** Asks for the status every millisecond. The response waits for no disk, and says whether the node takes a snapshot. */
async function pollStatus(cluster: Cluster, signal: AbortSignal): Promise<Latencies> {
  const target = targetOf(cluster);
  const { address } = must(target.nodes[0], "the cluster has a node");
  const client = await Client.open(target);
  const latencies: Latencies = { during: [], between: [] };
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
    for (let snapshotUntil = 0; !signal.aborted; await Bun.sleep(1)) {
      const sentAt = client.now;
      if ((await requestStatus()).includes("(taking-snapshot "))
        snapshotUntil = client.now + cleanupMs;
      (sentAt < snapshotUntil ? latencies.during : latencies.between).push(client.now - sentAt);
    }
    return latencies;
  } finally {
    client.close();
  }
}
