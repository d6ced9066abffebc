/**
 * A worker of a queue. One step of a transaction takes the first jobs that are due, so workers never conflict. due-jobs.ts wakes it,
 * run-job.ts runs a job, and upkeep.ts returns the jobs of dead workers.
 */
import type { StorePin } from "../../../client/known-store.ts";
import { deferred } from "../../../platform/deferred.ts";
import { checkArgument, checkCount, checkDelay, checkOptions, checkTtl } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import type { Scheduled } from "../../transaction.ts";
import { Alarm } from "../alarm.ts";
import { callAfter, callOnAbort, type Host, notify, retryMs, sleep } from "../host.ts";
import { Completions, untilAnswered } from "./completions.ts";
import { DueJobs } from "./due-jobs.ts";
import type { QueueKeys } from "./jobs.ts";
import { Prefetch, prefetchedMsMax } from "./prefetch.ts";
import { type Job, type JobHandler, type Runner, runJob } from "./run-job.ts";
import { TakenJob } from "./taken-job.ts";
import { Upkeep } from "./upkeep.ts";

/** Options of `work`. `timeoutMs` applies to the start; `signal` also stops the worker, without waiting for its jobs. */
export type WorkOptions<Data = unknown> = CallOptions & {
  /** Jobs that run at the same time. Default: 1. */
  readonly concurrency?: number;
  /** A job whose handler has thrown this often is failed. Default: 3. */
  readonly attempts?: number;
  /** The delay before the second attempt. It doubles with each further one, up to an hour. Default: 1000. */
  readonly backoffMs?: number;
  /** The lease of a job: the time after which it returns if this process dies. The worker renews it. Default: 10000. */
  readonly ttlMs?: number;
  /** The most jobs that are taken ahead, while jobs are shorter than a request. 0: none. Default: 100. */
  readonly prefetch?: number;
  /** Called with each error of a handler, and without a job for errors of the worker itself. The worker continues. */
  readonly onError?: (error: unknown, job?: Job<Data>) => void;
};

type Settings = Required<Omit<WorkOptions, keyof CallOptions>>;

const takenJobsMax = 500;
const stopMsDefault = 10_000;

/** A job that has not begun. `decide` tells it whether to run or to go back. */
type Prefetched = { readonly job: TakenJob; readonly decide: (runs: boolean) => void };

/** Takes jobs from a queue and runs them, from `work`. */
export class Worker {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #settings: Settings;
  /** For the jobs of the current store, which `#pin` names. */
  #runner: Runner;
  #pin: StorePin = {};
  readonly #stopping = new AbortController();
  readonly #alarm: Alarm;
  readonly #due: DueJobs;
  readonly #upkeep: Upkeep;
  readonly #prefetch: Prefetch;
  /** All jobs that this worker has, each with its end. */
  readonly #jobs = new Map<TakenJob, Promise<void>>();
  readonly #prefetched: Prefetched[] = [];
  /** The jobs that count for the concurrency, with their start: their handler runs, or may run again. */
  readonly #busy = new Map<TakenJob, number>();
  #returningCount = 0;
  /** Whether jobs were returned since the last request for jobs was sent. Those that it brings are later ones. */
  #hasReturned = false;
  #taking: Promise<void> = Promise.resolve();

