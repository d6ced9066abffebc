/**
 * Reads the current time for a queue, with fallbacks for older clusters. Below feature level 3, the
 * only time available is the queue's clock key.
 */
import { ifSupported } from "../../connection/features.ts";
import { realTimeMin, type TimeReply } from "../../operations/clock-operations.ts";
import type { CallOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueueCalls, QueueKeys } from "./jobs.ts";
import type { QueueTime } from "./queue-time.ts";

/**
 * @internal Reads the current time on each of the queue's clocks. Call this function after reading
 * the job keys. If the time were read first, a job added between the two reads could look delayed
 * despite having no delay.
 */
export async function readQueueTime(
  { root, unixMs }: QueueCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueTime> {
  const [cluster, time] = await Promise.all([
    root.readClock(keys.clock, options),
    ifSupported(root.readTime(options)),
  ]);
  return { cluster, ...(time ?? { realTime: realTimeMin, unixMs: unixMs() }) };
}

/**
 * @internal Reads the store's time along with its clock shifts. Returns null if the node's release
 * or the cluster's feature level is too old.
 */
export const readTimeWithShifts = (root: KeyCalls): Promise<TimeReply | null> =>
  ifSupported(root.readTime({}, { withShifts: true }));
