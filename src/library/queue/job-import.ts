/**
 * Adds jobs and schedules that come from another system, for adapters/bullmq.ts. Unlike `add` and
 * `repeat`, an import keeps their history: failed attempts, the time of adding, and the next run.
 *
 * An import consists of batches, and each batch is one commit. The key `moved/SOURCE` holds the ID
 * of the last batch from a source, so a batch that is sent again after a crash adds nothing.
 */
import { formatPointer, formatWaiting } from "../../operations/queues/queue-keys.ts";
import { encodeKey, encodeValue, type Value } from "../entry.ts";
import { racesLostError, racesMax } from "../errors.ts";
import type { StoreSpace } from "../status.ts";
import type { AnyTxnStep, TxnCondition } from "../transaction.ts";
import { readCron } from "./cron-expression.ts";
import { failedSteps } from "./failed-jobs.ts";
import { describeThrown } from "./job-errors.ts";
import type { StoredJob } from "./job-types.ts";
import {
  checkJobData,
  checkJobId,
  checkJobRules,
  checkJobTime,
  encodeJob,
  type JobRecord,
  type JobRules,
  type Producer,
  scheduleStep,
} from "./jobs.ts";
import { findJob } from "./questions.ts";
import { checkTiming, nextRun, type ScheduleTiming, translateTiming } from "./schedule-times.ts";
import { newScheduleSteps, type RepeatOptions } from "./schedules.ts";

/** @internal The options are final: the queue's defaults are not applied to them. */
export type ImportedJob = {
  readonly kind: "job";
  readonly id: string;
  /** True if the application chose the ID, so that it may use the same ID again. */
  readonly isOwnId: boolean;
  readonly data: unknown;
  readonly options: JobRules & { readonly name?: string };
  readonly addedAt: number;
  readonly failures: number;
  readonly lastError?: { readonly message: string; readonly stack?: string; readonly at: number };
  /** When a delayed job is due. */
  readonly runAt?: number;
  /** When a failed job failed. */
  readonly failedAt?: number;
};

/** @internal */
export type ImportedSchedule = {
  readonly kind: "schedule";
  readonly id: string;
  readonly data: unknown;
  readonly options: RepeatOptions;
  readonly nextAt: number | null;
  readonly lastAt?: number;
};

/** @internal */
export type Imported = ImportedJob | ImportedSchedule;

/** @internal */
export type ImportBatch = { readonly id: string; readonly items: readonly Imported[] };

/** @internal The last batch that was committed, and the revision of the key that records it. */
export type ImportPosition = {
  readonly key: string;
  readonly batchId: string;
  readonly revision: number;
};

/**
 * @internal What a commit did with an item. An "existing" item was not added, because the queue has
 * a schedule with that name, or the same job. A job is "renamed" if a different job has its ID.
 */
export type ImportOutcome = "added" | "existing" | "renamed";

/** @internal A key in the form in which the store holds it. */
export type ImportedKey = {
  readonly key: string;
  readonly value: Uint8Array;
  readonly hasTtl: boolean;
};

type StoredSchedule = Pick<ImportedSchedule, "data" | "nextAt"> &
  Readonly<Record<"timing" | "rules", object>>;

const call = "moveQueue";
/** The store chooses a job's stamp, but all stamps have this length. */
const sampleStamp = "000000000000-000000000000-0000";
/** A member that is down delays `readSpace` by this long. */
const statusMsMax = 10_000;

/** @internal */
export class JobImport {
  readonly #producer: Producer;

  constructor(producer: Producer) {
    this.#producer = { ...producer, host: producer.host.inOneStore({}), defaults: {} };
  }

  now(): number {
    return this.#producer.host.unixMs();
  }

  newId(): string {
    const { random } = this.#producer.host;
    return [0, 1].map(() => random.below(2 ** 48).toString(36)).join("");
  }

  /** Returns the first run after `last` that is also after `now`. Throws if `timing` is invalid. */
  nextRun(timing: ScheduleTiming, times: Readonly<Record<"last" | "now", number>>): number | null {
    return nextRun(checkTiming(timing, times.now), times);
  }

  /** Returns `timing` in the form in which a schedule stores it. Throws if it is invalid. */
  normalize(timing: ScheduleTiming): ScheduleTiming {
    return checkTiming(timing, this.now());
  }

  /** Rewrites a timing that BullMQ accepts and `repeat` rejects, without changing its runs. */
  translate(timing: ScheduleTiming): ScheduleTiming {
    return translateTiming(timing);
  }

  /** Returns whether one day field of `cron` has no effect, because the other matches every day. */
  hasIneffectiveDays(cron: string): boolean {
    return readCron(cron).mistakes.some(({ kind }) => kind === "days");
  }

  async readSpace(): Promise<StoreSpace | null> {
    const { host } = this.#producer;
    return (await host.readSpace?.(Math.min(host.timeoutMs, statusMsMax))) ?? null;
  }

  /** Returns keys of the same kinds and sizes as those that a commit would add for the item. */
  keysOf(item: Imported): ImportedKey[] {
    const encode = (key: string, value: Value, hasTtl = false): ImportedKey => ({
      key: encodeKey(key),
      value: encodeValue(value, { call, name: "data" }),
      hasTtl,
    });
    return this.#stepsOf(item).flatMap((step) => {
      if ("schedule" in step) {
        const position = { stamp: sampleStamp, rank: step.rank, group: step.group };
        const key = step.schedule + formatWaiting(position, "later");
        return [encode(key, step.value), encode(this.#keyOf(item), formatPointer(position))];
      }
      const isOwnKey = "put" in step && step.put !== this.#producer.keys.signal;
      return isOwnKey ? encode(step.put, step.value, "ttlMs" in step) : [];
    });
  }

