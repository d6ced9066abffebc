/**
 * `bun run measure backlog`: compares the time per job and per call on a short and a long queue.
 */
import { type Boat, connect, type Queue } from "../../src/index.ts";
import { connectOptionsOf, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure backlog",
  description: `Two clusters have a queue each, a short and a long one, and take turns. A third of the jobs has a priority, and a third
is delayed. One worker takes and completes jobs, one at a time, and each job adds another, so the length stays. Then each
call is repeated. With --groups, one more group then floods the long queue and is purged, while a worker runs the others.
Exit code 1: with the long queue, a call takes more than 1.25 times as long, or the purge is slower than the flood.`,
  flags: {
    waiting: integer("jobs in the long queue", { default: 1_000_000 }),
    groups: integer("groups over which the jobs are spread (default: none)"),
    flood: integer("jobs of the group that is purged", { default: 100_000 }),
    jobs: integer("jobs in each measurement", { default: 300 }),
    calls: integer("calls of each kind in each measurement", { default: 30 }),
    nodes: integer("nodes of each cluster", { default: 1 }),
    turns: integer("turns, after one to warm up", { default: 9 }),
    "base-port": integer("first port of the clusters", { default: 17_800 }),
  },
});

const ratioMax = 1.25;
const partJobs = 500;
const data = { to: "a@example.org" };
const later = { delayMs: 86_400_000 };
const kinds = [{}, { priority: 1 }, later];

const groupOf = (at: number) =>
  flags.groups === undefined ? {} : { group: `group-${at % flags.groups}` };

async function fill(boat: Boat, jobs: number): Promise<void> {
  const queue = boat.queue("jobs");
  for (let added = 0; added < jobs; added += partJobs) {
    if (added > 0 && added % 200_000 === 0) say(`${number(added)} jobs added`);
    await boat.transact((tx) => {
      for (let at = added; at < Math.min(jobs, added + partJobs); at++)
        tx.add(queue, data, { ...kinds[at % kinds.length], ...groupOf(at) });
    });
  }
}

/** Runs a worker for `--jobs` jobs and returns the mean time per job, in microseconds. */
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

/** The calls to measure. Running them in this order leaves the queue unchanged. */
const calls: Record<string, (queue: Queue, id: string, boat: Boat) => Promise<unknown>> = {
  add: (queue, id) => queue.add(data, { id, priority: 1, ...later }),
  get: (queue, id) => queue.get(id),
  "get, unknown id": (queue) => queue.get("0".repeat(24)),
  "list of 50 waiting": (queue) => queue.list({ state: "waiting", limit: 50 }),
  "list of 50 delayed": (queue) => queue.list({ state: "delayed", limit: 50 }),
  summary: (queue) => queue.summary(),
  result: (queue) => queue.result("completed"),
  reschedule: (queue, id) => queue.reschedule(id, later),
  "tx.cancel, tx.add": (queue, id, boat) =>
    boat.transact(
      async (tx) => (await tx.cancel(queue, id)) && tx.add(queue, data, { id, ...later }),
    ),
  cancel: (queue, id) => queue.cancel(id),
  "pause, resume": (queue) => queue.pause().then(() => queue.resume()),
  repeat: (queue, id) => queue.repeat(id, data, { everyMs: later.delayMs }),
  schedules: (queue) => queue.schedules(),
  removeSchedule: (queue, id) => queue.removeSchedule(id),
  ...(flags.groups === undefined ? {} : groupCalls()),
};

function groupCalls(): Record<string, (queue: Queue) => Promise<unknown>> {
  const selector = groupOf(7);
  return {
    "counts of a group": (queue) => queue.counts(selector),
    "pause, resume a group": (queue) => queue.pause(selector).then(() => queue.resume(selector)),
    "20 largest groups": (queue) => queue.groups({ limit: 20 }),
  };
}

type Purge = Readonly<Record<"addMs" | "purgeMs" | "otherJobs" | "longestGapMs", number>>;

/**
 * Floods one group with jobs and then purges it. A worker runs during both phases, so both times
 * include its load.
 */
