/**
 * Finds out which limit rejected a group's jobs. The store's reply cannot say so, because earlier
 * releases must be able to decode it.
 */
import { type FullGroup, formatFullGroup } from "../../client/failure.ts";
import type { QueueLimits } from "../../operations/queues/queue-limits.ts";
import type { ContextSettings } from "../call-context.ts";
import { fullGroupError, fullGroupOf } from "../errors.ts";
import type { Host } from "../host/host.ts";
import { keysOfQueue, type QueueCalls } from "./jobs.ts";
import { type GroupInfo, readGroup } from "./queue-groups.ts";
import { readLimits } from "./queue-limits.ts";
import { groupLimitTexts } from "./queue-texts.ts";

/** How long reads are cached, so that a flood of rejected jobs does not cause a flood of reads. */
const cacheMs = 1000;
/** The error is already known, so a slow read must not hold it back for long. */
const briefly: ContextSettings = { isAuxiliary: true, isUrgent: true, timeoutMs: 1000 };

/** @internal Reads what explains a rejection. Each queue and each group is read only once. */
export class GroupLimitReader {
  readonly #calls: QueueCalls;
  readonly #limits = new Map<string, Promise<QueueLimits>>();
  readonly #groups = new Map<string, Promise<GroupInfo>>();

  constructor(calls: QueueCalls) {
    this.#calls = { ...calls, root: calls.root.within(briefly) };
  }

  /**
   * Returns the reason for a rejection, with the limit and its value. If the limit cannot be read
   * or has been removed, the reason names both limits.
   */
  async explain(full: FullGroup): Promise<string> {
    return formatFullGroup(full, await this.#describeLimit(full).catch(() => undefined));
  }

  async #describeLimit({ queue, group, jobs }: FullGroup): Promise<string | undefined> {
    const keys = keysOfQueue(queue);
    const { waitingPerGroup, bytesPerGroup } = await cached(this.#limits, queue, () =>
      readLimits(this.#calls, keys, {}),
    );
    const waiting = waitingPerGroup && groupLimitTexts.waitingPerGroup(waitingPerGroup);
    const bytes = bytesPerGroup && groupLimitTexts.bytesPerGroup(bytesPerGroup);
    if (!waiting || !bytes) return waiting || bytes || undefined;
    const info = await cached(this.#groups, keys.all + group, () =>
      readGroup(this.#calls.root, keys, group, {}),
    );
    // The group may have shrunk since the rejection, so choose the limit that it is closest to.
    const waitingShare = (info.waiting + info.delayed + jobs.count) / waitingPerGroup;
    const bytesShare = ((info.bytes ?? 0) + jobs.bytes) / bytesPerGroup;
    return waitingShare > bytesShare ? waiting : bytes;
  }
}

function cached<Value>(cache: Map<string, Value>, key: string, read: () => Value): Value {
  if (!cache.has(key)) cache.set(key, read());
  return cache.get(key)!;
}

/** Each client's current reader. All hosts of a client share its `closed` signal. */
const readers = new WeakMap<
  AbortSignal,
  { readonly at: number; readonly reader: GroupLimitReader }
>();

type Client = QueueCalls & Pick<Host, "closed">;

/**
 * @internal Replaces a "group-full" error with one that names the limit and its value. Other errors
 * are returned unchanged.
 */
export async function explainFullGroup(host: Client, error: unknown): Promise<unknown> {
  const full = fullGroupOf(error);
  if (full === undefined) return error;
  let current = readers.get(host.closed);
  if (current === undefined || Math.abs(host.unixMs() - current.at) > cacheMs) {
    current = { at: host.unixMs(), reader: new GroupLimitReader(host) };
    readers.set(host.closed, current);
  }
  return fullGroupError(await current.reader.explain(full));
}

/** @internal Clears the client's cache after it has changed a queue's limits. */
export function forgetGroupLimits(host: Client): void {
  readers.delete(host.closed);
}
