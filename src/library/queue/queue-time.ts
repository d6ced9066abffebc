/** Reads the time on the clocks that a queue's due times use (operations/queues/queue-ranges.ts). */
import type { QueueTime } from "../../operations/queues/queue-ranges.ts";
import type { CallOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueueKeys } from "./jobs.ts";

/**
 * @internal Reads the current time on each of the queue's clocks. Call this function after reading
 * the job keys. If the time were read first, a job added between the two reads could look delayed
 * despite having no delay.
 */
export async function readQueueTime(
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueTime> {
  const [cluster, time] = await Promise.all([
    root.readClock(keys.clock, options),
    root.readTime(options),
  ]);
  return { cluster, ...time };
}
