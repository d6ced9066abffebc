/**
 * A job that a worker has taken: its key below `running/`, which is due when its lease ends. A
 * renewal replaces the key by a later key. Every change deletes the one key of the job, and
 * requires that it is still there. So only one worker can complete the job, and only once.
 */
import { rankOf } from "../../../../store/operations/job-record.ts";
import {
  parseRunning,
  renewalOf,
  returnedKey,
  stampOfRunning,
} from "../../../../store/operations/queue-keys.ts";
import type { Entry } from "../../../entry.ts";
import { BoatError } from "../../../errors.ts";
import { type JsonLimit, toJson } from "../../../json-value.ts";
import { markAbsolute } from "../../../namespace.ts";
import type { AnyTxnResult, AnyTxnStep, Scheduled, TxnCondition } from "../../../transaction.ts";
import { callAfter, type Host } from "../../host.ts";
import { type JobError, withError } from "../job-errors.ts";
import { failureKey } from "../job-list.ts";
import type { Job } from "../job-types.ts";
import {
  enqueueAgain,
  type JobEnd,
  type JobRecord,
  malformedJob,
  parseJob,
  type QueueKeys,
  unlessFull,
} from "../jobs.ts";
import { type Change, sendChange, untilAnswered } from "./completions.ts";
import type { LongLeases } from "./long-leases.ts";

const progressLimit: JsonLimit = { lengthMax: 10_000, rule: "at most 10000 characters of JSON" };
const lateText = "its lease was not renewed in time";
/** A timer that is late by this part of the lease shows that the event loop was blocked. */
const blockedFractionMin = 1 / 10;

type Send = (change: Change) => Promise<AnyTxnResult>;

/** "left": another worker may have the job, or it is cancelled. Otherwise the results of the steps. */
type Outcome = "left" | "conflict" | AnyTxnResult["results"];

type Replacement = {
  readonly conditions?: TxnCondition[];
  /** The job stays with this worker. Returns its key. */
  readonly keeps?: (results: AnyTxnResult["results"], key: string) => string;
  readonly send?: Send;
};

/** @internal */
export class TakenJob {
  /** Has an `error` if the value is no job. */
  record: JobRecord;
  /** Why the job has left this worker, or must leave it. */
  loss: "lost" | "cancelled" | null = null;
  /** The worker stops, and has aborted the job. */
  isCut = false;
  /** Set if the lease has ended while the event loop was blocked. */
  blockError: BoatError | null = null;
  isCompleted = false;
  /** Whether the handler has been called. */
  hasStarted = false;
  /** Called once when the job leaves this worker. */
  onLeft: (() => void) | null = null;
  readonly original: Entry;
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #aborted = new AbortController();
  /** null: the job has left this worker. */
  #entry: Pick<Entry, "key" | "revision"> | null;
  /** The value of the key, which a renewal copies. */
  #stored: Uint8Array | JobRecord;
  /** The last change. Changes are sent in sequence, because each replaces the job's key. */
  #change: Promise<unknown> = Promise.resolve();
  #unsentProgress: Promise<unknown> | null = null;
  /** By the local clock. */
  #leaseEndsAt = Number.POSITIVE_INFINITY;
  #timerAt = Number.POSITIVE_INFINITY;
  #cancelTimer = (): void => undefined;
  #lease: { readonly ttlMs: number; readonly longLeases: LongLeases } | null = null;

  constructor(host: Host, keys: QueueKeys, entry: Entry) {
    this.#host = host;
    this.#keys = keys;
    this.original = entry;
    this.#entry = entry;
    this.#stored = entry.bytes;
    this.record = parseJob(entry) ?? malformedJob(stampOfRunning(keys, entry.key), entry);
  }

  get signal(): AbortSignal {
    return this.#aborted.signal;
  }

  get name(): string {
    return `job ${JSON.stringify(this.record.id)} of the queue ${JSON.stringify(this.#keys.name)}`;
  }

  isLastAttempt(workerAttempts: number): boolean {
    const { failures, attempts = workerAttempts } = this.record;
    return failures + 1 >= attempts;
  }

  /** Each call copies the data, because a handler can change it. */
  toJob({ isLastAttempt }: { readonly isLastAttempt: boolean }): Job {
    const { id, failures, group } = this.record;
    const job = { id, data: this.#copyOfData(), attempt: failures + 1 };
    // Not enumerable: programs compare a job with `{ id, data, attempt }`.
    return Object.defineProperty(group === undefined ? job : { ...job, group }, "isLastAttempt", {
      value: isLastAttempt,
    });
  }

  #copyOfData(): unknown {
    return this.record.error === undefined
      ? this.original.json<JobRecord>().data
      : this.record.data;
  }

