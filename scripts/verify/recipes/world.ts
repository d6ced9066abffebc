/**
 * The recipes of the library in the simulator, with all its faults. Each client is a real `Boat` in a namespace, whose clock has its own
 * rate, and whose process is paused and killed. Promises continue after each event, so a run is synchronous and depends only on its seed.
 */
import { drainMicrotasks } from "bun:jsc";
import { formatAddress } from "../../../src/base/address.ts";
import { addMs } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import type { ClientMachine } from "../../../src/connection/client.ts";
import { Boat, BoatError, type Mirror, type Tx } from "../../../src/index.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import { LocalClock } from "../../../src/simulator/clock.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { drawPlan, type SimulationPlan } from "../../../src/simulator/plan.ts";
import { runPhases } from "../../../src/simulator/run.ts";
import type { SimulatedClients } from "../../../src/simulator/workload/clients.ts";
import { World } from "../../../src/simulator/world.ts";
import { check, RecipesModel, rate } from "./model.ts";

type JobData = {
  name: string;
  delayMs: number;
  throws: number;
  addsJob: boolean;
  transfers: boolean;
};

/** What the clients were told. It is compared with the log at the end. */
class Claims {
  readonly commits = new Map<string, boolean>();
  readonly jobs = new Set<string>();
  readonly mirrors: { revision: number; text: string }[] = [];
  readonly bugs: unknown[] = [];
  allowed = 0;
  unknownCommits = 0;
  #lastId = 0;

  newId(): string {
    this.#lastId += 1;
    return `${this.#lastId}`;
  }
}

const textOf = (entries: readonly { key: string; text(): string }[]): string =>
  entries.map((entry) => `${entry.key}=${entry.text()}`).join();

/** One life of a client's process. */
class Process {
  readonly addresses: string[] = [];
  pending = 0;
  isFinishing = false;
  mirror: Mirror | null = null;
  #boat!: Boat;
  #isDead = false;
  /** null: the process is not paused. */
  #delayed: (() => void)[] | null = null;
  readonly #world: World<RecipesModel>;
  readonly #claims: Claims;
  readonly #random: Random;
  readonly #machine: ClientMachine;

  constructor(world: World<RecipesModel>, claims: Claims) {
    const id = claims.newId();
    const random = world.randomStream(`recipes ${id}`);
    const clock = new LocalClock(world.cluster.clock);
    clock.jump(random.below(2 ** 30));
    clock.setRate(pick(random, [0.5, 1, 1, 2]));
    this.#world = world;
    this.#claims = claims;
    this.#random = random;
    this.#machine = {
      clock: {
        now: clock.now,
        scheduleAt: (time, callback) => {
          let isCancelled = false;
          const cancel = clock.scheduleAt(time, () => this.#run(() => isCancelled || callback()));
          return () => {
            isCancelled = true;
            cancel();
          };
        },
        defer: (callback) => clock.defer(() => this.#run(callback)),
      },
      random: () => random,
      wait: (promise) => promise,
      openChannels: (options) => new SecureChannels(options),
      openSocket: async (_, { onDatagram }) => {
        const address = { host: "10.0.0.2", port: 20_000 + Number(id) };
        this.addresses.push(formatAddress(address));
        return world.cluster.network.open(address, (from, bytes) =>
          this.#run(() => onDatagram(from, bytes)),
        );
      },
    };
    this.#run(() => this.#guard(this.#start()));
  }

  #run(callback: () => void): void {
    if (this.#delayed !== null) return void this.#delayed.push(callback);
    callback();
    drainMicrotasks();
  }

  pause(): void {
    this.#delayed ??= [];
  }

  resume(): void {
    const delayed = this.#delayed ?? [];
    this.#delayed = null;
    for (const callback of delayed) this.#run(callback);
  }

  kill(): void {
    this.#isDead = true;
    this.#boat.close();
    this.resume();
    drainMicrotasks();
  }

  /** Returns whether the call has succeeded. */
  call(work: (boat: Boat) => Promise<unknown>): { isOk: boolean } {
    const result = { isOk: false };
    this.#run(() =>
      this.#guard(this.#attempt(() => work(this.#boat)).then((isOk) => (result.isOk = isOk))),
    );
    return result;
  }

  #guard(running: Promise<unknown>): void {
    running.catch((error) => this.#claims.bugs.push(error));
  }

