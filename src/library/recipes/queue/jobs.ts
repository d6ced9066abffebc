/** The options and the record of a job, and the steps that enqueue it. store/operations/queue-keys.ts has its keys. */

import { encodeUtf8 } from "../../../base/bytes.ts";
import { groupOf, rankOf } from "../../../store/operations/job-record.ts";
import {
  formatGroup,
  nameEnd,
  queueKeysOf,
  waitingPrefix,
} from "../../../store/operations/queue-keys.ts";
import {
  groupBytesMax,
  plainRank,
  stampBytesMax,
} from "../../../store/operations/timed-command.ts";
import {
  type Argument,
  argumentError,
  checkArgument,
  checkCount,
  checkDelay,
  checkMoment,
  checkTtl,
  describeValue,
  fieldError,
} from "../../arguments.ts";
import type { CallOptions, ReadOptions } from "../../calls.ts";
import { type Entry, encodeKey, isLongerThan } from "../../entry.ts";
import { type BoatError, hasCode, racesMax } from "../../errors.ts";
import { checkNameType } from "../../holdings.ts";
import { type JsonLimit, toJson } from "../../json-value.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { Range } from "../../range.ts";
import type { JobTrace } from "../../tracing.ts";
import type { AnyTxnStep, TxnTimedStep } from "../../transaction.ts";
import type { Host } from "../host.ts";
import { warnOnce } from "../warnings.ts";
import type { JobError } from "./job-errors.ts";

/** When a job may start. Give at most one of the two. */
export type JobTime = {
  /** The job starts no earlier than after this time, by the clock of the cluster. Default: 0. */
  readonly delayMs?: number;
  /** The job starts no earlier than at this moment: a Date, or milliseconds since 1970. Needs feature level 3. */
  readonly runAt?: Date | number;
};

/** How a job is run and kept. */
export type JobRules = {
  /** Of the jobs that are due, one with a lower number starts first. An integer. Default: 0. Needs feature level 3. */
  readonly priority?: number;
  /**
   * For whom the job runs, such as a customer. Within a priority, the groups take turns, and `runningPerGroup` of `setLimits` applies to
   * each. At most 256 bytes. Needs feature level 4.
   */
  readonly group?: string;
  /** Replaces `attempts` of the worker. Needs feature level 3. */
  readonly attempts?: number;
  /**
   * The time for which the completed job and its id are kept. Default: 300000, five minutes; for a job without `id`, less if thousands are
   * completed after it.
   */
  readonly keepIdMs?: number;
  /** The time after which the job is deleted if it has failed. Default: the worker's option. Needs feature level 3. */
  readonly keepFailedMs?: number;
};

/** Options of a new job. */
export type JobOptions = JobTime &
  JobRules & {
    /** While the queue has a job with this id, and for `keepIdMs` after its completion, nothing is added. Default: a random id. */
    readonly id?: string;
  };

/** Options that the jobs of a queue have unless they give their own. `repeat` ignores `delayMs`. */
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
export const jobOptions: readonly (keyof JobOptions)[] = ["id", ...timeOptions, ...ruleOptions];

/** @internal The value of a job's key, as JSON. store/operations/job-record.ts reads some of its fields. Workers of feature level 2 keep the fields that they do not know. */
export type JobRecord = {
  readonly id: string;
  /** Attempts that have thrown. */
  readonly failures: number;
  /** Leases that have ended. */
  readonly expiries: number;
  /** Only if the job has a key `id/ID`. */
  readonly keepIdMs?: number | undefined;
  /** After its completion, the job is kept below `recent/`. `keepIdMs` is then 0, for workers of feature level 2. */
  readonly isRecent?: true | undefined;
  readonly addedAt?: number | undefined;
  /** The moment for which the job waits, if it was given one (moments.ts). */
  readonly runAt?: number | undefined;
  readonly priority?: number | undefined;
  readonly attempts?: number | undefined;
  readonly keepFailedMs?: number | undefined;
  readonly group?: string | undefined;
  readonly schedule?: string | undefined;
  /** The `overlap` of the job's schedule, unless that is "allow". The jobs of the schedule are then a group with one place. */
  readonly overlap?: "skip" | "wait" | undefined;
  readonly errors?: readonly JobError[] | undefined;
  readonly progress?: unknown;
  /** From feature level 4 on (job-tracing.ts). */
  readonly trace?: JobTrace | undefined;
  /** Only in a failed job. */
  readonly error?: string | undefined;
  /** Only in a failed or completed job. */
  readonly end?: JobEnd | undefined;
  /** Only in a completed job: what its handler has returned, or why that is not kept. */
  readonly result?: unknown;
  readonly lostResult?: string | undefined;
  readonly data: unknown;
};

