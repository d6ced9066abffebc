/**
 * `bun run measure transact`: compares transaction throughput on a single key with one caller and
 * with many concurrent callers.
 */
import { connect } from "../../src/index.ts";
import { connectOptionsOf, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure transact",
  description: `Callers in one process increment one key with transact, on three nodes. One caller and many take turns.
Exit code 1: many reach less than half the rate of one.`,
  flags: {
    callers: integer("callers at the same time", { default: 64 }),
    seconds: integer("length of each measurement", { default: 2 }),
    turns: integer("turns, after one to warm up", { default: 5 }),
    "base-port": integer("first port of the cluster", { default: 17_800 }),
  },
});

await buildExecutable();
const loadAverage = watchLoad();
const cases = [1, flags.callers].map((callers) => ({
  callers,
  rates: [] as number[],
  runs: 0,
  commits: 0,
}));

await withCluster({ nodes: 3, basePort: flags["base-port"] }, async (cluster) => {
  await using boat = await connect(await connectOptionsOf(cluster));
  for (let turn = 0; turn <= flags.turns; turn++) {
    say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
    for (const measured of cases) {
      const [startedAt, before] = [performance.now(), measured.commits];
      const call = async (): Promise<void> => {
        while (performance.now() < startedAt + 1000 * flags.seconds) {
          await boat.transact(async (tx) => {
            measured.runs += 1;
            tx.put("counter", ((await tx.get("counter"))?.json<number>() ?? 0) + 1);
          });
          measured.commits += 1;
        }
      };
      await Promise.all(Array.from({ length: measured.callers }, call));
      if (turn > 0)
        measured.rates.push((1000 * (measured.commits - before)) / (performance.now() - startedAt));
    }
  }
  const [stored, commits] = [
    (await boat.get("counter"))?.json(),
    cases[0]!.commits + cases[1]!.commits,
  ];
  if (stored !== commits) throw new Error(`the counter is ${stored} after ${commits} commits`);
});

const ratioOf = (rates: readonly number[]): number => median(rates) / median(cases[0]!.rates);
const table = markdownTable(
  ["callers", "transactions/s", "ratio", "runs per commit"],
  cases.map(({ callers, rates, runs, commits }) => [
    `${callers}`,
    number(median(rates)),
    ratioOf(rates).toFixed(2),
    (runs / commits).toFixed(2),
  ]),
);
process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
process.exit(ratioOf(cases[1]!.rates) >= 0.5 ? 0 : 1);
