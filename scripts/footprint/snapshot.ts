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
import { median } from "../measure/statistics.ts";
import { number } from "../measure/table.ts";
import { bounded, informational, notMeasured, type Row } from "./row.ts";

const goalMs = 10;
const warmupPuts = 200_000;
/** The removal of the old files belongs to a snapshot. */
const cleanupMs = 500;
const requestTimeoutMs = 10_000;
/** A node takes a snapshot after a little more than one put per key, so this many puts per key give five snapshots. */
const putsPerKey = 6;

/** Response times in milliseconds: for each snapshot, and between them. */
type Latencies = { readonly during: number[][]; readonly between: number[] };

/**
 * All snapshots do the same work, so a pause that they cause occurs in each of them. The full garbage collections of the runtime
 * and the pauses of the machine occur at any time. So the goal applies to the median of the snapshots.
 */
export async function snapshotRows(keys: number): Promise<readonly Row[]> {
  const { during, between } = await measurePauses(keys);
  const what = `slowest response during a snapshot of ${number(keys)} keys`;
  if (during.length === 0) return [notMeasured(what, "the node took no snapshot")];
  const each = during.map((latencies) => slowest(latencies).value);
  const value = median(each);
  const shown = `median ${number(value)} ms (${each.map((ms) => number(ms)).join(", ")})`;
  return [
    bounded(what, { value, shown }, { value: goalMs, shown: `${number(goalMs)} ms` }),
    informational("slowest response during all these snapshots", slowest(during.flat()).shown),
    informational("slowest response between them", slowest(between).shown),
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
    const done = new AbortController();
    const writes = benchOps(cluster, load, putsPerKey * keys).finally(() => done.abort());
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
      if ((await requestStatus()).includes("(taking-snapshot ")) {
        if (sentAt >= snapshotUntil) latencies.during.push([]);
        snapshotUntil = client.now + cleanupMs;
      }
      const period = sentAt < snapshotUntil ? latencies.during.at(-1)! : latencies.between;
      period.push(client.now - sentAt);
    }
    return latencies;
  } finally {
    client.close();
  }
}
