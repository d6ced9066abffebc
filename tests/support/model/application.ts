/**
 * A simulated application process. It uses a real `Boat` in a namespace to keep a mirror, run
 * workers, hold locks, exchange messages and make random calls.
 */
import { emptyBytes } from "../../../src/base/bytes.ts";
import { Client } from "../../../src/connection/client.ts";
import { Boat, BoatError, type Held, type Mirror, type Tx } from "../../../src/index.ts";
import { type Operation, putOperation, storeLimits } from "../../../src/operations/command.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { type Holder, Holders } from "./holders.ts";
import { type JobData, jobLimit } from "./jobs-model.ts";
import { Messages } from "./messages.ts";
import { check, rate } from "./model.ts";
import { Process } from "./process.ts";
import { ResumingReader } from "./resuming-reader.ts";
import type { Run } from "./run.ts";

/**
 * The results that the library reported to the applications. They are checked against the committed
 * log at the end of the run.
 */
export class Claims {
  /** Whether each write was reported as applied, keyed by write ID. */
  readonly commits = new Map<string, boolean>();
  readonly jobs = new Set<string>();
  readonly cancelled = new Set<string>();
  readonly mirrors: { revision: number; text: string }[] = [];
  /** Keys of the lock entries that the test deliberately deleted or overwrote. */
  readonly displaced = new Set<string>();
  readonly holders: Holders;
  allowed = 0;

  constructor(run: Run) {
    this.holders = new Holders(run);
  }
}

export const textOf = (entries: readonly { key: string; text(): string }[]): string =>
  entries.map((entry) => `${entry.key}=${entry.text()}`).join();

export class Application {
  readonly process: Process;
  /** The number of calls in progress. */
  pending = 0;
  mirror: Mirror | null = null;
  messages: Messages | null = null;
  reader: ResumingReader | null = null;
  readonly #run: Run;
  readonly #claims: Claims;
  /** The abort signals of the jobs whose handler has already run at least once. */
  readonly #begun = new WeakSet<AbortSignal>();
  /** Names of the jobs whose handler has blocked this process. */
  readonly #blocking = new Set<string>();
  #root!: Boat;
  /** A namespace view of `#root`. Closing the view has no effect. */
  #boat!: Boat;
  /** A low-level client for writes that the library's API does not support. */
  #client: Client | null = null;

