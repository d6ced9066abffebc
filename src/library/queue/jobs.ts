/**
 * Job options, the stored job record, and the transaction steps that enqueue a job. The key layout
 * is documented in operations/queues/queue-keys.ts.
 */

import { encodeUtf8 } from "../../base/bytes.ts";
import { describeValue } from "../../base/describe-value.ts";
import { storeLimits } from "../../operations/command.ts";
import { nameEnd } from "../../operations/name-end.ts";
import {
  groupOf,
  parseRecentIds,
  RecordFields,
  randomIdPattern,
  rankOf,
  successorMark,
} from "../../operations/queues/job-record.ts";
import { formatGroup } from "../../operations/queues/names-in-keys.ts";
import { groupOfSchedule, queueKeysOf, waitingPrefix } from "../../operations/queues/queue-keys.ts";
import { completedRanges } from "../../operations/queues/queue-ranges.ts";
import {
  type CoalesceMode,
  formatHex,
  groupBytesMax,
  plainRank,
  stampBytesMax,
} from "../../operations/queues/timed-steps.ts";
import {
  type Argument,
  argumentError,
  checkArgument,
  checkCount,
  checkDelay,
  checkFlag,
  checkTimestamp,
  checkTtl,
  checkValue,
  fieldError,
  tooLongError,
} from "../arguments.ts";
import type { CallOptions, ReadOptions } from "../calls.ts";
import { type Entry, encodeKey, isLongerThan } from "../entry.ts";
import { type BoatError, hasCode, racesMax } from "../errors.ts";
import { checkNameType } from "../holdings.ts";
import type { Host } from "../host/host.ts";
import { type JsonLimit, toJson } from "../json-value.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Range } from "../range.ts";
import type { JobTrace } from "../tracing.ts";
import type { AnyTxnStep, Scheduled, TxnTimedStep } from "../transaction.ts";
import type { JobError } from "./job-errors.ts";

/** The earliest time at which a job may start. Set either `delayMs` or `runAt`, but not both. */
export type JobTime = {
  /** Milliseconds to wait before the job may start, measured on the cluster's clock. Default: 0. */
  readonly delayMs?: number;
  /** The earliest start time, as a Date or in Unix milliseconds. */
  readonly runAt?: Date | number;
};

/** Options that control how a job is run and how long it is kept. */
export type JobRules = {
  /**
   * An integer priority. Among the jobs that are due, those with lower numbers start first.
   * Default: 0.
   */
  readonly priority?: number;
  /**
   * The group that the job belongs to, such as a customer or tenant. Within one priority, groups
   * are served round-robin, and the `runningPerGroup` limit of `setLimits` applies to each group.
   * At most 256 bytes.
   */
  readonly group?: string;
  /** The maximum number of attempts for this job, overriding the worker's `attempts`. */
  readonly attempts?: number;
  /**
   * Milliseconds to keep the job and its ID after the job completes. Default: 300000 (five
   * minutes). If you set neither this option nor `id`, a busy queue may delete the job earlier,
   * once thousands of newer jobs have completed.
   */
  readonly keepIdMs?: number;
  /**
   * Milliseconds to keep the job after it has failed. Pass 0 for the shortest time, which is 100 ms.
   * Default: the worker's `keepFailedMs`.
   */
  readonly keepFailedMs?: number;
};

/** Options for a new job. */
export type JobOptions = JobTime &
  JobRules & {
    /**
     * The job ID, which is used to deduplicate jobs. Adding a job does nothing if the queue already
     * has a job with the same ID, or if such a job completed less than `keepIdMs` ago. Default: a
     * random ID.
     */
    readonly id?: string;
    /**
     * The kind of job, such as "send-invoice", for a handler that processes several kinds. Names
     * need not be unique, and you cannot select jobs by name. At most 256 bytes.
     */
    readonly name?: string;
    /**
     * A coalescing key, such as "page/7". Jobs with the same key run one at a time. If a job with
     * this key has not been claimed yet, it gets the new data and `name`, and no job is added.
     * Otherwise the new job waits until the earlier one has ended. When the new job starts, it
     * replaces the key's failed job. At most 236 bytes. Cannot be combined with `id` or `group`.
     */
    readonly coalesce?: string;
    /**
     * If true, a job that gets new data through `coalesce` also gets this call's `delayMs` or `runAt`,
     * so it runs only once the calls have stopped. Default: false.
     */
    readonly restartDelay?: boolean;
  };

