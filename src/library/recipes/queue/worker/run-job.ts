/** One attempt of a job: its handler as a transaction that also completes the job; after an error, a retry or the list of failed jobs. */
import { BoatError } from "../../../errors.ts";
import { markAbsolute } from "../../../namespace.ts";
import { type JobMessage, within } from "../../../tracing.ts";
import type { AnyTxnStep, TxnCondition } from "../../../transaction.ts";
import { callAfter, type Host, sleep } from "../../host.ts";
import { type Conflict, runUntilCommitted } from "../../transact.ts";
import type { Tx } from "../../tx.ts";
import { describeThrown, isPermanent } from "../job-errors.ts";
import { resultStep } from "../job-result.ts";
import { runMessage, runs } from "../job-tracing.ts";
import type { Job } from "../job-types.ts";
import { deleteId, isFullError, type QueueKeys, unlessFull } from "../jobs.ts";
import { explainFullStore } from "../queue-groups.ts";
import { chooseBackoffMs } from "./backoff.ts";
import { type Change, type Completions, sendChange } from "./completions.ts";
import type { FullStore } from "./full-store.ts";
import type { Reports } from "./job-reports.ts";
import { encodeBare, encodeCompleted, keepSteps } from "./kept-jobs.ts";
import { announcesResults } from "./older-levels.ts";
import type { Rates } from "./rates.ts";
import type { TakenJob } from "./taken-job.ts";
import type { Settings } from "./work-options.ts";

/** What a handler gets besides its job. */
export type JobContext = {
  /** Aborted when the job is cancelled, when its `runTimeoutMs` has passed, and when another worker may get it. */
  readonly signal: AbortSignal;
  /** Its writes are committed with the completion of the job. */
  readonly tx: Tx;
  /** Stores a small JSON value, which `get` shows. It need not be awaited, and does not reject. */
  readonly progress: (value: unknown) => Promise<void>;
};

/** Runs a job. What it returns is the result of the job. If it throws, nothing of `tx` is written. */
export type JobHandler<Data = unknown, Result = unknown> = (
  job: Job<Data>,
  context: JobContext,
) => Result | PromiseLike<Result>;

/** @internal What the jobs of a worker share. */
export type Runner = {
  readonly host: Host;
  readonly keys: QueueKeys;
  readonly handler: JobHandler;
  readonly settings: Settings;
  readonly completions: Completions;
  readonly fullStore: FullStore;
  readonly reports: Reports;
  readonly rates: Rates;
  readonly onKeptRecent: (valueBytes: number) => void;
};

/** @internal Tells the worker that the handler does not run again: its job is being completed, or waits for room in the store. */
export type OnHandled = (waitsForRoom: boolean) => void;

/** After this many conflicts, an attempt has failed. */
const conflictsMax = 10;
const conflictBackoff = { firstMs: 4, maxMs: 1000 };
/** A handler that has met the full store itself runs again after this time. */
const fullStoreDelayMs = 10_000;
/** After its job has left the worker, a handler has this time to obey its signal. Then the next job gets its slot. */
const abandonAfterMs = 1000;
/** Steps that delete the running job and write its completed record. */
const reservedSteps = 4;

/** @internal */
export class JobRun {
  readonly #runner: Runner;
  readonly #taken: TakenJob;
  readonly #onHandled: OnHandled;
  readonly #hasRate: boolean;
  /** The transaction of the handler's last run. */
  #tx!: Tx;
  #result: unknown;
  #returnedAt = 0;
  /** null: the run is not traced. */
  #message: JobMessage | null = null;
  /** Whether the handler has read `signal`. If so, it may return early after an abort. */
  #hasSignal = false;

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

  /** The trace includes the commit. Only the handler runs in its context, because jobs share commits. */
  #trace(attempt: () => Promise<void>): Promise<void> {
    const taken = this.#taken;
    const message = runMessage(this.#runner.keys, taken.record);
    this.#message = message;
    return runs.publish(message, async () => {
      await attempt();
      if (taken.isCompleted) return;
      message.attributes["error.type"] = taken.loss === "cancelled" ? "job-cancelled" : "job-lost";
    });
  }

  async #work(tx: Tx): Promise<void> {
    const { handler, settings, reports } = this.#runner;
    const taken = this.#taken;
    const getSignal = (): AbortSignal => {
      this.#hasSignal = true;
      return taken.signal;
    };
    const progress = (value: unknown): Promise<void> =>
      taken.setProgress(value).then(() => undefined, reports.onError);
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

