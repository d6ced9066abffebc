/** `bun run measure backlog`: the time per job with few and with many jobs waiting. */
import { type Boat, connect } from "../../src/index.ts";
import { connectOptionsOf, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure backlog",
  description: `Two clusters have a queue each, a short and a long one, and take turns. One worker takes and completes jobs, one at
a time, and each job adds another, so the length stays. Exit code 1: a job of the long queue takes more than 1.25
times as long.`,
  flags: {
    waiting: integer("jobs in the long queue", { default: 1_000_000 }),
    jobs: integer("jobs in each measurement", { default: 1000 }),
    nodes: integer("nodes of each cluster", { default: 1 }),
    turns: integer("turns, after one to warm up", { default: 9 }),
    "base-port": integer("first port of the clusters", { default: 17_800 }),
  },
});

const ratioMax = 1.25;
const partJobs = 500;
const data = { to: "a@example.org" };

async function fill(boat: Boat, jobs: number): Promise<void> {
  const queue = boat.queue("jobs");
  for (let added = 0; added < jobs; added += partJobs) {
    if (added > 0 && added % 200_000 === 0) say(`${number(added)} jobs added`);
    await boat.transact((tx) => {
      for (let at = added; at < Math.min(jobs, added + partJobs); at++) tx.add(queue, data);
    });
  }
}

/** Returns the microseconds per job. */
async function work(boat: Boat): Promise<number> {
  const queue = boat.queue("jobs");
  const { promise, resolve, reject } = Promise.withResolvers<number>();
  let [count, startedAt] = [0, 0];
  await using _worker = await queue.work(
    (_job, { tx }) => {
      tx.add(queue, data);
      if (count === 0) startedAt = performance.now();
      if (count++ === flags.jobs) resolve((1000 * (performance.now() - startedAt)) / flags.jobs);
    },
    { prefetch: 0, onError: reject },
  );
  return await promise;
}

await buildExecutable();
const loadAverage = watchLoad();
const cases = [1000, flags.waiting].map((waiting) => ({ waiting, times: [] as number[] }));
const optionsAt = (at: number) => ({ nodes: flags.nodes, basePort: flags["base-port"] + 50 * at });

await withCluster(optionsAt(0), (short) =>
  withCluster(optionsAt(1), async (long) => {
    await using first = await connect({ ...(await connectOptionsOf(short)), timeoutMs: 60_000 });
    await using second = await connect({ ...(await connectOptionsOf(long)), timeoutMs: 60_000 });
    const boats = [first, second];
    for (const [at, { waiting }] of cases.entries()) await fill(boats[at]!, waiting);
    for (let turn = 0; turn <= flags.turns; turn++) {
      say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
      for (const [at, { times }] of cases.entries()) {
        const time = await work(boats[at]!);
        if (turn > 0) times.push(time);
      }
    }
    for (const [at, { waiting }] of cases.entries()) {
      const counts = await boats[at]!.queue("jobs").counts();
      if (counts.waiting !== waiting)
        throw new Error(`${counts.waiting} jobs wait instead of ${waiting}`);
    }
  }),
);

const ratioOf = (times: readonly number[]): number => median(times) / median(cases[0]!.times);
const table = markdownTable(
  ["jobs waiting", "µs per job", "ratio"],
  cases.map(({ waiting, times }) => [
    number(waiting),
    number(median(times)),
    ratioOf(times).toFixed(2),
  ]),
);
process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
process.exit(ratioOf(cases[1]!.times) <= ratioMax ? 0 : 1);
