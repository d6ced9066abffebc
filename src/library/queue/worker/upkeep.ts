/**
 * Background maintenance that every worker performs: requeuing jobs whose lease has expired,
 * deleting completed jobs after their retention period, and keeping delayed jobs aligned with their
 * `runAt`. From feature level 10 on, completed jobs also expire without a worker
 * (store/queues/completed-ttls.ts).
 *
 * The worker reads the queue only when one of these tasks is due, so maintaining an empty queue
 * costs nothing.
 */
import { pluralize } from "../../../base/plural.ts";
import { arrivalOfStamp } from "../../../operations/queues/queue-keys.ts";
import { formatDue } from "../../../operations/queues/timed-steps.ts";
import { itemBytes } from "../../../operations/sizes/size-rules.ts";
import type { Entry } from "../../entry.ts";
import { BoatError } from "../../errors.ts";
import { Alarm } from "../../host/alarm.ts";
import type { Host } from "../../host/host.ts";
import { Retries } from "../../host/retries.ts";
import type { Range } from "../../range.ts";
import { atOneRevision } from "../../reads.ts";
import type { AnyTxnStep, Scheduled, TxnCondition } from "../../transaction.ts";
import { deletionOf } from "../completed-jobs.ts";
import { describeThrown } from "../job-errors.ts";
import { countCompleted, idsOfNote, type QueueKeys, unlessFull } from "../jobs.ts";
import { realignDelayedJobs } from "../moments.ts";
import { untilAnswered } from "./completions.ts";
import type { Reports } from "./job-reports.ts";
import { countedKeepMs } from "./kept-jobs.ts";
import { TakenJob } from "./taken-job.ts";

const takenKeysMax = 250;
/** An extra delay before completed jobs are deleted, so that one transaction can delete many. */
const idBatchMs = 1000;
const momentsIntervalMs = 30_000;
const waitMsMax = 3_600_000;
/**
 * The approximate limit on the total size of the completed jobs under `recent/`. A worker enforces
 * the limit each time it has written another `recentBytesMax / 8` bytes of completed jobs.
 */
const recentBytesMax = 4 << 20;
const trimmedNotesMax = 100;
const deletedKeysMax = 1000;

type UpkeepOptions = {
  readonly ttlMs: number;
  readonly keepFailedMs: number | undefined;
  readonly maxCrashes: number;
  readonly signal: AbortSignal;
  readonly reports: Reports;
  /**
   * If any of this worker's jobs have an expired lease, waits until the worker has renewed or
   * completed those jobs.
   */
  readonly awaitLateJobs: () => Promise<void>;
};

/** @internal */
export class Upkeep {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #options: UpkeepOptions;
  readonly #alarm: Alarm;
  /** The local clock time of the next check. */
  #dueAt = 0;
  /**
   * The number and size of the jobs that this worker has added under `recent/` since it last
   * checked the size limit.
   */
  #recent = { jobs: 0, bytes: 0 };
  /**
   * The store's total clock adjustment, as last returned by `realignDelayedJobs`. `#momentsDueAt`
   * is the time on the local clock at which to call that function again.
   */
  #shiftedMs = 0;
  #momentsDueAt = 0;

  constructor(host: Host, keys: QueueKeys, options: UpkeepOptions) {
    this.#host = host;
    this.#keys = keys;
    this.#options = options;
    this.#alarm = new Alarm(host, options.signal);
  }

  /**
   * Schedules a check for expired leases. The worker calls this method after every request for
   * jobs, even if the reply was empty. A new job wakes all idle workers, so an empty reply can mean
   * that another worker has just claimed the job. If that other worker dies, the check requeues the
   * job.
   */
  onTake(): void {
    this.#scheduleCheck(this.#options.ttlMs);
  }

