/** Implements `Queue.get`. */
import { checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";
import { describeJob, type JobInfo, type StoredJob } from "./job-types.ts";
import { checkJobId, type QueueCalls, type QueueKeys } from "./jobs.ts";
import { findJob, findJobWithTime } from "./questions.ts";

/** @internal A job both as it is stored and in its public form. */
export type DescribedJob = { readonly stored: StoredJob; readonly info: JobInfo };

function checkLookup(keys: QueueKeys, id: string, options: CallOptions): void {
  checkJobId(keys, id, "get");
  checkOptions(options, callOptions, "get");
}

/** @internal */
export async function getDescribedJob(
  root: KeyCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<DescribedJob | null> {
  checkLookup(keys, id, options);
  const { job, now } = await findJobWithTime(root, keys, id, options);
  return job && { stored: job, info: describeJob(keys, job, now) };
}

/** @internal */
export async function getJob(
  calls: QueueCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<JobInfo | null> {
  return (await getDescribedJob(calls.root, keys, id, options))?.info ?? null;
}

/** @internal */
export async function getStoredJob(
  root: KeyCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<StoredJob | null> {
  checkLookup(keys, id, options);
  return (await findJob(root, keys, id, options)).job;
}
