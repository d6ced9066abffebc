/**
 * Checks a queue's `rate` against the handlers' start times, not the claims' times. In each
 * round, one worker prefetches quick jobs and starts some of them late. A second worker then uses
 * all the capacity that the window frees.
 */
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { Boat, Worker, WorkOptions } from "../../../src/index.ts";
import type { Failure } from "./programs/play.ts";
import { type Build, ownBuild } from "./programs/released.ts";
import { type Machine, Testbed } from "./programs/testbed.ts";
import { Broken, demand } from "./reference/replies.ts";

type Process = { readonly machine: Machine; readonly boat: Boat };

const rounds = 4;
const windowMs = 500;
/** The longest time from a claim to its reply, by which any start can follow its claim. */
const replyMsMax = 20;

/** Runs one seed. The second worker can run `otherBuild`. */
export function runRateStarts(seed: number, otherBuild = ownBuild): Failure | null {
  try {
    new RateRun(seed, otherBuild).run();
    return null;
  } catch (error) {
    if (error instanceof Broken) return { check: error.check, problem: error.message };
    return { check: "crash", problem: `${(error as Error).stack ?? error}` };
  }
}

class RateRun {
  readonly #random: Random;
  readonly #testbed: Testbed;
  readonly #first: Process;
  readonly #second: Process;

  constructor(seed: number, otherBuild: Build) {
    this.#random = seededRandom(seed);
    const setup = { seed, nodes: this.#pick(1, 1, 3), syncMs: 1 };
    this.#testbed = new Testbed(setup, this.#pick(undefined, undefined, undefined, 11));
    this.#first = this.#connect(ownBuild);
    this.#second = this.#connect(this.#pick(ownBuild, otherBuild));
  }

  #pick<const T>(...choices: T[]): T {
    return choices[this.#random.below(choices.length)]!;
  }

  #connect(build: Build): Process {
    const machine = this.#testbed.addMachine(build);
    return { machine, boat: this.#testbed.connect(machine, null) };
  }

  run(): void {
    for (let round = 0; round < rounds; round++) this.#runRound(`q${round}`);
  }

  #runRound(name: string): void {
    const testbed = this.#testbed;
    const rate = { jobs: this.#pick(30, 60), windowMs };
    const jobCount = 2 * rate.jobs;
    const isWorkerLimit = this.#pick(false, false, true);
    const queue = this.#first.boat.queue<number>(name);
    if (!isWorkerLimit) testbed.await(queue.setLimits({ rate }));
    const slowAt = 4 + this.#random.below(6);
    const durationsMs = Array<number>(jobCount)
      .fill(0)
      .with(slowAt, this.#pick(70, 70, 150));
    testbed.await(queue.addMany(durationsMs.map((data) => ({ data }))));
    const starts: number[] = [];
    const work = ({ machine, boat }: Process, options: WorkOptions): Worker => {
      const handler = async ({ data: durationMs }: { readonly data: number }): Promise<void> => {
        starts.push(testbed.now);
        if (durationMs === 0) return;
        await new Promise<void>((resolve) =>
          testbed.cluster.clock.after(durationMs, () => machine.run(resolve)),
        );
      };
      const limit = isWorkerLimit ? { limit: rate } : {};
      return testbed.await(boat.queue<number>(name).work(handler, { ...options, ...limit }));
    };
    const first = work(this.#first, { concurrency: 1 });
    testbed.advance(this.#pick(60, 100, 200));
    const second = work(this.#second, { concurrency: rate.jobs });
    if (this.#pick(false, true)) testbed.await(first.stop());
    // The jobs need two windows. A charge that is never refunded would make them need a third.
    testbed.advance(1.9 * windowMs);
    demand(starts.length === jobCount, "progress", `${starts.length} of ${jobCount} jobs start`);
    for (const worker of [first, second]) testbed.await(worker.stop());
    for (let at = rate.jobs; at < starts.length; at++) {
      const spanMs = Math.round(starts[at]! - starts[at - rate.jobs]!);
      const problem = `${rate.jobs + 1} jobs start in ${spanMs} ms, with a rate of ${rate.jobs} in ${windowMs} ms`;
      demand(spanMs >= windowMs - replyMsMax, "results", problem);
    }
  }
}
