/**
 * What every worker does besides its jobs: it returns jobs whose lease has ended, and deletes the ids of completed jobs after their
 * time. It looks at the queue when the first of these is due, so an empty queue costs nothing.
 */
import { clockAgeMsMax } from "../../../store/operations/timed-command.ts";
import type { Entry } from "../../entry.ts";
import type { Scheduled } from "../../transaction.ts";
import { Alarm } from "../alarm.ts";
import { type Host, retryMs } from "../host.ts";
import { untilAnswered } from "./completions.ts";
import type { QueueKeys } from "./jobs.ts";
import { TakenJob } from "./taken-job.ts";

/** A job whose lease has ended this often is failed: it may be what ends its workers. */
const expiriesMax = 10;
const takenKeysMax = 250;
/** Ids wait this much longer, so that one transaction deletes many. */
const idBatchMs = 1000;

type UpkeepOptions = {
  readonly ttlMs: number;
  readonly signal: AbortSignal;
  readonly onError: (error: unknown) => void;
};

/** @internal */
export class Upkeep {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #options: UpkeepOptions;
  readonly #alarm: Alarm;
  /** By the local clock. */
  #dueAt = 0;

  constructor(host: Host, keys: QueueKeys, options: UpkeepOptions) {
    this.#host = host;
    this.#keys = keys;
    this.#options = options;
    this.#alarm = new Alarm(host, options.signal);
  }

  /** Each job wakes all idle workers. So a worker that has asked for one knows that some worker may have it now. */
  onTake(): void {
    this.#lookAfter(this.#options.ttlMs);
  }

  async run(): Promise<void> {
    const { signal, onError } = this.#options;
    while (!signal.aborted) {
      if (this.#dueAt > this.#host.clock.now()) {
        await this.#alarm.wait(this.#dueAt);
        continue;
      }
      this.#dueAt = Number.POSITIVE_INFINITY;
      for (const outcome of await Promise.allSettled([this.#returnJobs(), this.#deleteIds()])) {
        if (outcome.status === "fulfilled") continue;
        onError(outcome.reason);
        this.#lookAfter(retryMs);
      }
    }
  }

  #lookAfter(ms: number): void {
    const time = this.#host.clock.now() + Math.min(ms, 2 * clockAgeMsMax);
    if (time >= this.#dueAt) return;
    this.#dueAt = time;
    this.#alarm.ring();
  }

  /** The keys get a new lease, so that other workers leave them alone. */
  async #takeDue(prefix: string): Promise<Scheduled> {
    const { ttlMs: delayMs } = this.#options;
    const step = {
      take: prefix,
      clock: this.#keys.clock,
      into: prefix,
      delayMs,
      limit: takenKeysMax,
    };
    return (await this.#host.root.txn({ do: [step] }, untilAnswered)).results[0] as Scheduled;
  }

  async #returnJobs(): Promise<void> {
    const { entries, nextMs } = await this.#takeDue(this.#keys.running);
    if (nextMs !== null) this.#lookAfter(nextMs);
    const giveBack = (entry: Entry): Promise<void> => {
      const job = new TakenJob(this.#host, this.#keys, entry);
      const record = { ...job.record, expiries: job.record.expiries + 1 };
      if (record.expiries < expiriesMax) return job.giveBack(record);
      return job.fail(
        { ...record, expiries: 0 },
        `its worker died or lost the lease ${expiriesMax} times`,
      );
    };
    await Promise.all(entries.map(giveBack));
  }

  async #deleteIds(): Promise<void> {
    const { entries, nextMs } = await this.#takeDue(this.#keys.done);
    if (nextMs !== null) this.#lookAfter(nextMs === 0 ? 0 : nextMs + idBatchMs);
    if (entries.length === 0) return;
    const steps = entries.flatMap((entry) => [
      { delete: entry.key },
      { delete: this.#keys.id + entry.text() },
    ]);
    const conditions = entries.map(({ key, revision }) => ({ key, revision }));
    await this.#host.root.txn({ if: conditions, do: steps }, untilAnswered);
  }
}
