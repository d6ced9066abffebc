/** Lists queue names at a bounded cost, for the web UI, the metrics and the CLI. */

import { keyAfterQueue, queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { parseQueueKey, queueKeysOf } from "../../operations/queues/queue-keys.ts";
import type { CallOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";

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
  let next = from;
  for (let lists = 0; lists <= 2 * limit; lists++) {
    const range = { prefix: queuesPrefix + prefix, from: next };
    const page = await boat.list(range, { ...options, keysOnly: true, limit: 20 });
    for (const { key } of page) {
      const name = parseQueueKey(key)?.queue;
      const isOfQueue = name?.startsWith(prefix) === true;
      if (isOfQueue && name !== names.at(-1)) {
        if (names.length === limit) return { names, next: queueKeysOf(name).all };
        names.push(name);
      }
      next = isOfQueue ? keyAfterQueue(name) : `${key}\0`;
    }
    if (!page.hasMore) return { names, next: null };
  }
  return { names, next };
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
