/**
 * A job that a worker has taken: its key below `running/`, which is due when its lease ends. A renewal replaces the key by a later
 * one. Every change requires that the key is still there, so only one worker can complete the job, and only once.
 */
import type { Entry } from "../../entry.ts";
import { BoatError } from "../../errors.ts";
import { markAbsolute } from "../../namespace.ts";
import type { AnyTxnResult, AnyTxnStep, Scheduled, TxnCondition } from "../../transaction.ts";
import { callAfter, type Host } from "../host.ts";
import { type Change, sendChange } from "./completions.ts";
import { type JobRecord, malformedJob, parseJob, type QueueKeys } from "./jobs.ts";

const errorLengthMax = 1000;

type Send = (change: Change) => Promise<AnyTxnResult>;

type Replacement = {
  readonly conditions?: TxnCondition[];
  readonly isRenewal?: boolean;
  readonly send?: Send;
};

/** @internal */
export class TakenJob {
  /** Has an `error` if the value is no job. */
  readonly record: JobRecord;
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #aborted = new AbortController();
  readonly #original: Entry;
  /** null: the job has left this worker. */
  #entry: Entry | null;
  /** The last change. They are sent one after the other, because each replaces the key. */
  #change: Promise<unknown> = Promise.resolve();
  #cancelTimer = (): void => undefined;

  constructor(host: Host, keys: QueueKeys, entry: Entry) {
    this.#host = host;
    this.#keys = keys;
    this.#original = entry;
    this.#entry = entry;
    this.record = parseJob(entry) ?? malformedJob(entry.key.slice(keys.running.length), entry);
  }

  get signal(): AbortSignal {
    return this.#aborted.signal;
  }

  copyOfData(): unknown {
    return this.#original.json<JobRecord>().data;
  }

  /** Renews the lease, which has begun no earlier than `since`, until the job leaves. If it is old, resolves after a first renewal. */
  async hold(ttlMs: number, since: number): Promise<void> {
    const now = this.#host.clock.now();
    const isOld = now >= since + ttlMs / 2;
    // Only once: on a cluster that is slower than that, the job would never begin.
    if (isOld) await this.#renew(ttlMs);
    // The reply can be so late that another worker has the job.
    if (this.#host.clock.now() >= now + ttlMs) this.abort("its lease was not renewed in time");
    this.#renewLater(ttlMs, isOld ? now : since);
  }

  #renewLater(ttlMs: number, renewedAt: number): void {
    if (this.#entry === null) return;
    const host = this.#host;
    this.#cancelTimer = callAfter(host, renewedAt + ttlMs / 3 - host.clock.now(), async () => {
      const sentAt = host.clock.now();
      const onLate = (): void => this.abort("its lease was not renewed in time");
      this.#cancelTimer = callAfter(host, renewedAt + ttlMs - sentAt, onLate);
      await this.#renew(ttlMs);
      this.#cancelTimer();
      this.#renewLater(ttlMs, sentAt);
    });
  }

  abort(reason: string): void {
    const text = `job ${JSON.stringify(this.record.id)} may run elsewhere: ${reason}`;
    this.#aborted.abort(new BoatError(text, { code: "job-lost", applied: "no" }));
  }

  /** Ends the renewals. If the job has not left this worker yet, it returns when its lease ends. */
  drop(): void {
    this.#entry = null;
    this.#cancelTimer();
  }

  /** Commits the handler's steps with the completion. Returns false after a conflict; true also if another worker has the job. */
  async complete(conditions: TxnCondition[], steps: AnyTxnStep[], send: Send): Promise<boolean> {
    const { id, keepIdMs } = this.record;
    const { done, clock } = this.#keys;
    const forget: AnyTxnStep[] = [];
    if (keepIdMs === 0) forget.push({ delete: this.#keys.id + id });
    else if (keepIdMs !== undefined)
      forget.push({ schedule: done, clock, value: id, delayMs: keepIdMs });
    await this.#replace([...steps, ...forget.map(markAbsolute)], { conditions, send });
    return this.#entry === null;
  }

  /** Puts the job at the front of the queue: no key has an earlier time than 0. The rest of the stamp keeps the order of arrival. */
  async giveBack(record: JobRecord = this.record): Promise<void> {
    const { waiting, running } = this.#keys;
    const stamp = this.#entry?.key.slice(running.length);
    if (stamp === undefined) return;
    const put = waiting + stamp.replace(/^\w+/, (due) => "0".repeat(due.length));
    await this.#replace([{ put, value: record }]);
  }

  async retryAfter(delayMs: number, record: JobRecord): Promise<void> {
    const { waiting, clock } = this.#keys;
    await this.#replace([{ schedule: waiting, clock, value: record, delayMs }]);
  }

  async fail(record: JobRecord, error: string): Promise<void> {
    const put = this.#keys.failed + record.id;
    const failWith = (text: string) => this.#replace([{ put, value: { ...record, error: text } }]);
    await failWith(error.slice(0, errorLengthMax)).catch((refusal: unknown) => {
      if (!(refusal instanceof BoatError && refusal.code === "store-full")) throw refusal;
      // In a full store, the record must not grow.
      return this.#replace([{ put, value: { ...record, error: undefined } }]);
    });
  }

  async #renew(delayMs: number): Promise<void> {
    const { running, clock } = this.#keys;
    const value = this.#original.bytes;
    await this.#replace([{ schedule: running, clock, value, delayMs }], {
      isRenewal: true,
    }).catch(() => {
      this.abort("its lease could not be renewed");
      this.drop();
    });
  }

  /** Deletes the key of the job and executes the steps, if this worker still has the job and the conditions hold. */
  #replace(steps: AnyTxnStep[], how: Replacement = {}): Promise<void> {
    const {
      conditions = [],
      isRenewal = false,
      send = (one) => sendChange(this.#host.root, one),
    } = how;
    const replace = async (): Promise<void> => {
      if (this.#entry === null) return;
      const { key, revision } = this.#entry;
      const { succeeded, results } = await send({
        if: [markAbsolute({ key, revision }), ...conditions],
        do: [markAbsolute({ delete: key }), ...steps],
        else: conditions.length === 0 ? [] : [markAbsolute({ get: key })],
      });
      if (this.#entry === null) return;
      if (succeeded && isRenewal) this.#entry = (results[1] as Scheduled).entries[0]!;
      else if (succeeded) this.drop();
      else if ((results[0] as Entry | null | undefined)?.revision !== revision) {
        this.abort("its lease has ended");
        this.drop();
      }
    };
    const change = this.#change.then(replace);
    this.#change = change.catch(() => undefined);
    return change;
  }
}
