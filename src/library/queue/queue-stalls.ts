/**
 * Finds the work of a queue that is overdue because no worker does it. A queue's summary explains
 * only why waiting jobs do not start, and these queues have no waiting job.
 */

import { formatDue } from "../../operations/queues/timed-steps.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueueKeys } from "./jobs.ts";
import { readQueueTime } from "./queue-time.ts";

/** A live worker has done its work by then. */
const graceMs = 2000;

/** @internal */
export type Stalls = {
  /** The number of schedules whose next run has passed. */
  readonly overdueSchedules: number;
  /** The number of running jobs whose lease has expired. */
  readonly abandonedJobs: number;
};

/** @internal */
export async function readStalls(root: KeyCalls, keys: QueueKeys): Promise<Stalls> {
  const now = await readQueueTime(root, keys, {});
  const countOverdue = async (prefixes: readonly string[], time: number): Promise<number> => {
    const due = formatDue(Math.max(0, time - graceMs));
    const counts = await Promise.all(
      prefixes.map((prefix) => root.count({ prefix, to: prefix + due })),
    );
    return counts.reduce((sum, count) => sum + count);
  };
  const [overdueSchedules, abandonedJobs] = await Promise.all([
    countOverdue([keys.trigger, keys.groupedTrigger], now.unixMs),
    countOverdue([keys.running, keys.groupedRunning], now.cluster),
  ]);
  return { overdueSchedules, abandonedJobs };
}
