/**
 * `bun run verify queue-limits`: checks a queue's limits and its fairness between groups while
 * workers and leaders are being killed.
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { type Boat, type ChangeBatch, connect } from "../../src/index.ts";
import { queueKeysOf } from "../../src/operations/queues/queue-keys.ts";
import { type Cluster, connectOptionsOf, nodesOf, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine, toggle } from "../shared/command-line.ts";
import { endPrograms, Program, report } from "../shared/processes.ts";
import { buildExecutable, machine, output, root, say } from "../shared/programs.ts";
import type { WorkerSettings } from "./queue-limits-worker.ts";

const groupCount = 50;
/** Every Nth kill targets the leader. All other kills target a worker. */
const leaderKillPeriod = 5;

const { flags } = parseCommandLine({
  name: "verify queue-limits",
  description: `Worker processes empty a queue with limits on three nodes, while workers and leaders get kill -9. Of ${groupCount} groups,
one has 90 % of the jobs, and these are added first. A watch follows the running jobs through every revision.
Exit code 1: a limit is exceeded or never reached, small groups wait for the large one, or a job is not completed once.`,
  flags: {
    jobs: integer("jobs in all groups", { default: 100_000, min: 1000 }),
    running: integer("limit of the queue", { default: 20 }),
    "per-group": integer("limit of each group", { default: 8 }),
    rate: integer("limit of the starts in a second", { default: 400 }),
    workers: integer("worker processes", { default: 4 }),
    orderly: toggle("restart only the workers, with SIGTERM; no handler may run twice"),
    "kill-ms": integer("time between kills", { default: 2000 }),
    "base-port": integer("first port of the cluster", { default: 17_700 }),
  },
});

const keys = queueKeysOf("trial");
const counter = "completed";
const largeGroup = "large";
const largeCount = Math.floor(flags.jobs * 0.9);
const smallCount = flags.jobs - largeCount;
const limits = {
  running: flags.running,
  runningPerGroup: flags["per-group"],
  rate: { jobs: flags.rate, windowMs: 1000 },
};
/** The queue is considered stalled if no job completes for this long. */
const stallMs = 60_000;

/**
 * Collects statistics by following the keys of running jobs. Every job that holds a lease has such
 * a key.
 */
class Observer {
  readonly most = { running: 0, runningPerGroup: 0, rate: 0 };
  /** Number of jobs from the large group that started before the last job of the small groups. */
  largeStartsBeforeSmall = 0;
  smallStarts = 0;
  repeatedStarts = 0;
  readonly #running = new Map<string, { readonly id: string; readonly group: string }>();
  readonly #started = new Set<string>();
  /**
   * The start times within the last rate window. They are wall-clock times, because cluster time
   * pauses during a failover.
   */
  readonly #window: number[] = [];