async function floodAndPurge(boat: Boat): Promise<Purge> {
  const queue = boat.queue("jobs");
  const group = "flood";
  await queue.pause({ group });
  let starts: number[] = [];
  await using _worker = await queue.work(() => void starts.push(performance.now()), {
    prefetch: 0,
  });
  const addedFrom = performance.now();
  await queue.addMany(Array.from({ length: flags.flood }, () => ({ data, group })));
  const purgedFrom = performance.now();
  starts = [];
  const count = await queue.cancel({ state: "waiting", group });
  const end = performance.now();
  if (count !== flags.flood) throw new Error(`the purge has deleted ${count} jobs`);
  const times = [purgedFrom, ...starts, end];
  return {
    addMs: purgedFrom - addedFrom,
    purgeMs: end - purgedFrom,
    otherJobs: starts.length,
    longestGapMs: Math.max(...times.slice(1).map((time, at) => time - times[at]!)),
  };
}

/** Repeats the named call and returns the mean time per call, in microseconds. */
async function repeatCall(boat: Boat, name: string): Promise<number> {
  const [queue, startedAt] = [boat.queue("jobs"), performance.now()];
  for (let at = 0; at < flags.calls; at++)
    if ((await calls[name]!(queue, `${at}`, boat)) === false)
      throw new Error(`${name} has had no effect`);
  return (1000 * (performance.now() - startedAt)) / flags.calls;
}

await buildExecutable();
const loadAverage = watchLoad();
const lengths = [1000, flags.waiting];
const rows = ["a job", ...Object.keys(calls)].map((name) => ({
  name,
  times: lengths.map((): number[] => []),
}));
const optionsAt = (at: number) => ({ nodes: flags.nodes, basePort: flags["base-port"] + 50 * at });

const purge = await withCluster(optionsAt(0), (short) =>
  withCluster(optionsAt(1), async (long) => {
    await using first = await connect({ ...(await connectOptionsOf(short)), timeoutMs: 60_000 });
    await using second = await connect({ ...(await connectOptionsOf(long)), timeoutMs: 60_000 });
    const boats = [first, second];
    for (const [at, boat] of boats.entries()) {
      // This job has the highest priority, so it completes first and `result` can look it up.
      await boat
        .queue("jobs")
        .add(data, { id: "completed", priority: -1, keepIdMs: later.delayMs });
      await fill(boat, lengths[at]! - 1);
    }
    for (let turn = 0; turn <= flags.turns; turn++) {
      say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
      for (const { name, times } of rows) {
        for (const [at, boat] of boats.entries()) {
          const time = await (name in calls ? repeatCall(boat, name) : work(boat));
          if (turn > 0) times[at]!.push(time);
        }
      }
    }
    for (const [at, boat] of boats.entries()) {
      const { waiting, delayed } = await boat.queue("jobs").counts();
      if (waiting + delayed !== lengths[at])
        throw new Error(`the queue has ${waiting + delayed} jobs instead of ${lengths[at]}`);
    }
    return flags.groups === undefined ? null : await floodAndPurge(second);
  }),
);

const ratioOf = ([short, long]: readonly number[][]): number =>
  median(long!.map((time, turn) => time / short![turn]!));
const table = markdownTable(
  ["µs:", ...lengths.map((length) => `${number(length)} jobs`), "ratio"],
  rows.map(({ name, times }) => [
    name,
    ...times.map((one) => number(median(one))),
    ratioOf(times).toFixed(2),
  ]),
);
const purgeText =
  purge === null
    ? ""
    : `${number(flags.flood)} jobs are added in ${number(purge.addMs)} ms and purged in ${number(purge.purgeMs)} ms. ` +
      `During the purge, ${number(purge.otherJobs)} jobs of other groups start, at most ${number(purge.longestGapMs)} ms apart.\n\n`;
process.stdout.write(`${table}\n\n${purgeText}${machine()}, ${loadAverage()}\n`);
const isPurgeFast = purge === null || purge.purgeMs < purge.addMs;
process.exit(isPurgeFast && rows.every(({ times }) => ratioOf(times) <= ratioMax) ? 0 : 1);
