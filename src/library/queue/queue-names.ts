/** Lists queue names at a bounded cost, for the web UI, the metrics and the CLI. */

import { keyAfterQueue, queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { parseQueueKey, queueKeysOf } from "../../operations/queues/queue-keys.ts";
import type { CallOptions } from "../calls.ts";
import type { Listed, ListedKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import { listFirstKeys } from "./questions.ts";

/**
 * @internal A page of queue names. Pass `next` as `from` to get the following page. `next` is null
 * on the last page.
 */
export type QueueNames = { readonly names: readonly string[]; readonly next: string | null };

/**
 * @internal Returns a page of queue names. This function needs at most one short list request per
 * queue, no matter how many jobs the queue holds. Unrelated keys under `queue/` can take additional
 * requests, and can make the page shorter than `limit`.
 */
export async function pageOfQueues(
  boat: KeyCalls,
  {
    prefix,
    from,
    limit,
  }: { readonly prefix: string; readonly from: string; readonly limit: number },
  options: CallOptions,
): Promise<QueueNames> {
  const names: string[] = [];
  let next: string | null = from;
  for (let lists = 0; next !== null && lists <= 2 * limit; lists++) {
    const step = await scanQueues(boat, { prefix, from: next, keysMax: 20 }, options);
    for (const name of step.names) {
      if (name === names.at(-1)) continue;
      if (names.length === limit) return { names, next: queueKeysOf(name).all };
      names.push(name);
    }
    next = step.next;
  }
  return { names, next };
}

/**
 * @internal Returns the queues of up to `keysMax` keys, and a cursor that skips the rest of the
 * last queue. A key that is not UTF-8 cannot be a cursor, so the scan continues past such keys.
 */
export async function scanQueues(
  boat: KeyCalls,
  {
    prefix,
    from,
    keysMax,
  }: { readonly prefix: string; readonly from: string; readonly keysMax: number },
  options: CallOptions,
): Promise<QueueNames> {
  const range = { prefix: queuesPrefix + prefix, from };
  const names = new Set<string>();
  const addPage = (page: Listed<ListedKey>): string | null => {
    let next = from;
    for (const { key } of page) {
      const name = parseQueueKey(key)?.queue;
      if (name?.startsWith(prefix)) names.add(name);
      next = name === undefined ? `${key}\0` : keyAfterQueue(name);
    }
    return page.hasMore ? next : null;
  };
  let next = addPage(await listFirstKeys(boat, { ...range, limit: keysMax }, options));
  if (next?.includes("\ufffd"))
    for await (const page of boat.pages(range, { ...options, keysOnly: true, live: true })) {
      next = addPage(page);
      if (page.length > 0 && !next?.includes("\ufffd")) break;
    }
  return { names: [...names], next };
}

/**
 * @internal Returns whether a queue exists. A queue is created implicitly when a job or schedule is
 * first added to it, or when it is paused.
 */
export const queueExists = async (
  boat: KeyCalls,
  name: string,
  options: CallOptions,
): Promise<boolean> =>
  (await boat.list({ prefix: queueKeysOf(name).all }, { ...options, keysOnly: true, limit: 1 }))
    .length > 0;
