/** Which queues exist, at a bounded cost, for the page, the metrics and the command line. */
import type { CallOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";
import { nameEnd, queueKeyPattern, queuesPrefix } from "./queue/jobs.ts";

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
      const name = queueKeyPattern.exec(key)?.[1];
      const isOfQueue = name?.startsWith(prefix) === true && !name.includes(nameEnd);
      if (isOfQueue && name !== names.at(-1)) {
        if (names.length === limit) return { names, next: queuesPrefix + name + nameEnd };
        names.push(name);
      }
      // ";" follows the ":" of `nameEnd`.
      next = isOfQueue ? `${queuesPrefix}${name}/;` : `${key}\0`;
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
  (
    await boat.list(
      { prefix: queuesPrefix + name + nameEnd },
      { ...options, keysOnly: true, limit: 1 },
    )
  ).length > 0;
