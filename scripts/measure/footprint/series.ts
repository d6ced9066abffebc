/** Tracks a cluster's memory and disk use from idle through millions of writes. */
import { defaultSnapshotSettings } from "../../../src/replica/snapshots/snapshot-file.ts";
import {
  benchOps,
  benchWords,
  type Cluster,
  type NodeState,
  nodesOf,
  usualLoad,
  withCluster,
} from "../../shared/cluster.ts";
import { output, say } from "../../shared/programs.ts";
import { bytes, markdownTable, number } from "../table.ts";
import { growth } from "./growth.ts";
import { filesOf, type Memory, memoryOf, shownMemory } from "./memory.ts";
import { notMeasured, type Row, row } from "./row.ts";

const nodes = 3;
/** Number of concurrent clients between samples. It is high so that the writes finish quickly. */
const steppingClients = 256;

/**
 * How long to observe idle nodes, which return memory to the operating system only after a delay.
 */
const settlingMs = 3000;
const pollMs = 250;

export type SeriesPlan = {
  readonly puts: number;
  readonly steps: number;
  readonly loadSeconds: number;
};

/** The memory of the leader and the mean of the followers, after a total of `puts` writes. */
export type Sample = {
  readonly puts: number;
  readonly leader: Memory;
  readonly follower: Memory;
  readonly leaderFiles: number;
  readonly opsPerSecond: number;
};

export type Series = { readonly rows: readonly Row[]; readonly samples: readonly Sample[] };

export function measureSeries(plan: SeriesPlan): Promise<Series> {
  if (memoryOf(process.pid) === null) {
    const rows = [notMeasured("memory", "only available on Linux, in /proc/PID/smaps_rollup")];
    return Promise.resolve({ rows, samples: [] });
  }
  return withCluster({ nodes }, async (cluster) => {
    const idle = await sample(cluster, 0, 0);
    const loaded = await underLoad(cluster, plan.loadSeconds);
    const samples = [idle];
    let puts = 0;
    for (let step = 1; step <= plan.steps; step++) {
      const ops = Math.round((plan.puts * step) / plan.steps) - puts;
      const load = { ...usualLoad, clients: steppingClients };
      const { opsPerSecond } = await benchOps(cluster, load, ops);
      puts += ops;
      samples.push(await sample(cluster, puts, opsPerSecond));
      say(`${number(puts)} puts: leader ${shownMemory(samples.at(-1)?.leader ?? idle.leader)}`);
    }
    return { rows: rowsOf({ idle, loaded, samples }), samples };
  });
}

function rowsOf(found: {
  readonly idle: Sample;
  readonly loaded: Memory;
  readonly samples: readonly Sample[];
}): readonly Row[] {
  const { idle, loaded, samples } = found;
  const after = `after ${number(samples.at(-1)?.puts ?? 0)} puts over 10,000 keys`;
  const last = samples.at(-1) ?? idle;
  const mostFiles = Math.max(...samples.map(({ leaderFiles }) => leaderFiles));
  return [
    row("memory, idle leader after up", shownMemory(idle.leader)),
    row("memory, idle follower after up", shownMemory(idle.follower)),
    row("memory, leader under 64 clients", shownMemory(loaded)),
    row(`memory, leader ${after}`, shownMemory(last.leader)),
    row(`memory, follower ${after}`, shownMemory(last.follower)),
    flat("the leader's private memory", samples, ({ leader }) => leader.own),
    flat("a follower's private memory", samples, ({ follower }) => follower.own),
    row("the leader's files, the most of all samples", bytes(mostFiles)),
  ];
}

/**
 * Number of puts after which growth is measured. The in-memory log keeps growing until the second
 * snapshot.
 */
const fullLogPuts = 2 * defaultSnapshotSettings.everyEntries;

function flat(what: string, samples: readonly Sample[], of: (sample: Sample) => number): Row {
  const series = samples.filter(({ puts }) => puts >= fullLogPuts).map(of);
  if (series.length < 2)
    return notMeasured(`growth of ${what}`, `needs more than ${number(fullLogPuts)} puts`);
  const factor = growth(series);
  const shown = `${factor.toFixed(2)} times: minimum in the second half, compared to the first half, from ${number(fullLogPuts)} puts on`;
  return row(`growth of ${what}`, shown);
}

async function sample(cluster: Cluster, puts: number, opsPerSecond: number): Promise<Sample> {
  const all = await nodesOf(cluster);
  const leader = leaderOf(all);
  const memories = await idleMemories(all, settlingMs);
  const ofLeader = memories.get(leader.pid) ?? readMemory(leader.pid);
  memories.delete(leader.pid);
  return {
    ...{ puts, opsPerSecond },
    leader: ofLeader,
    follower: meanOf([...memories.values()]),
    leaderFiles: filesOf(cluster.folder, leader.id),
  };
}

/**
 * Samples idle nodes for `settlingMs` and returns the lowest memory use of each, keyed by process
 * ID. The minimum reflects the state after garbage collection.
 */
export async function idleMemories(
  all: readonly NodeState[],
  settlingMs: number,
): Promise<Map<number, Memory>> {
  const memories = new Map(all.map(({ pid }) => [pid, readMemory(pid)]));
  for (let waited = 0; waited < settlingMs; waited += pollMs) {
    await Bun.sleep(pollMs);
    for (const [pid, least] of memories) {
      const seen = readMemory(pid);
      if (seen.own < least.own) memories.set(pid, seen);
    }
  }
  return memories;
}

/** Returns the leader's peak memory use while clients are writing. */
async function underLoad(cluster: Cluster, seconds: number): Promise<Memory> {
  const leader = leaderOf(await nodesOf(cluster));
  const length = ["--seconds", `${seconds}`, "--warmup", "0ms"];
  const load = output([...benchWords(cluster, usualLoad), ...length]);
  let most = readMemory(leader.pid);
  let isRunning: boolean = true;
  const over = load.finally(() => {
    isRunning = false;
  });
  while (isRunning) {
    await Promise.race([Bun.sleep(100), over]);
    const measured = readMemory(leader.pid);
    if (measured.own > most.own) most = measured;
  }
  await over;
  return most;
}

function leaderOf(all: readonly NodeState[]): NodeState {
  const leader = all.find(({ role }) => role === "leader");
  if (leader === undefined) throw new Error("the cluster has no leader");
  return leader;
}

function readMemory(pid: number): Memory {
  const memory = memoryOf(pid);
  if (memory === null) throw new Error(`process ${pid} is gone`);
  return memory;
}

function meanOf(all: readonly Memory[]): Memory {
  const mean = (of: (memory: Memory) => number): number =>
    all.reduce((sum, memory) => sum + of(memory), 0) / all.length;
  return { rss: mean(({ rss }) => rss), pss: mean(({ pss }) => pss), own: mean(({ own }) => own) };
}

export function samplesTable(samples: readonly Sample[]): string {
  const columns = ["puts", "leader RSS", "PSS", "private", "follower private", "files", "puts/s"];
  const rows = samples.map(({ puts, leader, follower, leaderFiles, opsPerSecond }) => [
    ...[number(puts), bytes(leader.rss), bytes(leader.pss), bytes(leader.own)],
    ...[bytes(follower.own), bytes(leaderFiles), puts === 0 ? "" : number(opsPerSecond)],
  ]);
  return markdownTable(columns, rows);
}
