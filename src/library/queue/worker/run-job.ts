/**
 * Runs one attempt of a job. The handler runs inside a transaction whose commit also completes the
 * job. If the handler throws, the job is retried, snoozed or moved to the failed jobs.
 */
import { forwardCode } from "../../../base/error-codes.ts";
import { BoatError } from "../../errors.ts";
import { callAfter, callOnAbort, type Host, sleep } from "../../host/host.ts";
import { markAbsolute } from "../../namespace.ts";
import { type Conflict, runUntilCommitted } from "../../recipes/transact.ts";
import type { Tx } from "../../recipes/tx.ts";
import { type JobMessage, within } from "../../tracing.ts";
import type { AnyTxnStep, TxnCondition } from "../../transaction.ts";
import { describeThrown, isPermanent, snoozeMsOf } from "../job-errors.ts";
import { resultStep } from "../job-result.ts";
import { runMessage, runs } from "../job-tracing.ts";
import type { Job } from "../job-types.ts";
import { deleteId, isFullError, keepsIdKey, type QueueKeys, unlessFull } from "../jobs.ts";
import { explainFollowUps, explainFullStore, isRejectedIn } from "../queue-groups.ts";
import { chooseBackoffMs } from "./backoff.ts";
import { type Change, type Completions, sendChange } from "./completions.ts";
import type { FullStore } from "./full-store.ts";
import type { Reports } from "./job-reports.ts";
import { encodeBare, encodeCompleted, encodeEnd, keepSteps } from "./kept-jobs.ts";
import type { Rates } from "./rates.ts";
import type { Send, TakenJob } from "./taken-job.ts";
import type { Settings } from "./work-options.ts";

/** The second argument of a job handler. */
export type JobContext = {
  /**
   * A signal that is aborted when the handler must stop. Its `reason` is a BoatError with the code
   * "job-cancelled" if the job was canceled, or "job-timeout" after `runTimeoutMs`. The code is
   * "job-lost" if this worker loses the job's lease or shuts down, so that the job will run again.
   */
  readonly signal: AbortSignal;
  /** A transaction whose writes are committed atomically with the job's completion. */
  readonly tx: Tx;
  /**
   * Reports the job's progress as a small JSON value that clients can read with `queue.get`. The
   * returned promise never rejects and does not need to be awaited.
   */
  readonly progress: (value: unknown) => Promise<void>;
};

/**
 * A function that processes a job. The function's return value becomes the job's result. If the
 * function throws, everything that it wrote through `tx` is discarded.
 */
export type JobHandler<Data = unknown, Result = unknown> = (
  job: Job<Data>,
  context: JobContext,
) => Result | PromiseLike<Result>;

/** @internal The dependencies shared by all jobs of one worker. */
export type Runner = {
  readonly host: Host;
  readonly keys: QueueKeys;
  readonly handler: JobHandler;
  readonly settings: Settings;
  readonly completions: Completions;
  /** Batches retries, snoozes and progress. Their keys are absolute. */
  readonly updates: Completions;
  readonly fullStore: FullStore;
  readonly reports: Reports;
  readonly rates: Rates;
  readonly onKeptRecent: (valueBytes: number) => void;
  /** Called for each completed job that stays in the queue. */
  readonly onKept: () => void;
  /** Aborted when the worker has stopped, even if some of its handlers are still running. */
  readonly ended: AbortSignal;
};

/**
 * @internal Tells the worker that the handler will not run again. The job's completion or retry is
 * either being committed or waiting for space in the store.
 */
export type OnHandled = (waitsForSpace: boolean) => void;

/** The number of conflicts after which an attempt counts as failed. */
const conflictsMax = 10;
const conflictBackoff = { firstMs: 4, maxMs: 1000 };
/** The delay before a job runs again after its handler threw a "store-full" error. */
const fullStoreDelayMs = 10_000;
/**
 * The worker reports a handler that is still running this long after its job was canceled or lost
 * its lease.
 */
const slowHandlerMs = 1000;
/**
 * The number of transaction steps set aside for deleting the running job and writing its completed
 * record.
 */
const reservedSteps = 4;