  async #attempt(work: () => Promise<unknown>): Promise<boolean> {
    this.pending += 1;
    try {
      await work();
      return true;
    } catch (error) {
      if (!(error instanceof BoatError) || error.code === "invalid-argument") throw error;
      return false;
    } finally {
      this.pending -= 1;
    }
  }

  #sleep(ms: number): Promise<void> {
    const { clock } = this.#machine;
    return new Promise((resolve) => clock.scheduleAt(addMs(clock.now(), ms), resolve));
  }

  async #start(): Promise<void> {
    const { cluster, servers, keys, plan } = this.#world;
    const nodes = servers.map(({ id }) => ({ id, address: cluster.addressOf(id) }));
    const { datagramBytesMax } = plan;
    const target = {
      nodes,
      cluster: cluster.clusterId,
      keys,
      datagramBytesMax,
      machine: this.#machine,
    };
    this.#boat = (await Boat.open(target, plan.requestTimeoutMs)).namespace("app/");
    this.#guard(this.#startPatiently(() => this.#openMirror()));
    this.#guard(this.#startPatiently(() => this.#work()));
    for (let caller = 0; caller < Math.min(3, plan.requestsInFlight); caller++)
      this.#guard(this.#callInLoop());
  }

  async #startPatiently(start: () => Promise<unknown>): Promise<void> {
    while (!this.#isDead && !(await this.#attempt(start)))
      await this.#sleep(this.isFinishing ? 5000 : 300);
  }

  async #openMirror(): Promise<void> {
    const mirror = await this.#boat.mirror({ prefix: "bank/" });
    const record = () =>
      this.#claims.mirrors.push({ revision: mirror.revision, text: textOf(mirror.list()) });
    record();
    mirror.onChange(record);
    this.mirror = mirror;
  }

  #work(): Promise<unknown> {
    const random = this.#random;
    const queue = this.#boat.queue<JobData>("jobs");
    const ttlMs = this.#world.plan.leases.lockTtlMs;
    return queue.work(
      async ({ data, attempt }, { tx }) => {
        tx.put(`completed/${data.name.at(-1)}`, data.name);
        if (data.transfers) await this.#transfer(tx);
        if (data.addsJob)
          tx.add(queue, { ...data, name: `${data.name}+`, addsJob: false, delayMs: 0 });
        if (random.below(3) === 0) await this.#sleep(random.below(ttlMs));
        if (attempt <= data.throws && !this.isFinishing) throw new Error("the job fails");
      },
      {
        ...{ concurrency: 1 + random.below(4), attempts: 2, backoffMs: 50, ttlMs },
        onError: (error) => {
          if (!(error instanceof BoatError) && `${error}` !== "Error: the job fails")
            this.#claims.bugs.push(error);
        },
      },
    );
  }

  async #callInLoop(): Promise<void> {
    const calls = [
      () => this.#transact((tx) => this.#transfer(tx)),
      () => this.#transact((tx) => this.#transfer(tx)),
      () =>
        this.#transact(async (tx) => tx.put("audit", textOf(await tx.list({ prefix: "bank/" })))),
      () => this.#readBank(),
      () => this.#addJob(),
      () => this.#addJob(),
      () => Promise.all([1, 2, 3, 4].map(() => this.#addJob())),
      () => this.#callLimited(),
      () => this.#callLimited(),
      () => this.#boat.queue("jobs").retry({ all: true }),
    ];
    while (!this.#isDead && !this.isFinishing) {
      await this.#attempt(pick(this.#random, calls));
      await this.#sleep(1 + this.#random.below(2 * this.#world.plan.thinkTimeMsMean));
    }
  }

  /** An account without money has no key, so keys of the range come and go. */
  async #transfer(tx: Tx): Promise<void> {
    const from = this.#random.below(4);
    const amounts = [
      [from, -1],
      [(from + 1 + this.#random.below(3)) % 4, 1],
    ] as const;
    for (const [account, amount] of amounts) {
      const key = `bank/${account}`;
      const balance = ((await tx.get(key))?.json<number>() ?? 0) + amount;
      if (balance === 0) tx.delete(key);
      else tx.put(key, balance);
    }
  }

  async #readBank(): Promise<void> {
    const sum = await this.#boat.transact(async (tx) => {
      let total = 0;
      for (const account of [0, 1, 2, 3])
        total += (await tx.get(`bank/${account}`))?.json<number>() ?? 0;
      return total;
    });
    check(sum === 0, `a transaction reads the sum ${sum}`);
  }

  async #transact(work: (tx: Tx) => Promise<void>): Promise<void> {
    const { commits } = this.#claims;
    const id = this.#claims.newId();
    try {
      await this.#boat.transact(async (tx) => {
        await work(tx);
        tx.put("commit", id);
      });
      commits.set(id, true);
    } catch (error) {
      if (!(error instanceof BoatError)) throw error;
      if (error.applied === "unknown") this.#claims.unknownCommits += 1;
      commits.set(id, (await error.settle()).applied);
    }
  }

  /** A job with an id that is kept is added several times. */
  async #addJob(): Promise<void> {
    const random = this.#random;
    const name = this.#claims.newId();
    const delayMs = pick(random, [0, 0, 0, 300, 2000]);
    const data = {
      name,
      delayMs,
      throws: pick(random, [0, 0, 0, 1, 2]),
      addsJob: random.below(4) === 0,
      transfers: random.below(3) === 0,
    };
    const id = pick(random, [{}, { id: name, keepIdMs: 500 }, { id: name, keepIdMs: 1e9 }]);
    for (let count = id.keepIdMs === 1e9 ? 3 : 1; count > 0; count--) {
      if (await this.#attempt(() => this.#boat.queue("jobs").add(data, { delayMs, ...id })))
        this.#claims.jobs.add(name);
    }
  }

  async #callLimited(): Promise<void> {
    if ((await this.#boat.rateLimit("calls", rate)).allowed) this.#claims.allowed += 1;
  }
}

