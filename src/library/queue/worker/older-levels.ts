/**
 * Worker fallbacks for clusters below feature level 5. This is the only worker file that checks the
 * level.
 *
 * Below level 5, the store does not limit the number of suspect jobs (jobs that may have crashed
 * earlier workers) in a reply. Below level 4, the store does not apply a worker's rate limit
 * (`limit`) either. The worker then claims jobs, asks the store how many of them may start, and
 * requeues the rest.
 */
import { type Feature, ifSupported } from "../../../connection/features.ts";
import { limitKey } from "../../../operations/queues/queue-keys.ts";
import { type Host, retryMs } from "../../recipes/host.ts";
import type { Admission } from "../../transaction.ts";
import { untilAnswered } from "./completions.ts";
import { waitMsMax } from "./due-jobs.ts";
import {
  type JobReply,
  type JobRequest,
  sendLabelledTake,
  sendTake,
  takeJobs,
} from "./job-source.ts";
import type { JobLimit } from "./work-options.ts";

type Options = {
  /** True if more jobs were ready to start than the previous request claimed. */
  readonly hasBacklog: boolean;
  readonly onError: (error: unknown) => void;
};

/**
 * @internal Claims jobs with the newest request that the cluster supports. Only the first
 * `admittedCount` of the returned jobs may start.
 */
export async function takeAtAnyLevel(
  request: JobRequest,
  { hasBacklog, onError }: Options,
): Promise<JobReply & { readonly admittedCount: number }> {
  const { host, count, rate } = request;
  // The cluster may have been upgraded since it last rejected a feature. Try the feature again, but
  // only when the queue has no backlog of jobs.
  const using = (feature: Feature, take: () => Promise<JobReply>) =>
    host.supports(feature) || !hasBacklog ? ifSupported(take()) : null;
  const reply =
    (await using("job-selectors", () => takeJobs(request))) ??
    (await using("queue-limits", () => sendLabelledTake(request, { withGroups: true, rate })));
  if (reply !== null) return { ...reply, admittedCount: reply.entries.length };

  const smaller = { ...request, count: Math.min(count, rate?.jobs ?? count) };
  const taken =
    (await using("ranked-jobs", () => sendLabelledTake(smaller, {}))) ??
    (await sendTake(smaller, {}));
  const jobs = taken.entries.length;
  const { admittedCount, retryAfterMs } =
    rate === undefined
      ? { admittedCount: jobs, retryAfterMs: 0 }
      : await admitJobs(request, { jobs, rate }).catch((error: unknown) => {
          onError(error);
          return { admittedCount: 0, retryAfterMs: retryMs };
        });
  if (admittedCount < jobs)
    return { ...taken, admittedCount, blockedBy: "rate", nextMs: Math.max(1, retryAfterMs) };
  // Set a retry time even if the queue looks empty. After the feature level is raised, producers
  // can add new kinds of jobs, which are invisible to this older form of the `take` step.
  return { ...taken, admittedCount, nextMs: taken.nextMs ?? waitMsMax };
}

/**
 * Counts up to `jobs` job starts against the worker's rate limit, and returns how many were
 * admitted. If not all were admitted, `retryAfterMs` is the time until the next job may start.
 */
async function admitJobs(
  { host, keys }: JobRequest,
  { jobs, rate }: { readonly jobs: number; readonly rate: JobLimit },
): Promise<{ readonly admittedCount: number; readonly retryAfterMs: number }> {
  const step = { admit: limitKey(keys, rate.windowMs), limit: rate.jobs, windowMs: rate.windowMs };
  let admittedCount = 0;
  for (let cost = jobs; admittedCount < jobs; ) {
    const { results } = await host.root.txn({ do: [{ ...step, cost }] }, untilAnswered);
    const { allowed, remaining, retryAfterMs } = results[0] as Admission;
    if (allowed) admittedCount += cost;
    else if (cost === 1) return { admittedCount, retryAfterMs };
    cost = Math.max(1, Math.min(remaining, jobs - admittedCount));
  }
  return { admittedCount, retryAfterMs: 0 };
}

/**
 * @internal Returns whether completions can publish their result under `result/ID` on this cluster.
 */
export const announcesResults = (host: Host): boolean => host.supports("time-of-day");

/**
 * @internal Calls `take` with an empty label, which tells the store to keep the running jobs'
 * existing labels. A label is the part of a job's key that records the start time and the worker's
 * name. Feature level 2 does not support labels, so at that level `take` is called without an
 * argument.
 */
export async function keepingLabels<Result>(
  host: Host,
  take: (label?: string) => Promise<Result>,
): Promise<Result> {
  return (host.supports("ranked-jobs") ? await ifSupported(take("")) : null) ?? (await take());
}