/** @internal */
export class JobRun {
  readonly #runner: Runner;
  readonly #taken: TakenJob;
  readonly #onHandled: OnHandled;
  readonly #hasRate: boolean;
  /** The transaction passed to the most recent handler call. */
  #tx!: Tx;
  #result: unknown;
  #returnedAt = 0;
  /** The tracing message for this run, or null if the run is not traced. */
  #message: JobMessage | null = null;
  /**
   * True once the handler has accessed `signal`. A handler that never accessed `signal` cannot have
   * noticed an abort, and therefore cannot have returned early because of the abort.
   */
  #hasSignal = false;
  /** True if the worker stopped waiting for the handler because `abortGraceMs` elapsed. */
  #isAbandoned = false;
  #hasFreedSlot = false;

  constructor(runner: Runner, taken: TakenJob, onHandled: OnHandled, hasRate = false) {
    this.#hasRate = hasRate;
    this.#runner = runner;
    this.#taken = taken;
    this.#onHandled = onHandled;
  }

  async run(): Promise<void> {
    const { host, completions } = this.#runner;
    const taken = this.#taken;
    const { error } = taken.record;
    if (error !== undefined) return await this.#fail(new Error(error));
    taken.abortIfLate();
    if (taken.loss !== null) return await taken.giveBack();
    const parts = {
      work: (tx: Tx) => this.#work(tx),
      commit: (conditions: TxnCondition[], steps: AnyTxnStep[]) => this.#commit(conditions, steps),
      onConflict: (conflict: Conflict) => this.#onConflict(conflict),
      readsAfter: completions.ended,
      reservedSteps,
    };
    const attempt = (): Promise<void> => runUntilCommitted(host, parts, {});
    const onCompleted = this.#runner.reports.onStarted(taken);
    const running = runs.hasSubscribers ? this.#trace(attempt) : attempt();
    await running.catch((thrown: unknown) => this.#onThrown(thrown));
    if (onCompleted !== null && taken.isCompleted)
      await onCompleted(this.#result, this.#returnedAt);
  }

  /**
   * Runs and traces the attempt, including its commit. Only the handler runs in the trace's async
   * context. The commit does not, because several jobs can share one commit.
   */
  #trace(attempt: () => Promise<void>): Promise<void> {
    const taken = this.#taken;
    const message = runMessage(this.#runner.keys, taken.record);
    this.#message = message;
    return runs.publish(message, async () => {
      try {
        await attempt();
      } catch (thrown) {
        // Snoozing is not a failure, so it must not mark the span as an error.
        if (snoozeMsOf(thrown, 0) === null) throw thrown;
        return await this.#onThrown(thrown);
      }
      if (taken.isCompleted) return;
      message.attributes["error.type"] = taken.loss === "cancelled" ? "job-cancelled" : "job-lost";
    });
  }

  async #work(tx: Tx): Promise<void> {
    const { handler, settings, updates, reports } = this.#runner;
    const taken = this.#taken;
    const getSignal = (): AbortSignal => {
      this.#hasSignal = true;
      return taken.signal;
    };
    const progress = (value: unknown): Promise<void> =>
      taken.setProgress(value, updates).then(() => undefined, reports.onError);
    this.#tx = tx;
    const context: JobContext = {
      get signal() {
        return getSignal();
      },
      tx,
      progress,
    };
    const job = taken.toJob({ isLastAttempt: taken.isLastAttempt(settings.attempts) });
    taken.hasStarted = true;
    this.#result = await this.#awaitHandler(within(this.#message, () => handler(job, context)));
  }

  /**
   * Waits for the handler's result. It gives up after `runTimeoutMs`, or `abortGraceMs` after the
   * job is canceled or lost, even though the handler may still be running.
   */
  async #awaitHandler(running: unknown): Promise<unknown> {
    const { host, settings } = this.#runner;
    const { runTimeoutMs } = settings;
    const taken = this.#taken;
    const cancels: (() => void)[] = [];
    try {
      return await new Promise((resolve, reject) => {
        Promise.resolve(running).then(resolve, reject);
        const onTimeout = (): void => {
          const text = `the handler has not returned within \`runTimeoutMs\`, ${runTimeoutMs} ms`;
          const error = new BoatError(text, { code: "job-timeout", applied: "no" });
          reject(error);
          taken.abortAttempt(error);
        };
        cancels.push(callAfter(host, runTimeoutMs, onTimeout));
        taken.onLeft = () => {
          if (!taken.isCut) cancels.push(this.#startGracePeriod(reject));
        };
      });
    } finally {
      taken.onLeft = null;
      for (const cancel of cancels) cancel();
    }
  }

  /**
   * Starts the timers for a handler whose job was canceled or lost. The first timer reports the
   * handler as slow, and the second calls `abandon`. Returns a function that cancels both.
   */
  #startGracePeriod(abandon: (error: BoatError) => void): () => void {
    const { host, settings, reports, ended } = this.#runner;
    const { abortGraceMs } = settings;
    const taken = this.#taken;
    const reportMs = Math.min(slowHandlerMs, abortGraceMs);
    const limit = Number.isFinite(abortGraceMs)
      ? `for at most ${abortGraceMs} ms`
      : "until it returns";
    const outcome =
      abortGraceMs > reportMs ? `keeps waiting for it ${limit}` : "no longer waits for it";
    const toError = (): BoatError =>
      new BoatError(
        `its handler did not return within ${reportMs} ms of the abort signal; the worker ${outcome} (\`abortGraceMs\`)`,
        { code: taken.loss === "cancelled" ? "job-cancelled" : "job-lost", applied: "no" },
      );
    const cancelReport = callAfter(host, reportMs, () => {
      const event = taken.loss === "cancelled" ? "was cancelled" : "lost its lease";
      if (!taken.isCut) reports.onSetback(toError(), taken, event);
    });
    const cancelAbandon = callAfter(host, abortGraceMs, () => {
      this.#isAbandoned = true;
      abandon(toError());
    });
    const cancelTimers = (): void => {
      cancelReport();
      cancelAbandon();
    };
    // A pending timer would keep the process alive after the worker has stopped.
    const forget = callOnAbort([ended], cancelTimers);
    return () => {
      forget();
      cancelTimers();
    };
  }

