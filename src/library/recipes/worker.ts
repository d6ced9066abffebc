/**
 * A worker of a queue. One step of a transaction takes the first jobs that are due, so workers never conflict. When no job is due, a
 * watch or the time of the next delayed job wakes the worker. upkeep.ts returns the jobs of dead workers.
 */
import { errorMessage } from "../../base/error.ts";
import { clockAgeMsMax } from "../../store/schedule.ts";
import { checkArgument, checkCount, checkDelay, checkOptions, checkTtl } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { BoatError } from "../errors.ts";
import type { Scheduled } from "../transaction.ts";
import { Alarm } from "./alarm.ts";
import { callOnAbort, type Host, notify, retryMs, sleep } from "./host.ts";
import type { QueueKeys } from "./jobs.ts";
import { TakenJob, untilAnswered } from "./taken-job.ts";
import { type Commit, runUntilCommitted } from "./transact.ts";
import type { Tx } from "./tx.ts";
import { Upkeep } from "./upkeep.ts";

/** A job as its handler gets it. */
export type Job<Data = unknown> = {
  readonly id: string;
  readonly data: Data;
  /** 1, and one more for each earlier attempt that has thrown. */
  readonly attempt: number;
};

/** Runs a job. `signal` is aborted when another worker may get the job. If the handler throws, nothing of `tx` is written. */
export type JobHandler<Data = unknown> = (
  job: Job<Data>,
  context: { readonly signal: AbortSignal; readonly tx: Tx },
) => unknown;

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
  /** Called with each error of a handler, and without a job for errors of the worker itself, which goes on. */
  readonly onError?: (error: unknown, job?: Job<Data>) => void;
};

type Settings = Required<Omit<WorkOptions, keyof CallOptions>>;

const backoffMsMax = 3_600_000;
const takenJobsMax = 200;
const stopMsDefault = 10_000;
/** After so many changes without an empty queue, the worker needs no watch: each step tells it that more jobs wait. */
const watchedChangesMax = 200;

/** Takes jobs from a queue and runs them, from `work`. */
export class Worker {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #handler: JobHandler;
  readonly #settings: Settings;
  readonly #stopping = new AbortController();
  readonly #alarm: Alarm;
  readonly #upkeep: Upkeep;
  /** Each with the end of its run. */
  readonly #jobs = new Map<TakenJob, Promise<void>>();
  /** The jobs that count for the concurrency: their handler runs, or may run again. */
  readonly #busy = new Set<TakenJob>();
  /** When the next job is due, by the local clock. */
  #dueAt = 0;
  /** The revision of the last step, and that of the last job that the watch has reported. */
  #takenRevision = 0;
  #addedRevision = 0;
  #isWatching = false;
  #watchedChanges = 0;
  #taking: Promise<void> = Promise.resolve();