  onRevision({ changes }: ChangeBatch): void {
    const before = new Set(Array.from(this.#running.values(), ({ id }) => id));
    for (const change of changes) {
      if (change.type === "delete") {
        this.#running.delete(change.key);
        continue;
      }
      const { id, group } = change.json<{ id: string; group: string }>();
      this.#running.set(change.key, { id, group });
      if (!before.has(id)) this.#onStart({ id, group, time: change.changedAt! });
    }
    const groups = Map.groupBy(this.#running.values(), ({ group }) => group);
    const sizes = Array.from(groups.values(), (jobs) => jobs.length);
    this.most.running = Math.max(this.most.running, this.#running.size);
    this.most.runningPerGroup = Math.max(this.most.runningPerGroup, ...sizes);
  }

  #onStart({ id, group, time }: { id: string; group: string; time: number }): void {
    this.#window.push(time);
    while (this.#window[0]! <= time - limits.rate.windowMs) this.#window.shift();
    this.most.rate = Math.max(this.most.rate, this.#window.length);
    if (this.#started.has(id)) this.repeatedStarts += 1;
    else if (group !== largeGroup) this.smallStarts += 1;
    else if (this.smallStarts < smallCount) this.largeStartsBeforeSmall += 1;
    this.#started.add(id);
  }
}

async function addJobs(boat: Boat): Promise<void> {
  const queue = boat.queue(keys.name);
  const partJobs = 500;
  await queue.setLimits(limits, { merge: false });
  for (let first = 0; first < flags.jobs; first += partJobs)
    await boat.transact((tx) => {
      for (let at = first; at < Math.min(first + partJobs, flags.jobs); at++) {
        const group = at < largeCount ? largeGroup : `small/${at % (groupCount - 1)}`;
        tx.add(queue, at, { group });
      }
    });
}

async function killLeader(cluster: Cluster): Promise<void> {
  const leader = (await nodesOf(cluster)).find(({ role }) => role === "leader");
  if (leader === undefined) return;
  for (const action of ["kill", "restart"])
    await output([cluster.program, "cluster", action, `${leader.id}`, "--data", cluster.folder]);
}

/** Total number of handler runs that workers reported when they shut down gracefully. */
let handlerRuns = 0;

async function endWorker(worker: Program): Promise<void> {
  await worker.exit(flags.orderly ? "SIGTERM" : "SIGKILL");
  handlerRuns += Number(/^(\d+) runs$/m.exec(worker.text)?.[1] ?? 0);
}

/**
 * Runs workers until the queue is empty, killing processes periodically. Returns the kill count.
 */
async function workWithKills(cluster: Cluster, boat: Boat): Promise<number> {
  const settings: WorkerSettings = {
    connection: await connectOptionsOf(cluster),
    queue: keys.name,
    counter,
    concurrency: flags.running,
    ttlMs: flags.orderly ? 10_000 : 2000,
  };
  const program = join(import.meta.dir, "queue-limits-worker.ts");
  const start = () => new Program(root, [process.execPath, program, JSON.stringify(settings)]);
  const workers = Array.from({ length: flags.workers }, start);
  let progress = { completed: 0, at: performance.now() };
  for (let kills = 0; ; kills++) {
    await Bun.sleep(flags["kill-ms"]);
    const completed = Number((await boat.get(counter))?.text() ?? 0);
    const { waiting, delayed, running } = await boat.queue(keys.name).counts();
    if (waiting + delayed + running === 0) {
      await Promise.all(workers.map(endWorker));
      return kills;
    }
    if (completed > progress.completed) progress = { completed, at: performance.now() };
    assert.ok(performance.now() - progress.at < stallMs, `stalled after ${completed} jobs`);
    for (const { child, text } of workers) assert.equal(child.exitCode, null, text);
    if (!flags.orderly && (kills + 1) % leaderKillPeriod === 0) {
      say(`${completed} jobs are completed`);
      await killLeader(cluster);
    } else {
      await endWorker(workers.shift()!);
      workers.push(start());
    }
  }
}

async function runTrial(cluster: Cluster) {
  await using boat = await connect({ ...(await connectOptionsOf(cluster)), timeoutMs: 30_000 });
  await addJobs(boat);
  const observer = new Observer();
  const watch = boat.watch({ prefix: keys.anyRunning });
  await watch.ready;
  // Writing this key tells the observer that there are no more changes to wait for.
  const endKey = `${keys.anyRunning}.end`;
  const observe = async (): Promise<void> => {
    for await (const batch of watch.batches()) {
      if (batch.changes[0]?.key === endKey) return;
      observer.onRevision(batch);
    }
  };
  const startedAt = performance.now();
  const working = workWithKills(cluster, boat).finally(endPrograms);
  const [kills] = await Promise.all([working, working.then(() => boat.put(endKey, "")), observe()]);
  const seconds = Math.round((performance.now() - startedAt) / 1000);
  const completed = Number((await boat.get(counter))?.text());
  return { observer, kills, seconds, completed };
}

await buildExecutable();
const { observer, kills, seconds, completed } = await withCluster(
  { nodes: 3, basePort: flags["base-port"] },
  runTrial,
);
const { most, largeStartsBeforeSmall, smallStarts, repeatedStarts } = observer;
say(`${seconds} s, ${kills} kills, ${repeatedStarts} jobs started again; ${machine()}`);

await report(`${completed} completions of ${flags.jobs} jobs`, async () =>
  assert.equal(completed, flags.jobs),
);
if (flags.orderly)
  await report(`${handlerRuns} runs of handlers`, async () =>
    assert.equal(handlerRuns, flags.jobs),
  );
for (const name of ["running", "runningPerGroup"] as const)
  await report(`${name}: at most ${most[name]}, with a limit of ${limits[name]}`, async () =>
    assert.equal(most[name], limits[name]),
  );
// Check only the upper bound, because a slow machine may never reach the rate limit.
await report(`rate: at most ${most.rate} in a second, with a limit of ${flags.rate}`, async () =>
  assert.ok(most.rate <= flags.rate),
);
await report(
  `the ${smallStarts} jobs of the small groups started beside ${largeStartsBeforeSmall} of the large one`,
  async () => {
    assert.equal(smallStarts, smallCount);
    // The large group starts one job per round, plus a few more when a small group is at its limit.
    const rounds = Math.ceil(smallCount / (groupCount - 1));
    assert.ok(largeStartsBeforeSmall <= 1.1 * rounds + flags.running);
  },
);