/** Default options for a queue's jobs, which each job can override. `repeat` ignores `delayMs`. */
export type JobDefaults = JobRules & Pick<JobTime, "delayMs">;

/** @internal */
export const timeOptions: readonly (keyof JobTime)[] = ["delayMs", "runAt"];

/** @internal */
export const ruleOptions: readonly (keyof JobRules)[] = [
  "priority",
  "group",
  "attempts",
  "keepIdMs",
  "keepFailedMs",
];

/** @internal */
export const jobOptions: readonly (keyof JobOptions)[] = [
  "id",
  "name",
  "coalesce",
  "restartDelay",
  ...timeOptions,
  ...ruleOptions,
];

/**
 * @internal The JSON value stored in a job's key. The store reads some of these fields too
 * (operations/queues/job-record.ts). Workers preserve unknown fields.
 */
export type JobRecord = {
  readonly id: string;
  /** The number of failed attempts. */
  readonly failures: number;
  /** The number of times the job's lease has expired. */
  readonly expiries: number;
  /**
   * The number of times a stopping worker has aborted the job's handler. If present, this field
   * directly follows `expiries`, so that the store does not have to search the record for it.
   */
  readonly interruptions?: number | undefined;
  readonly name?: string | undefined;
  /** The number of times the handler has thrown a SnoozeError. */
  readonly snoozes?: number | undefined;
  /** How long to keep the job after it completes. Present only if the job has an `id/ID` key. */
  readonly keepIdMs?: number | undefined;
  /**
   * True if the job should be listed under `recent/` after it completes. `keepIdMs` is then 0.
   */
  readonly isRecent?: true | undefined;
  readonly addedAt?: number | undefined;
  /** The wall-clock time at which the job should run, if one was specified. See moments.ts. */
  readonly runAt?: number | undefined;
  readonly priority?: number | undefined;
  readonly attempts?: number | undefined;
  readonly keepFailedMs?: number | undefined;
  readonly group?: string | undefined;
  /** The schedule that added the job, or its coalescing key (see `coalesceKeyOf`). */
  readonly schedule?: string | undefined;
  /**
   * The `overlap` option of the schedule that added the job. Absent if that option is "allow". If
   * this field is set, all of the schedule's jobs belong to one group that runs only one job at a
   * time. A coalescing job has `successorMark` until it is first claimed, and then "wait".
   */
  readonly overlap?: "skip" | "wait" | typeof successorMark | undefined;
  readonly errors?: readonly JobError[] | undefined;
  readonly progress?: unknown;
  /** The producer's trace context. See job-tracing.ts. */
  readonly trace?: JobTrace | undefined;
  /** The message of the last error. Present only in failed jobs. */
  readonly error?: string | undefined;
  /** Details of the last run. Present only in failed and completed jobs. */
  readonly end?: JobEnd | undefined;
  /**
   * When the job failed, if the store had no space for its key under `failure/`. Such a job has no
   * `end`, because all releases look for the jobs with an `end` under `failure/`.
   */
  readonly failedAt?: number | undefined;
  /**
   * The handler's return value. Only completed jobs have this field. If the value could not be
   * stored, `lostResult` explains why.
   */
  readonly result?: unknown;
  readonly lostResult?: string | undefined;
  readonly data: unknown;
};

/** @internal Returns the record with one more interruption. */
export function withInterruption(record: JobRecord): JobRecord {
  const { id, failures, expiries, interruptions, ...rest } = record;
  const earlier = Number.isSafeInteger(interruptions) ? interruptions! : 0;
  return { id, failures, expiries, interruptions: earlier + 1, ...rest };
}

/** @internal Returns a job's name. Another application may have stored any value in the field. */
export const nameOf = ({ name }: Pick<JobRecord, "name">): string | undefined =>
  typeof name === "string" ? name : undefined;

/** @internal Returns whether the job's `id/ID` key holds the job once it has completed. */
export const keepsIdKey = ({ keepIdMs, isRecent }: JobRecord): boolean =>
  keepIdMs !== undefined && (keepIdMs > 0 || isRecent === true);

/** @internal */
export const snoozesOf = ({ snoozes }: JobRecord): number =>
  Number.isSafeInteger(snoozes) ? snoozes! : 0;

/** @internal When a job's last run started and finished, and on which worker. */
export type JobEnd = {
  readonly startedAt?: number | undefined;
  readonly worker?: string | undefined;
  readonly finishedAt: number;
};

/** @internal */
export type QueueKeys = ReturnType<typeof queueKeysOf>;

