/** Changes a single job only if it is still as the web UI showed it. */
import { discardCompletedJob } from "./completed-jobs.ts";
import { transactOnJobs } from "./exact-times.ts";
import { resolveFailedJob } from "./failed-jobs.ts";
import { cancelJob, cancelSteps, rescheduleJob, signalStep } from "./job-changes.ts";
import { getJob, getStoredJob } from "./job-lookup.ts";
import { describeJob, type JobInfo, type StoredJob } from "./job-types.ts";
import type { JobRecord, QueueCalls, QueueKeys } from "./jobs.ts";
import { failedJob, type LocatedJob } from "./stored-jobs.ts";

/** An ID can be reused, and a coalescing job can get new data, so the ID does not identify a job. */
const isRecordOf = (shown: JobInfo, { addedAt, data }: JobRecord): boolean =>
  addedAt === shown.times.addedAt && JSON.stringify(data) === JSON.stringify(shown.data);

/** Returns whether an unfinished job is still in the run, or the wait, in which it was shown. */
const isAsShown =
  (keys: QueueKeys, shown: JobInfo) =>
  ({ place, entry, record }: LocatedJob): boolean => {
    if (!isRecordOf(shown, record)) return false;
    const { attempts, times } = describeJob(keys, { place, entry, record } as StoredJob, null);
    const isSameRun = attempts === shown.attempts && times.startedAt === shown.times.startedAt;
    return isSameRun && (place === "running") === (shown.state === "running");
  };

/** @internal */
export async function cancelShownJob(
  calls: QueueCalls,
  keys: QueueKeys,
  shown: JobInfo,
): Promise<boolean> {
  if (shown.state === "delayed") return await cancelDelayedJob(calls, keys, shown);
  // A waiting job that has been rescheduled differs only in its state.
  const current = await getJob(calls, keys, shown.id, {});
  if (current?.state !== shown.state) return false;
  return await cancelJob(calls, keys, shown.id, {}, isAsShown(keys, shown));
}

/** Becoming due does not write the job, so the change needs a condition of its own for that. */
async function cancelDelayedJob(
  { root }: QueueCalls,
  keys: QueueKeys,
  shown: JobInfo,
): Promise<boolean> {
  const job = await getStoredJob(root, keys, shown.id, {});
  if (job?.place !== "queued" || !isAsShown(keys, shown)(job)) return false;
  const { key, revision } = job.entry;
  const steps = [...cancelSteps(keys, job)!, signalStep(keys, { cancelled: [] })];
  const change = { if: [{ key, revision }], do: steps, whileDelayed: key };
  return (await transactOnJobs(root, keys, [change])) > 0;
}

/** @internal Makes a delayed job due. */
export const startShownJob = (
  calls: QueueCalls,
  keys: QueueKeys,
  shown: JobInfo,
): Promise<boolean> => rescheduleJob(calls, keys, shown.id, { delayMs: 0 }, isAsShown(keys, shown));

/** @internal Retries a failed job, or discards a failed or completed one. */
export async function resolveShownJob(
  { root }: QueueCalls,
  keys: QueueKeys,
  { call, shown }: { readonly call: "retry" | "discard"; readonly shown: JobInfo },
): Promise<boolean> {
  const hasSameEnd = (job: StoredJob): boolean =>
    describeJob(keys, job, null).times.finishedAt === shown.times.finishedAt;
  // The store can drop a completed job's data at any time, so the data is not compared.
  if (call === "discard" && shown.state === "completed")
    return await discardCompletedJob(root, keys, { id: shown.id, isMeant: hasSameEnd }, {});
  const entry = await root.get(keys.failed + shown.id);
  if (entry === null) return false;
  const stored = failedJob(keys, entry);
  if (!isRecordOf(shown, stored.record) || !hasSameEnd(stored)) return false;
  const action = call === "retry" ? "retry" : "delete";
  return await resolveFailedJob(root, keys, { action, entry }, {});
}
