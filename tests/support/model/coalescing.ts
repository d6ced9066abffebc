/**
 * Checks the guarantee of `coalesce` under crashes, prefetching, retries, cancellations, failovers
 * and a full store. The calls' results say which data and name each job must run with, and a watch shows
 * which jobs are waiting and running at every revision.
 */
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { AddedJob, Boat, Job, JobOptions, Queue, Worker } from "../../../src/index.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { fill, leaderStore, useUpJobReserve } from "./programs/ballast.ts";
import type { Failure } from "./programs/play.ts";
import { type Build, ownBuild } from "./programs/released.ts";
import { type Machine, Testbed } from "./programs/testbed.ts";
import { Broken, demand, show } from "./reference/replies.ts";

type Data = { readonly page: string; readonly version: number; readonly padding: string };
type Unfinished = { readonly id: string; readonly page: string; readonly isRunning: boolean };
type Process = { readonly machine: Machine; readonly worker: Worker };

const pages = ["home", "a~b%", "über"];
const prefix = "queue/q/:";
const steps = 120;

/** Runs one seed. The operator and half of the workers run `otherBuild`. */
export function runCoalescing(seed: number, otherBuild = ownBuild): Failure | null {
  const { emitWarning } = process;
  try {
    process.emitWarning = () => undefined;
    new CoalescingRun(seed, otherBuild).run();
    return null;
  } catch (error) {
    if (error instanceof Broken) return { check: error.check, problem: error.message };
    return { check: "crash", problem: `${(error as Error).stack ?? error}` };
  } finally {
    process.emitWarning = emitWarning;
  }
}

class CoalescingRun {
  readonly #random: Random;
  readonly #otherBuild: Build;
  readonly #testbed: Testbed;
  readonly #producer: Boat;
  readonly #operator: Queue<Data>;
  readonly #processes: Process[];
  /** The newest data that each job has been given, by ID. */
  readonly #newest = new Map<string, Data>();
  readonly #canceled = new Set<string>();
  readonly #claimed = new Set<string>();
  readonly #runs: Job<Data>[] = [];
  #version = 0;
  #isFull = false;
  #watchError: unknown = null;