  private constructor(host: Host, keys: QueueKeys, handler: JobHandler, settings: Settings) {
    this.#host = host;
    this.#keys = keys;
    this.#settings = settings;
    const { signal } = this.#stopping;
    const onError = (error: unknown, job?: Job): void => {
      if (!host.closed.aborted) notify(() => settings.onError(error, job));
    };
    this.#runner = this.#createRunner({ handler, onError });
    this.#alarm = new Alarm(host, signal);
    this.#due = new DueJobs(host, {
      prefix: keys.waiting,
      signal,
      onDue: () => this.#alarm.ring(),
      onError,
    });
    this.#upkeep = new Upkeep(host, keys, { ttlMs: settings.ttlMs, signal, onError });
    this.#prefetch = new Prefetch(settings);
  }

  #createRunner({ handler, onError }: Pick<Runner, "handler" | "onError">): Runner {
    const host = this.#host.inOneStore(this.#pin);
    const completions = new Completions(host.boat, {
      keepsOrder: this.#settings.concurrency === 1,
    });
    return { ...this.#settings, host, handler, completions, onError };
  }

  /** If the new store has these jobs too, they return there when their leases end. */
  #onStoreReplaced(): void {
    for (const job of this.#jobs.keys()) {
      job.abort("the nodes have another store now");
      job.drop();
    }
    this.#returnPrefetched();
  }

  /** @internal */
  static async start(
    host: Host,
    keys: QueueKeys,
    handler: JobHandler,
    options: WorkOptions,
  ): Promise<Worker> {
    checkArgument(typeof handler === "function", "`handler` must be a function", "work");
    const { settings, limits } = checkWorkOptions(options);
    // Takes no job. It fails if the cluster does not answer, has too low a level, or permits this client only to read.
    await host.root.txn(
      { do: [{ take: keys.waiting, clock: keys.clock, into: keys.running, limit: 0 }] },
      { ...limits, timeoutMs: limits.timeoutMs ?? host.startTimeoutMs() },
    );
    const worker = new Worker(host, keys, handler, settings);
    host.workers.add(worker);
    const stopListening = host.onStoreReplaced(() => worker.#onStoreReplaced());
    worker.#taking = worker.#takeJobs();
    void worker.#upkeep.run();
    const forget = callOnAbort(
      [limits.signal, host.closed],
      () => void worker.stop({ timeoutMs: 0 }),
    );
    void worker.#taking
      .then(() => Promise.all(worker.#jobs.values()))
      .then(() => {
        forget();
        stopListening();
        host.workers.delete(worker);
      });
    return worker;
  }

  /**
   * Takes no more jobs, and waits for those that run, at most for `timeoutMs` (default: 10000) or until `signal` is aborted. Then it
   * aborts the rest and puts them back at the front of the queue. Does not fail: what cannot be put back returns after its lease.
   */
  async stop(options: CallOptions = {}): Promise<void> {
    checkOptions(options, callOptions, "stop");
    const host = this.#host;
    const { timeoutMs = stopMsDefault, signal } = options;
    this.#stopping.abort();
    this.#returnPrefetched();
    const ended = this.#taking.then(() => Promise.all(this.#jobs.values()));
    if (timeoutMs > 0 && (await host.wait(sleep(host, timeoutMs, { signal, until: ended }))))
      return;
    const giveBack = (): Promise<unknown> =>
      Promise.allSettled(
        Array.from(this.#jobs.keys(), (job) => {
          job.abort("its worker is stopped");
          return job.giveBack();
        }),
      );
    // The last step can still bring jobs.
    const until = Promise.all([giveBack(), this.#taking.then(giveBack)]);
    await host.wait(sleep(host, host.timeoutMs, { until }));
    for (const job of this.#jobs.keys()) job.drop();
    host.workers.delete(this);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  async #takeJobs(): Promise<void> {
    const host = this.#host;
    while (!this.#stopping.signal.aborted) {
      const [room, { dueAt }] = [this.#room(), this.#due];
      if (room > 0 && dueAt <= host.clock.now()) {
        await this.#take(Math.min(room, takenJobsMax)).catch((error: unknown) => {
          this.#runner.onError(error);
          this.#due.dueAt = host.clock.now() + retryMs;
        });
      } else if (room > 0 && Number.isFinite(dueAt)) await host.wait(this.#alarm.wait(dueAt));
      else await this.#alarm.wait(Number.POSITIVE_INFINITY);
    }
  }

  /** The number of jobs to take now. As many again can wait for their completion. */
  #room(): number {
    const { count } = this.#prefetch;
    // Later jobs must not pass those that are on their way back.
    if (this.#returningCount > 0) return 0;
    const wanted = this.#settings.concurrency + count;
    const room = Math.min(
      wanted - this.#busy.size - this.#prefetched.length,
      2 * wanted - this.#jobs.size,
    );
    return room > count / 2 ? room : 0;
  }

  async #take(limit: number): Promise<void> {
    if (this.#pin.store?.isReplaced === true) {
      this.#pin = {};
      this.#runner = this.#createRunner(this.#runner);
    }
    const runner = this.#runner;
    const { host } = runner;
    const { waiting, running, clock } = this.#keys;
    const sentAt = host.clock.now();
    this.#hasReturned = false;
    const step = { take: waiting, clock, into: running, delayMs: this.#settings.ttlMs, limit };
    const { results, revision } = await host.root.txn({ do: [step] }, untilAnswered);
    const { entries, nextMs } = results[0] as Scheduled;
    this.#due.onTaken(revision, nextMs);
    this.#upkeep.onTake();
    // Without a backlog, jobs that are taken ahead would be missing at idle workers.
    if (nextMs !== 0) this.#prefetch.count = 0;
    else
      this.#prefetch.onTaken({
        requestMs: host.clock.now() - sentAt,
        unsent: this.#runner.completions.waitingCount,
      });
    for (const entry of entries) {
      const job = new TakenJob(host, this.#keys, entry);
      const { promise, resolve: decide } = deferred<boolean>();
      this.#prefetched.push({ job, decide });
      this.#jobs.set(
        job,
        promise.then((runs) => this.#finish(job, { runner, runs, takenAt: sentAt })),
      );
    }
    if (this.#stopping.signal.aborted || this.#hasReturned) return this.#returnPrefetched();
    this.#beginJobs();
    // One of these may have ended its last worker. The others must not lose their lease with it again.
    if (this.#prefetched.some(({ job }) => job.record.expiries > 0)) this.#returnPrefetched();
    const last = this.#prefetched.at(-1);
    if (last === undefined || entries.length === 0) return;
    const cancel = callAfter(host, prefetchedMsMax, () => {
      if (this.#prefetched.includes(last)) this.#returnPrefetched();
    });
    void this.#jobs.get(last.job)?.then(cancel);
  }

  #beginJobs(): void {
    while (this.#busy.size < this.#settings.concurrency && this.#prefetched.length > 0) {
      const { job, decide } = this.#prefetched.shift()!;
      this.#busy.set(job, this.#host.clock.now());
      decide(true);
    }
  }

  #returnPrefetched(): void {
    this.#returningCount += this.#prefetched.length;
    for (const { decide } of this.#prefetched.splice(0)) decide(false);
    this.#hasReturned = true;
    this.#prefetch.reset();
  }

  async #finish(
    job: TakenJob,
    {
      runner,
      runs,
      takenAt,
    }: { readonly runner: Runner; readonly runs: boolean; readonly takenAt: number },
  ): Promise<void> {
    try {
      if (!runs) return await job.giveBack();
      await job.hold(this.#settings.ttlMs, takenAt);
      await runJob(runner, job, () => this.#makeRoom(job));
    } catch (error) {
      this.#runner.onError(error);
    } finally {
      if (!runs) this.#returningCount -= 1;
      job.drop();
      this.#jobs.delete(job);
      this.#makeRoom(job);
    }
  }

  #makeRoom(job: TakenJob): void {
    const startedAt = this.#busy.get(job);
    if (startedAt !== undefined) this.#prefetch.onJobEnded(this.#host.clock.now() - startedAt);
    this.#busy.delete(job);
    this.#beginJobs();
    if (this.#room() > 0) this.#alarm.ring();
  }
}

function checkWorkOptions(options: WorkOptions): {
  readonly settings: Settings;
  readonly limits: CallOptions;
} {
  const call = "work";
  checkOptions(
    options,
    ["concurrency", "attempts", "backoffMs", "ttlMs", "prefetch", "onError", ...callOptions],
    call,
  );
  const {
    concurrency = 1,
    attempts = 3,
    backoffMs = 1000,
    ttlMs = 10_000,
    prefetch = 100,
    onError = () => undefined,
    ...limits
  } = options;
  checkCount(concurrency, { call, name: "concurrency" }, 10_000);
  checkCount(attempts, { call, name: "attempts" });
  checkDelay(backoffMs, { call, name: "backoffMs" });
  checkTtl(ttlMs, { call, name: "ttlMs" });
  if (prefetch !== 0) checkCount(prefetch, { call, name: "prefetch" }, 10_000);
  checkArgument(typeof onError === "function", "`onError` must be a function", call);
  return { settings: { concurrency, attempts, backoffMs, ttlMs, prefetch, onError }, limits };
}