  /**
   * Commits the handler's writes together with the job's completion. Returns false if there was a
   * conflict and the handler should run again.
   */
  async #commit(conditions: TxnCondition[], steps: AnyTxnStep[]): Promise<boolean> {
    const { host, keys, settings, completions, fullStore, reports } = this.#runner;
    const taken = this.#taken;
    const { record } = taken;
    this.#returnedAt = host.clock.now();
    if (taken.isCut) return await taken.giveBack().then(() => true);
    const isWhole = !(this.#hasSignal && taken.signal.aborted);
    taken.abortIfLate();
    // If the handler adds a job with the same ID as the running job, the new job takes over that
    // ID.
    const isAddedAgain = steps.some(
      (step) => "unique" in step && step.unique === keys.id + record.id,
    );
    const before = isAddedAgain ? deleteId(keys, record).map(markAbsolute) : [];
    const isKept = !isAddedAgain && keepsIdKey(record);
    const alone = (change: Change) => sendChange(host.boat, change);
    const complete = async (value: Uint8Array | null, send = alone) => {
      const after = isAddedAgain ? [] : keepSteps(keys, record, value, settings);
      if (!isKept && value !== null) after.push(resultStep(keys, record.id, value));
      const outcome = await taken.complete(conditions, [...before, ...steps, ...after], {
        send,
        isWhole,
        txSteps: steps,
      });
      if (typeof outcome === "string") return outcome;
      if (record.isRecent && after.length > 1) this.#runner.onKeptRecent(value!.length);
      if (isKept) this.#runner.onKept();
      this.#tx.jobs.onCommitted(outcome.slice(0, before.length + steps.length));
      return "completed";
    };
    // Batched completions have no conditions and cannot conflict, so the job's slot can be freed
    // before the commit finishes. A job that wrote through `tx` keeps its slot, because the next
    // job must see those writes.
    const shared = (change: Change) => {
      const result = completions.send(change);
      if (steps.length === 0) this.#freeSlot({ waitsForSpace: false });
      return result;
    };
    const kept = {
      result: this.#result,
      end: taken.end(),
      storedBytes: taken.original.bytes.length,
    };
    const value = encodeCompleted(record, kept);
    // If the job's lease expired while the event loop was blocked, send the completion immediately.
    // If the completion waited for a batch, this worker could claim the same job again in the
    // meantime.
    const isShared = conditions.length === 0 && taken.blockError === null;
    let outcome = await complete(value, isShared ? shared : alone).catch(async (error: unknown) => {
      if (!isFullError(error)) throw error;
      const smallest = isKept && !record.isRecent ? encodeEnd(record, kept.end) : null;
      const smaller =
        (await unlessFull(complete(encodeBare(record, kept.end)))) ??
        (await unlessFull(complete(smallest)));
      if (smaller === null && fullStore.count === 0)
        void this.#explainRejectedCommit(error, steps).then(() =>
          reports.onSetback(
            error,
            taken,
            "and other jobs that need to write are waiting until the store has space",
          ),
        );
      return smaller;
    });
    if (outcome === null) {
      const retried = fullStore.retry(() => complete(value));
      this.#freeSlot({ waitsForSpace: true });
      outcome = await retried;
      // This job no longer counts toward the worker's concurrency limit, so its handler must not be
      // rerun here. Requeue the job instead.
      if (outcome === null || outcome === "conflict")
        return await taken.giveBack().then(() => true);
    }
    if (outcome === "left" && taken.loss === "lost" && !taken.isCut)
      reports.onSetback(
        taken.blockError ?? taken.signal.reason,
        taken,
        "ran, but was not marked as completed",
      );
    return outcome !== "conflict";
  }

  #freeSlot({ waitsForSpace }: { readonly waitsForSpace: boolean }): void {
    if (this.#hasFreedSlot && !waitsForSpace) return;
    this.#hasFreedSlot = true;
    this.#onHandled(waitsForSpace);
  }

  async #explainRejectedCommit(error: BoatError, steps: readonly AnyTxnStep[]): Promise<void> {
    const { host, keys } = this.#runner;
    const addsToOwnQueue = steps.some(
      (step) => "schedule" in step && step.schedule.startsWith(keys.all),
    );
    if (addsToOwnQueue) explainFollowUps(error);
    else await explainFullStore(host, keys, error);
  }

  async #onConflict({ count, error }: Conflict): Promise<void> {
    const { host, reports } = this.#runner;
    const taken = this.#taken;
    if (count >= conflictsMax)
      throw new BoatError(`${count} runs could not commit; in the last one, ${error.message}`, {
        code: forwardCode(error.code),
        applied: "no",
      });
    reports.onSetback(error, taken, "will run again after a conflict");
    const ms = Math.min(conflictBackoff.firstMs * 2 ** (count - 1), conflictBackoff.maxMs);
    await host.wait(sleep(host, ms / 2 + host.random.below(ms / 2), { signal: taken.signal }));
    if (this.#hasRate) await this.#runner.rates.admit(taken.signal);
    taken.abortIfLate();
    taken.signal.throwIfAborted();
  }

  async #onThrown(thrown: unknown): Promise<void> {
    const { host, keys, settings, updates, reports } = this.#runner;
    const taken = this.#taken;
    if (taken.loss === "cancelled") return;
    if (taken.isCut) return await taken.giveBack();
    // Like a batched completion, a retry frees the job's slot before its commit finishes.
    const shared: Send = (change) => {
      const result = updates.send(change);
      this.#freeSlot({ waitsForSpace: false });
      return result;
    };
    const snoozeMs = snoozeMsOf(thrown, host.unixMs());
    if (snoozeMs !== null) return await taken.snooze(snoozeMs, shared);
    if (taken.loss === "lost") {
      if (taken.blockError !== null)
        reports.onSetback(taken.blockError, taken, "was aborted and will run again");
      // An abandoned handler has already been reported as slow.
      else if (!this.#isAbandoned) reports.onRetried(thrown, taken);
      return await taken.giveBack();
    }
    if (isFullError(thrown)) {
      if (isRejectedIn(keys, thrown)) explainFollowUps(thrown);
      reports.onSetback(thrown, taken, "was delayed without using up an attempt");
      return await taken.retryAfter(fullStoreDelayMs, undefined, shared);
    }
    const { failures } = taken.record;
    if (taken.isLastAttempt(settings.attempts) || isPermanent(thrown))
      return await this.#fail(thrown);
    const delayMs = await chooseBackoffMs(this.#runner, taken, thrown);
    if (delayMs === null) return await this.#fail(thrown);
    reports.onRetried(thrown, taken);
    await taken.retryAfter(delayMs, describeThrown(thrown, failures + 1, host.unixMs()), shared);
  }

  async #fail(thrown: unknown): Promise<void> {
    const { host, settings, reports } = this.#runner;
    const taken = this.#taken;
    const described = describeThrown(thrown, taken.record.failures + 1, host.unixMs());
    reports.onFailed(thrown, taken, described);
    await taken.fail(described, settings.keepFailedMs);
  }
}
