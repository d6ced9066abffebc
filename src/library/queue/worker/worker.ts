/**
 * A queue worker. worker-steps.ts decides what to do, and this file performs the I/O. A single
 * transaction step both finds and claims the next due jobs, so workers never conflict with each
 * other.
 *
 * due-jobs.ts and idle-check.ts wake the worker, run-job.ts runs each job, upkeep.ts requeues the
 * jobs of dead workers, and scheduler.ts adds scheduled jobs.
 */
import { unreachable } from "../../../base/assert.ts";
import type { StorePin } from "../../../client/stores/known-store.ts";
import { prefetchedMsMax } from "../../../operations/rate-window.ts";
import { checkOptions, checkValue } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import { BoatError, closedError } from "../../errors.ts";
import { Alarm } from "../../host/alarm.ts";
import { type CutJob, lastStepMs, type StopLimits } from "../../host/disposal.ts";
import { callAfter, callOnAbort, type Host, sleep } from "../../host/host.ts";
import { Retries } from "../../host/retries.ts";
import type { QueueKeys, Signal } from "../jobs.ts";
import { CompletedExcess } from "./completed-limit.ts";
import { Completions } from "./completions.ts";
import { CountLimit, type DiscardExcess } from "./count-limit.ts";
import { DueJobs } from "./due-jobs.ts";
import { discardFailedExcess } from "./failed-limit.ts";
import { FullStore } from "./full-store.ts";
import { IdleCheck } from "./idle-check.ts";
import { Isolation } from "./isolation.ts";
import { Reports } from "./job-reports.ts";
import { takeJobs } from "./job-source.ts";
import { LongLeases } from "./long-leases.ts";
import { whenPlaced } from "./places.ts";
import { type Charge, Rates } from "./rates.ts";
import { type JobHandler, JobRun, type Runner } from "./run-job.ts";
import { Scheduler } from "./scheduler.ts";
import { followSignals } from "./signals.ts";
import { TakenJob } from "./taken-job.ts";
import { Upkeep } from "./upkeep.ts";
import { checkWorkOptions, type Settings, type WorkOptions } from "./work-options.ts";
import {
  createWorkerState,
  freeSlotCount,
  type JobFacts,
  type JobState,
  type WorkerState,
} from "./worker-state.ts";
import {
  hasOutrunTake,
  jobsToTake,
  prefetchDeadline,
  step,
  type WorkerEffect,
  type WorkerEvent,
} from "./worker-steps.ts";

const stopMsDefault = 10_000;
/**
 * A job is suspected of crashing its worker once its lease has expired this many times. One expiry
 * is weak evidence: if a process dies for an unrelated reason, the leases of all its jobs expire.
 * The threshold is therefore 2, unless `maxCrashes` is 2 or less.
 */
const suspectCrashesOf = ({ maxCrashes }: Settings): number => (maxCrashes > 2 ? 2 : 1);
/**
 * If a worker claims at least this many jobs at once and the queue still has a backlog, the worker
 * sends the next request for jobs before running any handlers. Sending the request early costs an
 * extra disk sync. For smaller batches, that cost outweighs the time saved.
 */
const overlappedJobsMin = 32;

type HeldJob = JobFacts & {
  readonly taken: TakenJob;
  readonly runner: Runner;
  /** When the job was requested. Its lease cannot have started earlier. */
  readonly requestedAt: number;
  /** Null unless the job was counted against a rate limit. */
  readonly charge: Charge | null;
};

