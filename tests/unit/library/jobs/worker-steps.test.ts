/**
 * Tests a worker's decisions under random events. The test tracks each job using only the effects
 * that the worker returns.
 */
import { expect, test } from "bun:test";
import { createWorkerState } from "../../../../src/library/queue/worker/worker-state.ts";
import {
  jobsToTake,
  prefetchDeadline,
  step,
} from "../../../../src/library/queue/worker/worker-steps.ts";
import { fc } from "../../../support/harness/properties.ts";
import { sweep } from "../../../support/harness/sweep.ts";

type Job = { id: string; revision: number; expiries: number; arrivedAt: number };

class Driver {
  readonly state;
  now = 0;
  revision = 1;
  jobCount = 0;
  /**
   * The take request in flight, or null. If `mustReturn` is true, its jobs must be released without
   * starting.
   */
  request: { count: number; revision: number; mustReturn: boolean; cancelled: string[] } | null =
    null;
  readonly undecided: Job[] = [];
  readonly running = new Set<Job>();
  readonly committing = new Set<Job>();
  readonly waitingForSpace = new Set<Job>();
  readonly returning = new Set<Job>();
  readonly cancelled = new Set<Job>();
  readonly barred = new Set<Job>();
  isStopping = false;
  stoppedCount = 0;

  constructor(readonly settings: { concurrency: number; prefetch: number }) {
    this.state = createWorkerState<Job>(settings);
  }

  get jobs(): Job[] {
    const { undecided, running, committing, waitingForSpace, returning } = this;
    return [...undecided, ...running, ...committing, ...waitingForSpace, ...returning];
  }

  send(event) {
    const effects = step(this.state, event, this.now);
    for (const { kind, job } of effects) {
      if (kind === "stopped") this.stoppedCount += 1;
      if (kind === "cancel") this.cancelled.add(job);
      if (kind === "hold") expect([this.undecided[0], job.runsAlone]).toEqual([job, true]);
      if (kind === "run") this.#onRun(job);
      if (kind === "return") this.#onReturn(job);
    }
    expect(this.running.size).toBeLessThanOrEqual(this.settings.concurrency);
    const active = [...this.running, ...this.committing];
    const suspects = [...active, ...this.undecided].filter((job) => job.expiries >= 2);
    expect(suspects.length).toBeLessThanOrEqual(1);
    if ([...this.running].some((job) => job.runsAlone))
      expect(this.jobs.length - this.waitingForSpace.size).toBe(1);
    // No job may be queued behind a suspect job, because the suspect could crash the process. If
    // there is no suspect, no queued job may have lost a lease before.
    const afterSuspect = this.undecided.slice(this.undecided.indexOf(suspects[0]) + 1);
    expect(afterSuspect.filter((job) => job.expiries > 0 || suspects.length > 0)).toEqual([]);
    expect(this.undecided.filter((job) => this.barred.has(job))).toEqual([]);
    const hasEnded = this.isStopping && this.request === null && this.jobs.length === 0;
    expect(this.stoppedCount).toBe(hasEnded ? 1 : 0);
    return effects;
  }

