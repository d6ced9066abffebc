/**
 * Warns if a coalescing job receives the data of a call with a different `name`. The job keeps its
 * own name, so a handler that chooses its action by name would misread the data.
 *
 * The store's reply does not contain the job's name. A client therefore reads the job, but only
 * after it has used two different names in that queue.
 */
import type { CallOptions } from "../calls.ts";
import type { Host } from "../recipes/host.ts";
import { warnOnce } from "../recipes/warnings.ts";
import type { Scheduled } from "../transaction.ts";
import {
  type CheckedJob,
  coalesceKeyOf,
  nameOf,
  outcomeOfAdd,
  parseJob,
  type QueueKeys,
} from "./jobs.ts";

/** The names that a client has passed together with `coalesce` in one queue. */
type NameUse = { readonly first: string | undefined; state: "single" | "mixed" | "warned" };

type Client = Pick<Host, "root" | "closed">;

/** @internal A job's step and its result. */
export type CommittedAdd = {
  readonly keys: QueueKeys;
  readonly job: CheckedJob;
  readonly result: Scheduled;
};

/** For each client, the names that it uses in each queue. */
const clients = new WeakMap<AbortSignal, Map<string, NameUse>>();
const queuesMax = 1000;
/** The entry that is shared by all queues beyond `queuesMax`. No queue has an empty name. */
const otherQueues = "";

function useOf({ closed }: Client, { name: queue }: QueueKeys, { name }: CheckedJob): NameUse {
  if (!clients.has(closed)) clients.set(closed, new Map());
  const uses = clients.get(closed)!;
  const entry = uses.has(queue) || uses.size < queuesMax ? queue : otherQueues;
  if (!uses.has(entry)) uses.set(entry, { first: name, state: "single" });
  return uses.get(entry)!;
}

/** @internal Call this before the job is sent, because replies can arrive out of order. */
export function noteName(client: Client, keys: QueueKeys, job: CheckedJob): void {
  if (!job.coalesces) return;
  const use = useOf(client, keys, job);
  if (use.state === "single" && use.first !== job.name) use.state = "mixed";
}

/**
 * @internal Checks the jobs of one commit. Each job that received data is read once, so the reads
 * are about as large as the commit. Never throws, because the commit has already succeeded.
 */
export async function warnOfMixedNames(
  client: Client,
  adds: readonly CommittedAdd[],
  options: CallOptions,
): Promise<void> {
  const callsByJob = new Map<string, CommittedAdd[]>();
  for (const add of adds) {
    if (!add.job.coalesces || useOf(client, add.keys, add.job).state !== "mixed") continue;
    const { id, added } = outcomeOfAdd(add.job, add.result);
    if (added) continue;
    if (!callsByJob.has(id)) callsByJob.set(id, []);
    callsByJob.get(id)!.push(add);
  }
  await Promise.allSettled(
    Array.from(callsByJob.values(), (calls) => compareNames(client, calls, options)),
  );
}

/** Compares a job's name with the names of the calls that gave it their data. */
async function compareNames(
  client: Client,
  calls: readonly CommittedAdd[],
  options: CallOptions,
): Promise<void> {
  // `restartDelay` moves the job, so only the last result has its key. Read at the commit's
  // revision, because a worker may have claimed the job since.
  const { keys, result } = calls.at(-1)!;
  const { key, revision } = result.entries[0]!;
  const entry = await client.root.get(key, { ...options, at: revision });
  const record = entry && parseJob(entry);
  const other = record && calls.find(({ job }) => job.name !== nameOf(record));
  if (!other) return;
  useOf(client, keys, other.job).state = "warned";
  const text = `a job with ${describeName(nameOf(record))} in queue ${JSON.stringify(keys.name)} received the data of a call with ${describeName(other.job.name)}, because both have the coalescing key ${JSON.stringify(coalesceKeyOf(record))}. The job keeps its name, so use one \`name\` for each key, and put the action in the data`;
  warnOnce("coalesce-names", text, `coalesce-names ${keys.name}`);
}

const describeName = (name: string | undefined): string =>
  name === undefined ? "no name" : `the name ${JSON.stringify(name)}`;
