/**
 * What every worker does besides its jobs: it returns jobs whose lease has ended, deletes completed
 * jobs after their time, and keeps delayed jobs at their moments. It reads the queue only when
 * one of these tasks is due, so an empty queue costs nothing.
 */
import { pluralize } from "../../../../base/plural.ts";
import { itemBytes } from "../../../../store/operations/limits.ts";
import type { Entry } from "../../../entry.ts";
import { BoatError } from "../../../errors.ts";
import { atOneRevision } from "../../../reads.ts";
import type { AnyTxnStep, Scheduled, TxnCondition } from "../../../transaction.ts";
import { Alarm } from "../../alarm.ts";
import { type Host, retryMs } from "../../host.ts";
import { describeThrown } from "../job-errors.ts";
import { countCompleted, idsOfNote, type QueueKeys } from "../jobs.ts";
import { moveMoments } from "../moments.ts";
import { untilAnswered } from "./completions.ts";
import type { Reports } from "./job-reports.ts";
import { keepingLabels } from "./older-levels.ts";
import { TakenJob } from "./taken-job.ts";

const takenKeysMax = 250;
/** Ids wait this much longer, so that one transaction deletes many. */
const idBatchMs = 1000;
const momentsIntervalMs = 30_000;
const waitMsMax = 3_600_000;
/** Approximate size limit of `recent/`. A worker checks it after adding an eighth of this size. */
const recentBytesMax = 4 << 20;
const trimmedNotesMax = 100;
const deletedKeysMax = 1000;

type UpkeepOptions = {
  readonly ttlMs: number;
  readonly keepFailedMs: number | undefined;
  readonly maxCrashes: number;
  readonly signal: AbortSignal;
  readonly reports: Reports;
  /** Resolves when the worker has renewed or completed its own jobs whose leases have ended. */
  readonly awaitLateJobs: () => Promise<void>;
};

/** @internal */
export class Upkeep {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #options: UpkeepOptions;
  readonly #alarm: Alarm;
  /** By the local clock. */
  #dueAt = 0;
  /** The jobs that this worker has added below `recent/` since its last size check. */
  #recent = { jobs: 0, bytes: 0 };
  /** The result of `moveMoments`, and when to call it again, by the local clock. */
  #shiftedMs = 0;
  #momentsDueAt = 0;

  constructor(host: Host, keys: QueueKeys, options: UpkeepOptions) {
    this.#host = host;
    this.#keys = keys;
    this.#options = options;
    this.#alarm = new Alarm(host, options.signal);
  }

  /** A new job wakes all idle workers. So after any take, some worker may hold a lease that can expire. */
  onTake(): void {
    this.#lookAfter(this.#options.ttlMs);
  }

  /** The time of day has jumped, or an import or a restore may have brought jobs. */
  wake(): void {
    this.#momentsDueAt = 0;
    this.#lookAfter(0);
  }

  onKeptRecent(valueBytes: number): void {
    this.#recent.jobs += 1;
    this.#recent.bytes += valueBytes + itemBytes(this.#keys.recent.length + 32, 0);
    if (this.#mustTrim) this.#alarm.ring();
  }

  get #mustTrim(): boolean {
    return this.#recent.bytes >= recentBytesMax / 8;
  }

