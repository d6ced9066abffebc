/**
 * Finds the work of a queue that is overdue because no worker does it. A queue's summary explains
 * only why waiting jobs do not start, and these queues have no waiting job.
 */

import { formatDue } from "../../operations/queues/timed-steps.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueueKeys } from "./jobs.ts";
import type { BlockCause } from "./queue-limits.ts";
import { blockTexts } from "./queue-texts.ts";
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

/** @internal Explains each kind of overdue work in one or two sentences. */
export function describeStalls({ overdueSchedules, abandonedJobs }: Stalls): string[] {
  const schedules = overdueSchedules === 1 ? "schedule is" : "schedules are";
  const jobs = abandonedJobs === 1 ? "job has lost its" : "jobs have lost their";
  return [
    overdueSchedules > 0 &&
      `${overdueSchedules.toLocaleString("en")} ${schedules} overdue. Workers add a schedule's jobs, and no worker has done so.`,
    abandonedJobs > 0 &&
      `${abandonedJobs.toLocaleString("en")} running ${jobs} worker, whose lease has expired. No worker has taken over.`,
  ].filter((text) => text !== false);
}

/** @internal Returns the short reason why a queue stands still, or undefined if it does not. */
export function labelOfQueue(
  queue: Stalls & { readonly cause: BlockCause | undefined },
): string | undefined {
  const isStalled = queue.overdueSchedules + queue.abandonedJobs > 0;
  const cause = queue.cause ?? (isStalled ? "no-worker" : undefined);
  return cause && blockTexts[cause].label;
}