  constructor(run: Run, claims: Claims) {
    this.#run = run;
    this.#claims = claims;
    this.process = new Process(run);
    this.process.spawn(() => this.#start());
  }

  kill(): void {
    this.process.kill(() => {
      this.#root.close();
      this.#client?.close();
    });
  }

  /**
   * Starts `work` and returns an object whose `isOk` becomes true if it succeeds. The call counts
   * as pending even while a process pause delays its start.
   */
  call(work: (boat: Boat) => Promise<unknown>): { isOk: boolean } {
    const result = { isOk: false };
    this.pending += 1;
    this.process.spawn(async () => {
      this.pending -= 1;
      result.isOk = await this.#attempt(() => work(this.#boat));
    });
    return result;
  }

  get #isCalling(): boolean {
    return !this.process.isDead && !this.#run.isFinishing;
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

  async #start(): Promise<void> {
    const { process } = this;
    const { plan } = this.#run.site.world;
    this.#root = await Boat.open(process.target, plan.requestTimeoutMs);
    this.#boat = this.#root.namespace("app/");
    this.#client = await Client.open(process.target);
    process.guard(this.#startPatiently(() => this.#openMirror()));
    process.guard(this.#startPatiently(() => this.#work()));
    process.guard(this.#startPatiently(() => this.#workTimed()));
    process.guard(this.#repeat(() => this.#hold(), this.#run.ttlMs / 2));
    const messages = new Messages(this.#run, process, this.#boat);
    this.messages = messages;
    process.guard(this.#startPatiently(() => messages.subscribe()));
    process.guard(this.#repeat(() => messages.publish(), 4 * plan.thinkTimeMsMean + 200));
    const reader = new ResumingReader(this.#run, this.#boat);
    this.reader = reader;
    process.guard(this.#keepReading(reader));
    for (let caller = 0; caller < Math.min(3, plan.requestsInFlight); caller++)
      process.guard(this.#repeat(() => this.#callAtRandom(), 2 * plan.thinkTimeMsMean));
  }

  /** A read lasts until messages arrive, so it does not count as a pending call. */
  async #keepReading(reader: ResumingReader): Promise<void> {
    for (let round = 0; !this.process.isDead; round++) {
      await reader.read().catch((error) => error instanceof BoatError || Promise.reject(error));
      await this.process.sleep(round % 4 === 3 && !this.#run.isFinishing ? 1000 : 20);
    }
  }

  async #startPatiently(start: () => Promise<unknown>): Promise<void> {
    while (!this.process.isDead && !(await this.#attempt(start)))
      await this.process.sleep(this.#run.isFinishing ? 5000 : 300);
  }

  async #repeat(call: () => Promise<unknown>, pauseMsMax: number): Promise<void> {
    while (this.#isCalling) {
      await this.#attempt(call);
      await this.process.sleep(1 + this.process.random.below(pauseMsMax));
    }
  }

  #callAtRandom(): Promise<unknown> {
    return pick<() => Promise<unknown>>(this.process.random, [
      () => this.#transact((tx) => this.#transfer(tx)),
      () => this.#transact((tx) => this.#transfer(tx)),
      (isSlow = this.process.random.below(3) === 0) =>
        this.#transact(async (tx) => {
          const bank = await tx.list({ prefix: "bank/" });
          // A slow audit keeps conflicting with the transfers, which makes it reserve the accounts.
          if (isSlow) await this.process.sleep(150);
          tx.put("audit", textOf(bank));
        }),
      () => this.#write((id) => this.#boat.put("commit", id)),
      () => this.#readBank(),
      () => this.#addJob(),
      () => this.#addJob(),
      () => Promise.all([1, 2, 3, 4].map(() => this.#addJob())),
      () => this.#addAndChangeJob(),
      () => this.#addAndChangeJob(),
      () => this.#changeQueue(),
      () => this.#callLimited(),
      () => this.#callLimited(),
      () => this.#boat.queue("jobs").retry({ all: true }),
      () => this.#changeNote(),
      () => this.#useLease(),
    ])();
  }

  // Mirrors and transactions

  async #openMirror(): Promise<void> {
    const mirror = await this.#boat.mirror({ prefix: "bank/" });
    const record = () =>
      this.#claims.mirrors.push({ revision: mirror.revision, text: textOf(mirror.list()) });
    record();
    mirror.onChange(record);
    this.mirror = mirror;
  }

  /**
   * Moves one unit between two random accounts. An account with a zero balance is deleted, so keys
   * in the range appear and disappear.
   */
  async #transfer(tx: Tx): Promise<void> {
    const { random } = this.process;
    const from = random.below(4);
    const amounts = [
      [from, -1],
      [(from + 1 + random.below(3)) % 4, 1],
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

  #transact(work: (tx: Tx) => Promise<void>): Promise<void> {
    return this.#write((id) =>
      this.#boat.transact(async (tx) => {
        await work(tx);
        tx.put("commit", id);
      }),
    );
  }

  /**
   * Runs a write under a new ID and records whether it was applied. `write` must store the ID in
   * the key "commit".
   */
  async #write(write: (id: string) => Promise<unknown>): Promise<void> {
    const { commits } = this.#claims;
    const id = this.#run.newId();
    try {
      await write(id);
      commits.set(id, true);
    } catch (error) {
      if (!(error instanceof BoatError)) throw error;
      if (error.applied === "unknown") this.#run.count("unknownCommits");
      commits.set(id, (await error.settle()).applied);
    }
  }

  /**
   * Writes or deletes a random note. Notes are the keys that imports and prefix restores are
   * allowed to change. Some versions of a note differ only in their lease.
   */
  #changeNote(): Promise<unknown> {
    const { random } = this.process;
    const key = `notes/${random.below(5)}`;
    if (random.below(4) === 0) return this.#boat.delete(key);
    return this.#boat.put(key, `${random.below(2)}`, pick(random, [{}, { ttlMs: 3_600_000 }]));
  }

  /**
   * Acquires a lease and holds it briefly. The TTL may be shorter than the time that a stalled
   * grant takes.
   */
  async #useLease(): Promise<void> {
    const { process } = this;
    const ttlMs = pick(process.random, [storeLimits.leaseMsMin, this.#run.ttlMs]);
    await using lease = await this.#boat.lease({ ttlMs });
    check(!lease.signal.aborted, "a new lease is lost already");
    this.#run.count("leases");
    this.#checkReason(lease.signal);
    await process.sleep(process.random.below(50));
  }

  /**
   * Records a bug if the signal is aborted with anything other than a BoatError. The library must
   * only expose BoatErrors, whether as rejections (see `#attempt`), through `onError` or as abort
   * reasons.
   */
  #checkReason(signal: AbortSignal): void {
    signal.addEventListener("abort", () => {
      if (!(signal.reason instanceof BoatError)) this.#run.bugs.push(signal.reason);
    });
  }

  async #callLimited(): Promise<void> {
    if ((await this.#boat.rateLimit("calls", rate)).allowed) this.#claims.allowed += 1;
  }

  // Jobs

  #work(): Promise<unknown> {
    const { process } = this;
    const { random } = process;
    const { ttlMs } = this.#run;
    const queue = this.#boat.queue<JobData>("jobs");
    return queue.work(
      async ({ data, attempt }, { tx, signal, progress }) => {
        using _ = this.#beginJob(data.name, signal);
        tx.put(`completed/${data.name.at(-1)}`, data.name);
        if (data.isCancellable) void progress(attempt);
        if (data.transfers) await this.#transfer(tx);
        if (data.addsJob)
          tx.add(queue, {
            ...data,
            name: `${data.name}+`,
            addsJob: false,
            delayMs: 0,
            isCancellable: false,
          });
        const workMsMax = this.#run.isFinishing ? 0 : pick(random, [0, 0, 0, 0, ttlMs, 4 * ttlMs]);
        if (workMsMax > 0) await process.sleep(random.below(workMsMax));
        if (
          !this.#run.isFinishing &&
          !signal.aborted &&
          process.isAwake &&
          random.below(25) === 0
        ) {
          this.#blocking.add(data.name);
          process.pauseFor(2 * ttlMs);
        }
        if (attempt <= data.throws && !this.#run.isFinishing) throw new Error("the job fails");
      },
      {
        ...{ concurrency: 1 + random.below(8), attempts: 2, backoffMs: 50, ttlMs },
        onError: (error) => {
          if (!(error instanceof BoatError) && `${error}` !== "Error: the job fails")
            this.#run.bugs.push(error);
        },
      },
    );
  }

  /**
   * Starts a worker for the rate-limited queue, which contains scheduled jobs plus other jobs that
   * keep the limit saturated.
   */
  #workTimed(): Promise<unknown> {
    const { site, bugs, ttlMs } = this.#run;
    const onError = (error: unknown): void => void (error instanceof BoatError || bugs.push(error));
    const handler = ({ id }: { id: string }): void => site.world.model.jobs.onLimitedStart(id);
    return this.#boat
      .queue("timed")
      .work(handler, { limit: jobLimit, concurrency: 2, ttlMs, onError });
  }

  async #changeQueue(): Promise<unknown> {
    const { random } = this.process;
    const [jobs, timed] = [this.#boat.queue("jobs"), this.#boat.queue("timed")];
    // The IDs of completed jobs are not kept, so only the schedule itself can prevent two jobs for
    // the same scheduled run.
    const timing = {
      ...pick(random, [{ everyMs: 400 }, { everyMs: 400 }, { cron: "* * * * * *" }]),
      keepIdMs: 0,
    };
    return await pick<() => Promise<unknown>>(random, [
      () =>
        jobs
          .pause()
          .then(() => this.process.sleep(random.below(200)))
          .finally(() => jobs.resume()),
      () => jobs.resume(),
      () => timed.repeat("beat", random.below(2), timing),
      () => timed.repeat("beat", 0, timing),
      () => Promise.all([1, 2, 3].map((data) => timed.add(data))),
    ])();
  }

  /**
   * Adds a job, then cancels or reschedules it after a random delay, so that the job may be in any
   * state by then.
   */
  async #addAndChangeJob(): Promise<void> {
    const { process } = this;
    const { random } = process;
    const queue = this.#boat.queue<JobData>("jobs");
    const [name, delayMs, movedMs] = [
      this.#run.newId(),
      pick(random, [0, 0, 300]),
      pick(random, [0, 500]),
    ];
    const data = {
      name,
      delayMs,
      movedMs,
      throws: random.below(2),
      addsJob: false,
      transfers: false,
      isCancellable: true,
    };
    const { id } = await queue.add(data, { delayMs, priority: random.below(3) - 1 });
    this.#claims.jobs.add(name);
    await process.sleep(random.below(pick(random, [5, 100])));
    const isCancelled = await pick<() => Promise<boolean>>(random, [
      () => queue.cancel(id),
      () => this.#boat.transact((tx) => tx.cancel(queue, id)),
      () => queue.reschedule(id, { delayMs: movedMs }).then(() => false),
    ])();
    if (isCancelled) this.#claims.cancelled.add(name);
  }

  #beginJob(name: string, signal: AbortSignal): Disposable {
    const { process } = this;
    const { holders } = this.#claims;
    const { site } = this.#run;
    const { model } = site.world;
    const { epoch } = model;
    const holder: Holder = {
      ...{ process, kind: "job", name: `job ${name}`, signal },
      isOver: () => site.world.model.runningKeyOf(name) === undefined,
      leaseKey: () => site.world.model.runningKeyOf(name),
      leaseMs: () => site.world.model.jobs.leasesMs.get(name) ?? 0,
      hasBlocked: this.#blocking.has(name),
      isExempt: () =>
        model !== site.world.model ||
        model.epoch !== epoch ||
        epoch % 2 === 1 ||
        model.jobs.cancelled.has(name) ||
        !model.isNative(name),
    };
    let hasEnded = false;
    const start = (): void => void (hasEnded || holders.onStart(holder));
    // After a conflict, the handler reruns immediately. Like a handler that resumes after a pause,
    // it is checked only once the process is awake.
    if (this.#begun.has(signal)) process.whenAwake(start);
    else {
      start();
      this.#checkReason(signal);
    }
    this.#begun.add(signal);
    return {
      [Symbol.dispose]: () => {
        hasEnded = true;
        holders.onEnd(holder);
      },
    };
  }

  /**
   * Adds a random job. A job whose ID is kept for the whole run is added three times to test
   * deduplication. Two other IDs are reused constantly.
   */
  async #addJob(): Promise<void> {
    const { random } = this.process;
    const name = this.#run.newId();
    const delayMs = pick(random, [0, 0, 0, 300, 2000]);
    const data = {
      name,
      delayMs,
      throws: pick(random, [0, 0, 0, 1, 2]),
      addsJob: random.below(4) === 0,
      transfers: random.below(3) === 0,
    };
    const reused = { id: `reused-${random.below(2)}`, keepIdMs: 50 };
    const id = pick<{ id?: string; keepIdMs?: number }>(random, [
      ...[{}, { id: name, keepIdMs: 500 }, { id: name, keepIdMs: 1e9 }],
      ...[reused, reused],
    ]);
    for (let count = id.keepIdMs === 1e9 ? 3 : 1; count > 0; count--) {
      await this.#attempt(async () => {
        const { added } = await this.#boat.queue("jobs").add(data, { delayMs, ...id });
        if (added || id !== reused) this.#claims.jobs.add(name);
        if (added && id === reused) this.#run.count("reusedIds");
      });
    }
  }