/** @internal The last run of a job. */
export type JobEnd = {
  readonly startedAt?: number | undefined;
  readonly worker?: string | undefined;
  readonly finishedAt: number;
};

/** @internal */
export type QueueKeys = ReturnType<typeof queueKeysOf>;

/** @internal The dependencies of a queue's calls. `Host` and the command line each provide them. */
export type QueueCalls = { readonly root: KeyCalls; readonly unixMs: () => number };

/** @internal */
export const keepIdMsDefault = 300_000;

/** The rest of a transaction is for the keys, the errors of the job, and the writes of its handler. */
const jobBytesMax = 1_000_000;
const jobLimit: JsonLimit = {
  lengthMax: jobBytesMax,
  rule: `at most ${jobBytesMax} bytes of JSON, with the id`,
};
/** The fields of the record that every job has, besides the id and the counts. */
const recordBytes = 56;
/** A job has several keys, and a request can take hundreds of jobs. */
const keyBytesMax = 1024;

/** @internal Checks the name. */
export function keysOfQueue(name: string): QueueKeys {
  const otherBytes = queueKeysOf("").waiting.length + stampBytesMax;
  checkRoom({ call: "queue", name: "name" }, name, otherBytes);
  checkNameType(name, "queue");
  if (name === "") throw argumentError("`name` is empty", "queue", "name-empty");
  checkArgument(!name.includes(nameEnd), `\`name\` must not contain "${nameEnd}"`, "queue");
  return queueKeysOf(name);
}

/** `otherBytes`: the rest of the longest key that contains the text. */
function checkRoom(argument: Argument, text: string, otherBytes: number): void {
  const bytesMax = keyBytesMax - otherBytes;
  if (isLongerThan(text, bytesMax))
    throw fieldError(argument, `at most ${bytesMax} bytes long`, "key-too-long");
}

/** @internal */
export function checkJobId(keys: QueueKeys, id: string, call: string, name = "id"): void {
  checkRoom({ call, name }, id, encodeKey(keys.failed).length);
  const isValid = typeof id === "string" && id !== "" && id.isWellFormed();
  checkArgument(
    isValid,
    `\`${name}\` must be a string that is not empty, without lone surrogates`,
    call,
  );
}

/** @internal Starts the timeout of a call. The returned function says whether to retry after `attempts` lost races. */
export function attemptLimit(
  { unixMs }: QueueCalls,
  { timeoutMs }: CallOptions,
): (attempts: number) => boolean {
  const deadline = unixMs() + (timeoutMs ?? Number.POSITIVE_INFINITY);
  return (attempts) => attempts < racesMax && unixMs() < deadline;
}

/** @internal The options of a call that its requests get. */
export const limitsIn = ({ signal, timeoutMs }: CallOptions): CallOptions => ({
  ...(signal === undefined ? {} : { signal }),
  ...(timeoutMs === undefined ? {} : { timeoutMs }),
});

/** @internal */
export const randomIdPattern = /^[0-9a-f]{24}$/;

/** @internal The time of a step `schedule`. */
export type DueTime = { readonly delayMs: number } | { readonly runAt: number };

/** @internal */
export function checkJobTime({ delayMs, runAt }: JobTime, call: string): DueTime {
  if (runAt === undefined)
    return { delayMs: checkDelay(delayMs === undefined ? 0 : delayMs, { call, name: "delayMs" }) };
  checkArgument(delayMs === undefined, "give `delayMs` or `runAt`, not both", call);
  return { runAt: checkMoment(runAt, { call, name: "runAt" }) };
}

