/** Measures how long a node with many keys pauses while it takes snapshots. Pauses of the machine and of the clients count too. */
import {
  benchOps,
  benchWords,
  temporaryFolder,
  usualLoad,
  withCluster,
} from "../measure/cluster.ts";
import { copyLogs, preparedCluster, prepareLogs } from "../measure/prepared.ts";
import { say } from "../measure/programs.ts";
import { number } from "../measure/table.ts";
import { bounded, type Row } from "./row.ts";

const goalMs = 10;
const readsPerSecond = 500;
const warmupPuts = 200_000;

type Pauses = { readonly readMs: number; readonly writeMs: number };

export async function snapshotRows(keys: number): Promise<readonly Row[]> {
  const { readMs, writeMs } = await measurePauses(keys);
  const inMs = (value: number) => ({ value, shown: `${number(value)} ms` });
  const row = (what: string, ms: number): Row =>
    bounded(`${what} during snapshots of ${number(keys)} keys`, inMs(ms), inMs(goalMs));
  return [row("slowest read", readMs), row("longest gap in writes", writeMs)];
}

/** Writes twice as many values as there are keys, so that a snapshot replaces another one. */
function measurePauses(keys: number): Promise<Pauses> {
  say(`${number(2 * keys)} puts over ${number(keys)} keys`);
  const load = { ...usualLoad, keys };
  const prepared = temporaryFolder();
  prepareLogs(prepared, 1, { ...load, entries: keys });
  const prepare = (folder: string) => copyLogs(prepared, folder, 1);
  return withCluster({ nodes: 1, flags: [preparedCluster.flag], prepare }, async (cluster) => {
    await benchOps(cluster, load, warmupPuts);
    const reads = benchWords(cluster, { ...usualLoad, mix: "get" });
    const reader = Bun.spawn([...reads, `--rate=${readsPerSecond}`, "--seconds=3600"], {
      stderr: "ignore",
    });
    const writes = await benchOps(cluster, load, 2 * keys).finally(() => reader.kill("SIGINT"));
    return { readMs: (await reader.stdout.json()).maxMs, writeMs: writes.longestGapMs };
  });
}
