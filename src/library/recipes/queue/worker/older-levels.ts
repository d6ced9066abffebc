/**
 * What a worker does on a cluster below feature level 5. No other file of the worker looks at the
 * level. Such a store sends any number of suspects. Below level 4, it does not know the `limit` of a worker, so the worker takes jobs, asks how
 * many of them may start, and returns the others.
 */
import { type Feature, ifSupported } from "../../../../connection/features.ts";
import { limitKey } from "../../../../store/operations/queue-keys.ts";
import type { Admission } from "../../../transaction.ts";
import { type Host, retryMs } from "../../host.ts";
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
  /** Whether the last request has left jobs that may start. */
  readonly hasBacklog: boolean;
  readonly onError: (error: unknown) => void;
};

/** @internal `admittedCount`: how many of the jobs, from the first, may start. */
export async function takeAtAnyLevel(
  request: JobRequest,
  { hasBacklog, onError }: Options,
): Promise<JobReply & { readonly admittedCount: number }> {
  const { host, count, rate } = request;
  // Without a backlog, try the newer requests again: the cluster may have been upgraded.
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
  // This step does not see the jobs of a later level, which can exist as soon as the level rises.
  return { ...taken, admittedCount, nextMs: taken.nextMs ?? waitMsMax };
}

/** Counts up to `jobs` starts. `retryAfterMs`: if not all are admitted, the time until the next. */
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

/** @internal Whether a completion writes `result/ID`. */
export const announcesResults = (host: Host): boolean => host.supports("time-of-day");

/** @internal With the label "", a `take` keeps the labels of its keys. Level 2 has no labels. */
export async function keepingLabels<Result>(
  host: Host,
  take: (label?: string) => Promise<Result>,
): Promise<Result> {
  return (host.supports("ranked-jobs") ? await ifSupported(take("")) : null) ?? (await take());
}
