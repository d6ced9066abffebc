/**
 * A worker of a queue. One step of a transaction takes the first jobs that are due, so workers never conflict. due-jobs.ts wakes it,
 * run-job.ts runs a job, upkeep.ts returns the jobs of dead workers, and ticker.ts adds those of schedules.
 */
import type { StorePin } from "../../../../client/known-store.ts";
import { deferred } from "../../../../platform/deferred.ts";
import { checkArgument, checkOptions } from "../../../arguments.ts";
import { type CallOptions, callOptions } from "../../../calls.ts";
import { Alarm } from "../../alarm.ts";
import { callAfter, callOnAbort, type Host, retryMs, sleep } from "../../host.ts";
import type { QueueKeys, Signal } from "../jobs.ts";
import { Completions } from "./completions.ts";
import { DueJobs, waitMsMax } from "./due-jobs.ts";
import { FullStore } from "./full-store.ts";
import { Reports } from "./job-reports.ts";
import { admitJobs, takeJobs } from "./job-source.ts";
import { Prefetch, prefetchedMsMax } from "./prefetch.ts";
import { type JobHandler, JobRun, type Runner } from "./run-job.ts";
import { followSignals } from "./signals.ts";
import { TakenJob } from "./taken-job.ts";
import { Ticker } from "./ticker.ts";
import { Upkeep } from "./upkeep.ts";
import {
  checkWorkOptions,
  type JobLimit,
  type Settings,
  type WorkOptions,
} from "./work-options.ts";

/** A job whose lease has ended this often runs alone. After one end, all jobs of a process that was killed for another reason would. */
const expiriesBeforeAlone = 2;
const takenJobsMax = 500;
const stopMsDefault = 10_000;

/** A job that has not begun. `decide` tells it whether to run or to go back. */
type Prefetched = { readonly job: TakenJob; readonly decide: (runs: boolean) => void };

type SeenSignal = { readonly signal: Signal; readonly revision: number };

/** Takes jobs from a queue and runs them, from `work`. */
export class Worker {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #settings: Settings;
  /** For the jobs of the current store, which `#pin` names. */
  #runner: Runner;
  #pin: StorePin = {};
  readonly #stopping = new AbortController();
  readonly #ended = new AbortController();
  readonly #alarm: Alarm;
  readonly #due: DueJobs;
  readonly #upkeep: Upkeep;
  readonly #prefetch: Prefetch;
  /** All jobs that this worker has, each with its end. */
  readonly #jobs = new Map<TakenJob, Promise<void>>();
  readonly #prefetched: Prefetched[] = [];
  /** The jobs that count for the concurrency, with their start: their handler runs, or may run again. */
  readonly #busy = new Map<TakenJob, number>();
  readonly #ticker: Ticker;
  readonly #fullStore: FullStore;
  readonly #waitingForRoom = new Set<TakenJob>();
  /** While this job runs, or waits for the others to end, no job is taken. */
  #alone: TakenJob | null = null;
  /** By the local clock: the `limit` admits no job before. */
  #limitedUntil = 0;
  #hasBacklog = false;
  /** Those since the current request for jobs was sent. */
  #signalsOfTake: SeenSignal[] | null = null;
  #returningCount = 0;
  /** Whether jobs were returned since the last request for jobs was sent. Those that it brings are later ones. */
  #hasReturned = false;
  #taking: Promise<void> = Promise.resolve();

  private constructor(host: Host, keys: QueueKeys, handler: JobHandler, settings: Settings) {
    this.#host = host;
    this.#keys = keys;
    this.#settings = settings;
    const { signal } = this.#stopping;
    const reports = new Reports(host, keys, settings.onError);
    const { onError } = reports;
    this.#fullStore = new FullStore(host, signal);
    this.#runner = this.#createRunner({ handler, reports });
    this.#alarm = new Alarm(host, signal);
    this.#due = new DueJobs(host, { keys, signal, onDue: () => this.#alarm.ring(), onError });
    const { ttlMs, keepFailedMs } = settings;
    this.#upkeep = new Upkeep(host, keys, { ttlMs, keepFailedMs, signal, reports });
    this.#ticker = new Ticker(host, keys, { signal, onError });
    this.#prefetch = new Prefetch(settings);
  }