/** @internal Returns the fields of the record. */
export function checkJobRules(
  { priority = 0, group, attempts, keepIdMs, keepFailedMs }: JobRules,
  { call, hasId }: { readonly call: string; readonly hasId: boolean },
): Partial<JobRecord> {
  if (!Number.isInteger(priority) || Math.abs(priority) >= plainRank) {
    const rule = `an integer from -${plainRank - 1} to ${plainRank - 1}, not ${describeValue(priority)}`;
    throw fieldError({ call, name: "priority" }, rule);
  }
  const isRecent = !hasId && keepIdMs === undefined;
  const keptMs = isRecent ? 0 : keepIdMs === undefined ? keepIdMsDefault : keepIdMs;
  return {
    keepIdMs: checkDelay(keptMs, { call, name: "keepIdMs" }),
    isRecent: isRecent || undefined,
    priority: priority || undefined,
    attempts:
      attempts === undefined
        ? undefined
        : Math.min(checkCount(attempts, { call, name: "attempts" }), Number.MAX_SAFE_INTEGER),
    keepFailedMs: checkTtl(keepFailedMs, { call, name: "keepFailedMs" }),
    group:
      group === undefined ? undefined : checkGroup(group, { call, name: "group" }, formatGroup),
  };
}

/** @internal `format` turns the name into its part of a key. */
export function checkGroup(
  name: string,
  argument: Argument,
  format: (name: string) => string,
): string {
  const bytesMax = groupBytesMax - format("").length;
  if (typeof name !== "string" || name === "")
    throw fieldError(argument, `a string that is not empty, not ${describeValue(name)}`);
  if (isLongerThan(name, bytesMax) || isLongerThan(format(name), groupBytesMax)) {
    const rule = `at most ${bytesMax} bytes long, where "%" and "~" count as three`;
    throw fieldError(argument, rule, "key-too-long");
  }
  if (!name.isWellFormed()) throw fieldError(argument, "a string without lone surrogates");
  return name;
}

/** @internal Returns the JSON of the data. */
export function checkJobData(keys: QueueKeys, data: unknown, call: string): string {
  const json = toJson(data, { call, name: "data" }, jobLimit);
  if (json.includes('{"type":"Buffer","data":[')) {
    const text = `a job of the queue ${JSON.stringify(keys.name)} contains a Buffer. Jobs are JSON, so the handler gets { type: "Buffer", data: [numbers] }: pass buffer.toString("base64") instead`;
    warnOnce("buffer-in-job", text);
  }
  return json;
}

/** @internal */
export function encodeJob(record: Omit<JobRecord, "data">, json: string, call: string): Uint8Array {
  const value = encodeUtf8(`${JSON.stringify(record).slice(0, -1)},"data":${json}}`);
  if (value.length <= jobBytesMax + recordBytes) return value;
  throw fieldError({ call, name: "data" }, jobLimit.rule, "value-too-long");
}

/** @internal An option that is undefined has its default. `runAt` replaces a default delay. */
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

/** @internal `step` adds the job. `bytes`: the size of its record. */
export type CheckedJob = {
  readonly id: string;
  readonly step: TxnTimedStep;
  readonly bytes: number;
};

/** @internal What makes new jobs for a queue. */
export type Producer<Own = Host> = {
  readonly host: Own;
  readonly keys: QueueKeys;
  readonly defaults: JobDefaults;
};

/** @internal Checks the arguments. */
export function newJob(
  { host, keys, defaults }: Producer<Pick<Host, "random" | "unixMs">>,
  { data, call }: { readonly data: unknown; readonly call: string },
  given: JobOptions,
): CheckedJob {
  const options = withDefaults(given, defaults);
  const now = host.unixMs();
  const hex = (): string =>
    host.random
      .below(2 ** 48)
      .toString(16)
      .padStart(12, "0");
  const { id = hex() + hex() } = options;
  checkJobId(keys, id, call);
  const rules = checkJobRules(options, { call, hasId: options.id !== undefined });
  const time = checkJobTime(options, call);
  const record = { id, failures: 0, expiries: 0, ...rules, addedAt: now, runAt: momentIn(time) };
  const value = encodeJob(record, checkJobData(keys, data, call), call);
  return { id, step: scheduleStep(keys, record, { value, ...time }), bytes: value.length };
}

const momentIn = (time: DueTime): number | undefined => ("runAt" in time ? time.runAt : undefined);

/** @internal With a `clock`, the step counts cluster time below feature level 3. */
export const inRealTime = { time: "real" } as const;

/** @internal Adds nothing if the job has a key `id/ID` already. */
export function scheduleStep(
  keys: QueueKeys,
  record: Omit<JobRecord, "data">,
  fields: DueTime & { readonly value: Uint8Array | object },
): TxnTimedStep {
  const rank = rankOf(record);
  const group = groupOf(record);
  return {
    schedule: waitingPrefix(keys, { rank, group }),
    clock: keys.clock,
    rank,
    group,
    // A job without `id/ID` stays among the keys that job-lookup.ts searches.
    ...(record.keepIdMs === undefined ? {} : { unique: keys.id + record.id, ...inRealTime }),
    ...fields,
  };
}

