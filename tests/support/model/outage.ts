/**
 * Simulates a receiver's outage in a full store: hundreds of jobs throw, snooze and pause their
 * groups at the same time, while no process dies. No job may stay running without a handler, no
 * crash may be counted, and the store must neither grow without bound nor refuse its locks.
 */
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { Boat, Job, JobContext, Queue, Worker } from "../../../src/index.ts";
import { unlessFull } from "../../../src/library/queue/jobs.ts";
import { floorLevel, latestLevel } from "../../../src/machine/feature-level.ts";
import { quotaBytesOf } from "../../../src/machine/quota.ts";
import { reserveBytesOf } from "../../../src/operations/limits.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { addGroups, fill, leaderStore, useUpJobReserve } from "./programs/ballast.ts";
import type { Failure } from "./programs/play.ts";
import { type Build, ownBuild } from "./programs/released.ts";
import { Testbed } from "./programs/testbed.ts";
import { Broken, demand, show } from "./reference/replies.ts";

/** The lease duration, which is long enough to survive a failover. */
const ttlMs = 6000;
const name = "app/hooks";
const stack = "    at handler (/app/worker.ts:1:1)\n".repeat(20);
const lockBytes = 4000;

const behaviors = ["throws", "snoozes", "pauses", "is slow", "recovers"] as const;
type Behavior = (typeof behaviors)[number];

const choose = <T>(random: Random, choices: readonly T[]): T =>
  choices[random.below(choices.length)]!;

export function drawOutage(seed: number) {
  const random = seededRandom(seed + 2 ** 44);
  const one = <const T>(...choices: T[]): T => choose(random, choices);
  return {
    seed,
    nodes: one(1, 1, 1, 3),
    level: one<number>(latestLevel, latestLevel, latestLevel, latestLevel, floorLevel),
    jobs: one(100, 300),
    groups: one("none", "few", "each", "each", "mixed"),
    priorities: one([0], [0], [1], [-1, 0, 1]),
    idLength: one(0, 8, 36, 300),
    behaviors: one<readonly Behavior[]>(["throws"], behaviors, behaviors),
    attempts: one(1, 3, 11),
    keepFailedMs: one(undefined, 3_600_000),
    limits: one(
      {},
      {},
      { runningPerGroup: 3, waitingPerGroup: 1, bytesPerGroup: 700 },
      { running: 40, rate: { jobs: 500, windowMs: 500 } },
    ),
    overlap: one(null, null, "allow", "wait"),
    workers: one([50], [5, 20], [200, 200]),
    exceedsFreeIndex: one(true, true, false),
    surchargeBytes: one(undefined, 30_000, 8 << 20),
    /** A lowered quota is far below the size of the store. */
    quota: one("reached", "reached", "lowered", "of a named key"),
    /** What has used the reserve before the first job starts. */
    reserve: one("free", "free", "used by jobs", "used by locks"),
    fault: one(null, "restart", "failover"),
    hasReleasedWorker: one(true, false, false),
  };
}

export type Outage = ReturnType<typeof drawOutage>;

/** Runs an outage. If the plan has a released worker, that worker runs `released`. */
export function runOutage(plan: Outage, released = ownBuild): Failure | null {
  // Only the store can keep a released worker from losing its jobs.
  const firstBuild = plan.hasReleasedWorker ? released : ownBuild;
  const { emitWarning } = process;
  try {
    process.emitWarning = () => undefined;
    new OutageRun(plan, firstBuild).run();
    return null;
  } catch (error) {
    if (error instanceof Broken) return { check: error.check, problem: error.message };
    return { check: "crash", problem: `${(error as Error).stack ?? error}` };
  } finally {
    process.emitWarning = emitWarning;
  }
}

class OutageRun {
  readonly #plan: Outage;
  readonly #firstBuild: Build;
  readonly #random: Random;
  readonly #testbed: Testbed;
  readonly #operator: Boat;
  readonly #queue: Queue<Behavior>;
  /** The number of times that each job's handler has been called. */
  readonly #runs = new Map<string, number>();
  #secret: string | null = null;
  #handlers = 0;
  #lastRunAt = 0;

