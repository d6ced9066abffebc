/**
 * Lists the unfinished jobs that may be ending their workers' processes. Used by `cluster doctor`
 * and `client queue show`.
 */
import { decodeKey, encodeKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";

/** @internal */
export type SuspectJob = {
  readonly queue: string;
  readonly id: string;
  readonly crashes: number;
  readonly interruptions: number;
};

/** @internal The worst suspects. `total` also counts the ones that are not listed. */
export type Suspects = { readonly jobs: readonly SuspectJob[]; readonly total: number };

/** @internal */
export const noSuspects: Suspects = { jobs: [], total: 0 };

const listedJobsMax = 5;

/** @internal Lists the suspects in the queues under a key prefix. */
export async function listSuspects(root: KeyCalls, prefix: string): Promise<Suspects> {
  const query = { topic: "suspects", prefix: encodeKey(prefix), limit: listedJobsMax } as const;
  const reply = await root.queryQueue(query, {});
  const jobs = reply.items.map((item) => ({
    ...item,
    queue: decodeKey(item.queue),
    id: decodeKey(item.id),
  }));
  return { jobs, total: reply.total };
}
