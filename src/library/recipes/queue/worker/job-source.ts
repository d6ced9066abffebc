/** The requests with which a worker gets jobs: the step `take`, in the form that the cluster supports, and the `limit` of the queue. */
import { ifSupported } from "../../../../connection/features.ts";
import { labelBytesMax } from "../../../../store/operations/timed-command.ts";
import type { Admission, Scheduled } from "../../../transaction.ts";
import type { Host } from "../../host.ts";
import { type QueueKeys, unlessFull } from "../jobs.ts";
import { untilAnswered } from "./completions.ts";
import { waitMsMax } from "./due-jobs.ts";
import type { JobLimit } from "./work-options.ts";

type TakeOptions = {
  readonly limit: number;
  readonly ttlMs: number;
  /** Whether the last request has left jobs. If not, a level that has risen may be what has woken the worker. */
  readonly hasBacklog: boolean;
};

/** @internal */
export async function takeJobs(
  host: Host,
  { waiting, ranked, running, clock }: QueueKeys,
  { limit, ttlMs, hasBacklog }: TakeOptions,
): Promise<Scheduled & { readonly revision: number }> {
  const take = async (fields: {
    readonly ranked?: string;
    readonly label?: string;
    readonly time?: "cluster";
  }) => {
    const step = { take: waiting, clock, into: running, delayMs: ttlMs, limit, ...fields };
    const { results, revision } = await host.root.txn({ do: [step] }, untilAnswered);
    return { ...(results[0] as Scheduled), revision };
  };
  if (host.supports("ranked-jobs") || !hasBacklog) {
    const holder = host.holder.replace(/[^ -~]/g, "?");
    const label = `${Math.floor(host.unixMs()).toString(36)}~${holder}`.slice(0, labelBytesMax);
    // Without a label and a new clock key, the store does not grow.
    const taken = await ifSupported(
      unlessFull(take({ ranked, label })).then(
        (reply) => reply ?? take({ ranked, label: "", time: "cluster" }),
      ),
    );
    if (taken !== null) return taken;
  }
  const taken = await take({});
  // This step does not see ranked jobs, which there can be as soon as the level rises.
  return { ...taken, nextMs: taken.nextMs ?? waitMsMax };
}

/** @internal Counts up to `jobs` starts. `retryAfterMs`: if not all are admitted, the time until the next one is. */
export async function admitJobs(
  { root }: Host,
  keys: QueueKeys,
  { jobs, limit }: { readonly jobs: number; readonly limit: JobLimit },
): Promise<{ readonly admitted: number; readonly retryAfterMs: number }> {
  const rate = { admit: keys.limit + limit.windowMs, limit: limit.jobs, windowMs: limit.windowMs };
  let admitted = 0;
  for (let cost = jobs; admitted < jobs; ) {
    const { results } = await root.txn({ do: [{ ...rate, cost }] }, untilAnswered);
    const { allowed, remaining, retryAfterMs } = results[0] as Admission;
    if (allowed) admitted += cost;
    else if (cost === 1) return { admitted, retryAfterMs };
    cost = Math.max(1, Math.min(remaining, jobs - admitted));
  }
  return { admitted, retryAfterMs: 0 };
}
