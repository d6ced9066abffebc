/** Cancelling and rescheduling a job, and pausing a queue or a group. All need feature level 3. */
import { formatGroup } from "../../../store/operations/queue-keys.ts";
import { checkArgument, checkOptions } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import type { ListedKey } from "../../entry.ts";
import { racesLostError } from "../../errors.ts";
import type { AnyTxnStep } from "../../transaction.ts";
import { findJob, findRenewed } from "./job-lookup.ts";
import { checkSelectedGroup, type GroupSelector } from "./job-selector.ts";
import type { StoredJob } from "./job-types.ts";
import {
  attemptLimit,
  checkJobId,
  checkJobTime,
  deleteId,
  enqueueAgain,
  type JobRecord,
  type JobTime,
  needsLevel3,
  needsLevel5,
  type QueueCalls,
  type QueueKeys,
  type Signal,
  timeOptions,
} from "./jobs.ts";
import { prefetchedMsMax } from "./worker/prefetch.ts";

/** @internal */
export const signalStep = (keys: QueueKeys, signal: Signal): AnyTxnStep => ({
  put: keys.signal,
  value: signal,
});

/** A job without the value of its key. */
type LocatedJob = Omit<StoredJob, "entry"> & {
  readonly entry: Pick<ListedKey, "key" | "revision">;
};

/** @internal Returns null if the job has ended. Each commit of a worker requires the job's key, so the worker commits nothing afterwards. */
export const cancelSteps = (
  keys: QueueKeys,
  { place, entry, record }: LocatedJob,
): AnyTxnStep[] | null =>
  place === "queued" || place === "running"
    ? [{ delete: entry.key }, ...deleteId(keys, record)]
    : null;

/** @internal */
export async function cancelJob(
  calls: QueueCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<boolean> {
  checkJobId(keys, id, "cancel");
  checkOptions(options, callOptions, "cancel");
  return await changeJob(calls, keys, { call: "cancel", id, options }, (job) => {
    const steps = cancelSteps(keys, job);
    // Always write `signal`. An import skips a queue that has keys, so it cannot restore the
    // cancelled job.
    return (
      steps && [...steps, signalStep(keys, { cancelled: job.place === "running" ? [id] : [] })]
    );
  });
}

/** A prefetched job begins or goes back within one pause. The further pauses leave time for the requests. */
const pausesForPrefetched = 3;

type ReschedulingCalls = QueueCalls & { readonly sleep?: (ms: number) => Promise<unknown> };

/**
 * @internal The store cannot tell a job that a worker has taken ahead from one that has begun. With
 * `calls.sleep`, the call waits until a prefetched job would be back in the queue.
 */
export async function rescheduleJob(
  calls: ReschedulingCalls,
  keys: QueueKeys,
  id: string,
  options: JobTime & CallOptions,
): Promise<boolean> {
  const call = "reschedule";
  checkJobId(keys, id, call);
  checkOptions(options, [...timeOptions, ...callOptions], call);
  const { delayMs, runAt, ...limits } = options;
  checkArgument((delayMs ?? runAt) !== undefined, "give `delayMs` or `runAt`", call);
  const time = checkJobTime(options, call);
  for (let pauses = 0; ; pauses++) {
    let isRunning = false;
    const isChanged = await changeJob(calls, keys, { call, id, options: limits }, (job) => {
      isRunning = job.place === "running";
      if (job.place !== "queued") return null;
      return [{ delete: job.entry.key }, ...enqueueAgain(keys, withIdKey(job.record), time)];
    });
    if (!isRunning || calls.sleep === undefined || pauses === pausesForPrefetched) return isChanged;
    await calls.sleep(prefetchedMsMax);
  }
}

/** A producer of feature level 2 creates no key `id/ID` for a random id. */
const withIdKey = (record: JobRecord): JobRecord =>
  record.keepIdMs === undefined ? { ...record, keepIdMs: 0, isRecent: true } : record;

/** Returns whether the job was changed. If its key changes meanwhile, the lookup is repeated. */
async function changeJob(
  calls: QueueCalls,
  keys: QueueKeys,
  {
    call,
    id,
    options,
  }: { readonly call: string; readonly id: string; readonly options: CallOptions },
  stepsFor: (job: LocatedJob) => AnyTxnStep[] | null,
): Promise<boolean> {
  const { root } = calls;
  const mayRepeat = attemptLimit(calls, options);
  let renewed: LocatedJob | null = null;
  for (let attempt = 1; ; attempt++) {
    const job: LocatedJob | null = renewed ?? (await findJob(root, keys, id, options)).job;
    const steps = job && stepsFor(job);
    if (job === null || steps === null) return false;
    // The progress of a running job changes only its revision.
    const { key, revision }: LocatedJob["entry"] = job.entry;
    const isThere = job.place === "running" ? { key, exists: true } : { key, revision };
    const change = { if: [isThere], do: steps, else: [needsLevel3(keys)] };
    if ((await root.txn(change, options)).succeeded) return true;
    // `findJob` takes several round trips, in which a short lease is renewed again.
    const entry: ListedKey | null =
      job.place === "running" ? await findRenewed(root, keys, key, options) : null;
    renewed = entry && { ...job, entry };
    if (mayRepeat(attempt)) continue;
    const [event, advice] =
      renewed === null
        ? ["starts or ends a run", "pause the queue first"]
        : ["has its lease renewed", "raise `ttlMs` of its worker, or call from nearer the cluster"];
    const cause = `job ${JSON.stringify(id)} ${event} between each read and the change`;
    throw racesLostError(call, attempt, { cause, advice });
  }
}

/** @internal */
export async function setPaused(
  { root }: QueueCalls,
  keys: QueueKeys,
  isPaused: boolean,
  selected: GroupSelector & CallOptions,
): Promise<void> {
  const call = isPaused ? "pause" : "resume";
  checkOptions(selected, ["group", ...callOptions], call);
  const { group: _group, ...options } = selected;
  const group = checkSelectedGroup(selected, call);
  const isMissing = group === undefined && "group" in selected;
  checkArgument(!isMissing, "`group` is undefined; leave it out to mean the whole queue", call);
  const key = group === undefined ? keys.paused : keys.pausedGroup + formatGroup(group);
  const guard = group === undefined ? needsLevel3(keys) : needsLevel5(keys);
  // Workers watch the pause of the queue, but not that of a group.
  const wake = group === undefined ? [] : [{ put: keys.wake, value: "" }];
  const change = isPaused
    ? { do: [{ put: key, value: "" }, signalStep(keys, { isPaused })] }
    : { do: [{ delete: key }, ...wake] };
  await root.txn({ ...change, else: [guard] }, options);
}
