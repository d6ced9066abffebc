/**
 * Runs the random programs from tests/support/model through the public `testCluster` API, which
 * exists in every release. No faults are injected, because two releases do not send the same
 * datagrams.
 */
import type { Boat, Job, Mirror, Worker } from "../../../src/index.ts";
import type { TestCluster } from "../../../src/testing.ts";
import { drawProgram } from "../model/programs/draw.ts";
import { ownFeatures } from "../model/programs/features.ts";
import { perform, queueOf } from "../model/programs/library.ts";
import type { Step } from "../model/programs/program.ts";
import { type JobData, successorOf, throwsIn } from "../model/reference/calls.ts";
import { type Build, isRefusal, outcomeOf, type Probes } from "./probe.ts";

/**
 * Each step starts at a fixed time so that the same deadlines have passed in both builds. All
 * durations in a program are multiples of 500 ms, so no deadline coincides with the start of a
 * step.
 */
const timing = { firstMs: 10_150, stepMs: 5100, settleMs: 2250 } as const;

class Player {
  readonly #build: Build;
  readonly #cluster: TestCluster;
  readonly #boat: Boat;
  readonly #other: Boat;
  #mirror: Mirror | null = null;
  /**
   * The current worker. A program runs only one at a time, because timing would decide which of two
   * workers claims a job.
   */
  #worker: Worker | null = null;
  readonly #finishers = new Map<string, () => void>();
  /** The job attempts that have started since the previous step. */
  readonly starts: string[] = [];

  constructor(build: Build, cluster: TestCluster, [boat, other]: readonly [Boat, Boat]) {
    this.#build = build;
    this.#cluster = cluster;
    this.#boat = boat;
    this.#other = other;
  }

  async take(step: Step): Promise<unknown> {
    if ("call" in step) return await this.take(step.call);
    switch (step.kind) {
      case "work":
        return await this.#work(step);
      case "finish":
        for (const finish of this.#finishers.values()) finish();
        return this.#finishers.clear();
      case "stop":
      case "killWorker":
        await this.#worker?.stop({ timeoutMs: 1 });
        this.#worker = null;
        return null;
      case "skip":
        return await this.#cluster.skip(step.ms);
      case "result":
        return await queueOf(this.#boat).result(step.id, { timeoutMs: 250 });
      case "wait":
      case "pauseWorker":
      case "resumeWorkers":
      case "wrongClocks":
      case "oneWrongClock":
      case "backup":
      case "restore":
      case "fillStore":
      case "freeStore":
      case "manyRateNames":
        return null;
      default: {
        const mirror = async () => (this.#mirror ??= await this.#boat.mirror({ prefix: "k/" }));
        const { timeOfDay } = this.#cluster;
        const reply = await perform(
          { boat: this.#boat, other: this.#other, mirror, timeOfDay },
          step,
        );
        // The racing transactions may commit in any order, so their results are sorted.
        return step.kind === "race" ? (reply as number[]).toSorted((a, b) => a - b) : reply;
      }
    }
  }

  async #work({ concurrency, attempts, backoffMs, isQuick }: Extract<Step, { kind: "work" }>) {
    const queue = queueOf(this.#other);
    this.#worker ??= await queue.work(
      async (job, { tx, signal }) => {
        const { id, data } = job;
        this.starts.push(`${data.mark} attempt ${job.attempt}`);
        if (data.writes) tx.increment("done");
        if (data.next !== undefined) {
          const next = successorOf(id, data);
          tx.add(queue, next.data, { id: next.id!, onDuplicate() {} });
        }
        if (!isQuick) await this.#untilFinished(job, signal);
        if (!throwsIn(job.attempt, data)) return "result";
        const { PermanentError } = this.#build.library;
        throw new (data.throws === "permanent" ? PermanentError : Error)("the job fails");
      },
      { concurrency, attempts, backoffMs, prefetch: 0, onError() {} },
    );
  }

  #untilFinished({ id }: Job<JobData>, signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#finishers.set(id, resolve);
      signal.addEventListener("abort", () => reject(signal.reason));
    });
  }
}

type StepOutcome = { readonly kind: string; readonly reply: unknown; readonly starts: unknown };

/**
 * Runs the program for `seed` and returns the outcome of each step. The new build skips steps that
 * the old build rejected, so that both stores stay in the same state.
 */
async function play(build: Build, seed: number, earlier?: readonly StepOutcome[]) {
  const cluster = await build.testCluster({ nodes: 1, seed });
  const player = new Player(build, cluster, [await cluster.connect(), await cluster.connect()]);
  const last: Step[] = [{ kind: "list", prefix: "k/" }, { kind: "summary" }];
  const outcomes: StepOutcome[] = [];
  for (const [at, step] of [...drawProgram(seed, ownFeatures).steps, ...last].entries()) {
    const startMs = timing.firstMs + at * timing.stepMs;
    await cluster.advance(Math.max(0, startMs - cluster.now));
    const isSkipped = isRefusal(earlier?.[at]?.reply);
    // On the old build, the other client's write took effect before the transaction was rejected,
    // so it must still run here.
    const taken = isSkipped ? (step.kind === "transact" ? step.meanwhile : undefined) : step;
    const reply = taken && (await outcomeOf(() => player.take(taken)));
    await cluster.advance(Math.max(0, startMs + timing.settleMs - cluster.now));
    outcomes.push({ kind: step.kind, reply, starts: player.starts.splice(0).sort() });
  }
  cluster.close();
  return outcomes;
}

export const programProbes =
  (seeds: readonly number[]): Probes =>
  async (build, earlier) => {
    const outcomes = new Map<string, unknown>();
    for (const seed of seeds) {
      const name = `program ${seed}`;
      outcomes.set(name, await play(build, seed, earlier?.get(name) as StepOutcome[] | undefined));
    }
    return outcomes;
  };