  private constructor(host: Host, keys: QueueKeys, handler: JobHandler, settings: Settings) {
    this.#host = host;
    this.#keys = keys;
    this.#handler = handler;
    this.#settings = settings;
    const { signal } = this.#stopping;
    this.#alarm = new Alarm(host, signal);
    this.#upkeep = new Upkeep(host, keys, {
      ttlMs: settings.ttlMs,
      signal,
      onError: (error) => this.#report(error),
    });
  }

  /** @internal */
  static async start(
    host: Host,
    keys: QueueKeys,
    handler: JobHandler,
    options: WorkOptions,
  ): Promise<Worker> {
    const call = "work";
    checkArgument(typeof handler === "function", "`handler` must be a function", call);
    checkOptions(
      options,
      ["concurrency", "attempts", "backoffMs", "ttlMs", "onError", ...callOptions],
      call,
    );
    const {
      concurrency = 1,
      attempts = 3,
      backoffMs = 1000,
      ttlMs = 10_000,
      onError = () => undefined,
      ...limits
    } = options;
    checkCount(concurrency, { call, name: "concurrency" }, 10_000);
    checkCount(attempts, { call, name: "attempts" });
    checkDelay(backoffMs, { call, name: "backoffMs" });
    checkTtl(ttlMs, { call, name: "ttlMs" });
    checkArgument(typeof onError === "function", "`onError` must be a function", call);
    // Takes no job. It fails if the cluster does not answer, has too low a level, or permits this client only to read.
    await host.root.txn(
      { do: [{ take: keys.waiting, clock: keys.clock, into: keys.running, limit: 0 }] },
      limits,
    );
    const worker = new Worker(host, keys, handler, {
      concurrency,
      attempts,
      backoffMs,
      ttlMs,
      onError,
    });
    host.workers.add(worker);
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
    const { signal } = this.#stopping;
    while (!signal.aborted) {
      const room = this.#settings.concurrency - this.#busy.size;
      if (room > 0 && this.#dueAt <= host.clock.now()) {
        await this.#take(Math.min(room, takenJobsMax)).catch((error: unknown) => {
          this.#report(error);
          this.#dueAt = host.clock.now() + retryMs;
        });
      } else if (room > 0 && Number.isFinite(this.#dueAt))
        await host.wait(this.#alarm.wait(this.#dueAt));
      else await this.#alarm.wait(Number.POSITIVE_INFINITY);
    }
  }

  async #take(limit: number): Promise<void> {
    const { root, clock: localClock } = this.#host;
    const { waiting, running, clock } = this.#keys;
    const { ttlMs } = this.#settings;
    const completing = [...this.#jobs].flatMap(([job, end]) => (this.#busy.has(job) ? [] : [end]));
    const sentAt = localClock.now();
    const step = { take: waiting, clock, into: running, delayMs: ttlMs, limit };
    const { results, revision } = await root.txn({ do: [step] }, untilAnswered);
    const { entries, nextMs } = results[0] as Scheduled;
    // While jobs are delayed, the step also keeps the clock of the queue recent, for backups.
    const waitMs = nextMs === null ? Number.POSITIVE_INFINITY : Math.min(nextMs, 2 * clockAgeMsMax);
    this.#takenRevision = revision;
    this.#dueAt = this.#addedRevision > revision ? 0 : localClock.now() + waitMs;
    if (nextMs !== 0) {
      this.#watchedChanges = 0;
      if (!this.#isWatching) void this.#watch(revision);
    }
    this.#upkeep.onTake();
    // A job sees what the jobs before it have written.
    const ready = Promise.all(completing);
    for (const entry of entries) {
      const job = new TakenJob(this.#host, this.#keys, entry);
      this.#busy.add(job);
      const end = Promise.all([job.hold(ttlMs, sentAt), ready])
        .then(() => this.#run(job))
        .catch((error: unknown) => this.#report(error))
        .then(() => {
          job.drop();
          this.#jobs.delete(job);
          this.#makeRoom(job);
        });
      this.#jobs.set(job, end);
    }
  }

  async #watch(after: number): Promise<void> {
    const { signal } = this.#stopping;
    this.#isWatching = true;
    try {
      for await (const { revision, changes } of this.#host.root
        .watch({ prefix: this.#keys.waiting, after, signal })
        .batches()) {
        this.#watchedChanges += changes.length;
        if (this.#watchedChanges > watchedChangesMax) break;
        if (revision > this.#takenRevision && changes.some(({ type }) => type === "put"))
          this.#wake(revision);
      }
    } catch (error) {
      if (!(error instanceof BoatError && error.code === "compacted")) {
        this.#report(error);
        await sleep(this.#host, retryMs, { signal });
      }
    }
    // The next step that leaves no job begins another watch.
    this.#isWatching = false;
    this.#wake(0);
  }

  #wake(revision: number): void {
    this.#addedRevision = revision;
    this.#dueAt = 0;
    this.#alarm.ring();
  }

  #makeRoom(job: TakenJob): void {
    if (this.#busy.delete(job)) this.#alarm.ring();
  }

  async #run(taken: TakenJob): Promise<void> {
    const { record, signal } = taken;
    if (record.error !== undefined) return await taken.fail(record, record.error);
    if (this.#stopping.signal.aborted || signal.aborted) return await taken.giveBack();
    const job = { id: record.id, data: record.data, attempt: record.failures + 1 };
    // Each run gets its own data, because the handler can change it.
    const work = (tx: Tx): unknown =>
      this.#handler({ ...job, data: taken.copyOfData() }, { signal, tx });
    const commit: Commit = (conditions, steps) => {
      // Without conditions there is no conflict. So the request for the next job can travel with this one.
      if (conditions.length === 0) this.#makeRoom(taken);
      return taken.complete(conditions, steps);
    };
    try {
      await runUntilCommitted(this.#host, { work, commit }, {});
    } catch (error) {
      if (signal.aborted) return await taken.giveBack();
      this.#report(error, job);
      const { attempts, backoffMs } = this.#settings;
      const next = { ...record, failures: job.attempt };
      if (job.attempt >= attempts) return await taken.fail(next, errorMessage(error));
      const delayMs = backoffMs * 2 ** Math.min(record.failures, 32);
      await taken.retryAfter(Math.min(delayMs, Math.max(backoffMs, backoffMsMax)), next);
    }
  }

  #report(error: unknown, job?: Job): void {
    if (!this.#host.closed.aborted) notify(() => this.#settings.onError(error, job), undefined);
  }
}
