/**
 * Checks that idle workers neither lose jobs nor let them wait, although the leader skips their
 * empty claims (src/replica/claim-gate.ts). Each round adds jobs during faults, and then expects all
 * of them to have run. The leases outlast a run, so a job that a late claim has taken never runs.
 */
import { between, type Random, seededRandom } from "../../../src/base/random.ts";
import type { JobOptions, Queue } from "../../../src/index.ts";
import type { DeliveryModel } from "../../../src/simulator/network.ts";
import type { Failure } from "./programs/play.ts";
import { type Build, ownBuild } from "./programs/released.ts";
import { type Machine, Testbed } from "./programs/testbed.ts";
import { Broken, demand, show } from "./reference/replies.ts";

type Process = { readonly machine: Machine; readonly queue: Queue<number> };

const rounds = 4;
const stepsPerRound = 25;
/** This is shorter than a worker's polling interval, so a missing wake-up fails the run. */
const catchUpMsMax = 25_000;

/** Runs one seed. Some of the workers run `otherBuild`. */
export function runIdleWorkers(seed: number, otherBuild: Build = ownBuild): Failure | null {
  const { emitWarning } = process;
  try {
    process.emitWarning = () => undefined;
    new IdleWorkersRun(seed, otherBuild).run();
    return null;
  } catch (error) {
    if (error instanceof Broken) return { check: error.check, problem: error.message };
    return { check: "crash", problem: `${(error as Error).stack ?? error}` };
  } finally {
    process.emitWarning = emitWarning;
  }
}

class IdleWorkersRun {
  readonly #random: Random;
  readonly #otherBuild: Build;
  readonly #testbed: Testbed;
  readonly #producer: Queue<number>;
  readonly #processes: Process[];
  /** The jobs that have been sent, but have not run yet. */
  readonly #awaited = new Set<number>();
  readonly #repeated: number[] = [];
  #jobCount = 0;

  constructor(seed: number, otherBuild: Build) {
    this.#random = seededRandom(seed);
    this.#otherBuild = otherBuild;
    const testbed = new Testbed({ seed, nodes: this.#pick(1, 3, 3), syncMs: this.#pick(1, 1, 40) });
    this.#testbed = testbed;
    this.#producer = testbed.connect(testbed.addMachine(), null).queue("q");
    const limits = this.#pick(
      {},
      {},
      { running: 2 },
      { runningPerGroup: 1 },
      { rate: { jobs: 5, windowMs: 300 } },
    );
    testbed.await(this.#producer.setLimits(limits, { merge: false }));
    this.#processes = Array.from({ length: this.#pick(2, 3, 6) }, () => this.#startWorker());
  }

  #pick<const T>(...choices: T[]): T {
    return choices[this.#random.below(choices.length)]!;
  }

  run(): void {
    const testbed = this.#testbed;
    const { network } = testbed.cluster;
    const reliable = network.deliveryModel;
    for (let round = 0; round < rounds; round++) {
      network.deliveryModel = this.#unreliable(reliable);
      for (let step = 0; step < stepsPerRound; step++) {
        this.#step();
        testbed.advance(this.#pick(0, 3, 20, 100, 400));
      }
      network.deliveryModel = reliable;
      for (const end = testbed.now + catchUpMsMax; this.#awaited.size > 0; testbed.advance(100))
        demand(testbed.now < end, "progress", `the jobs ${show([...this.#awaited])} have not run`);
      demand(this.#repeated.length === 0, "results", `${show(this.#repeated)} ran twice`);
      // An idle worker dies once its last requests have been answered.
      testbed.advance(8000);
      this.#processes.shift()!.machine.state = "paused";
      this.#processes.push(this.#startWorker());
    }
  }

  /** Loses some of the clients' datagrams, and delays others until after their retries. */
  #unreliable(reliable: DeliveryModel): DeliveryModel {
    return {
      planDeliveries: (sent, now) => {
        const deliveries = reliable.planDeliveries(sent, now);
        const isOfClient = sent.from.startsWith("10.") || sent.to.startsWith("10.");
        const drawn = this.#random.below(100);
        if (!isOfClient || drawn >= 20) return deliveries;
        if (drawn < 6) return [];
        const delayMs = between(this.#random, { min: 50, max: 1500 });
        return deliveries.map((delivery) => ({ ...delivery, delayMs }));
      },
    };
  }

  #step(): void {
    const testbed = this.#testbed;
    const drawn = this.#random.below(100);
    if (drawn < 60) this.#add(this.#producer);
    else if (drawn < 75) this.#add(this.#pick(...this.#processes).queue);
    else if (drawn < 85) for (let count = 0; count < 4; count++) this.#add(this.#producer);
    else if (drawn < 91) this.#producer.pause({ forMs: 300 }).catch(() => undefined);
    else if (drawn < 96) testbed.failOver(0);
    else this.#isolateLeader();
  }

  #add(queue: Queue<number>): void {
    const job = ++this.#jobCount;
    const options: JobOptions = {
      delayMs: this.#pick(0, 0, 0, 30, 600),
      ...this.#pick({}, {}, { priority: 1 }, { group: "a" }, { group: "b" }),
    };
    this.#awaited.add(job);
    queue.add(job, options).catch(() => this.#awaited.delete(job));
  }

  /** The old leader keeps answering its clients until it notices that it has no quorum. */
  #isolateLeader(): void {
    const { cluster, servers } = this.#testbed;
    const [leader] = cluster.leadersByTerm();
    if (leader === undefined || servers.length === 1) return;
    const others = servers.filter((server) => server !== leader).map(({ id }) => id);
    cluster.partition([leader.id], others);
    cluster.clock.after(1500, () => cluster.network.rules.clear());
  }

  #startWorker(): Process {
    const testbed = this.#testbed;
    const machine = testbed.addMachine(this.#pick(ownBuild, ownBuild, ownBuild, this.#otherBuild));
    const ran = new Set<number>();
    const handler = async ({ data }: { readonly data: number }): Promise<void> => {
      if (!this.#awaited.delete(data) && ran.has(data)) this.#repeated.push(data);
      ran.add(data);
      await new Promise<void>((resolve) =>
        testbed.cluster.clock.after(this.#pick(0, 0, 50), () => machine.run(resolve)),
      );
    };
    const queue = testbed.connect(machine, null).queue<number>("q");
    const options = { concurrency: this.#pick(1, 4), ttlMs: 3_600_000, onError() {} };
    testbed.await(queue.work(handler, options));
    return { machine, queue };
  }
}
