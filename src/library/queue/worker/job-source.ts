/**
 * Sends the `take` step with which a worker claims jobs. In that step, the store enforces the
 * queue's limits and the worker's own `limit`.
 */
import { labelBytesMax } from "../../../operations/queues/timed-steps.ts";
import type { Host } from "../../host/host.ts";
import type { Scheduled } from "../../transaction.ts";
import { type QueueKeys, unlessFull } from "../jobs.ts";
import { untilAnswered } from "./completions.ts";
import type { JobLimit } from "./work-options.ts";

/** @internal */
export type JobRequest = {
  readonly host: Host;
  readonly keys: QueueKeys;
  readonly count: number;
  readonly ttlMs: number;
  /** The worker's `limit` option. */
  readonly rate: JobLimit | undefined;
  /**
   * Limits how many suspects the store returns. A suspect is a job that may be crashing its
   * workers: its lease has expired at least `crashes` times. `jobs` is the maximum number of
   * suspects to return.
   */
  readonly suspects: { readonly crashes: number; readonly jobs: number };
  /**
   * True if the claim should go straight into the log. Otherwise the leader first checks whether it
   * would be empty, and cannot see the jobs or slots of writes that have not been applied yet.
   */
  readonly expectsJobs: boolean;
  /** How many of the jobs can start at once. Set only to prefetch under a rate limit. */
  readonly freeSlots?: number | undefined;
};

/** @internal */
export type JobReply = Scheduled & { readonly revision: number };

/**
 * @internal Claims jobs, and labels their running keys with the start time and the worker's name.
 * The store enforces all limits, so every returned job may start.
 */
export async function takeJobs(request: JobRequest): Promise<JobReply> {
  const { host } = request;
  const holder = host.holder.replace(/[^ -~]/g, "?");
  const label = `${Math.floor(host.unixMs()).toString(36)}~${holder}`.slice(0, labelBytesMax);
  // If the store is full, retry with a `take` step that needs no extra space. This smaller step
  // neither adds the start time and worker name to the job keys nor creates the queue's clock key.
  return (
    (await unlessFull(sendTake(request, { label }))) ??
    (await sendTake(request, { label: "", time: "cluster" }))
  );
}

async function sendTake(
  { host, keys, count, ttlMs, rate, suspects, expectsJobs, freeSlots }: JobRequest,
  fields: { readonly label: string; readonly time?: "cluster" },
): Promise<JobReply> {
  const step = {
    take: keys.waiting,
    clock: keys.clock,
    into: keys.running,
    ranked: keys.ranked,
    delayMs: ttlMs,
    limit: count,
    withGroups: true,
    rate,
    suspects,
    freeSlots,
    ...fields,
  } as const;
  const root = host.root.within({ ...untilAnswered, isClaim: !expectsJobs });
  const { results, revision } = await root.txn({ do: [step] });
  return { ...(results[0] as Scheduled), revision };
}
