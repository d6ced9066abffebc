/** Reads a queue's clocks, and tells how long a job is still delayed. */

import { queueNameOf } from "../../operations/queues/names-in-keys.ts";
import {
  parseWaiting,
  type QueueKeys,
  queueKeysOf,
  timeOfStamp,
} from "../../operations/queues/queue-keys.ts";
import { readClock } from "../../operations/queues/timed-steps.ts";
import type { KeyView } from "../keys/keyspace.ts";
import { type Now, waitMs } from "../schedule.ts";
import { realTime, type StoreClock } from "../time/clock.ts";

/** `time` is the cluster time of the log entry that is being applied. */
export type EntryTime = { readonly time: number; readonly clock: StoreClock };

export const queueNow = (view: KeyView, keys: QueueKeys, { time, clock }: EntryTime): Now => ({
  cluster: readClock(view.peek(keys.clock), time).now,
  real: realTime(clock, time),
  clock,
});

/** Returns the milliseconds until a job is due, or 0 if the key does not hold a delayed job. */
export function delayOf(view: KeyView, key: string, entry: EntryTime): number {
  const queue = queueNameOf(key);
  if (queue === undefined || view.peek(key) === undefined) return 0;
  const keys = queueKeysOf(queue);
  const due = timeOfStamp(parseWaiting(keys, key)?.stamp ?? "");
  return Math.max(0, waitMs(due, queueNow(view, keys, entry)));
}