  #onRun(job: Job): void {
    expect(this.undecided.shift()).toBe(job);
    expect(this.barred.has(job)).toBe(false);
    if (!job.runsAlone) expect(this.now - job.arrivedAt).toBeLessThan(100);
    this.running.add(job);
  }

  #onReturn(job: Job): void {
    expect(this.undecided).toContain(job);
    this.undecided.splice(this.undecided.indexOf(job), 1);
    this.returning.add(job);
    if (this.request !== null) this.request.mustReturn = true;
  }

  #barUndecided(): void {
    for (const job of this.undecided) this.barred.add(job);
    if (this.request !== null) this.request.mustReturn = true;
  }

  ask(): void {
    const count = jobsToTake(this.state);
    if (this.jobs.length === 0 && this.request === null && !this.isStopping)
      expect(count).toBeGreaterThan(0);
    if (count === 0) return;
    expect([this.request, this.returning.size, this.isStopping]).toEqual([null, 0, false]);
    const { concurrency, prefetch } = this.settings;
    expect(count + this.running.size + this.undecided.length).toBeLessThanOrEqual(
      concurrency + prefetch,
    );
    const suspectsMax = this.state.suspect === null ? 1 : 0;
    this.request = {
      count,
      suspectsMax,
      revision: ++this.revision,
      mustReturn: false,
      cancelled: [],
    };
    this.send({ kind: "take-sent" });
  }

  reply(expiries: number[], hasBacklog = true): Job[] {
    if (this.request === null) return [];
    const { count, revision, mustReturn, cancelled } = this.request;
    // The store withholds the suspects that the worker has not asked for.
    let { suspectsMax } = this.request;
    const offered = expiries.filter((one) => one < 2 || suspectsMax-- > 0);
    this.request = null;
    const jobs = offered.slice(0, count).map((one) => ({
      id: `${this.jobCount++}`,
      revision,
      expiries: one,
      isSuspect: one >= 2,
      runsAlone: one >= 3,
      arrivedAt: this.now,
    }));
    this.undecided.push(...jobs);
    if (mustReturn) for (const job of jobs) this.barred.add(job);
    this.send({ kind: "taken", jobs, hasBacklog, unsentCount: 0 });
    for (const job of jobs)
      if (!this.returning.has(job))
        expect(this.cancelled.has(job)).toBe(cancelled.includes(job.id));
    return jobs;
  }

  fail(): void {
    if (this.request === null) return;
    this.request = null;
    this.send({ kind: "take-failed" });
  }

  handle(pick: number, waitsForSpace: boolean): void {
    const jobs = [...this.running, ...(waitsForSpace ? this.committing : [])];
    const job = jobs[pick % jobs.length];
    if (job === undefined) return;
    this.running.delete(job);
    this.committing.delete(job);
    (waitsForSpace ? this.waitingForSpace : this.committing).add(job);
    this.send({ kind: "handled", job, waitsForSpace });
  }

  /** Lets a handler block the event loop and then return, so no timer fires in between. */
  compute(pick: number, ms: number): void {
    if (this.running.size === 0) return;
    this.now += ms;
    this.handle(pick, false);
  }

  end(pick: number): void {
    const sets = [this.returning, this.committing, this.running, this.waitingForSpace];
    const jobs = sets.flatMap((set) => [...set]);
    const job = jobs[pick % jobs.length];
    if (job === undefined) return;
    for (const set of sets) set.delete(job);
    this.send({ kind: "ended", job });
  }

  wait(ms: number): void {
    this.now += ms;
    if (prefetchDeadline(this.state) <= this.now) this.send({ kind: "timer" });
    for (const job of this.undecided)
      if (!job.runsAlone) expect(this.now - job.arrivedAt).toBeLessThan(100);
  }

  /**
   * Cancels a recent job or a job that the request in flight will return, depending on `offset`.
   */
  cancel(offset: number, isOldSignal: boolean): void {
    const id = `${this.jobCount + offset}`;
    const revision = isOldSignal ? 1 : ++this.revision;
    if (!isOldSignal) this.request?.cancelled.push(id);
    const effects = this.send({ kind: "signal", signal: { cancelled: [id] }, revision });
    const jobs = this.jobs.filter((job) => job.id === id && !isOldSignal);
    // A cancelled job that was waiting to run alone is also released.
    expect(effects.filter(({ kind, job }) => kind !== "return" || !job.runsAlone)).toEqual(
      jobs.map((job) => ({ kind: "cancel", job })),
    );
  }

  pause(): void {
    this.#barUndecided();
    this.send({ kind: "signal", signal: { isPaused: true }, revision: ++this.revision });
  }

  replaceStore(): void {
    const { jobs } = this;
    this.#barUndecided();
    const abandoned = this.send({ kind: "store-replaced" }).filter((one) => one.kind === "abandon");
    expect(new Set(abandoned.map(({ job }) => job))).toEqual(new Set(jobs));
  }

  stop(): void {
    this.isStopping = true;
    this.#barUndecided();
    this.send({ kind: "stop" });
  }
}

