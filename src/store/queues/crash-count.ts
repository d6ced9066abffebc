/**
 * Counts a queue's crashes in its `crashes` key, at feature level 6 and above. A crash is a job
 * whose lease has expired. A worker of any release recovers such a job by first claiming it with a
 * "take" step from the queue's running jobs, so the store counts the keys that those steps return.
 *
 * The count is not part of the `totals` key, because released clients cannot decode a longer value.
 */
import { fromBinaryString } from "../../base/bytes.ts";
import { noLease } from "../../operations/command.ts";
import { isRunningKind, parseQueueKey, queueKeysOf } from "../../operations/queues/queue-keys.ts";
import { decodeCrashes } from "../../operations/queues/queue-totals.ts";
import type { Take } from "../schedule.ts";
import type { QueueView } from "./queue-view.ts";

/** Returns the queue whose expired leases a "take" step claims, or undefined for any other step. */
export function queueOfExpiredLeases({ prefix, into }: Take): string | undefined {
  const parsed = prefix === into ? parseQueueKey(prefix) : null;
  return parsed !== null && isRunningKind(parsed.kind) ? parsed.queue : undefined;
}

/**
 * Adds crashes to a queue's count. Call this after the transaction has passed the quota checks. A
 * full store must still recover its jobs, and a queue has only one such key.
 */
export function addCrashes(view: QueueView, queue: string, count: number): void {
  const key = queueKeysOf(queue).crashes;
  const total = Math.min(decodeCrashes(view.peek(key)?.value) + count, Number.MAX_SAFE_INTEGER);
  view.put(key, fromBinaryString(`${total}`), noLease);
}
