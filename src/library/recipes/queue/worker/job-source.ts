/**
 * The request with which a worker gets jobs: the step `take`, in which the store applies the
 * limits of the queue and the `limit` of the worker. older-levels.ts has the fallbacks.
 */
import { labelBytesMax } from "../../../../store/operations/timed-command.ts";
import type { Scheduled, TxnTimedStep } from "../../../transaction.ts";
import type { Host } from "../../host.ts";
import { type QueueKeys, unlessFull } from "../jobs.ts";
import { untilAnswered } from "./completions.ts";
import type { JobLimit } from "./work-options.ts";

/** @internal */
export type JobRequest = {
  readonly host: Host;
  readonly keys: QueueKeys;
  readonly count: number;
  readonly ttlMs: number;
  /** The `limit` of the worker. */
  readonly rate: JobLimit | undefined;
  /** The store sends at most `jobs` whose leases have expired `crashes` times. */
  readonly suspects: { readonly crashes: number; readonly jobs: number };
};

/** @internal */
export type JobReply = Scheduled & { readonly revision: number };

type TakeFields = Partial<Extract<TxnTimedStep, { readonly take: string }>>;

/** @internal Every job of the reply may start. Fails below feature level 5. */
export const takeJobs = (request: JobRequest): Promise<JobReply> =>
  sendLabelledTake(request, { withGroups: true, rate: request.rate, suspects: request.suspects });

/** @internal The label has the time of the start and the name of the worker. */
export async function sendLabelledTake(request: JobRequest, fields: TakeFields): Promise<JobReply> {
  const { host, keys } = request;
  const holder = host.holder.replace(/[^ -~]/g, "?");
  const label = `${Math.floor(host.unixMs()).toString(36)}~${holder}`.slice(0, labelBytesMax);
  const ranked = { ...fields, ranked: keys.ranked };
  // Without a label and a new clock key, the store does not grow.
  return (
    (await unlessFull(sendTake(request, { ...ranked, label }))) ??
    (await sendTake(request, { ...ranked, label: "", time: "cluster" }))
  );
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
