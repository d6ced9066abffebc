/**
 * The load generator for `measure queue`. It runs on Node.js and Bun.
 *
 * For each line of input, it fills a queue, lets workers drain it, and prints the jobs per second,
 * measured from the start of the first job to the completion of the last. Each worker has its own
 * connection. A load with no workers only adds jobs, waiting for each to be acknowledged.
 */
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import type { Boat, QueueLimits, Worker } from "../../src/index.ts";

type Load = {
  readonly jobs: number;
  readonly workers: number;
  readonly concurrency: number;
  readonly prefetch?: number;
  readonly limits?: QueueLimits;
  /** Number of groups to spread the jobs over. */
  readonly groups?: number;
};

/**
 * Runs a load on one queue system. It calls `onJob` for each job, which returns the number of jobs
 * started so far. `left` holds the queue's final job counts.
 */
type System = (load: Load, onJob: () => number) => Promise<{ endedAt: number; left: number[] }>;

const { system, module, connection } = JSON.parse(process.argv[2]!);
const library = createRequire(module)(system === "bullmq" ? "bullmq" : module);
const data = { to: "a@example.org" };
const partJobs = 500;
const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

const systems: Record<string, System> = {
  async "rusty-boat"({ jobs, workers, limits, groups, ...options }, onJob) {
    const boats: Boat[] = await Promise.all(times(workers, () => library.connect(connection)));
    const queue = boats[0]!.queue("jobs");
    const optionsOf = (at: number) => (groups === undefined ? {} : { group: `${at % groups}` });
    if (limits !== undefined) await queue.setLimits(limits);
    for (let added = 0; added < jobs; added += partJobs)
      await boats[0]!.transact((tx) =>
        times(Math.min(partJobs, jobs - added), (at) => tx.add(queue, data, optionsOf(at))),
      );
    let started!: Promise<Worker[]>;
    await new Promise<void>((resolve, onError) => {
      const handler = () => void (onJob() === jobs && resolve());
      started = Promise.all(
        boats.map((boat) => boat.queue("jobs").work(handler, { ...options, onError })),
      );
    });
    // `stop` resolves once the worker's running jobs have completed.
    await Promise.all((await started).map((worker) => worker.stop()));
    const endedAt = performance.now();
    const left = Object.values(await queue.counts());
    if (limits !== undefined) await queue.setLimits({}, { merge: false });
    for (const boat of boats) boat.close();
    return { endedAt, left };
  },

  async bullmq({ jobs, workers, concurrency }, onJob) {
    const queue = new library.Queue("jobs", { connection });
    // Use BullMQ's fastest setting. rusty-boat runs with its defaults.
    const job = { name: "job", data, opts: { removeOnComplete: true } };
    for (let added = 0; added < jobs; added += partJobs)
      await queue.addBulk(times(Math.min(partJobs, jobs - added), () => job));
    const handler = async () => void onJob();
    const all = times(
      workers,
      () => new library.Worker("jobs", handler, { connection, concurrency }),
    );
    let completed = 0;
    await new Promise<void>((resolve, reject) => {
      for (const worker of all)
        worker.on("completed", () => ++completed === jobs && resolve()).on("error", reject);
    });
    const endedAt = performance.now();
    const left = Object.values<number>(await queue.getJobCounts("waiting", "active", "failed"));
    await Promise.all([queue, ...all].map((one) => one.close()));
    return { endedAt, left };
  },
};

type Producer = { add(): Promise<unknown>; count(): Promise<number>; end(): Promise<unknown> };

const producers: Record<string, () => Promise<Producer>> = {
  async "rusty-boat"() {
    const boat: Boat = await library.connect(connection);
    const queue = boat.queue("added");
    return {
      add: () => queue.add(data),
      count: async () => (await queue.counts()).waiting,
      end: () => boat.delete({ prefix: "queue/added/:" }).finally(() => boat.close()),
    };
  },

  async bullmq() {
    const queue = new library.Queue("added", { connection });
    return {
      add: () => queue.add("job", data),
      count: () => queue.getWaitingCount(),
      end: () => queue.obliterate().finally(() => queue.close()),
    };
  },
};

async function addOneByOne(jobs: number): Promise<number> {
  const producer = await producers[system]!();
  await producer.add();
  const startedAt = performance.now();
  for (let added = 0; added < jobs; added++) await producer.add();
  const rate = (1000 * jobs) / (performance.now() - startedAt);
  const count = await producer.count();
  await producer.end();
  if (count !== jobs + 1) throw new Error(`${count} of ${jobs + 1} jobs are in the queue`);
  return rate;
}

for await (const line of createInterface({ input: process.stdin })) {
  const load = JSON.parse(line);
  if (load.workers === 0) {
    process.stdout.write(`${await addOneByOne(Math.ceil(load.jobs / 5))}\n`);
    continue;
  }
  let [runs, startedAt] = [0, 0];
  const { endedAt, left } = await systems[system]!(load, () => {
    if (runs === 0) startedAt = performance.now();
    return ++runs;
  });
  if (runs !== load.jobs || left.some((count) => count > 0))
    throw new Error(`${runs} runs of ${load.jobs} jobs; left: ${left}`);
  process.stdout.write(`${(1000 * load.jobs) / (endedAt - startedAt)}\n`);
}