  constructor(plan: Outage, firstBuild: Build) {
    this.#plan = plan;
    this.#firstBuild = firstBuild;
    this.#random = seededRandom(plan.seed);
    this.#testbed = new Testbed({ ...plan, syncMs: 1 }, plan.level);
    this.#operator = this.#testbed.connect(this.#testbed.addMachine(), null);
    this.#queue = this.#operator.queue(name);
  }

  run(): void {
    const plan = this.#plan;
    const testbed = this.#testbed;
    this.#addJobs();
    const fullBytes = this.#fillStore();
    const reserveBytes = reserveBytesOf(leaderStore(testbed).quota!.memoryBytes);
    const start = (at: number) =>
      this.#startWorker(plan.workers[at]!, at === 0 ? this.#firstBuild : ownBuild);
    const [first] = plan.workers.map((_, at) => start(at));
    testbed.advance(this.#random.below(1000));
    if (plan.fault === "failover") testbed.failOver(0);
    if (plan.fault === "restart") {
      testbed.await(first!.stop({ timeoutMs: 1 }));
      start(0);
    }
    // Long enough for the lease of a forgotten job to expire, and for a worker to notice that.
    while (this.#handlers > 0 || testbed.now < this.#lastRunAt + 2.5 * ttlMs) {
      demand(testbed.now < 600_000, "progress", "the jobs never stop running");
      testbed.advance(1000);
      const crashes = testbed.await(this.#operator.get(`queue/${name}/:crashes`))?.text();
      demand(crashes === undefined, "results", `${crashes} crashes are counted without a death`);
    }
    const counts = testbed.await(this.#queue.counts());
    demand(counts.running === 0, "results", `${counts.running} jobs run without a handler`);
    const isDone = counts.waiting + counts.delayed === 0 && this.#runs.size >= plan.jobs;
    demand(isDone, "progress", `${this.#runs.size} jobs have run, and ${show(counts)} are left`);
    if (plan.quota === "of a named key") return;
    if (plan.level >= 10) this.#checkErrorsGiveWay();
    const ownLockBytes = this.#takeLocks();
    const hasLocks = plan.reserve === "used by locks" || ownLockBytes > 0.35 * reserveBytes;
    demand(hasLocks, "results", `only ${ownLockBytes} bytes of locks fit`);
    // A failed job has its ID in its key, and in the index if it has a group.
    const growthMax = reserveBytes + plan.jobs * 2 * Math.max(plan.idLength, 24) + 10_000;
    const growth = usedBytes(leaderStore(testbed)) - fullBytes;
    demand(growth <= growthMax, "results", `the full store has grown by ${growth} bytes`);
  }

  /** A write may be refused only if it needs more space than the stored stack traces take. */
  #checkErrorsGiveWay(): void {
    const testbed = this.#testbed;
    const entries = testbed.await(this.#operator.list({ prefix: `queue/${name}/:` }));
    const traces = entries.reduce((sum, one) => sum + one.text().split('"stack":').length - 1, 0);
    const store = leaderStore(testbed);
    const spareBytes = quotaBytesOf(store.quota!) - usedBytes(store) + traces * stack.length;
    if (spareBytes < 2000) return;
    const reply = testbed.await(unlessFull(this.#operator.put("session", "x".repeat(1000))));
    demand(reply !== null, "results", `${traces} stack traces do not give way`);
    testbed.await(this.#operator.delete("session"));
  }

  #addJobs(): void {
    const { jobs, groups, priorities, idLength, limits, overlap, ...plan } = this.#plan;
    const [testbed, random] = [this.#testbed, this.#random];
    const groupsOf = (at: number) => {
      const all = { none: undefined, few: `g${at % 7}`, each: `${at}`.padEnd(36, "-") };
      return groups === "mixed" ? Object.values(all) : [all[groups]];
    };
    const newJob = (_: unknown, at: number) => ({
      data: choose(random, plan.behaviors),
      id: idLength === 0 ? undefined : `${at}`.padEnd(idLength, "-"),
      group: choose(random, groupsOf(at)),
      priority: choose(random, priorities),
    });
    testbed.await(this.#queue.addMany(Array.from({ length: jobs }, newJob) as never));
    testbed.await(this.#queue.setLimits(limits, { merge: false }));
    if (overlap !== null) {
      // The schedule's first job is added before the store fills up.
      testbed.await(this.#queue.pause());
      testbed.await(this.#queue.repeat("beat", "throws", { everyMs: 1000, overlap }));
      const worker = this.#startWorker(1, ownBuild);
      testbed.advance(2500);
      testbed.await(worker.stop());
      testbed.await(this.#queue.removeSchedule("beat"));
      testbed.await(this.#queue.resume());
    }
    if (plan.exceedsFreeIndex) addGroups(testbed, this.#operator);
  }

  /** Returns the size of the store before anything has used its reserve. */
  #fillStore(): number {
    const { quota, reserve, surchargeBytes } = this.#plan;
    const [testbed, boat] = [this.#testbed, this.#operator];
    const setCapacity = (bytes: number): void => {
      testbed.setCapacity(bytes, surchargeBytes && Math.min(surchargeBytes, bytes / 2));
      testbed.advance(4000);
    };
    setCapacity(1e9);
    if (quota === "of a named key") {
      const rights = { write: "app/", quotaBytes: 1000 };
      this.#secret = testbed.await(boat.createKey("app", rights));
      return 0;
    }
    const bytes = 2 * Math.ceil(usedBytes(leaderStore(testbed)) / 2);
    setCapacity(quota === "lowered" ? 20_000 : bytes + 50_000);
    fill(testbed, [20_000, 500, 1], (key, value) => boat.put(`other/${key}`, value));
    const fullBytes = usedBytes(leaderStore(testbed));
    if (reserve !== "free") useUpJobReserve(testbed, boat);
    if (reserve === "used by locks") this.#takeLocks();
    return fullBytes;
  }

  #takeLocks(): number {
    return fill(this.#testbed, [lockBytes], (key, value) =>
      this.#operator.put(`lock/${key}`, value, { ttlMs: 3_600_000 }),
    );
  }

  #startWorker(concurrency: number, build: Build): Worker {
    const { attempts, keepFailedMs } = this.#plan;
    const testbed = this.#testbed;
    const machine = testbed.addMachine(build);
    const queue = testbed.connect(machine, this.#secret).queue<Behavior>(name);
    const sleep = (ms: number, signal: AbortSignal) =>
      new Promise<void>((resolve) => {
        testbed.cluster.clock.after(ms, () => machine.run(resolve));
        signal.addEventListener("abort", () => resolve());
      });
    const handler = async ({ id, data, group }: Job<Behavior>, context: JobContext) => {
      const runs = (this.#runs.get(id) ?? 0) + 1;
      this.#runs.set(id, runs);
      this.#handlers += 1;
      try {
        const isSlow = data === "is slow" && runs === 1 && this.#random.below(8) === 0;
        if (isSlow) void context.progress("connecting");
        await sleep(isSlow ? 1.2 * ttlMs : this.#random.below(20), context.signal);
        if (data === "pauses" && runs === 1 && group !== undefined)
          await queue.pause({ group, forMs: 300 });
      } finally {
        this.#handlers -= 1;
        this.#lastRunAt = testbed.now;
      }
      if (data === "recovers" && runs > 1) return "delivered";
      if ((data === "snoozes" || data === "pauses") && runs <= 2)
        throw new build.library.SnoozeError({ delayMs: 300 * (runs - 1) });
      throw Object.assign(new Error("connect ECONNREFUSED"), { stack });
    };
    const options = { concurrency, attempts, ttlMs, backoffMs: () => 200, onError() {} };
    this.#lastRunAt = testbed.now;
    return testbed.await(queue.work(handler, { ...options, keepFailedMs } as never));
  }
}