  // Locks

  #hold(): Promise<unknown> {
    const boat = this.#boat;
    const { random } = this.process;
    const { ttlMs } = this.#run;
    const options = { ttlMs, waitMs: pick(random, [0, ttlMs, 6 * ttlMs, 6 * ttlMs]) };
    return pick(random, [
      () => boat.lock("a", options, (held) => this.#use("lock", 1, held)),
      () => boat.lock("a", options, (held) => this.#use("lock", 1, held)),
      () => boat.elect("a", "me", options, (held) => this.#use("leadership", 1, held)),
      () => boat.semaphore("a", 2, options, (held) => this.#use("semaphore", 2, held)),
    ])();
  }

  /**
   * Holds a lock for a random time. It keeps running for a while after its signal is aborted, so
   * that it overlaps with the next holder.
   */
  async #use(name: string, limit: number, { signal, token, isHeld }: Held): Promise<void> {
    const { process } = this;
    const { random } = process;
    const { holders, displaced } = this.#claims;
    const { site, ttlMs } = this.#run;
    const { key } = isHeld as { readonly key: string };
    const holder: Holder = {
      ...{ process, kind: "lock", name, signal },
      isOver: () => site.world.model.revisionOf(key) !== token,
      isExempt: () => displaced.has(key) || !site.world.model.isNative(key),
    };
    this.#run.count("holds");
    this.#checkReason(signal);
    holders.onStart(holder, limit);
    try {
      if (random.below(8) === 0) this.#displace(key);
      const holdMsMax = this.#run.isFinishing ? 10 : pick(random, [10, ttlMs, 3 * ttlMs]);
      await process.sleep(random.below(holdMsMax));
      if (limit === 1)
        await this.#attempt(() =>
          this.#boat.txn({ if: [isHeld], do: [{ put: `fenced/${name}`, value: `${token}` }] }),
        );
      // If the library never notifies a holder that lost its lock, this loop keeps the call
      // pending, which fails the run.
      while (holder.isOver() && !signal.aborted && !process.isDead) await process.sleep(50);
    } finally {
      holders.onEnd(holder);
    }
  }

  /** Uses a second client to delete the lock entry, or to overwrite it while keeping its lease. */
  #displace(key: string): void {
    const client = this.#client!;
    const operation = pick<Operation>(this.process.random, [
      { kind: "delete", key },
      { ...putOperation(key, emptyBytes), kind: "update", expiry: { kind: "keep" } },
    ]);
    const deadline = (client.now + this.#run.ttlMs) as typeof client.now;
    this.#claims.displaced.add(key);
    client.submit({ operation, consistency: "linearizable", retryOf: null, deadline }, (result) => {
      if (result.kind === "committed") this.#run.count("displaced");
    });
  }
}