/** @internal The dependencies of queue operations. Both `Host` and the CLI provide them. */
export type QueueCalls = { readonly root: KeyCalls; readonly unixMs: () => number };

/** @internal */
export const keepIdMsDefault = 300_000;

/**
 * @internal The maximum size of a job. It leaves space in a transaction for the keys, the job's
 * errors and the handler's writes.
 */
export const jobBytesMax = 1_000_000;
/** @internal */
export const jobNameBytesMax = 256;
const jobLimit: JsonLimit = {
  lengthMax: jobBytesMax,
  rule: `at most ${jobBytesMax} bytes of JSON, with the id`,
};
/**
 * The size of the fixed fields in every job record. These fields do not count toward `jobBytesMax`.
 * The job's ID does count.
 */
const recordBytes = 56;
/**
 * The maximum length of a key in a queue. The limit is low because each job has several keys, and
 * one request can claim hundreds of jobs.
 */
const keyBytesMax = 1024;

/** @internal Validates a queue name and returns the queue's keys and prefixes. */
export function keysOfQueue(name: string): QueueKeys {
  const otherBytes = queueKeysOf("").waiting.length + stampBytesMax;
  checkKeyLength({ call: "queue", name: "name" }, name, otherBytes);
  checkNameType(name, "queue");
  if (name === "") throw argumentError("`name` is empty", "queue", "name-empty");
  checkValue(
    name,
    !name.includes(nameEnd),
    `\`name\` must be a string without "${nameEnd}"`,
    "queue",
  );
  return queueKeysOf(name);
}

/**
 * @internal Throws if `text` is too long to be used as part of a key. `otherBytes` is the maximum
 * number of bytes that the rest of the key can take up.
 */
export function checkKeyLength(argument: Argument, text: string, otherBytes: number): void {
  const bytesMax = keyBytesMax - otherBytes;
  if (isLongerThan(text, bytesMax))
    throw tooLongError(argument, `at most ${bytesMax} bytes long`, text);
}

/** @internal */
export function checkJobId(keys: QueueKeys, id: string, call: string, name = "id"): void {
  checkKeyLength({ call, name }, id, encodeKey(keys.failed).length);
  const isValid = typeof id === "string" && id !== "" && id.isWellFormed();
  checkValue(id, isValid, `\`${name}\` must be a non-empty string without lone surrogates`, call);
}

/**
 * @internal Starts the call's timeout and returns a function that decides whether to retry after a
 * conflict. Given the number of attempts so far, that function returns false once the attempt limit
 * is reached or the timeout has expired.
 */
export function attemptLimit(
  { unixMs }: QueueCalls,
  { timeoutMs }: CallOptions,
): (attempts: number) => boolean {
  const deadline = unixMs() + (timeoutMs ?? Number.POSITIVE_INFINITY);
  return (attempts) => attempts < racesMax && unixMs() < deadline;
}

/** @internal The due time of a `schedule` step, either relative or absolute. */
export type DueTime = { readonly delayMs: number } | { readonly runAt: number };

/** @internal */
export function checkJobTime({ delayMs, runAt }: JobTime, call: string): DueTime {
  if (runAt === undefined)
    return { delayMs: checkDelay(delayMs === undefined ? 0 : delayMs, { call, name: "delayMs" }) };
  checkArgument(delayMs === undefined, "pass either `delayMs` or `runAt`, not both", call);
  return { runAt: checkTimestamp(runAt, { call, name: "runAt" }) };
}

/**
 * @internal Validates `keepFailedMs` and returns the TTL of a failed job. A value of 0 becomes the
 * shortest TTL, because workers of every release pass the stored value to the store as it is.
 */
export const checkKeepFailed = (ms: number | undefined, call: string): number | undefined =>
  ms === 0 ? storeLimits.leaseMsMin : checkTtl(ms, { call, name: "keepFailedMs" });

function checkJobName(name: string, call: string): string {
  const argument = { call, name: "name" };
  if (typeof name !== "string" || name === "" || !name.isWellFormed()) {
    const rule = `a non-empty string without lone surrogates, not ${describeValue(name)}`;
    throw fieldError(argument, rule);
  }
  if (!isLongerThan(name, jobNameBytesMax)) return name;
  const rule = `at most ${jobNameBytesMax} bytes long; received ${describeValue(name)}`;
  throw fieldError(argument, rule, "value-too-long");
}