/** A worker that claims jobs from a queue and runs them. Returned by `queue.work`. */
export class Worker {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #settings: Settings;
  readonly #state: WorkerState<HeldJob>;
  /**
   * The dependencies for running jobs. They are tied to the store that `#pin` identifies, and are
   * recreated when that store is replaced.
   */
  #runner: Runner;
  #pin: StorePin = {};
  readonly #stopping = new AbortController();
  readonly #ended = new AbortController();
  readonly #stopped = Promise.withResolvers<void>();
  readonly #alarm: Alarm;
  readonly #due: DueJobs;
  readonly #upkeep: Upkeep;
  readonly #scheduler: Scheduler;
  readonly #failedLimit: CountLimit;
  readonly #completedLimit: CountLimit;
  #completedExcess = new CompletedExcess();
  readonly #idleCheck: IdleCheck;
  readonly #isolation: Isolation<HeldJob>;
  readonly #takeRetries: Retries;
  readonly #longLeases = new LongLeases();
  #cancelPrefetchTimer = (): void => undefined;
  #taking: Promise<void> = Promise.resolve();
  #lastStart: Promise<void> = Promise.resolve();

  private constructor(host: Host, keys: QueueKeys, handler: JobHandler, settings: Settings) {
    this.#host = host;
    this.#keys = keys;
    this.#settings = settings;
    this.#state = createWorkerState(settings);
    const { signal } = this.#stopping;
    const reports = new Reports(host, keys, settings);
    const { onError } = reports;
    this.#runner = this.#createRunner({ handler, reports, fullStore: new FullStore(host, signal) });
    this.#alarm = new Alarm(host, signal);
    this.#due = new DueJobs(host, { keys, signal, onDue: () => this.#alarm.ring(), onError });
    const { ttlMs, keepFailedMs, maxCrashes } = settings;
    const awaitLateJobs = (): Promise<void> => this.#awaitLateJobs();
    this.#upkeep = new Upkeep(host, keys, {
      ttlMs,
      keepFailedMs,
      maxCrashes,
      signal,
      reports,
      awaitLateJobs,
    });
    this.#scheduler = new Scheduler(host, keys, {
      signal,
      onError,
      onStalled: reports.onStalled,
      runTimeoutMs: settings.runTimeoutMs,
    });
    const limitTo = (jobsMax: number, discardExcess: DiscardExcess): CountLimit =>
      new CountLimit(host, keys, { jobsMax, discardExcess, signal, onError });
    this.#failedLimit = limitTo(settings.keepFailedCount, discardFailedExcess);
    this.#completedLimit = limitTo(settings.keepCompletedCount, (queue) =>
      this.#completedExcess.discard(queue),
    );
    this.#idleCheck = new IdleCheck(host, {
      keys,
      signal,
      onWaiting: () => this.#due.wake(),
      onRunning: () => this.#upkeep.onTake(),
      onSchedules: () => this.#scheduler.wakeIfIdle(),
      onError,
    });
    this.#isolation = new Isolation(host, {
      keys,
      state: this.#state,
      suspectCrashes: suspectCrashesOf(settings),
      dispatch: (event) => this.#dispatch(event),
      onHoldingUp: (job, delay) => reports.onHoldingUp(job.taken, delay),
    });
    this.#takeRetries = new Retries(host.clock);
  }

  #createRunner(shared: Pick<Runner, "handler" | "reports" | "fullStore">): Runner {
    const host = this.#host.inOneStore(this.#pin);
    const keepsOrder = this.#settings.concurrency === 1;
    return {
      ...shared,
      host,
      keys: this.#keys,
      settings: this.#settings,
      completions: new Completions(host.boat, this.#keys, { keepsOrder }),
      updates: new Completions(host.root, this.#keys, { keepsOrder: false }),
      rates: new Rates(host, this.#keys, this.#settings.limit),
      onKeptRecent: (bytes) => this.#upkeep.onKeptRecent(bytes),
      onKept: () => this.#completedLimit.onJobKept(),
      ended: this.#ended.signal,
    };
  }

  /** @internal */
  static async start(
    host: Host,
    keys: QueueKeys,
    handler: JobHandler,
    options: WorkOptions,
  ): Promise<Worker> {
    checkValue(handler, typeof handler === "function", "`handler` must be a function", "work");
    const { settings, limits } = checkWorkOptions(options);
    // Probe the cluster with a request that writes nothing. It fails if the cluster is unreachable,
    // or if this client has read-only access.
    const timeoutMs = limits.timeoutMs ?? host.startTimeoutMs();
    const probe = () =>
      host.root.txn(
        { do: [], else: [{ take: keys.waiting, clock: keys.clock, into: keys.running, limit: 0 }] },
        { ...limits, ...(timeoutMs === undefined ? {} : { timeoutMs }) },
      );
    // Retry the probe if the store was replaced. After a restore, an idle client's first write
    // always fails, because the client's session no longer exists.
    let isStoreReplaced = false;
    const stopListening = host.onStoreReplaced(() => (isStoreReplaced = true));
    const { revision } = await probe()
      .catch((error: unknown) => (isStoreReplaced ? probe() : Promise.reject(error)))
      .finally(stopListening);
    if (host.workers.isDisposing) throw closedError();
    const worker = new Worker(host, keys, handler, settings);
    worker.#begin(revision, limits.signal);
    return worker;
  }

  #begin(revision: number, stopSignal: AbortSignal | undefined): void {
    const host = this.#host;
    host.workers.running.add(this);
    const stopListening = host.onStoreReplaced(() => {
      this.#dispatch({ kind: "store-replaced" });
      this.#scheduler.wake();
      this.#completedExcess = new CompletedExcess();
    });
    const stopOffers = host.workers.offers.listen(this.#keys.name, () => this.#onOffer());
    this.#taking = this.#takeJobs();
    void this.#upkeep.run();
    void this.#scheduler.run();
    void this.#failedLimit.run();
    void this.#completedLimit.run();
    const stopFollowingTime = host.onTimeSkipped(() => this.#onTimeSkipped());
    // Keep watching for the queue's signals until the worker has fully stopped, because its jobs
    // can still be canceled during shutdown.
    void followSignals(host, this.#keys, {
      after: revision,
      signal: this.#ended.signal,
      onSignal: (signal, at) => this.#onSignal(signal, at),
      onError: this.#runner.reports.onError,
    });
    const forget = callOnAbort([stopSignal, host.closed], () => void this.stop({ timeoutMs: 0 }));
    void this.#stopped.promise.then(() => {
      forget();
      stopListening();
      stopOffers();
      stopFollowingTime();
      this.#end();
    });
  }

  /**
   * Stops the worker gracefully. The worker stops claiming jobs and waits for its running jobs
   * until `timeoutMs` (default: 10000) elapses or `signal` is aborted.
   *
   * The worker then aborts any jobs that are still running and gives them one more second to
   * return. It requeues those jobs without committing their writes, and reports them to `onError`.
   * If a job cannot be requeued, the call still succeeds, and the job is requeued when its lease
   * expires.
   *
   * The handlers of canceled jobs get the same time to return, and are reported if they do not.
   */
  async stop(options: CallOptions = {}): Promise<void> {
    checkOptions(options, callOptions, "stop");
    const { timeoutMs, signal } = options;
    await this.stopWithin({ timeoutMs, signal, requestMs: this.#host.timeoutMs });
  }

  /** @internal */
  async stopWithin({
    timeoutMs = stopMsDefault,
    signal,
    requestMs,
  }: StopLimits): Promise<CutJob[]> {
    const host = this.#host;
    this.#dispatch({ kind: "stop" });
    this.#stopping.abort();
    this.#isolation.stop();
    this.#cancelPrefetchTimer();
    const withoutSpace = this.#cut(["waiting-for-space"]);
    const until = this.#stopped.promise;
    const hasStopped =
      timeoutMs > 0 && (await host.wait(sleep(host, timeoutMs, { signal, until })));
    const unfinished = this.#cut(["running", "committing", "waiting-for-space"]);
    const cancelled = unfinished.filter(({ taken }) => taken.loss === "cancelled");
    if (!hasStopped) await this.#putJobsBack(requestMs);
    const isOpen = ({ taken }: HeldJob): boolean =>
      !taken.isCompleted && taken.loss !== "cancelled";
    const report = (job: HeldJob, text: string): CutJob => {
      const error = new BoatError(text, { code: "job-lost", applied: "no" });
      job.runner.reports.onSetback(error, job.taken, "was interrupted and will run again");
      return { queue: this.#keys.name, id: job.id };
    };
    for (const job of cancelled)
      if (this.#state.jobs.get(job)?.kind === "running") {
        const text = `its worker stopped before the handler returned. To wait longer, pass \`timeoutMs\` to \`dispose\` or \`stop\``;
        const error = new BoatError(text, { code: "job-cancelled", applied: "no" });
        job.runner.reports.onSetback(error, job.taken, "was cancelled and is still running");
      }
    const lateText = `its worker stopped before the job completed. To wait longer, pass \`timeoutMs\` to \`dispose\` or \`stop\``;
    const fullText = "its worker stopped while the store had no space for its writes";
    return [
      ...withoutSpace.filter(isOpen).map((job) => report(job, fullText)),
      ...unfinished.filter(isOpen).map((job) => report(job, lateText)),
    ];
  }

  /**
   * Aborts the jobs that are in one of the given states, and returns those jobs. Jobs aborted by an
   * earlier call are skipped.
   */
  #cut(kinds: readonly JobState["kind"][]): HeldJob[] {
    const cut: HeldJob[] = [];
    for (const [job, { kind }] of this.#state.jobs) {
      if (job.taken.isCut || !kinds.includes(kind)) continue;
      job.taken.isCut = true;
      job.taken.isInterrupted = kind === "running" && job.taken.hasStarted;
      job.taken.abort("its worker is stopped");
      cut.push(job);
    }
    return cut;
  }

  async #putJobsBack(requestMs: number): Promise<void> {
    const host = this.#host;
    const { jobs } = this.#state;
    // Keep the leases while the aborted handlers wind down, so that no job runs in two places at
    // once.
    await host.wait(sleep(host, lastStepMs, { until: this.#stopped.promise }));
    const giveBack = (): Promise<unknown> =>
      Promise.allSettled(Array.from(jobs.keys(), ({ taken }) => taken.giveBack()));
    // A request for jobs may still be in flight. Once it returns, requeue the jobs that it claimed
    // as well.
    const until = Promise.all([giveBack(), this.#taking.then(giveBack)]);
    await host.wait(sleep(host, requestMs, { until }));
    for (const { taken } of jobs.keys()) taken.drop();
    this.#end();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  #end(): void {
    this.#ended.abort();
    this.#longLeases.clear();
    this.#completedExcess = new CompletedExcess();
    this.#host.workers.running.delete(this);
  }

  #onSignal(signal: Signal, revision: number): void {
    if (typeof signal.nextRunInMs === "number") this.#scheduler.onChanged(signal.nextRunInMs);
    else if (signal.cancelled === undefined)
      for (const part of [this.#scheduler, this.#upkeep]) part.wake();
    if (signal.isRestored) this.#due.wake();
    this.#dispatch({ kind: "signal", signal, revision });
  }

  #onOffer(): boolean {
    return jobsToTake(this.#state) > 0 && this.#due.onOffer();
  }

  #onTimeSkipped(): void {
    for (const part of [this.#due, this.#upkeep, this.#scheduler]) part.wake();
  }

  #dispatch(event: WorkerEvent<HeldJob>): void {
    for (const effect of step(this.#state, event, this.#host.clock.now())) this.#perform(effect);
    if (jobsToTake(this.#state) > 0) this.#alarm.ring();
  }

  #perform(effect: WorkerEffect<HeldJob>): void {
    switch (effect.kind) {
      case "hold":
        this.#hold(effect.job);
        this.#isolation.watch(effect.job);
        break;
      case "run":
        void this.#endAfter(effect.job, this.#run(effect.job));
        break;
      case "return":
        void this.#endAfter(effect.job, effect.job.taken.giveBack());
        break;
      case "ask-again":
        this.#due.wake();
        break;
      case "cancel":
        effect.job.taken.onCancelled();
        break;
      case "abandon":
        effect.job.taken.abort("the nodes now have a different store");
        effect.job.taken.drop();
        break;
      case "stopped":
        this.#stopped.resolve();
        break;
      default:
        unreachable(effect);
    }
  }

  #hold(job: HeldJob): void {
    const renewal = job.taken.hold(this.#settings.ttlMs, job.requestedAt, this.#longLeases);
    if (job.isSuspect) job.runner.reports.onSuspect(job.taken, job);
    // A job may have to renew its lease before it can start. Later jobs wait for that renewal too,
    // so that all jobs start in order.
    if (renewal !== null) this.#lastStart = this.#lastStart.then(() => renewal);
  }

  async #run(job: HeldJob): Promise<void> {
    if (!job.runsAlone) this.#hold(job);
    await this.#lastStart;
    const hasRate = job.charge !== null;
    // The store counted the job against the rate limit when it was claimed. If the job then had to
    // wait for the other jobs, that count may belong to an earlier window.
    if (job.runsAlone && hasRate && this.#host.clock.now() > job.requestedAt + prefetchedMsMax)
      await job.runner.rates.admit(job.taken.signal);
    const onHandled = (waitsForSpace: boolean): void =>
      this.#dispatch({ kind: "handled", job, waitsForSpace });
    const runner = job.isSuspect
      ? { ...job.runner, handler: this.#isolation.observe(job, job.runner.handler) }
      : job.runner;
    await new JobRun(runner, job.taken, onHandled, hasRate).run();
  }

  async #endAfter(job: HeldJob, work: Promise<void>): Promise<void> {
    try {
      await work;
      if (job.charge !== null && !job.taken.hasStarted) await job.runner.rates.refund(job.charge);
    } catch (error) {
      job.runner.reports.onError(error);
    }
    job.taken.drop();
    this.#dispatch({ kind: "ended", job });
  }

  /**
   * Waits for the lease renewals and job completions that became overdue while the event loop was
   * blocked. If the worker did not wait, it could requeue its own jobs or claim them a second time.
   */
  async #awaitLateJobs(): Promise<void> {
    const now = this.#host.clock.now();
    const late: TakenJob[] = [];
    for (const { taken } of this.#state.jobs.keys()) if (taken.isLate(now)) late.push(taken);
    if (late.length === 0) return;
    // The renewal timers are overdue, so they fire before this zero-length sleep ends.
    await this.#host.wait(sleep(this.#host, 0, {}));
    await Promise.all(late.map(({ settled }) => settled));
  }

  async #takeJobs(): Promise<void> {
    const host = this.#host;
    while (this.#state.phase === "working") {
      let count = jobsToTake(this.#state);
      const { dueAt } = this.#due;
      if (count > 0 && dueAt <= host.clock.now()) {
        const caughtUp = this.#completedLimit.whenCaughtUp();
        if (caughtUp !== null) {
          await host.wait(caughtUp);
          continue;
        }
        if (host.window.hasBacklog) {
          await whenPlaced(host, this.#stopping.signal);
          count = jobsToTake(this.#state);
          if (count === 0) continue;
        }
        this.#dispatch({ kind: "take-sent" });
        this.#dispatch(await this.#take(count).catch((error) => this.#onTakeFailed(error)));
        this.#setPrefetchTimer();
      } else if (count > 0 && Number.isFinite(dueAt)) await host.wait(this.#alarm.wait(dueAt));
      else if (count > 0) {
        // This wait does not go through `host.wait`, so an idle worker never makes time pass in a
        // `testCluster`.
        await this.#alarm.wait(this.#idleCheck.dueAt);
        void this.#idleCheck.runIfDue();
      } else await this.#alarm.wait(Number.POSITIVE_INFINITY);
    }
  }

  async #take(count: number): Promise<WorkerEvent<HeldJob>> {
    await this.#awaitLateJobs();
    if (this.#pin.store?.isReplaced === true) {
      this.#pin = {};
      this.#runner = this.#createRunner(this.#runner);
    }
    const runner = this.#runner;
    const { host, rates } = runner;
    const { ttlMs, limit: rate, maxCrashes, isolateAfterCrashes } = this.#settings;
    const crashes = suspectCrashesOf(this.#settings);
    const suspects = { crashes, jobs: this.#state.suspect === null ? 1 : 0 };
    const requestedAt = host.clock.now();
    const { expectsJobs } = this.#due;
    const freeSlots = rates.countsPrefetching ? freeSlotCount(this.#state) : undefined;
    const request = {
      host,
      keys: this.#keys,
      count,
      ttlMs,
      rate,
      suspects,
      expectsJobs,
      freeSlots,
    };
    const reply = await takeJobs(request);
    this.#takeRetries.onSuccess();
    const { entries } = reply;
    const charge = rates.onTaken(request, reply, requestedAt);
    // The reply may say that the limit on running jobs has been reached, even though this worker
    // has finished some jobs since it sent the request. In that case, request jobs again
    // immediately. Waiting for the store to announce the free slots would cost an extra round trip.
    // It would also require a watch, which would receive an event for every claimed job.
    const freesSlots = reply.blockedBy === "running" && hasOutrunTake(this.#state);
    const nextMs = freesSlots ? 0 : reply.nextMs;
    this.#due.onTaken({ ...reply, nextMs }, host.clock.now() - requestedAt);
    const hasBacklog = this.#due.expectsJobs;
    this.#idleCheck.onTaken(reply);
    if (hasBacklog && entries.length >= overlappedJobsMin) this.#startAfterNextTake();
    this.#upkeep.onTake();
    const mayIsolate = !this.#isolation.hasWaitingHandler();
    const jobs = entries.map((entry): HeldJob => {
      const taken = new TakenJob(host, this.#keys, entry);
      const { id, expiries } = taken.record;
      const isSuspect = expiries >= crashes;
      const runsAlone = mayIsolate && expiries >= Math.max(maxCrashes - 1, isolateAfterCrashes);
      const facts = { id, expiries, isSuspect, runsAlone, revision: entry.revision };
      return { ...facts, taken, runner, requestedAt, charge };
    });
    const unsentCount = runner.completions.waitingCount;
    const rateFacts = { hasRate: charge !== null, freeSlots, isNearRate: rates.isNearLimit };
    return { kind: "taken", jobs, hasBacklog, unsentCount, ...rateFacts };
  }

  /**
   * Delays the start of the claimed jobs until the next request for jobs has been sent, so that the
   * node processes that request while the handlers run.
   *
   * The client only sends requests at the end of an event loop iteration. If the handlers ran
   * first, the node and the worker would take turns sitting idle.
   */
  #startAfterNextTake(): void {
    const { clock, wait } = this.#host;
    // Defer twice so that the jobs start after the next request for jobs is sent. That request has
    // not been created yet, so the client will send it only after our first deferred callback has
    // run.
    const sent = wait(new Promise<void>((resolve) => clock.defer(() => clock.defer(resolve))));
    this.#lastStart = this.#lastStart.then(() => sent);
  }

  /** Delays the next request for jobs. The end of an outage cuts the delay short. */
  #onTakeFailed(error: unknown): WorkerEvent<HeldJob> {
    this.#runner.reports.onError(error);
    const delayMs = this.#takeRetries.onFailure();
    void this.#host.whenReconnected(error, delayMs)?.then(() => this.#due.wake());
    this.#due.dueAt = this.#host.clock.now() + delayMs;
    return { kind: "take-failed" };
  }

  #setPrefetchTimer(): void {
    const host = this.#host;
    const delayMs = prefetchDeadline(this.#state) - host.clock.now();
    this.#cancelPrefetchTimer();
    this.#cancelPrefetchTimer = callAfter(host, delayMs, () => {
      this.#dispatch({ kind: "timer" });
      this.#setPrefetchTimer();
    });
  }
}