  async run(): Promise<void> {
    const { signal, reports } = this.#options;
    const onError = (error: unknown): void => {
      reports.onError(error);
      this.#lookAfter(retryMs);
    };
    while (!signal.aborted) {
      if (this.#dueAt <= this.#host.clock.now()) {
        this.#dueAt = Number.POSITIVE_INFINITY;
        await Promise.all([
          this.#handleDueKeys().catch(onError),
          this.#followClock().catch(onError),
        ]);
      } else if (this.#mustTrim) await this.#trimRecent().catch(onError);
      else await this.#alarm.wait(this.#dueAt);
    }
  }

  #lookAfter(ms: number): void {
    const time = this.#host.clock.now() + Math.min(ms, waitMsMax);
    if (time >= this.#dueAt) return;
    this.#dueAt = time;
    this.#alarm.ring();
  }

  /** While jobs are delayed, a worker asks for one every minute, and so looks as often. */
  async #followClock(): Promise<void> {
    const host = this.#host;
    if (host.clock.now() < this.#momentsDueAt) return;
    this.#momentsDueAt = host.clock.now() + momentsIntervalMs;
    this.#shiftedMs = await moveMoments(host.inOneStore({}).root, this.#keys, this.#shiftedMs);
  }

  async #handleDueKeys(): Promise<void> {
    await this.#options.awaitLateJobs();
    const taken = await this.#takeDue();
    const jobs = taken.slice(0, 2);
    const notes = taken.slice(2);
    for (const { nextMs } of jobs) if (nextMs !== null) this.#lookAfter(nextMs);
    for (const { nextMs } of notes)
      if (nextMs !== null) this.#lookAfter(nextMs === 0 ? 0 : nextMs + idBatchMs);
    const outcomes = await Promise.allSettled([
      ...jobs.flatMap(({ entries }) => entries).map((entry) => this.#returnJob(entry)),
      this.#deleteCompleted(notes.flatMap(({ entries }) => entries)),
    ]);
    for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
  }

  /** The keys get a new lease, so that other workers leave them alone. */
  async #takeDue(): Promise<Scheduled[]> {
    const host = this.#host;
    const { running, groupedRunning, done, recent, clock } = this.#keys;
    const { ttlMs: delayMs } = this.#options;
    const take = (label?: string) => {
      const steps = [running, groupedRunning, done, recent].map((into) => ({
        take: into,
        clock,
        into,
        delayMs,
        limit: takenKeysMax,
        label,
      }));
      return host.root.txn({ do: steps }, untilAnswered);
    };
    return (await keepingLabels(host, take)).results as Scheduled[];
  }

  async #returnJob(entry: Entry): Promise<void> {
    const job = new TakenJob(this.#host, this.#keys, entry);
    const { failures, expiries } = job.record;
    const crashes = expiries + 1;
    if (crashes < this.#options.maxCrashes) return await job.giveBack({ expiries: crashes });
    const text = `its worker died or lost the lease ${pluralize(crashes, "time")}: the handler may crash its process, or block the event loop for longer than \`ttlMs\``;
    const error = new BoatError(text, { code: "job-lost", applied: "no" });
    const { stack: _stack, ...described } = describeThrown(error, failures, this.#host.unixMs());
    await job.fail(described, this.#options.keepFailedMs);
    if (job.loss === null) this.#options.reports.onFailed(error, job, described);
  }

  /** `notes`: keys below `done/` or `recent/`. Returns false if another worker has changed such a key. */
  async #deleteCompleted(notes: readonly Entry[]): Promise<boolean> {
    const keys = this.#keys;
    for (let next = 0; next < notes.length; ) {
      const conditions: TxnCondition[] = [];
      const steps: AnyTxnStep[] = [];
      while (next < notes.length && steps.length < deletedKeysMax) {
        const note = notes[next++]!;
        conditions.push({ key: note.key, revision: note.revision });
        steps.push(
          { delete: note.key },
          ...idsOfNote(keys, note).map((id) => ({ delete: keys.id + id })),
        );
      }
      if (!(await this.#host.root.txn({ if: conditions, do: steps }, untilAnswered)).succeeded)
        return false;
    }
    return true;
  }

  /** Estimates from the size of the latest jobs how many jobs fit below `recent/`. */
  async #trimRecent(): Promise<void> {
    const { root } = this.#host;
    const keys = this.#keys;
    const { jobs, bytes } = this.#recent;
    this.#recent = { jobs: 0, bytes: 0 };
    const [completed, done] = await atOneRevision({}, async () => {
      const { revision: at } = await root.list({ prefix: keys.clock }, { limit: 1 });
      return await Promise.all([
        countCompleted(root, keys, { at }),
        root.count({ prefix: keys.done }, { at }),
      ]);
    });
    for (let excess = completed - done - Math.ceil((recentBytesMax * jobs) / bytes); excess > 0; ) {
      const oldest = await root.list(
        { prefix: keys.recent },
        { limit: Math.min(excess, trimmedNotesMax) },
      );
      const notes = oldest.filter((note) => {
        excess -= idsOfNote(keys, note).length;
        return excess >= 0;
      });
      if (notes.length === 0 || !(await this.#deleteCompleted(notes))) return;
    }
  }
}