/** @internal Validates a job's name and rules, and returns the corresponding fields of its record. */
export function checkJobRules(
  { name, priority = 0, group, attempts, keepIdMs, keepFailedMs }: JobOptions,
  { call, hasId }: { readonly call: string; readonly hasId: boolean },
): Partial<JobRecord> {
  if (!Number.isInteger(priority) || Math.abs(priority) >= plainRank) {
    const rule = `an integer from -${plainRank - 1} to ${plainRank - 1}, not ${describeValue(priority)}`;
    throw fieldError({ call, name: "priority" }, rule);
  }
  const isRecent = !hasId && keepIdMs === undefined;
  const keptMs = isRecent ? 0 : keepIdMs === undefined ? keepIdMsDefault : keepIdMs;
  return {
    name: name === undefined ? undefined : checkJobName(name, call),
    keepIdMs: checkDelay(keptMs, { call, name: "keepIdMs" }),
    isRecent: isRecent || undefined,
    priority: priority || undefined,
    attempts:
      attempts === undefined
        ? undefined
        : Math.min(checkCount(attempts, { call, name: "attempts" }), Number.MAX_SAFE_INTEGER),
    keepFailedMs: checkKeepFailed(keepFailedMs, call),
    group:
      group === undefined ? undefined : checkGroup(group, { call, name: "group" }, formatGroup),
  };
}

/**
 * @internal Validates and returns a group name. `format` converts the name to the form used in
 * keys.
 */
export function checkGroup(
  name: string,
  argument: Argument,
  format: (name: string) => string,
): string {
  const bytesMax = groupBytesMax - format("").length;
  if (typeof name !== "string" || name === "")
    throw fieldError(argument, `a non-empty string, not ${describeValue(name)}`);
  if (isLongerThan(name, bytesMax) || isLongerThan(format(name), groupBytesMax)) {
    const rule = `at most ${bytesMax} bytes long, where "%" and "~" count as three`;
    throw tooLongError(argument, rule, name);
  }
  if (!name.isWellFormed())
    throw fieldError(argument, `a string without lone surrogates, not ${describeValue(name)}`);
  return name;
}

/**
 * A coalescing key is stored in the field `schedule`, after this prefix. Workers of earlier releases
 * derive a job's group from that field when they requeue the job.
 */
const coalescePrefix = ":coalesce:";

/**
 * @internal Returns a job's coalescing key. A real schedule can have any name, but its jobs never
 * have random IDs.
 */
export function coalesceKeyOf({ id, schedule }: JobRecord): string | undefined {
  const hasPrefix = typeof schedule === "string" && schedule.startsWith(coalescePrefix);
  return hasPrefix && randomIdPattern.test(id) ? schedule.slice(coalescePrefix.length) : undefined;
}

type Coalescing = {
  readonly mode: CoalesceMode;
  readonly fields: Pick<JobRecord, "schedule" | "overlap">;
};

/** Validates `coalesce` and `restartDelay`. Returns null for a job without a coalescing key. */
function checkCoalescing(options: JobOptions, call: string): Coalescing | null {
  const { coalesce, id, group, delayMs, runAt } = options;
  const restarts = checkFlag(options.restartDelay, { call, name: "restartDelay" });
  if (coalesce === undefined) {
    checkArgument(!restarts, "`restartDelay` requires `coalesce`", call);
    return null;
  }
  checkGroup(coalesce, { call, name: "coalesce" }, (key) => groupOfSchedule(coalescePrefix + key));
  checkArgument(id === undefined, "a job with `coalesce` cannot have an `id`", call);
  checkArgument(
    group === undefined,
    "a job with `coalesce` cannot have a `group`, not even from the queue's `defaults`",
    call,
  );
  const hasDelay = (delayMs ?? runAt) !== undefined;
  checkArgument(!restarts || hasDelay, "`restartDelay` requires `delayMs` or `runAt`", call);
  return {
    mode: restarts ? "restart-delay" : "keep-delay",
    fields: { schedule: coalescePrefix + coalesce, overlap: successorMark },
  };
}

/** @internal Validates a job's data and returns it as JSON. */
export function checkJobData(data: unknown, call: string): string {
  return toJson(data, { call, name: "data" }, jobLimit);
}

/** @internal */
export function encodeJob(record: Omit<JobRecord, "data">, json: string, call: string): Uint8Array {
  const value = encodeUtf8(`${JSON.stringify(record).slice(0, -1)},"data":${json}}`);
  if (value.length <= jobBytesMax + recordBytes) return value;
  throw fieldError({ call, name: "data" }, jobLimit.rule, "value-too-long");
}

