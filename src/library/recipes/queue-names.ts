/** Which queues exist, at a bounded cost, for the page, the metrics and the command line. */
import {
  keyAfterQueue,
  parseQueueKey,
  queueKeysOf,
  queuesPrefix,
} from "../../store/operations/queue-keys.ts";
import type { CallOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";

/** @internal `next` is `from` of the following page; null on the last one. */
export type QueueNames = { readonly names: readonly string[]; readonly next: string | null };

/** @internal One short list for each queue, however many jobs it has. Other keys below `queue/` can end a page early. */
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

/** @internal A queue exists from its first job, schedule or pause on. */
export const queueExists = async (
  boat: KeyCalls,
  name: string,
  options: CallOptions,
): Promise<boolean> =>
  (await boat.list({ prefix: queueKeysOf(name).all }, { ...options, keysOnly: true, limit: 1 }))
    .length > 0;
