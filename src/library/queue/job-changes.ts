/** Cancels and reschedules jobs. */
import { runOfKey } from "../../operations/queues/queue-keys.ts";
import { prefetchedMsMax } from "../../operations/rate-window.ts";
import { checkArgument, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { racesLostError } from "../errors.ts";
import type { AnyTxnStep } from "../transaction.ts";
import {
  attemptLimit,
  checkJobId,
  checkJobTime,
  coalesceKeyOf,
  deleteId,
  enqueueAgain,
  type JobRecord,
  type JobTime,
  type QueueCalls,
  type QueueKeys,
  type Signal,
  timeOptions,
} from "./jobs.ts";
import { findJob, findMovedJob } from "./questions.ts";
import type { LocatedJob } from "./stored-jobs.ts";

/** @internal */
export const signalStep = (keys: QueueKeys, signal: Signal): AnyTxnStep => ({
  put: keys.signal,
  value: signal,
});

/**
 * @internal Returns the transaction steps that cancel a job, or null if the job has already
 * finished. The steps delete the job's key. That also prevents a worker from completing the job,
 * because the worker's commit requires the key to exist.
 */
export const cancelSteps = (
  keys: QueueKeys,
  { place, entry, record }: LocatedJob,
): AnyTxnStep[] | null =>
  place === "queued" || place === "running"
    ? [{ delete: entry.key }, ...deleteId(keys, record)]
    : null;

/** Returns whether the job that has the ID is still as the user saw it. */
type IsMeant = (job: LocatedJob) => boolean;

/** @internal */
export async function cancelJob(
  calls: QueueCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
  isMeant?: IsMeant,
): Promise<boolean> {
  checkJobId(keys, id, "cancel");
  checkOptions(options, callOptions, "cancel");
  const ignoresData = isMeant === undefined;
  return await changeJob(calls, keys, { call: "cancel", id, options, ignoresData }, (job) => {
    const steps = isMeant?.(job) === false ? null : cancelSteps(keys, job);
    // Write the `signal` key even if the job is not running, so that the queue still has at least
    // one key. If the queue had no keys left, an import would treat the queue as empty and fill it
    // again. The canceled job would then come back.
    return (
      steps && [...steps, signalStep(keys, { cancelled: job.place === "running" ? [id] : [] })]
    );
  });
}

/**
 * The number of times that `reschedule` sleeps and rechecks a job that appears to be running. A
 * worker may only have prefetched the job. In that case, the worker will start or requeue the job
 * within one sleep. The additional sleeps allow for request latency.
 */
const pausesForPrefetched = 3;

type ReschedulingCalls = QueueCalls & { readonly sleep?: (ms: number) => Promise<unknown> };

/**
 * @internal Changes the due time of a waiting or delayed job. Returns true if the job was
 * rescheduled.
 *
 * A job that appears to be running may only have been prefetched by a worker. The store cannot tell
 * the difference. If `calls.sleep` is provided, this function waits long enough for the worker to
 * requeue a prefetched job, and then tries again.
 */
export async function rescheduleJob(
  calls: ReschedulingCalls,
  keys: QueueKeys,
  id: string,
  options: JobTime & CallOptions,
  isMeant: IsMeant = () => true,
): Promise<boolean> {
  const call = "reschedule";
  checkJobId(keys, id, call);
  checkOptions(options, [...timeOptions, ...callOptions], call);
  const { delayMs, runAt, ...limits } = options;
  checkArgument((delayMs ?? runAt) !== undefined, "pass `delayMs` or `runAt`", call);
  const time = checkJobTime(options, call);
  for (let pauses = 0; ; pauses++) {
    let isRunning = false;
    const isChanged = await changeJob(calls, keys, { call, id, options: limits }, (job) => {
      isRunning = job.place === "running";
      if (job.place !== "queued" || !isMeant(job)) return null;
      return [{ delete: job.entry.key }, ...enqueueAgain(keys, withIdKey(job.record), time)];
    });
    if (!isRunning || calls.sleep === undefined || pauses === pausesForPrefetched) return isChanged;
    await calls.sleep(prefetchedMsMax);
  }
}

/**
 * Adjusts `record` so that the job gets an `id/ID` key when it is requeued. The job may not have
 * that key yet, because producers at feature level 2 omitted it for generated IDs.
 */
const withIdKey = (record: JobRecord): JobRecord =>
  record.keepIdMs === undefined ? { ...record, keepIdMs: 0, isRecent: true } : record;

/**
 * Looks up a job and commits the steps that `stepsFor` returns, retrying if the job's key changes
 * in between. Returns whether the job was changed.
 */
async function changeJob(
  calls: QueueCalls,
  keys: QueueKeys,
  {
    call,
    id,
    options,
    ignoresData = false,
  }: {
    readonly call: string;
    readonly id: string;
    readonly options: CallOptions;
    /** Whether the change applies even if a coalescing job has just received new data. */
    readonly ignoresData?: boolean;
  },
  stepsFor: (job: LocatedJob) => AnyTxnStep[] | null,
): Promise<boolean> {
  const { root } = calls;
  const mayRepeat = attemptLimit(calls, options);
  let job: LocatedJob | null = (await findJob(root, keys, id, options)).job;
  for (let attempt = 1; ; attempt++) {
    const steps = job && stepsFor(job);
    if (job === null || steps === null) return false;
    // For a running job, only require that the key still exists, because progress updates change
    // its revision.
    const { key, revision }: LocatedJob["entry"] = job.entry;
    const coalesces = coalesceKeyOf(job.record) !== undefined;
    const ignoresValue = job.place === "running" || (coalesces && ignoresData);
    const isThere = ignoresValue ? { key, exists: true } : { key, revision };
    const change = { if: [isThere], do: steps };
    if ((await root.txn(change, options)).succeeded) return true;
    const wasRunning = job.place === "running";
    job = await findMovedJob(root, keys, job, options);
    if (mayRepeat(attempt)) continue;
    const isRenewed =
      wasRunning &&
      job?.place === "running" &&
      runOfKey(keys, job.entry.key) === runOfKey(keys, key);
    const whileQueued = coalesces
      ? (["gets new data or starts", "stop adding jobs with its coalescing key first"] as const)
      : (["starts or ends a run", "pause the queue first"] as const);
    const [event, advice] = isRenewed
      ? [
          "has its lease renewed",
          "raise its worker's `ttlMs`, or call from a machine closer to the cluster",
        ]
      : whileQueued;
    const cause = `job ${JSON.stringify(id)} ${event} between each read and the change`;
    throw racesLostError(call, attempt, { cause, advice });
  }
}
