/**
 * Makes sure that delayed jobs still run at their `runAt` time after the system clocks are set back
 * or corrected.
 *
 * A job's key holds its due time as measured by the store's real-time clock (store/time/clock.ts).
 * Unlike wall-clock time, the real-time clock never goes backward. After the system clocks are
 * adjusted, the stored due time may therefore no longer correspond to `runAt`. The job record keeps
 * the original `runAt`, so that a worker can reschedule the job.
 */

import type { TimeReply } from "../../operations/clock-operations.ts";
import { parseWaiting, timeOfStamp } from "../../operations/queues/queue-keys.ts";
import { queuedRanges } from "../../operations/queues/queue-ranges.ts";
import type { Entry } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import { enqueueAgain, parseJob, type QueueKeys, unlessFull } from "./jobs.ts";

/** Clock shifts up to this many milliseconds are treated as drift and ignored. */
const shiftMsMax = 1000;
const pageJobsMax = 200;

const isNear = (a: number, b: number): boolean => Math.abs(a - b) <= shiftMsMax;

/**
 * @internal If the system clocks have been adjusted since the last call, reschedules the delayed
 * jobs that have a `runAt`. The store reports the total adjustment as `shiftedMs`. `checkedAt` is
 * the total that has already been handled. Returns the value to pass as `checkedAt` next time.
 */
export async function realignDelayedJobs(
  root: KeyCalls,
  keys: QueueKeys,
  checkedAt: number,
): Promise<number> {
  const time = await root.readTime({}, { withShifts: true });
  const { shiftedMs } = time;
  if (shiftedMs === undefined || isNear(shiftedMs, checkedAt)) return checkedAt;
  const mark = await root.get(keys.moments);
  if (mark !== null && isNear(shiftedMs, Number(mark.text()))) return Number(mark.text());
  let isLong = false;
  for (const range of queuedRanges(keys, { ...time, cluster: 0 }).delayed) {
    for (let from = range.from ?? "", hasMore = true; hasMore;) {
      const page = await root.list({ ...range, from }, { limit: pageJobsMax });
      // The client batches these concurrent transactions, so they share a commit.
      await Promise.all(page.map((entry) => moveJob(root, keys, entry, time)));
      hasMore = page.hasMore;
      isLong ||= hasMore;
      from = `${page.at(-1)?.key}\0`;
    }
  }
  // If the scan took more than one page, record in the store that this clock shift has been
  // handled. Workers that start later can then skip the scan.
  if (isLong) await unlessFull(root.txn({ do: [{ put: keys.moments, value: `${shiftedMs}` }] }));
  return shiftedMs;
}

/**
 * Reschedules a job whose due time no longer matches its `runAt` after a clock adjustment. The due
 * time is stored in the job's key. The job is skipped if another client changes it concurrently,
 * since that client computes the due time from the adjusted clock.
 */
async function moveJob(
  root: KeyCalls,
  keys: QueueKeys,
  entry: Entry,
  { realTime, unixMs }: TimeReply,
): Promise<void> {
  const record = parseJob(entry);
  const runAt = record?.runAt;
  const stamp = parseWaiting(keys, entry.key)?.stamp;
  if (record === null || typeof runAt !== "number" || stamp === undefined) return;
  if (isNear(timeOfStamp(stamp) - realTime, runAt - unixMs)) return;
  await root.txn({
    if: [{ key: entry.key, revision: entry.revision }],
    do: [{ delete: entry.key }, ...enqueueAgain(keys, record, { runAt })],
  });
}
