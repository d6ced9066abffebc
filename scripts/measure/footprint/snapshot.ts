/**
 * Measures how long a node with many keys pauses during and between snapshots.
 *
 * The load generator is suspended during every other snapshot, to isolate the pauses caused by the
 * snapshot itself. The results also include stalls of the machine and of this process, so the
 * delays of this process's own timer are reported for comparison.
 */
import { readdirSync } from "node:fs";
import { addMs } from "../../../src/base/ids.ts";
import { Client } from "../../../src/connection/client.ts";
import { getOperation } from "../../../src/operations/command.ts";
import {
  benchOps,
  benchWords,
  type Cluster,
  targetOf,
  temporaryFolder,
  usualLoad,
  withCluster,
} from "../../shared/cluster.ts";
import { outputOf, say, start, stopAtExit } from "../../shared/programs.ts";
import { copyLogs, preparedCluster, prepareLogs } from "../prepared.ts";
import { number } from "../table.ts";
import { notMeasured, type Row, row } from "./row.ts";

/** Responses that take longer than this are counted as slow. */
const slowMs = 10;
const warmupPuts = 200_000;
/** Extra time counted as part of each snapshot, to cover the deletion of the old files. */
const cleanupMs = 500;
/**
 * Number of reads between checks for a snapshot file. A snapshot takes seconds, so this is enough.
 */
const readsPerListing = 10;
const requestTimeoutMs = 10_000;
/** Enough puts for several snapshots. A node takes one after slightly more than one put per key. */
const putsPerKey = 7;

/**
 * Response times in milliseconds. `timer` holds the actual durations of 1 ms sleeps, sampled during
 * the same periods as `alone`.
 */
type Latencies = Readonly<Record<"alone" | "underLoad" | "between" | "timer", number[]>>;

export async function snapshotRows(keys: number): Promise<readonly Row[]> {
  const { alone, underLoad, between, timer } = await measurePauses(keys);
  const what = `slowest response during snapshots of ${number(keys)} keys`;
  if (underLoad.length === 0) return [notMeasured(what, "the node took too few snapshots")];
  return [
    row(`${what}, without other load`, slowest(alone)),
    row("longest sleep of 1 ms in the measuring process, meanwhile", slowest(timer)),
    row(`${what}, under full load`, slowest(underLoad)),
    row("slowest response under full load, between snapshots", slowest(between)),
  ];
}

function slowest(latencies: readonly number[]): string {
  const value = latencies.reduce((max, ms) => Math.max(max, ms), 0);
  const slow = latencies.filter((ms) => ms > slowMs).length;
  return `${number(value)} ms; ${slow} of ${number(latencies.length)} above ${slowMs} ms`;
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
    // A suspended process does not react to Ctrl-C, so it must be killed.
    const cancel = stopAtExit(() => generator.kill("SIGKILL"));
    const [latencies] = await Promise.all([
      measureReads(cluster, generator),
      outputOf(generator, words),
    ]);
    cancel();
    return latencies;
  });
}

/**
 * Measures response times with one stale read per millisecond, and detects snapshots by their
 * temporary file. Stale reads do not wait for the disk. Status requests are avoided because they
 * create enough garbage to cause pauses themselves.
 */
async function measureReads(cluster: Cluster, generator: Bun.Subprocess): Promise<Latencies> {
  const client = await Client.open(targetOf(cluster));
  const latencies: Latencies = { alone: [], underLoad: [], between: [], timer: [] };
  const operation = getOperation("absent");
  /** Sends one read and returns its response time in milliseconds. */
  const read = async (): Promise<number> => {
    const sentAt = performance.now();
    const deadline = addMs(client.now, requestTimeoutMs);
    const result = await client.request({
      operation,
      consistency: "stale",
      deadline,
      retryOf: null,
    });
    if (result.kind !== "committed") throw new Error("the node does not respond");
    return performance.now() - sentAt;
  };
  const isTakingSnapshot = () =>
    readdirSync(cluster.folder).some((name) => name.endsWith(".snap.new"));
  try {
    // Discard the first measurement, which includes the handshake.
    await read();
    let period: Exclude<keyof Latencies, "timer"> = "between";
    let snapshots = 0;
    let snapshotUntil = 0;
    while (generator.exitCode === null) {
      const times: number[] = [];
      while (times.length < readsPerListing) {
        times.push(await read());
        const sleptAt = performance.now();
        await Bun.sleep(1);
        if (period === "alone") latencies.timer.push(performance.now() - sleptAt);
      }
      const isTaking = isTakingSnapshot();
      if (isTaking) snapshotUntil = client.now + cleanupMs;
      if (isTaking && period === "between") {
        period = snapshots++ % 2 === 0 ? "alone" : "underLoad";
        if (period === "alone") generator.kill("SIGSTOP");
      }
      latencies[period].push(...times);
      if (period === "between" || client.now < snapshotUntil) continue;
      period = "between";
      generator.kill("SIGCONT");
    }
    return latencies;
  } finally {
    client.close();
  }
}