  #createRunner({ handler, reports }: Pick<Runner, "handler" | "reports">): Runner {
    const [host, settings] = [this.#host.inOneStore(this.#pin), this.#settings];
    return {
      ...{ host, keys: this.#keys, settings, handler, reports, fullStore: this.#fullStore },
      completions: new Completions(host.boat, this.#keys, {
        keepsOrder: settings.concurrency === 1,
      }),
      onKeptRecent: (bytes) => this.#upkeep.onKeptRecent(bytes),
    };
  }

  #onSignal(signal: Signal, revision: number): void {
    // The reply with a job can come after the signal.
    this.#signalsOfTake?.push({ signal, revision });
    if (signal.cancelled === undefined)
      for (const part of [this.#ticker, this.#upkeep]) part.wake();
    this.#obey(signal, revision);
  }

  #obey({ cancelled = [], isPaused }: Signal, revision: number): void {
    const isEarlier = (job: TakenJob): boolean => job.original.revision < revision;
    const ids = new Set(cancelled);
    for (const job of this.#jobs.keys())
      if (ids.has(job.record.id) && isEarlier(job)) job.onCancelled();
    if (isPaused && this.#prefetched.some(({ job }) => isEarlier(job))) this.#returnPrefetched();
  }

  #onTimeSkipped(): void {
    this.#limitedUntil = 0;
    for (const part of [this.#due, this.#upkeep, this.#ticker]) part.wake();
  }

  /** If the new store has these jobs too, they return there when their leases end. */
  #onStoreReplaced(): void {
    for (const job of this.#jobs.keys()) {
      job.abort("the nodes have another store now");
      job.drop();
    }
    this.#returnPrefetched();
    this.#ticker.wake();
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
    // Writes nothing. It fails if the cluster does not answer, has too low a level, or permits this client only to read.
    const { revision } = await host.root.txn(
      { do: [], else: [{ take: keys.waiting, clock: keys.clock, into: keys.running, limit: 0 }] },
      { ...limits, timeoutMs: limits.timeoutMs ?? host.startTimeoutMs() },
    );
    const worker = new Worker(host, keys, handler, settings);
    host.workers.add(worker);
    const stopListening = host.onStoreReplaced(() => worker.#onStoreReplaced());
    worker.#taking = worker.#takeJobs();
    void worker.#upkeep.run();
    void worker.#ticker.run();
    const stopFollowingTime = host.onTimeSkipped(() => worker.#onTimeSkipped());
    const onSignal = (signal: Signal, at: number): void => worker.#onSignal(signal, at);
    // Also while it stops, its jobs can be cancelled.
    void followSignals(host, keys, { after: revision, signal: worker.#ended.signal, onSignal });
    const forget = callOnAbort(
      [limits.signal, host.closed],
      () => void worker.stop({ timeoutMs: 0 }),
    );
    void worker.#taking
      .then(() => Promise.all(worker.#jobs.values()))
      .then(() => {
        forget();
        stopListening();
        stopFollowingTime();
        worker.#ended.abort();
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
    this.#ended.abort();
    host.workers.delete(this);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  async #takeJobs(): Promise<void> {
    const host = this.#host;
    while (!this.#stopping.signal.aborted) {
      const [room, dueAt] = [this.#room(), Math.max(this.#due.dueAt, this.#limitedUntil)];
      if (room > 0 && dueAt <= host.clock.now()) {
        await this.#take(Math.min(room, takenJobsMax)).catch((error: unknown) => {
          this.#signalsOfTake = null;
          this.#runner.reports.onError(error);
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
    if (this.#alone !== null || this.#fullStore.isLineFull) return 0;
    const wanted = this.#settings.concurrency + count;
    const room = Math.min(
      wanted - this.#busy.size - this.#prefetched.length,
      2 * wanted - (this.#jobs.size - this.#waitingForRoom.size),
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
    const { ttlMs, limit: jobLimit } = this.#settings;
    const sentAt = host.clock.now();
    this.#hasReturned = false;
    const signals: SeenSignal[] = [];
    this.#signalsOfTake = signals;
    const how = {
      limit: Math.min(limit, jobLimit?.jobs ?? limit),
      ttlMs,
      hasBacklog: this.#hasBacklog,
    };
    const { entries, nextMs, revision } = await takeJobs(host, this.#keys, how);
    this.#hasBacklog = nextMs === 0;
    this.#due.onTaken(revision, nextMs);
    this.#upkeep.onTake();
    // Without a backlog, jobs that are taken ahead would be missing at idle workers.
    if (nextMs !== 0) this.#prefetch.count = 0;
    else
      this.#prefetch.onTaken({
        requestMs: host.clock.now() - sentAt,
        unsent: this.#runner.completions.waitingCount,
      });
    const admitted =
      jobLimit === undefined ? entries.length : await this.#admit(entries.length, jobLimit);
    this.#signalsOfTake = null;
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
    if (admitted < entries.length) this.#returnPrefetched(admitted);
    for (const seen of signals) this.#obey(seen.signal, seen.revision);
    this.#isolateSuspect();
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

  /** Returns how many of the jobs may start. */
  async #admit(jobs: number, limit: JobLimit): Promise<number> {
    const { host, reports } = this.#runner;
    const { admitted, retryAfterMs } = await admitJobs(host, this.#keys, { jobs, limit }).catch(
      (error: unknown) => {
        reports.onError(error);
        return { admitted: 0, retryAfterMs: retryMs };
      },
    );
    if (admitted < jobs) this.#limitedUntil = host.clock.now() + Math.min(retryAfterMs, waitMsMax);
    return admitted;
  }

  /** A job that may have ended its last workers runs alone. The jobs beside it would lose their leases as often, and fail with it. */
  #isolateSuspect(): void {
    const at = this.#prefetched.findIndex(({ job }) => job.record.expiries >= expiriesBeforeAlone);
    if (at < 0) return;
    if (at === 0 && this.#busy.size < this.#settings.concurrency)
      this.#alone = this.#prefetched[0]!.job;
    this.#returnPrefetched(this.#alone === null ? at : 1);
  }

  #beginJobs(): void {
    while (this.#busy.size < this.#settings.concurrency && this.#prefetched.length > 0) {
      const { job, decide } = this.#prefetched.shift()!;
      this.#busy.set(job, this.#host.clock.now());
      decide(true);
    }
  }

  #returnPrefetched(keptCount = 0): void {
    const returned = this.#prefetched.splice(keptCount);
    this.#returningCount += returned.length;
    for (const { decide } of returned) decide(false);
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
      if (job === this.#alone) await this.#endOfOthers(job);
      await new JobRun(runner, job, (waitsForRoom) => this.#onHandled(job, waitsForRoom)).run();
    } catch (error) {
      runner.reports.onError(error);
    } finally {
      if (job === this.#alone) this.#alone = null;
      this.#waitingForRoom.delete(job);
      if (!runs) this.#returningCount -= 1;
      job.drop();
      this.#jobs.delete(job);
      this.#makeRoom(job);
    }
  }

  async #endOfOthers(job: TakenJob): Promise<void> {
    const others = [...this.#jobs].filter(
      ([other]) => other !== job && !this.#waitingForRoom.has(other),
    );
    await Promise.all(others.map(([, ended]) => ended));
  }

  #onHandled(job: TakenJob, waitsForRoom: boolean): void {
    if (waitsForRoom) this.#waitingForRoom.add(job);
    if (waitsForRoom && job === this.#alone) this.#alone = null;
    this.#makeRoom(job);
  }

  #makeRoom(job: TakenJob): void {
    const startedAt = this.#busy.get(job);
    if (startedAt !== undefined) this.#prefetch.onJobEnded(this.#host.clock.now() - startedAt);
    this.#busy.delete(job);
    this.#beginJobs();
    if (this.#room() > 0) this.#alarm.ring();
  }
}