/**
 * @internal Fills in defaults for options that are undefined. An explicit `runAt` overrides a
 * default `delayMs`.
 */
export function withDefaults<Options extends JobOptions>(
  options: Options,
  defaults: JobDefaults,
): Options {
  let all = options;
  for (const name of Object.keys(defaults) as (keyof JobDefaults)[]) {
    const own = name === "delayMs" ? (options.runAt ?? options.delayMs) : options[name];
    if (own === undefined) all = { ...all, [name]: defaults[name] };
  }
  return all;
}

/**
 * @internal A validated new job. `step` is the transaction step that adds it, and `bytes` is the
 * size of its record.
 */
export type CheckedJob = {
  readonly id: string;
  readonly step: TxnTimedStep;
  readonly bytes: number;
  readonly coalesces: boolean;
};

/** @internal The context needed to create jobs for a queue. */
export type Producer<Own = Host> = {
  readonly host: Own;
  readonly keys: QueueKeys;
  readonly defaults: JobDefaults;
};

/** @internal Validates a job's data and options, and builds the step that adds it. */
export function newJob(
  { host, keys, defaults }: Producer<Pick<Host, "random" | "unixMs">>,
  { data, call }: { readonly data: unknown; readonly call: string },
  given: JobOptions,
): CheckedJob {
  const options = withDefaults(given, defaults);
  const now = host.unixMs();
  const hex = (): string => formatHex(host.random.below(2 ** 48), 12);
  const { id = hex() + hex() } = options;
  checkJobId(keys, id, call);
  const rules = checkJobRules(options, { call, hasId: options.id !== undefined });
  const time = checkJobTime(options, call);
  const coalescing = checkCoalescing(options, call);
  const record = {
    id,
    failures: 0,
    expiries: 0,
    ...coalescing?.fields,
    ...rules,
    addedAt: now,
    runAt: runAtOf(time),
  };
  const value = encodeJob(record, checkJobData(data, call), call);
  const step = scheduleStep(keys, record, { value, coalesce: coalescing?.mode, ...time });
  return { id, step, bytes: value.length, coalesces: coalescing !== null };
}

/** @internal Returns whether a job's step added it, and the ID to report to the caller. */
export function outcomeOfAdd(
  { id, coalesces }: Pick<CheckedJob, "id" | "coalesces">,
  { entries: [entry] }: Scheduled,
): { id: string; added: boolean } {
  if (entry === undefined) return { id, added: false };
  const storedId = coalesces ? new RecordFields(entry.bytes).text("id")! : id;
  return { id: storedId, added: storedId === id };
}

const runAtOf = (time: DueTime): number | undefined => ("runAt" in time ? time.runAt : undefined);

/**
 * @internal Spread this object into a step to make it use the store's "real" time, which includes
 * downtime.
 */
export const inRealTime = { time: "real" } as const;

/**
 * @internal Returns the step that enqueues a job. The step does nothing if the job's `id/ID` key
 * already exists.
 */
export function scheduleStep(
  keys: QueueKeys,
  record: Omit<JobRecord, "data">,
  fields: DueTime & {
    readonly value: Uint8Array | object;
    readonly coalesce?: CoalesceMode | undefined;
  },
): TxnTimedStep {
  const rank = rankOf(record);
  const group = groupOf(record);
  return {
    schedule: waitingPrefix(keys, { rank, group }),
    clock: keys.clock,
    rank,
    group,
    // Use the store's real-time clock only for jobs that have an `id/ID` key. Other jobs can only
    // be found by a scan (store/queues/job-pages.ts), and that scan skips jobs that are scheduled on the
    // real-time clock.
    ...(record.keepIdMs === undefined ? {} : { unique: keys.id + record.id, ...inRealTime }),
    ...fields,
  };
}

/**
 * @internal Returns the current revision, so that the caller can make several reads at that
 * revision. It is taken from the reply to a request that lists the keys under `prefix`. As a side
 * effect, that request makes the store delete those keys whose TTL has expired before it replies.
 */
export const presentRevision = async (
  root: KeyCalls,
  prefix: string,
  options: CallOptions,
): Promise<number> =>
  (await root.list({ prefix }, { ...options, limit: 1, keysOnly: true })).revision;

/**
 * @internal Returns the trace context for a requeued job. The job's next run links to the original
 * trace instead of continuing it.
 */
export const linkedTrace = ({ trace }: JobRecord): JobTrace | undefined =>
  trace && { ...trace, isLinked: true };