/** @internal A revision for several reads. The store first deletes the failed jobs that have expired. */
export const presentRevision = async (
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<number> =>
  (await root.list({ prefix: keys.failed }, { ...options, limit: 1, keysOnly: true })).revision;

/** @internal For a job that waits again: its next run does not continue the trace. */
export const linkedTrace = ({ trace }: JobRecord): JobTrace | undefined =>
  trace && { ...trace, isLinked: true };

/** @internal The steps that let a job wait again, after its key was deleted. */
export function enqueueAgain(keys: QueueKeys, record: JobRecord, time: DueTime): AnyTxnStep[] {
  // Only a delayed run of a schedule keeps the next run from passing it.
  const keepsPlace = record.overlap !== undefined && "delayMs" in time && time.delayMs === 0;
  const fields = {
    value: { ...record, runAt: momentIn(time), trace: linkedTrace(record) },
    ...(keepsPlace ? { delayMs: 1 } : time),
  };
  return [...deleteId(keys, record), scheduleStep(keys, record, fields)];
}

/** @internal */
export const deleteId = (keys: QueueKeys, { id, keepIdMs }: JobRecord): AnyTxnStep[] =>
  keepIdMs === undefined ? [] : [{ delete: keys.id + id }];

/** @internal Takes no job. It fails below feature level 3. */
export const needsLevel3 = ({ waiting, clock, running }: QueueKeys): AnyTxnStep => ({
  take: waiting,
  clock,
  into: running,
  limit: 0,
  label: "",
});

/** @internal Takes no job. It fails below feature level 4. */
export const needsLevel4 = (keys: QueueKeys): AnyTxnStep => ({
  ...needsLevel3(keys),
  ranked: keys.ranked,
  withGroups: true,
});

/** @internal Takes no job. It fails below feature level 5. */
export const needsLevel5 = (keys: QueueKeys): AnyTxnStep => ({
  ...needsLevel4(keys),
  suspects: { crashes: 1, jobs: 0 },
});

/** @internal Returns null if the store is full. */
export const unlessFull = <Result>(write: Promise<Result>): Promise<Result | null> =>
  write.catch((error: unknown) => {
    if (isFullError(error)) return null;
    throw error;
  });

/** @internal */
export const isFullError = (error: unknown): error is BoatError => hasCode(error, "store-full");

/** @internal The completed jobs that a key below `done/` or `recent/` stands for. */
export function idsOfNote(keys: QueueKeys, note: Entry): string[] {
  if (note.key.startsWith(keys.done)) return [note.text()];
  try {
    return note.json<unknown[]>().filter((id) => typeof id === "string");
  } catch {
    return [];
  }
}

/** @internal Counts the id keys that belong to no open or failed job. The count is too low if jobs have no `id/ID`. */
export async function countCompleted(
  root: KeyCalls,
  keys: QueueKeys,
  options: ReadOptions,
): Promise<number> {
  const { id, paused, anyWaiting, wake, anyRunning, failed } = keys;
  const ranges: Range[] = [
    { prefix: id },
    { prefix: paused },
    { prefix: anyWaiting, to: wake },
    { prefix: anyRunning },
    { prefix: failed },
  ];
  const counts = await Promise.all(ranges.map((range) => root.count(range, options)));
  return Math.max(
    0,
    counts.reduce((sum, count, at) => sum + (at < 2 ? count : -count), 0),
  );
}

/** @internal The value of the key `signal`. With `isPaused`, workers return the jobs that they have prefetched. */
export type Signal = { readonly cancelled?: readonly string[]; readonly isPaused?: true };

const isValidGroup = (group: string | undefined): boolean =>
  group === undefined ||
  (group !== "" && group.isWellFormed() && !isLongerThan(group, groupBytesMax));

/** @internal Returns null if another program has written the value, and it is no job. */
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

/** @internal A failed job in the place of a value that is no job. */
export const malformedJob = (id: string, entry: Entry): JobRecord => ({
  id,
  failures: 0,
  expiries: 0,
  error: "the value of the key is no job",
  data: entry.text().slice(0, 100_000),
});