  constructor(seed: number, otherBuild: Build) {
    this.#random = seededRandom(seed);
    this.#otherBuild = otherBuild;
    const testbed = new Testbed({ seed, nodes: this.#pick(1, 3), syncMs: this.#pick(1, 1, 30) });
    this.#testbed = testbed;
    this.#producer = testbed.connect(testbed.addMachine(), null);
    this.#operator = testbed.connect(testbed.addMachine(otherBuild), null).queue("q");
    this.#processes = [this.#startWorker(), this.#startWorker()];
  }

  #pick<const T>(...choices: T[]): T {
    return choices[this.#random.below(choices.length)]!;
  }

  run(): void {
    const testbed = this.#testbed;
    this.#watch().catch((error: unknown) => (this.#watchError = error));
    for (let step = 0; step < steps; step++) {
      try {
        this.#step();
      } catch (error) {
        if ((error as { code?: string }).code !== "store-full") throw error;
      }
      testbed.advance(this.#pick(0, 0, 5, 40, 200));
    }
    testbed.setCapacity(1e9);
    // This is shorter than a worker's polling interval, so a missing wake-up fails the run.
    for (const end = testbed.now + 40_000; ; testbed.advance(500)) {
      if (this.#watchError !== null) throw this.#watchError;
      const counts = testbed.await(this.#operator.counts());
      if (counts.waiting + counts.delayed + counts.running === 0) break;
      demand(testbed.now < end, "progress", `${show(counts)} are left`);
    }
    this.#checkRuns();
    for (const state of ["failed", "completed"] as const)
      testbed.await(this.#operator.discard({ state }));
    const keys = testbed.await(this.#producer.list({ prefix })).map(({ key }) => key);
    const left = keys.filter((key) => key.includes("/", prefix.length));
    demand(left.length === 0, "results", `${show(left)} remain`);
    demand(leaderStore(testbed).queues.indexOf("q") === null, "results", "the index remains");
  }

  #step(): void {
    const testbed = this.#testbed;
    const id = this.#pick("unknown", ...[...this.#newest.keys()].slice(-5));
    const drawn = this.#random.below(100);
    if (drawn < 68) this.#add();
    // A backlog of quick jobs makes the workers prefetch.
    else if (drawn < 73) testbed.await(this.#operator.addMany(Array(30).fill({ data: null })));
    else if (drawn < 79) {
      if (testbed.await(this.#operator.cancel(id))) this.#canceled.add(id);
    } else if (drawn < 83)
      testbed.await(this.#operator.reschedule(id, { delayMs: this.#pick(0, 300) }));
    else if (drawn < 86) testbed.await(this.#operator.retry(id));
    else if (drawn < 89) testbed.await(this.#operator.retry({ all: true }));
    else if (drawn < 97) this.#replaceWorker();
    else if (drawn < 99) testbed.failOver(0);
    else this.#toggleFullStore();
  }

  #add(): void {
    const boat = this.#producer;
    const queue = boat.queue<Data>("q");
    const jobs = Array.from({ length: this.#pick(1, 1, 4) }, () => this.#drawJob());
    const inTransaction = (): Promise<AddedJob[]> =>
      boat.transact((tx) =>
        jobs.map(({ data, ...options }) => {
          const onDuplicate = (id: string): unknown => Object.assign(result, { id, added: false });
          const result = { id: tx.add(queue, data, { ...options, onDuplicate }), added: true };
          return result;
        }),
      );
    const results = this.#testbed.await(this.#pick(inTransaction, () => queue.addMany(jobs))());
    for (const [at, { id, added }] of results.entries()) {
      const { data } = jobs[at]!;
      const isRight = this.#newest.get(id)?.page === (added ? undefined : data.page);
      demand(isRight && !this.#canceled.has(id), "results", `add returned ${show({ id, added })}`);
      this.#newest.set(id, data);
    }
  }

  #drawJob(): JobOptions & { readonly data: Data } {
    const page = this.#pick(...pages);
    return {
      data: { page, version: ++this.#version, padding: "x".repeat(this.#pick(0, 0, 300)) },
      coalesce: page,
      name: `version ${this.#version}`,
      priority: this.#pick(0, 0, -1, 1),
      delayMs: this.#pick(0, 0, 20, 500),
      restartDelay: this.#pick(false, false, true),
    };
  }

  #startWorker(): Process {
    const testbed = this.#testbed;
    const machine = testbed.addMachine(this.#pick(ownBuild, this.#otherBuild));
    const handler = async (job: Job<Data>): Promise<void> => {
      if (job.data === null) return;
      this.#runs.push(job);
      await new Promise<void>((resolve) =>
        testbed.cluster.clock.after(this.#pick(0, 10, 300), () => machine.run(resolve)),
      );
      const end = this.#pick("returns", "returns", "throws", "throws", "snoozes");
      // A real stack trace would make the size of the job depend on who runs the seed.
      if (end === "throws") throw Object.assign(new Error("failed"), { stack: "at handler" });
      if (end === "snoozes") throw new machine.build.library.SnoozeError({ delayMs: 100 });
    };
    const options = {
      concurrency: this.#pick(1, 4),
      attempts: 2,
      ttlMs: 1000,
      maxCrashes: 1000,
      backoffMs: () => this.#pick(0, 50, 700),
      onError() {},
    };
    const queue = testbed.connect(machine, null).queue<Data>("q");
    return { machine, worker: testbed.await(queue.work(handler, options)) };
  }

  #replaceWorker(): void {
    const { machine, worker } = this.#processes.shift()!;
    if (this.#pick("crashes", "stops") === "crashes") machine.state = "paused";
    else this.#testbed.await(worker.stop({ timeoutMs: 1 }));
    this.#processes.push(this.#startWorker());
  }

  #toggleFullStore(): void {
    const testbed = this.#testbed;
    testbed.await(this.#operator.pause().catch(() => undefined));
    this.#isFull = !this.#isFull;
    testbed.setCapacity(this.#isFull ? usedBytes(leaderStore(testbed)) + 10_000 : 1e9);
    testbed.advance(4000);
    if (this.#isFull) {
      fill(testbed, [2000, 100], (key, value) => this.#producer.put(key, value));
      if (this.#pick(true, false)) useUpJobReserve(testbed, this.#producer);
    }
    testbed.await(this.#operator.resume());
  }

  async #watch(): Promise<void> {
    const unfinished = new Map<string, Unfinished>();
    for await (const { changes } of this.#producer.watch({ prefix, after: 1 }).batches()) {
      for (const change of changes) {
        const state = /:(waiting|running)\w*\/[^!]/.exec(change.key)?.[1];
        if (state === undefined) continue;
        const job = change.type === "put" ? change.json<Job<Data | null>>() : null;
        if (!job?.data) unfinished.delete(change.key);
        else
          unfinished.set(change.key, { ...job.data, id: job.id, isRunning: state === "running" });
      }
      for (const page of pages)
        this.#checkPage([...unfinished.values()].filter((job) => job.page === page));
    }
  }

  #checkPage(jobs: readonly Unfinished[]): void {
    const running = jobs.filter(({ isRunning }) => isRunning);
    const unclaimed = jobs.filter(({ id }) => !this.#claimed.has(id));
    demand(running.length <= 1, "results", `${show(running)} run at once`);
    demand(unclaimed.length <= 1, "results", `${show(unclaimed)} were not coalesced`);
    if (!unclaimed[0]?.isRunning) return;
    demand(jobs.length === 1, "results", `a successor has overtaken a job: ${show(jobs)}`);
    this.#claimed.add(unclaimed[0].id);
  }

  #checkRuns(): void {
    const lastVersions = new Map<string, number>();
    for (const { id, name, data } of this.#runs) {
      demand(name === `version ${data.version}`, "results", `${id} ran under the name ${name}`);
      const last = lastVersions.get(data.page) ?? 0;
      demand(data.version >= last, "results", `version ${data.version} ran after version ${last}`);
      lastVersions.set(data.page, data.version);
      const isNewest = data.version === this.#newest.get(id)?.version;
      demand(isNewest, "results", `${id} ran with the outdated version ${data.version}`);
      demand(this.#claimed.has(id), "results", `the watch has not seen ${id} start`);
    }
    const ran = new Set(this.#runs.map(({ id }) => id));
    for (const id of this.#newest.keys())
      demand(ran.has(id) || this.#canceled.has(id), "results", `${id} has never run`);
  }
}