/**
 * @internal Returns the steps that requeue a job. The caller must delete the job's current key
 * first. With `waitsInLine`, the job does not hold back the other jobs of its schedule or key.
 */
export function enqueueAgain(
  keys: QueueKeys,
  record: JobRecord,
  time: DueTime,
  { waitsInLine = false }: { readonly waitsInLine?: boolean } = {},
): AnyTxnStep[] {
  // If the job's schedule forbids overlapping runs, delay the job by at least 1 ms. A delayed job
  // continues to block the schedule's next run. If the job were due immediately, the next run could
  // overtake the job.
  const keepsPlace =
    !waitsInLine && record.overlap !== undefined && "delayMs" in time && time.delayMs === 0;
  const fields = {
    value: { ...record, runAt: runAtOf(time), trace: linkedTrace(record) },
    ...(keepsPlace ? { delayMs: 1 } : time),
  };
  return [...deleteId(keys, record), scheduleStep(keys, record, fields)];
}

/** @internal */
export const deleteId = (keys: QueueKeys, { id, keepIdMs }: JobRecord): AnyTxnStep[] =>
  keepIdMs === undefined ? [] : [{ delete: keys.id + id }];

/**
 * @internal Returns the result of a write, or null if it was rejected because the store is full.
 */
export const unlessFull = <Result>(write: Promise<Result>): Promise<Result | null> =>
  write.catch((error: unknown) => {
    if (isFullError(error)) return null;
    throw error;
  });

/** @internal */
export const isFullError = (error: unknown): error is BoatError => hasCode(error, "store-full");

/** @internal Returns the IDs of the completed jobs recorded in a key under `done/` or `recent/`. */
export function idsOfNote(keys: QueueKeys, note: Entry): string[] {
  return note.key.startsWith(keys.done) ? [note.text()] : parseRecentIds(note.text());
}

/** @internal Returns the total number of keys in the ranges. */
export async function countRanges(
  root: KeyCalls,
  ranges: readonly Range[],
  options: ReadOptions,
): Promise<number> {
  const counts = await Promise.all(ranges.map((range) => root.count(range, options)));
  return counts.reduce((sum, count) => sum + count, 0);
}

/** @internal Counts the completed jobs at the revision in `options`. */
export async function countCompleted(
  root: KeyCalls,
  keys: QueueKeys,
  options: ReadOptions,
): Promise<number> {
  const { added, subtracted } = completedRanges(keys);
  const [addedKeys, subtractedKeys] = await Promise.all([
    countRanges(root, added, options),
    countRanges(root, subtracted, options),
  ]);
  return Math.max(0, addedKeys - subtractedKeys);
}

/**
 * @internal The value of a queue's `signal` key. `cancelled` lists running jobs to abort, and
 * `isPaused` tells workers to requeue their prefetched jobs. With `nextRunInMs`, only one schedule
 * has changed, and its next run is at least that far away.
 */
export type Signal = {
  readonly cancelled?: readonly string[];
  readonly isPaused?: true;
  readonly nextRunInMs?: number;
  /** Never stored. The signal has come from a restore or an import, which can change anything. */
  readonly isRestored?: true;
};

const isValidGroup = (group: string | undefined): boolean =>
  group === undefined ||
  (group !== "" && group.isWellFormed() && !isLongerThan(group, groupBytesMax));

/**
 * @internal Parses a job record. Returns null if the value is not a valid job, for example because
 * another application wrote it.
 */
export function parseJob(entry: Entry): JobRecord | null {
  try {
    const record = entry.json<JobRecord>();
    const { id, failures, expiries, keepIdMs = 0, priority = 0, errors = [] } = record;
    const areCounts = [failures, expiries, keepIdMs].every(
      (n) => Number.isSafeInteger(n) && n >= 0,
    );
    const areOthersValid =
      isValidGroup(groupOf(record)) &&
      Number.isInteger(priority) &&
      Math.abs(priority) < plainRank &&
      Array.isArray(errors);
    return typeof id === "string" && id !== "" && areCounts && areOthersValid ? record : null;
  } catch {
    return null;
  }
}

/**
 * @internal Returns a placeholder record for a stored value that is not a valid job. The record
 * describes a failed job.
 */
export const malformedJob = (id: string, entry: Entry): JobRecord => ({
  id,
  failures: 0,
  expiries: 0,
  error: "the value of the key is no job",
  data: entry.text().slice(0, 100_000),
});