const action = (weight: number, name: string, ...parameters: fc.Arbitrary<unknown>[]) => ({
  weight,
  arbitrary: fc.tuple(fc.constant(name), ...parameters),
});
const expiries = fc.constantFrom(...Array(20).fill(0), 1, 2, 3);
const actions = fc.oneof(
  action(40, "ask"),
  action(30, "reply", fc.array(expiries, { minLength: 1, maxLength: 8 })),
  action(3, "reply", fc.array(expiries, { maxLength: 2 }), fc.constant(false)),
  action(2, "fail"),
  action(30, "handle", fc.nat(), fc.constant(false)),
  action(3, "handle", fc.nat(), fc.constant(true)),
  action(5, "compute", fc.nat(), fc.constantFrom(2, 60, 300)),
  action(40, "end", fc.nat()),
  action(15, "wait", fc.constantFrom(1, 5, 5, 99)),
  action(6, "cancel", fc.integer({ min: -3, max: 1 }), fc.boolean()),
  action(3, "pause"),
  action(1, "replaceStore"),
);

test("every job either starts in order or is released, and a stopping worker always finishes", async () => {
  const settings = fc.record({
    concurrency: fc.integer({ min: 1, max: 4 }),
    prefetch: fc.constantFrom(0, 3, 500),
  });
  const script = fc.array(actions, { maxLength: 150, size: "max" });
  await fc.assert(
    fc.property(settings, script, (chosen, steps) => {
      const driver = new Driver(chosen);
      for (const [name, ...parameters] of steps) driver[name](...parameters);
      driver.stop();
      driver.reply([0]);
      for (let left = driver.jobs.length; left > 0; left--) driver.end(0);
      expect(driver.stoppedCount).toBe(1);
    }),
    { numRuns: sweep({ sample: 80, whole: 300 }) },
  );
});

/** Returns a worker with one running job, one prefetched job, and capacity to prefetch more. */
function withPrefetchedJob(): Driver {
  const driver = new Driver({ concurrency: 1, prefetch: 500 });
  for (let round = 0; round < 3; round++) {
    driver.ask();
    driver.wait(5);
    driver.reply(round < 2 ? [0] : [0, 0]);
    if (round < 2) driver.end(0);
  }
  expect([driver.running.size, driver.undecided.length]).toEqual([1, 1]);
  return driver;
}

test("a prefetched job is released after 100 ms, along with the jobs from any request in flight", () => {
  const driver = withPrefetchedJob();
  driver.ask();
  driver.wait(99);
  expect(driver.returning.size).toBe(0);
  driver.wait(1);
  driver.reply([0]);
  expect(driver.returning.size).toBe(2);
});

test.each([
  [99, "running"],
  [100, "returning"],
])("after a handler blocks the event loop for %d ms, the prefetched job is %s", (ms, state) => {
  const driver = withPrefetchedJob();
  const [job] = driver.undecided;
  driver.compute(0, ms);
  expect([...driver[state]]).toEqual([job]);
});

test("a pause releases prefetched jobs, unless they were claimed after the pause", () => {
  const driver = withPrefetchedJob();
  expect(driver.send({ kind: "signal", signal: { isPaused: true }, revision: 1 })).toEqual([]);
  driver.pause();
  expect(driver.returning.size).toBe(1);
});

test("one suspect job runs alongside other jobs", () => {
  const driver = new Driver({ concurrency: 4, prefetch: 0 });
  driver.ask();
  const [first, suspect, last] = driver.reply([0, 2, 0]);
  expect([[...driver.running], [...driver.returning]]).toEqual([[first, suspect, last], []]);
});

test("a worker stops claiming jobs while 1,000 of its jobs are waiting for space", () => {
  const driver = new Driver({ concurrency: 1, prefetch: 0 });
  const { state } = driver;
  let count = 0;
  for (; jobsToTake(state) > 0 && count < 2000; count++) {
    const job = { id: `${count}`, revision: 1, expiries: 0, arrivedAt: 0 };
    step(state, { kind: "take-sent" }, 0);
    step(state, { kind: "taken", jobs: [job], hasBacklog: true, unsentCount: 0 }, 0);
    step(state, { kind: "handled", job, waitsForSpace: true }, 0);
  }
  expect(count).toBe(1000);
});
