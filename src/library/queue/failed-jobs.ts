/**
 * Lists a queue's failed jobs (its dead-letter list) by ID, and retries or discards them
 * individually. Also adds a job directly to that list.
 */
import { decodeUtf8 } from "../../base/bytes.ts";
import { storeLimits } from "../../operations/command.ts";
import { groupOf, isSuccessorRecord, RecordFields } from "../../operations/queues/job-record.ts";
import { checkCount, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { type Entry, encodeKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { AnyTxnStep } from "../transaction.ts";
import { describeThrown } from "./job-errors.ts";
import {
  type CheckedJob,
  checkJobId,
  coalesceKeyOf,
  deleteId,
  enqueueAgain,
  type JobRecord,
  nameOf,
  type Producer,
  type QueueKeys,
} from "./jobs.ts";
import { explainFullStore } from "./queue-groups.ts";
import { failedJob, failureKey } from "./stored-jobs.ts";

/** A job that has failed and will not be retried automatically. */
export type FailedJob<Data = unknown> = {
  readonly id: string;
  readonly name?: string;
  readonly data: Data;
  readonly attempts: number;
  /** The message of the last error, truncated to 1,000 characters. */
  readonly error: string;
};

/** Options for `failed`. */
export type FailedOptions = CallOptions & {
  /** The maximum number of jobs to return. Default: no limit. */
  readonly limit?: number;
  /** Returns only jobs whose ID sorts after this one. Use it for pagination. */
  readonly after?: string;
};

/** @internal Returns a queue's failed jobs, sorted by ID. */
export async function failedJobs(
  boat: KeyCalls,
  keys: QueueKeys,
  options: FailedOptions,
): Promise<FailedJob[]> {
  return (await failedRecords(boat, keys, options)).map(toFailedJob);
}

/** @internal */
export function toFailedJob(record: JobRecord): FailedJob {
  const { id, data, failures, error = "" } = record;
  const name = nameOf(record);
  return { id, ...(name === undefined ? {} : { name }), data, attempts: failures, error };
}

/** @internal Returns the records of a queue's failed jobs, sorted by ID. */
export async function failedRecords(
  boat: KeyCalls,
  keys: QueueKeys,
  options: FailedOptions,
): Promise<JobRecord[]> {
  checkOptions(options, ["limit", "after", ...callOptions], "failed");
  const { after, limit, ...limits } = options;
  const count = checkCount(limit, { call: "failed", name: "limit" });
  if (after !== undefined) checkJobId(keys, after, "failed");
  const from = keys.failed + (after ?? "");
  const entries = await boat.list({ prefix: keys.failed, from }, { ...limits, limit: count + 1 });
  return entries
    .filter(({ key }) => key !== from)
    .slice(0, count)
    .map((entry) => failedJob(keys, entry).record);
}

/**
 * @internal Stores a new job as if its last attempt had just failed. Returns false if the queue
 * already has a job with the same ID.
 */
export async function addFailedJob(
  { host, keys }: Producer,
  { job, thrown }: { readonly job: CheckedJob; readonly thrown: unknown },
  options: CallOptions,
): Promise<boolean> {
  const waiting: JobRecord = JSON.parse(decodeUtf8((job.step as { value: Uint8Array }).value)!);
  const { data, ...fields } = waiting;
  const { id, attempts = 1 } = fields;
  const finishedAt = host.unixMs();
  const error = describeThrown(thrown, attempts, finishedAt);
  const record = {
    ...fields,
    failures: attempts,
    error: error.message,
    errors: [error],
    end: { finishedAt },
    data,
  };
  const steps = failedSteps(keys, record, 0);
  const isNew = [keys.id, keys.failed].map((prefix) => ({ key: prefix + id, exists: false }));
  try {
    return (await host.root.txn({ if: isNew, do: steps }, options)).succeeded;
  } catch (error) {
    await explainFullStore(host, keys, error);
    throw error;
  }
}

/** @internal Returns the steps that store a new job that failed `ageMs` ago. */
export function failedSteps(keys: QueueKeys, record: JobRecord, ageMs: number): AnyTxnStep[] {
  const { id, keepFailedMs } = record;
  const expiry =
    keepFailedMs === undefined
      ? {}
      : { ttlMs: Math.max(keepFailedMs - ageMs, storeLimits.leaseMsMin) };
  return [
    { put: keys.failed + id, value: record, ...expiry },
    { put: failureKey(keys, record)!, value: "", ...expiry },
    { put: keys.id + id, value: "", ...expiry },
  ];
}

/** @internal Returns when a job failed. A job that failed in a full store has no `end`. */
export const failureTimeOf = (record: JobRecord): number =>
  record.end?.finishedAt ?? record.failedAt ?? record.addedAt ?? 0;

type Action = "retry" | "delete";

type Resolution = {
  readonly action: Action;
  readonly entry: Entry;
  /** The fields that a retry replaces. */
  readonly changes?: Partial<Pick<JobRecord, "data" | "priority">>;
};

/**
 * @internal Retries or deletes one failed job. A retry resets the job's attempt count. Returns
 * false if the job has been retried or deleted since `entry` was read.
 */
export async function resolveFailedJob(
  boat: KeyCalls,
  keys: QueueKeys,
  resolution: Resolution,
  options: CallOptions,
): Promise<boolean> {
  if (await resolveTogether(boat, keys, [resolution], options)) return true;
  // The store may only have dropped the details of the job's errors, which happens at most once.
  const { record: before } = failedJob(keys, resolution.entry);
  const entry = before.errors === undefined ? null : await boat.get(resolution.entry.key, options);
  if (entry === null) return false;
  const { record } = failedJob(keys, entry);
  const isSameFailure =
    record.errors === undefined && failureTimeOf(record) === failureTimeOf(before);
  return isSameFailure && (await resolveTogether(boat, keys, [{ ...resolution, entry }], options));
}

/**
 * @internal Like `resolveFailedJob`, for several jobs in one commit. If any job has changed, the
 * commit changes nothing.
 */
export async function resolveTogether(
  boat: KeyCalls,
  keys: QueueKeys,
  resolutions: readonly Resolution[],
  options: CallOptions,
): Promise<boolean> {
  const areUnchanged = resolutions.map(({ entry: { key, revision } }) => ({ key, revision }));
  const backoffs: Backoffs = new Map();
  const steps = await Promise.all(
    resolutions.map(async (resolution) => {
      const { record } = failedJob(keys, resolution.entry);
      const waitsInLine =
        resolution.action === "retry" &&
        (await shouldWaitInLine(boat, keys, { record, backoffs }, options));
      return resolutionSteps(keys, resolution, { record, waitsInLine });
    }),
  );
  return (await boat.txn({ if: areUnchanged, do: steps.flat() }, options)).succeeded;
}

/** The results of `readNewestBackoff` by group, so that a commit looks up each key once. */
type Backoffs = Map<string, Promise<number>>;

/**
 * Returns whether a retried coalescing job should be stored without a delay (see `enqueueAgain`).
 *
 * Among the jobs of one key, those that were stored with a delay start before all others, even
 * before an older job that a worker has returned or that is in its backoff. Retried jobs therefore
 * stay in order only without a delay. The exception is a newer job in its backoff, which they must
 * overtake, so that the newest data runs last.
 */
async function shouldWaitInLine(
  boat: KeyCalls,
  keys: QueueKeys,
  { record, backoffs }: { readonly record: JobRecord; readonly backoffs: Backoffs },
  options: CallOptions,
): Promise<boolean> {
  if (coalesceKeyOf(record) === undefined) return false;
  const group = groupOf(record)!;
  if (!backoffs.has(group)) backoffs.set(group, readNewestBackoff(boat, keys, group, options));
  return (await backoffs.get(group)!) < (record.addedAt ?? 0);
}

/** Returns when the newest of a group's jobs in backoff was added, or 0 if there is no such job. */
async function readNewestBackoff(
  boat: KeyCalls,
  keys: QueueKeys,
  group: string,
  options: CallOptions,
): Promise<number> {
  // A key normally has at most two delayed jobs: one in its backoff, and its successor.
  const query = {
    topic: "delayed",
    prefix: encodeKey(keys.all),
    group: encodeKey(group),
    limit: 2,
  } as const;
  const page = await boat.queryQueue(query, options);
  const records = page.items.map(({ value }) => new RecordFields(value!));
  const inBackoff = records.filter((record) => !isSuccessorRecord(record));
  return Math.max(0, ...inBackoff.map((record) => record.number("addedAt") ?? 0));
}

function resolutionSteps(
  keys: QueueKeys,
  { action, entry, changes }: Resolution,
  { record, waitsInLine }: { readonly record: JobRecord; readonly waitsInLine: boolean },
): AnyTxnStep[] {
  const again = {
    ...record,
    ...changes,
    failures: 0,
    expiries: 0,
    error: undefined,
    end: undefined,
    failedAt: undefined,
    progress: undefined,
  };
  return [
    ...[entry.key, failureKey(keys, record)].flatMap((key) =>
      key === null ? [] : { delete: key },
    ),
    ...(action === "retry"
      ? enqueueAgain(keys, again, { delayMs: 0 }, { waitsInLine })
      : deleteId(keys, record)),
  ];
}
