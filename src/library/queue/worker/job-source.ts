/**
 * Sends the `take` step with which a worker claims jobs. In that step, the store enforces the
 * queue's limits and the worker's own `limit`. Fallbacks for older clusters are in older-levels.ts.
 */
import { labelBytesMax } from "../../../operations/queues/timed-steps.ts";
import type { Host } from "../../recipes/host.ts";
import type { Scheduled, TxnTimedStep } from "../../transaction.ts";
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
};

/** @internal */
export type JobReply = Scheduled & { readonly revision: number };

/**
 * Labels without content that make a running job's key exactly as long as its waiting key: the
 * first for a job with a priority, the second for a job with a group. Below feature level 7, a full
 * store refuses to requeue a job if that makes its key longer.
 */
const paddings = ["~".repeat(8), "~"];

type TakeFields = Partial<Extract<TxnTimedStep, { readonly take: string }>>;

/**
 * @internal Claims jobs. The store enforces all limits, so every returned job may start. Fails
 * below feature level 5.
 */
export const takeJobs = (request: JobRequest): Promise<JobReply> =>
  sendLabelledTake(request, { withGroups: true, rate: request.rate, suspects: request.suspects });

/**
 * @internal Claims jobs and labels their running keys with the start time and the worker's name.
 */
export async function sendLabelledTake(request: JobRequest, fields: TakeFields): Promise<JobReply> {
  const { host, keys } = request;
  const holder = host.holder.replace(/[^ -~]/g, "?");
  const label = `${Math.floor(host.unixMs()).toString(36)}~${holder}`.slice(0, labelBytesMax);
  const ranked = { ...fields, ranked: keys.ranked };
  // If the store is full, retry with a `take` step that needs no extra space. This smaller step
  // neither adds the start time and worker name to the job keys nor creates the queue's clock key.
  const sendSmall = (padding: string) =>
    sendTake(request, { ...ranked, label: padding, time: "cluster" });
  let reply = await unlessFull(sendTake(request, { ...ranked, label }));
  for (const padding of paddings) reply ??= await unlessFull(sendSmall(padding));
  return reply ?? (await sendSmall(""));
}

/** @internal */
export async function sendTake(
  { host, keys, count, ttlMs }: JobRequest,
  fields: TakeFields,
): Promise<JobReply> {
  const { waiting, clock, running } = keys;
  const step = { take: waiting, clock, into: running, delayMs: ttlMs, limit: count, ...fields };
  const { results, revision } = await host.root.txn({ do: [step] }, untilAnswered);
  return { ...(results[0] as Scheduled), revision };
}