  /**
   * Renews the lease, which has begun no earlier than `since`, until the job leaves. If the lease
   * is old or too short, returns the promise of a first renewal.
   */
  hold(workerTtlMs: number, since: number, longLeases: LongLeases): Promise<void> | null {
    const now = this.#host.clock.now();
    const ttlMs = longLeases.ttlMsOf(this.record) ?? workerTtlMs;
    const renewsFirst = ttlMs !== workerTtlMs || now >= since + ttlMs / 2;
    this.#lease = { ttlMs, longLeases };
    // Renew only once: if a request takes over half the lease, a loop would never start the job.
    if (renewsFirst) return this.#renew(ttlMs).then(() => this.#renewLater(ttlMs, now));
    this.#renewLater(ttlMs, since);
    return null;
  }

  #renewLater(ttlMs: number, renewedAt: number): void {
    if (this.#entry === null) return;
    this.#leaseEndsAt = renewedAt + ttlMs;
    this.abortIfLate();
    this.#setTimer(renewedAt + ttlMs / 3, async () => {
      const sentAt = this.#host.clock.now();
      this.#setTimer(this.#leaseEndsAt, () => this.abort(lateText));
      await this.#renew(ttlMs);
      this.#cancelTimer();
      this.#renewLater(ttlMs, sentAt);
    });
  }

  #setTimer(at: number, call: () => void): void {
    const now = this.#host.clock.now();
    this.#timerAt = Math.max(at, now);
    this.#cancelTimer = callAfter(this.#host, at - now, () => {
      this.abortIfLate();
      this.#timerAt = Number.POSITIVE_INFINITY;
      return call();
    });
  }

  /** Whether the store may return the job, although this worker can still renew or complete it. */
  isLate(now: number): boolean {
    return now >= this.#leaseEndsAt;
  }

  /** Resolves when the changes so far have their replies. */
  get settled(): Promise<unknown> {
    return this.#change;
  }

  /** After a pause of the process, other code can run before the timer of the lease. */
  abortIfLate(): void {
    const now = this.#host.clock.now();
    if (this.#lease === null || !this.isLate(now)) return;
    const { ttlMs, longLeases } = this.#lease;
    const blockedMs = Math.round(now - this.#timerAt);
    if (blockedMs < ttlMs * blockedFractionMin) return this.abort(lateText);
    longLeases.onBlocked(this.record, { blockedMs, ttlMs });
    const reason = `its lease of ${ttlMs} ms has ended while the event loop was blocked or the process was suspended, for at least ${blockedMs} ms. Raise \`ttlMs\`, or compute in a worker thread`;
    this.blockError ??= this.#lostError(reason);
    this.abort(reason);
  }

  abort(reason: string): void {
    this.loss ??= "lost";
    this.#aborted.abort(this.#lostError(reason));
  }

  #lostError(reason: string): BoatError {
    const text = `job ${JSON.stringify(this.record.id)} may run elsewhere: ${reason}`;
    return new BoatError(text, { code: "job-lost", applied: "no" });
  }

  /** The job has no key any more. */
  onCancelled(): void {
    this.loss = "cancelled";
    this.drop();
    this.#aborted.abort(
      new BoatError(`${this.name} is cancelled`, { code: "job-cancelled", applied: "no" }),
    );
  }

  /** Ends the attempt. The job stays with this worker. */
  abortAttempt(reason: Error): void {
    this.#aborted.abort(reason);
  }

  /** Ends the renewals. If the job has not left this worker yet, it returns when its lease ends. */
  drop(): void {
    if (this.#entry !== null) this.onLeft?.();
    this.#entry = null;
    this.#timerAt = Number.POSITIVE_INFINITY;
    this.#cancelTimer();
  }

  /** While a request is in flight, only the latest value is kept for the next request. */
  setProgress(value: unknown): Promise<unknown> {
    const json = toJson(value, { call: "progress", name: "value" }, progressLimit);
    this.record = { ...this.record, progress: JSON.parse(json) };
    const store = (key: string): AnyTxnStep[] => {
      this.#unsentProgress = null;
      return [{ put: key, value: this.record }];
    };
    const keeps = (_: unknown, key: string): string => {
      this.#stored = this.record;
      return key;
    };
    this.#unsentProgress ??= this.#replace(store, { keeps });
    return this.#unsentProgress;
  }

  /** The fields of the record that describe this run, which ends now. */
  end(): JobEnd {
    return {
      ...parseRunning(this.#keys, this.original.key).start,
      finishedAt: this.#host.unixMs(),
    };
  }

  /**
   * Commits the steps with the deletion of the job. `isWhole`: the handler has not ended early
   * because of its signal.
   */
  complete(
    conditions: TxnCondition[],
    steps: AnyTxnStep[],
    { send, isWhole }: { readonly send: Send; readonly isWhole: boolean },
  ): Promise<Outcome> {
    const completion = this.#replace(() => steps, { conditions, send }).then(async (first) => {
      const mayWait = first === "left" && isWhole && this.blockError !== null;
      const outcome = mayWait ? await this.#completeReturned(conditions, steps) : first;
      this.isCompleted = typeof outcome !== "string";
      return outcome;
    });
    this.#change = completion.catch(() => undefined);
    return completion;
  }

  /** A job that was returned after its lease can be completed as long as no worker takes it. */
  async #completeReturned(conditions: TxnCondition[], steps: AnyTxnStep[]): Promise<Outcome> {
    const { root, boat } = this.#host;
    const key = this.#returnedKey;
    const entry = await root.get(key, untilAnswered);
    if (entry === null) return "left";
    const reply = await sendChange(boat, {
      if: [markAbsolute({ key, revision: entry.revision }), ...conditions],
      do: [markAbsolute({ delete: key }), ...steps],
    });
    return reply.succeeded ? reply.results.slice(1) : "left";
  }

  get #returnedKey(): string {
    return returnedKey(this.#keys, this.original.key, rankOf(this.record));
  }

  /** Puts the job back at its place in the queue. */
  async giveBack(changes: Partial<JobRecord> = {}): Promise<void> {
    const value = { ...this.record, progress: undefined, ...changes };
    await this.#replace(() => [{ put: this.#returnedKey, value }]);
  }

  /** `error`: why the attempt has failed. */
  async retryAfter(delayMs: number, error?: JobError): Promise<void> {
    const record = {
      ...this.record,
      failures: error?.attempt ?? this.record.failures,
      progress: undefined,
    };
    const retry = (next: JobRecord) =>
      this.#replace(() => enqueueAgain(this.#keys, next, { delayMs }));
    const errors = error && withError(record.errors, error);
    // In a full store without a reserve, the record must not grow.
    if (errors === undefined || (await unlessFull(retry({ ...record, errors }))) === null)
      await retry(record);
  }

  async fail(error: JobError, keepFailedMs: number | undefined): Promise<void> {
    const keys = this.#keys;
    const { id, keepIdMs, errors, keepFailedMs: ttlMs = keepFailedMs } = this.record;
    const bare = { ...this.record, failures: error.attempt, expiries: 0 };
    const record = {
      ...bare,
      error: error.message,
      errors: withError(errors, error),
      end: this.end(),
    };
    const put = keys.failed + id;
    const expiry = ttlMs === undefined ? {} : { ttlMs };
    const steps = [
      { put, value: record, ...expiry },
      { put: failureKey(keys, record)!, value: "", ...expiry },
      ...(ttlMs === undefined || keepIdMs === undefined
        ? []
        : [{ put: keys.id + id, value: "", ttlMs }]),
    ];
    if ((await unlessFull(this.#replace(() => steps))) === null)
      await this.#replace(() => [
        { put, value: { ...bare, error: undefined, progress: undefined } },
      ]);
  }

  async #renew(delayMs: number): Promise<void> {
    const step = { ...renewalOf(this.#keys, this.original.key), clock: this.#keys.clock, delayMs };
    const keeps = (results: AnyTxnResult["results"]): string =>
      (results[0] as Scheduled).entries[0]!.key;
    await this.#replace(() => [{ ...step, value: this.#stored }], { keeps }).catch(() => {
      this.abort("its lease could not be renewed");
      this.drop();
    });
  }

  /** Deletes the key of the job and executes the steps, if this worker still has the job and the conditions hold. */
  #replace(stepsFor: (key: string) => AnyTxnStep[], how: Replacement = {}): Promise<Outcome> {
    const { conditions = [], keeps, send = (one) => sendChange(this.#host.root, one) } = how;
    const replace = async (): Promise<Outcome> => {
      if (this.#entry === null) return "left";
      const { key, revision } = this.#entry;
      const reply = await send({
        if: [markAbsolute({ key, revision }), ...conditions],
        do: [markAbsolute({ delete: key }), ...stepsFor(key)],
        else: conditions.length === 0 ? [] : [markAbsolute({ get: key })],
      });
      if (reply.succeeded) {
        const results = reply.results.slice(1);
        if (keeps === undefined || this.#entry === null) this.drop();
        else this.#entry = { key: keeps(results, key), revision: reply.revision };
        return results;
      }
      if (this.#entry === null) return "left";
      if ((reply.results[0] as Entry | null | undefined)?.revision === revision) return "conflict";
      this.abortIfLate();
      this.abort("its lease has ended, or it was cancelled");
      this.drop();
      return "left";
    };
    const change = this.#change.then(replace);
    this.#change = change.catch(() => undefined);
    return change;
  }
}
