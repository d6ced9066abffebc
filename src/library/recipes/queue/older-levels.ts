/** How a queue reads the time. Below feature level 3, the store has only the queue's clock key. */
import { ifSupported } from "../../../connection/features.ts";
import { realTimeMin, type TimeReply } from "../../../store/operations/time.ts";
import type { CallOptions } from "../../calls.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { QueueCalls, QueueKeys } from "./jobs.ts";
import type { QueueTime } from "./queue-time.ts";

/** @internal Read the time after the keys, so that every job without a delay is due. */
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

/** @internal Returns null if the node's release or the cluster's level is too old for this read. */
export const readTimeWithShifts = (root: KeyCalls): Promise<TimeReply | null> =>
  ifSupported(root.readTime({}, { withShifts: true }));