  /**
   * Triggers an immediate check. Call this when wall-clock time has jumped, or when an import or
   * restore may have added jobs.
   */
  wake(): void {
    this.#momentsDueAt = 0;
    this.#scheduleCheck(0);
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
    const retries = new Retries(this.#host.clock);
    const perform = async (...tasks: Promise<void>[]): Promise<void> => {
      let retryMs: number | undefined;
      const onError = (error: unknown): void => {
        reports.onError(error);
        retryMs ??= retries.onFailure();
        this.#scheduleCheck(retryMs);
        void this.#host.whenReconnected(error, retryMs)?.then(() => this.wake());
      };
      await Promise.all(tasks.map((task) => task.catch(onError)));
      if (retryMs === undefined) retries.onSuccess();
    };
    while (!signal.aborted) {
      if (this.#dueAt <= this.#host.clock.now()) {
        this.#dueAt = Number.POSITIVE_INFINITY;
        await perform(this.#handleDueKeys(), this.#followClock());
      } else if (this.#mustTrim) await perform(this.#trimRecent());
      else await this.#alarm.wait(this.#dueAt);
    }
  }

  #scheduleCheck(ms: number): void {
    const time = this.#host.clock.now() + Math.min(ms, waitMsMax);
    if (time >= this.#dueAt) return;
    this.#dueAt = time;
    this.#alarm.ring();
  }

  /**
   * Reschedules delayed jobs if the system clocks have been adjusted. This check does not need its
   * own timer. As long as the queue has delayed jobs, the worker requests jobs every minute, and
   * each request triggers the check.
   */
  async #followClock(): Promise<void> {
    const host = this.#host;
    if (host.clock.now() < this.#momentsDueAt) return;
    this.#momentsDueAt = host.clock.now() + momentsIntervalMs;
    this.#shiftedMs = await realignDelayedJobs(
      host.inOneStore({}).root,
      this.#keys,
      this.#shiftedMs,
    );
  }

  async #handleDueKeys(): Promise<void> {
    await this.#options.awaitLateJobs();
    const taken = await this.#takeDue();
    const jobs = taken.slice(0, 2);
    const notes = taken.slice(2);
    for (const { nextMs } of jobs) if (nextMs !== null) this.#scheduleCheck(nextMs);
    for (const { nextMs } of notes)
      if (nextMs !== null) this.#scheduleCheck(nextMs === 0 ? 0 : nextMs + idBatchMs);
    const outcomes = await Promise.allSettled([
      ...jobs.flatMap(({ entries }) => entries).map((entry) => this.#returnJob(entry)),
      this.#deleteCompleted(notes.flatMap(({ entries }) => entries)),
    ]);
    for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
  }

  /**
   * Claims the running jobs whose lease has expired and the completed jobs whose retention period
   * has passed. Each claimed job gets a new lease, which keeps other workers from processing the
   * same job concurrently.
   */
  async #takeDue(): Promise<Scheduled[]> {
    const host = this.#host;
    const { running, groupedRunning, done, recent, clock } = this.#keys;
    const { ttlMs: delayMs } = this.#options;
    // An empty label tells the store to keep the labels of the running jobs.
    const take = (time?: "cluster") => {
      const steps = [running, groupedRunning, done, recent].map((into) => ({
        take: into,
        clock,
        into,
        delayMs,
        limit: takenKeysMax,
        label: "",
        time,
      }));
      return host.root.within({ ...untilAnswered, isClaim: true }).txn({ do: steps });
    };
    // With `time`, the steps do not create the queue's clock key, which a full store may refuse.
    const { results } = (await unlessFull(take())) ?? (await take("cluster"));
    return results as Scheduled[];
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

  /**
   * Deletes the completed jobs listed in `notes`, which are keys under `done/` or `recent/`.
   * Returns false if another worker changed one of those keys first.
   */
  async #deleteCompleted(notes: readonly Entry[]): Promise<boolean> {
    const keys = this.#keys;
    for (let next = 0; next < notes.length;) {
      const conditions: TxnCondition[] = [];
      const steps: AnyTxnStep[] = [];
      while (next < notes.length && steps.length < deletedKeysMax) {
        const note = notes[next++]!;
        const deletion = deletionOf(keys, note, idsOfNote(keys, note));
        conditions.push(...deletion.if);
        steps.push(...deletion.do);
      }
      if (
        !(await this.#host.root.within(untilAnswered).txn({ if: conditions, do: steps })).succeeded
      )
        return false;
    }
    return true;
  }

  /**
   * Deletes the oldest jobs under `recent/` until the rest fit within `recentBytesMax`. The number
   * of jobs to keep is estimated from the average size of the latest jobs.
   */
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
    for (let excess = completed - done - Math.ceil((recentBytesMax * jobs) / bytes); excess > 0;) {
      const oldest = await this.#readOldestRecent(Math.min(excess, trimmedNotesMax));
      const notes = oldest.filter((note) => {
        excess -= idsOfNote(keys, note).length;
        return excess >= 0;
      });
      if (notes.length === 0 || !(await this.#deleteCompleted(notes))) return;
    }
  }

  /**
   * Returns the oldest notes under `recent/`, oldest first. The keys are sorted by expiry, so the
   * notes that are kept for `countedKeepMs` follow all others, whatever their age.
   */
  async #readOldestRecent(limit: number): Promise<Entry[]> {
    const prefix = this.#keys.recent;
    const firstCounted = prefix + formatDue(countedKeepMs);
    const ranges: Range[] = [
      { prefix, to: firstCounted },
      { prefix, from: firstCounted },
    ];
    const pages = await Promise.all(ranges.map((range) => this.#host.root.list(range, { limit })));
    const arrivalOf = ({ key }: Entry): string => arrivalOfStamp(key.slice(prefix.length));
    return pages
      .flat()
      .sort((a, b) => (arrivalOf(a) < arrivalOf(b) ? -1 : 1))
      .slice(0, limit);
  }
}