function recipeClients(world: World<RecipesModel>, claims: Claims): SimulatedClients {
  const { model, plan } = world;
  const processes: Process[] = [];
  const progressProblem = (): string | null => {
    // In a full store, a job that writes more than it frees stays failed.
    const { hasLowQuota } = model;
    if (
      !hasLowQuota &&
      model.keys("queue/app/jobs/:failed/").length > 0 &&
      processes[0]!.pending === 0
    )
      processes[0]!.call((boat) => boat.queue("jobs").retry({ all: true }));
    const open = [...model.jobs.keys()].filter((name) => !model.completed.has(name));
    if (open.length > (hasLowQuota ? model.keys("queue/app/jobs/:failed/").length : 0))
      return `the jobs ${open.join(", ")} are not completed`;
    const [left] = [...model.keys("rate-limit/"), ...model.keys("queue/app/jobs/:running/")];
    if (left !== undefined) return `the key ${left} is left`;
    const isBehind = ({ mirror }: Process) =>
      !mirror?.isCurrent || textOf(mirror.list()) !== model.bankAt(Number.POSITIVE_INFINITY);
    return processes.some(isBehind) ? "a mirror is out of date" : null;
  };
  return {
    start() {
      for (let at = 0; at < plan.clients; at++) processes.push(new Process(world, claims));
    },
    finish() {
      // Jobs that write more than they free need room. A fault that ends later sets these objects again.
      for (const server of world.servers) {
        const capacity = plan.capacities[server.id - 1];
        if (capacity !== undefined)
          server.capacity = Object.assign(capacity, { memoryBytes: 1e7, diskBytes: 1e7 });
      }
      for (const process of processes) {
        process.isFinishing = true;
        process.resume();
      }
    },
    get unansweredCount() {
      return processes.reduce((sum, { pending }) => sum + pending, 0);
    },
    addressNames: () => processes.flatMap(({ addresses }) => addresses),
    canReach: () => true,
    restartClient(random) {
      const at = random.below(processes.length);
      const process = processes[at]!;
      if (random.below(2) === 0) {
        process.pause();
        return world.after(random.below(3 * plan.leases.lockTtlMs), () => process.resume());
      }
      process.kill();
      processes[at] = new Process(world, claims);
    },
    requestFromAll() {
      const results = processes.map((process) =>
        process.call((boat) => boat.get("commit", { timeoutMs: 20_000 })),
      );
      return () => (results.every(({ isOk }) => isOk) ? null : "a read has failed");
    },
    progressProblem,
    checkEnd() {
      for (const process of processes) process.kill();
      if (claims.bugs.length > 0) throw claims.bugs[0];
      for (const [id, isApplied] of claims.commits)
        check(
          model.commits.has(id) === isApplied,
          `transaction ${id} is reported as ${isApplied ? "" : "not "}applied`,
        );
      for (const name of claims.jobs)
        check(model.jobs.has(name), `job ${name} was added, but is not in the log`);
      for (const { revision, text } of claims.mirrors)
        check(
          text === model.bankAt(revision),
          `a mirror has ${text} at revision ${revision}, the store ${model.bankAt(revision)}`,
        );
      check(
        claims.allowed <= model.admissions.length,
        "more calls are allowed than the log has counted",
      );
    },
  };
}

/** The plan of the seed, with at least two clients, which fail, and room for some jobs. */
function planOf(seed: number): SimulationPlan {
  const plan = drawPlan(seed);
  const clients = Math.max(2, plan.clients);
  const { storeLimits, faultRates } = plan;
  return {
    ...plan,
    clients,
    steps: 2 * plan.steps,
    requestsInFlight: Math.max(2, plan.requestsInFlight),
    thinkTimeMsMean: Math.min(50, plan.thinkTimeMsMean),
    storeLimits: { ...storeLimits, sessionsMax: Math.max(storeLimits.sessionsMax, clients + 1) },
    faultRates: { ...faultRates, "client-restart": Math.max(3, faultRates["client-restart"]) },
    capacities: plan.capacities.map((one) => ({
      ...one,
      memoryBytes: 5 * one.memoryBytes,
      diskBytes: 5 * one.diskBytes,
    })),
  };
}

export function runRecipes(seed: number) {
  const plan = planOf(seed);
  const world = new World(plan, { createModel: () => new RecipesModel(plan) });
  const claims = new Claims();
  const { failure } = runPhases(world, recipeClients(world, claims));
  const { commits, completed, admissions, counts } = world.model;
  const { unknownCommits, mirrors } = claims;
  return {
    failure,
    hash: world.trace.hash,
    counts: {
      commits: commits.size,
      unknownCommits,
      jobs: completed.size,
      admissions: admissions.length,
      mirrorUpdates: mirrors.length,
      ...counts,
    },
  };
}