  /** Stops waiting after `runTimeoutMs`, and soon after the job was cancelled or lost. The handler may then go on. */
  async #awaitHandler(running: unknown): Promise<unknown> {
    const { host, settings, reports } = this.#runner;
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
        const abandon = (): void => {
          const text = `its handler has not returned within ${abandonAfterMs} ms of the signal, and may still be running`;
          const code = taken.loss === "cancelled" ? "job-cancelled" : "job-lost";
          const error = new BoatError(text, { code, applied: "no" });
          // `#onThrown` reports a job that was lost.
          if (code === "job-cancelled" && !taken.isCut)
            reports.onSetback(error, taken, "is cancelled, and gives up its slot");
          reject(error);
        };
        cancels.push(callAfter(host, runTimeoutMs, onTimeout));
        taken.onLeft = () => {
          if (!taken.isCut) cancels.push(callAfter(host, abandonAfterMs, abandon));
        };
      });
    } finally {
      taken.onLeft = null;
      for (const cancel of cancels) cancel();
    }
  }

  /** Returns false after a conflict. */
  async #commit(conditions: TxnCondition[], steps: AnyTxnStep[]): Promise<boolean> {
    const { host, keys, completions, fullStore, reports } = this.#runner;
    const taken = this.#taken;
    const { record } = taken;
    this.#returnedAt = host.clock.now();
    if (taken.isCut) return await taken.giveBack().then(() => true);
    const isWhole = !(this.#hasSignal && taken.signal.aborted);
    taken.abortIfLate();
    // If the handler adds a job with its own id, the new job takes over the id.
    const isAddedAgain = steps.some(
      (step) => "unique" in step && step.unique === keys.id + record.id,
    );
    const before = isAddedAgain ? deleteId(keys, record).map(markAbsolute) : [];
    const isKept =
      !isAddedAgain && record.keepIdMs !== undefined && (record.keepIdMs > 0 || record.isRecent);
    const alone = (change: Change) => sendChange(host.boat, change);
    const complete = async (value: Uint8Array | null, send = alone) => {
      const after = isAddedAgain ? [] : keepSteps(keys, record, value);
      if (!isKept && value !== null && announcesResults(host))
        after.push(resultStep(keys, record.id, value));
      const outcome = await taken.complete(conditions, [...before, ...steps, ...after], {
        send,
        isWhole,
      });
      if (typeof outcome === "string") return outcome;
      if (record.isRecent && after.length > 1) this.#runner.onKeptRecent(value!.length);
      this.#tx.jobs.onCommitted(outcome.slice(0, before.length + steps.length));
      return "completed";
    };
    // Without conditions there is no conflict.
    const shared = (change: Change) => {
      const result = completions.send(change);
      this.#onHandled(false);
      return result;
    };
    const kept = {
      result: this.#result,
      end: taken.end(),
      storedBytes: taken.original.bytes.length,
    };
    const value = encodeCompleted(record, kept);
    // After a blocked event loop, commit alone. Otherwise this worker would take the job again.
    const isShared = conditions.length === 0 && taken.blockError === null;
    let outcome = await complete(value, isShared ? shared : alone).catch(async (error: unknown) => {
      if (!isFullError(error)) throw error;
      const smaller =
        (await unlessFull(complete(encodeBare(record)))) ?? (await unlessFull(complete(null)));
      if (smaller === null && fullStore.count === 0)
        void explainFullStore(host, keys, error).then(() =>
          reports.onSetback(
            error,
            taken,
            "and others that must write wait until the store has room",
          ),
        );
      return smaller;
    });
    if (outcome === null) {
      const retried = fullStore.retry(() => complete(value));
      this.#onHandled(true);
      outcome = await retried;
      // The place of this job is taken, so its handler cannot run again here.
      if (outcome === null || outcome === "conflict")
        return await taken.giveBack().then(() => true);
    }
    if (outcome === "left" && taken.loss === "lost" && !taken.isCut)
      reports.onSetback(
        taken.blockError ?? taken.signal.reason,
        taken,
        "has run, but is not completed",
      );
    return outcome !== "conflict";
  }

  async #onConflict({ count, error }: Conflict): Promise<void> {
    const { host, reports } = this.#runner;
    const taken = this.#taken;
    if (count >= conflictsMax)
      throw new BoatError(`${count} runs could not commit; in the last one, ${error.message}`, {
        code: error.code,
        applied: "no",
      });
    reports.onSetback(error, taken, "runs again after a conflict");
    const ms = Math.min(conflictBackoff.firstMs * 2 ** (count - 1), conflictBackoff.maxMs);
    await host.wait(sleep(host, ms / 2 + host.random.below(ms / 2), { signal: taken.signal }));
    if (this.#hasRate) await this.#runner.rates.admit(taken.signal);
    taken.abortIfLate();
    taken.signal.throwIfAborted();
  }

  async #onThrown(thrown: unknown): Promise<void> {
    const { host, settings, reports } = this.#runner;
    const taken = this.#taken;
    if (taken.loss === "cancelled") return;
    if (taken.isCut) return await taken.giveBack();
    if (taken.loss === "lost") {
      if (taken.blockError === null) reports.onRetried(thrown, taken);
      else reports.onSetback(taken.blockError, taken, "is aborted, and runs again");
      return await taken.giveBack();
    }
    if (isFullError(thrown)) {
      reports.onSetback(thrown, taken, "is delayed, and keeps its attempt");
      return await taken.retryAfter(fullStoreDelayMs);
    }
    const { failures } = taken.record;
    if (taken.isLastAttempt(settings.attempts) || isPermanent(thrown))
      return await this.#fail(thrown);
    const delayMs = await chooseBackoffMs(this.#runner, failures + 1, thrown);
    if (delayMs === null) return await this.#fail(thrown);
    reports.onRetried(thrown, taken);
    await taken.retryAfter(delayMs, describeThrown(thrown, failures + 1, host.unixMs()));
  }

  async #fail(thrown: unknown): Promise<void> {
    const { host, settings, reports } = this.#runner;
    const taken = this.#taken;
    const described = describeThrown(thrown, taken.record.failures + 1, host.unixMs());
    reports.onFailed(thrown, taken, described);
    await taken.fail(described, settings.keepFailedMs);
  }
}
