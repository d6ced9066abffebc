/**
 * `bun run measure warm-up`: measures the CPU cost of a put on freshly started nodes, before the
 * JIT compiler has optimized their code.
 */
import {
  benchOps,
  type Cluster,
  type Load,
  nodesOf,
  usualBasePort,
  usualLoad,
  withCluster,
} from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, fail, machine, say, watchLoad } from "../shared/programs.ts";
import { processorMsOf } from "./bench/server-times.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure warm-up",
  description: `Measures the processor time that three new nodes spend on the first puts of one client, in turns with
three warm nodes. Needs Linux.`,
  flags: {
    puts: integer("puts of each measurement", { default: 2000 }),
    "warm-puts": integer("puts that the warm nodes have served before", { default: 25_000 }),
    turns: integer("turns, each with new nodes", { default: 3 }),
  },
});

const oneClient: Load = { ...usualLoad, clients: 1 };

/** Returns the CPU time per put in microseconds, summed over all threads of all nodes. */
async function measureMicrosPerPut(cluster: Cluster): Promise<number> {
  const nodes = await nodesOf(cluster);
  const usedMs = (): number => nodes.reduce((sum, { pid }) => sum + processorMsOf(pid), 0);
  const beforeMs = usedMs();
  await benchOps(cluster, oneClient, flags.puts);
  return (1000 * (usedMs() - beforeMs)) / flags.puts;
}

if (process.platform !== "linux") fail("this measurement needs Linux");
await buildExecutable();
const loadAverage = watchLoad();
const rows: string[][] = [];
await withCluster({ nodes: 3 }, async (warmCluster) => {
  say(`warming up with ${flags["warm-puts"]} puts`);
  await benchOps(warmCluster, oneClient, flags["warm-puts"]);
  for (let turn = 1; turn <= flags.turns; turn++) {
    say(`turn ${turn} of ${flags.turns}`);
    const cold = await withCluster({ nodes: 3, basePort: usualBasePort + 20 }, measureMicrosPerPut);
    const warm = await measureMicrosPerPut(warmCluster);
    rows.push([`${turn}`, number(cold), number(warm), (cold / warm).toFixed(2)]);
  }
});
const table = markdownTable(["turn", "new nodes, µs", "warm nodes, µs", "ratio"], rows);
process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
