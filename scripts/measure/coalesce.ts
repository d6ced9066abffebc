/** `bun run measure coalesce`: compares a coalescing `add` with a plain one. */
import { connect, type JobOptions, type Queue } from "../../src/index.ts";
import { connectOptionsOf, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { jobData } from "./footprint/quota-shapes.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure coalesce",
  description: `Interleaves plain and coalescing calls of add, on a queue that already has many coalescing keys.
The cost is the median of the turns' ratios to a plain add. Exit code 1: a cost is above 2.`,
  flags: {
    keys: integer("coalescing keys that are waiting at the start", { default: 100_000 }),
    adds: integer("calls in each measurement", { default: 2000 }),
    callers: integer("callers at the same time", { default: 64 }),
    turns: integer("turns, after one to warm up", { default: 9 }),
    nodes: integer("nodes of the cluster", { default: 3 }),
    "base-port": integer("first port of the cluster", { default: 17_800 }),
  },
});

const costMax = 2;
const jobsPerBatch = 1000;

type Case = { readonly name: string; readonly optionsOf: (at: number) => JobOptions };

/** Multiplying by a prime spreads consecutive calls over all keys. */
const waitingKey = (at: number): string => `page/${(at * 7919) % flags.keys}`;

const cases: readonly Case[] = [
  { name: "plain", optionsOf: () => ({}) },
  { name: "a new key", optionsOf: (at) => ({ coalesce: `${waitingKey(at)}/${at}` }) },
  { name: "a waiting key", optionsOf: (at) => ({ coalesce: waitingKey(at) }) },
  {
    name: "a waiting key, with `restartDelay`",
    optionsOf: (at) => ({ coalesce: waitingKey(at), delayMs: 60_000, restartDelay: true }),
  },
];

let calls = 0;

async function addsPerSecond(queue: Queue, { optionsOf }: Case): Promise<number> {
  const end = calls + flags.adds;
  const startedAt = performance.now();
  const call = async (): Promise<void> => {
    while (calls < end) await queue.add(jobData(calls), optionsOf(calls++));
  };
  await Promise.all(Array.from({ length: flags.callers }, call));
  return (1000 * flags.adds) / (performance.now() - startedAt);
}

await buildExecutable();
const loadAverage = watchLoad();
const runs = cases.map((one) => ({ ...one, rates: [] as number[] }));
await withCluster({ nodes: flags.nodes, basePort: flags["base-port"] }, async (cluster) => {
  await using boat = await connect(await connectOptionsOf(cluster));
  const queue = boat.queue("pages");
  const jobs = Array.from({ length: flags.keys }, (_, at) => ({
    data: jobData(at),
    coalesce: `page/${at}`,
  }));
  while (jobs.length > 0) await queue.addMany(jobs.splice(0, jobsPerBatch));
  for (let turn = 0; turn <= flags.turns; turn++) {
    say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
    for (const run of turn % 2 === 0 ? runs : runs.toReversed()) {
      const rate = await addsPerSecond(queue, run);
      if (turn > 0) run.rates.push(rate);
    }
  }
});

const costOf = (rates: readonly number[]): number =>
  median(rates.map((rate, turn) => runs[0]!.rates[turn]! / rate));
const table = markdownTable(
  [`${number(flags.keys)} coalescing keys:`, "adds/s", "cost"],
  runs.map(({ name, rates }) => [name, number(median(rates)), costOf(rates).toFixed(2)]),
);
process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
process.exit(runs.every(({ rates }) => costOf(rates) <= costMax) ? 0 : 1);