  /**
   * Returns whether the queue has a schedule with the item's name that adds different jobs, or adds
   * them at different times. The `overlap` option is not compared.
   */
  async hasDifferent(item: ImportedSchedule): Promise<boolean> {
    const key = this.#keyOf(item);
    const entry = await this.#producer.host.root.get(key);
    if (entry === null) return false;
    const put = this.#stepsOf(item).find((step) => "put" in step && step.put === key);
    const describe = ({ timing, rules, data, nextAt }: StoredSchedule): string => {
      const phase = (nextAt ?? 0) % (item.options.everyMs ?? 1);
      return JSON.stringify([timing, { ...rules, overlap: undefined }, data, phase]);
    };
    return describe(entry.json()) !== describe((put as { value: StoredSchedule }).value);
  }

  /** Throws a BoatError if a commit would reject the item. */
  check(item: Imported): void {
    this.#stepsOf(item);
  }

  /**
   * Returns whether the item's ID is free, belongs to an item that makes this one redundant, or is
   * taken by a different job.
   */
  async lookUp(item: Imported): Promise<"free" | "existing" | "taken"> {
    const { host, keys } = this.#producer;
    if ((await host.root.get(this.#keyOf(item))) === null) return "free";
    if (item.kind === "schedule") return "existing";
    const { job } = await findJob(host.root, keys, item.id, {});
    if (job === null) return "free";
    return isDuplicate(item, job) ? "existing" : "taken";
  }

  /**
   * Creates the source's key if necessary, and returns the position. Fails if the client may not
   * write to the queue, or if the cluster's feature level is too low.
   */
  async start(source: string): Promise<ImportPosition> {
    const { host } = this.#producer;
    const key = this.sourceKey(source);
    await host.root.txn({ if: [{ key, exists: false }], do: [{ put: key, value: "" }] });
    return await this.refresh({ key });
  }

  sourceKey(source: string): string {
    return `${this.#producer.keys.all}moved/${source}`;
  }

  async refresh({ key }: Pick<ImportPosition, "key">): Promise<ImportPosition> {
    const entry = await this.#producer.host.root.get(key);
    return { key, batchId: entry?.text() ?? "", revision: entry?.revision ?? 0 };
  }

  /**
   * Commits a batch, and returns the outcome of each item. Returns null if another process has
   * committed a batch since `position` was read. The caller must read the position before it reads
   * the batch, or it could add a batch that is older than the last one.
   */
  async commit(batch: ImportBatch, position: ImportPosition): Promise<ImportOutcome[] | null> {
    const { host } = this.#producer;
    const { key, revision } = position;
    // The caller has usually just looked the IDs up, so the first attempt assumes that they are free.
    let outcomes = batch.items.map((): ImportOutcome => "added");
    for (let attempt = 1; attempt <= racesMax; attempt++) {
      const items = batch.items.flatMap((item, at) => {
        if (outcomes[at] === "existing") return [];
        return outcomes[at] === "renamed" ? { ...item, id: `${batch.id}-${at}` } : item;
      });
      const areFree = items.map(
        (item): TxnCondition => ({ key: this.#keyOf(item), exists: false }),
      );
      const steps = [{ put: key, value: batch.id }, ...items.flatMap((one) => this.#stepsOf(one))];
      const change = { if: [{ key, revision }, ...areFree], do: steps };
      if ((await host.root.txn(change)).succeeded) return outcomes;
      if ((await this.refresh(position)).revision !== revision) return null;
      const found = await Promise.all(batch.items.map((item) => this.lookUp(item)));
      outcomes = found.map((one) => outcomeOfLookup[one]);
    }
    const cause = "producers keep adding jobs with the same IDs";
    throw racesLostError(call, racesMax, { cause, advice: "call again" });
  }

  #keyOf({ kind, id }: Imported): string {
    return this.#producer.keys[kind === "job" ? "id" : "repeat"] + id;
  }

  #stepsOf(item: Imported): AnyTxnStep[] {
    // A batch that an earlier release has put on hold contains BullMQ's timing as it was written.
    if (item.kind === "schedule")
      return newScheduleSteps(this.#producer, { ...item, options: translateTiming(item.options) });
    const { keys } = this.#producer;
    const { id, data, options, addedAt, failures, lastError, runAt, failedAt } = item;
    checkJobId(keys, id, call);
    const rules = checkJobRules(options, { call, hasId: item.isOwnId });
    const record = { id, failures, expiries: 0, ...rules, addedAt, runAt };
    const json = checkJobData(data, call);
    const errors = lastError && [describeThrown(lastError, failures, lastError.at)];
    const value = encodeJob({ ...record, errors }, json, call);
    if (failedAt === undefined) {
      const time = checkJobTime(runAt === undefined ? {} : { runAt }, call);
      return [scheduleStep(keys, record, { value, ...time })];
    }
    const error = errors?.[0]?.message ?? "";
    const failed: JobRecord = { ...record, error, errors, end: { finishedAt: failedAt }, data };
    return failedSteps(keys, failed, Math.max(0, this.now() - failedAt));
  }
}

const outcomeOfLookup = { free: "added", existing: "existing", taken: "renamed" } as const;

/**
 * Returns whether a producer has merely added a stored job again. The stored job must not have
 * started, or it could miss the change that the producer wanted it to see.
 */
const isDuplicate = (item: ImportedJob, { place, record }: StoredJob): boolean =>
  item.isOwnId &&
  item.failedAt === undefined &&
  place === "queued" &&
  record.name === item.options.name &&
  JSON.stringify(record.data) === JSON.stringify(item.data);
