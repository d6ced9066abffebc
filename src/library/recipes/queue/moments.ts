/**
 * Keeps delayed jobs at their `runAt` when clocks are set back or corrected (feature level 4). The
 * key of a job is due in real time, which such a step shifts against the time of day
 * (store/time/clock.ts). So the record keeps the moment, and a worker schedules the job again.
 */
import { parseWaiting, timeOfStamp } from "../../../store/operations/queue-keys.ts";
import type { TimeReply } from "../../../store/operations/time.ts";
import type { Entry } from "../../entry.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { enqueueAgain, parseJob, type QueueKeys, unlessFull } from "./jobs.ts";
import { readTimeWithShifts } from "./older-levels.ts";
import { queuedRanges } from "./queue-time.ts";

/** A smaller shift is the drift of clocks. */
const shiftMsMax = 1000;
const pageJobsMax = 200;

const isNear = (a: number, b: number): boolean => Math.abs(a - b) <= shiftMsMax;

/**
 * @internal Reads the delayed jobs only if the store's `shiftedMs` has changed since `checkedAt`.
 * Returns the next `checkedAt`.
 */
export async function moveMoments(
  root: KeyCalls,
  keys: QueueKeys,
  checkedAt: number,
): Promise<number> {
  const time = await readTimeWithShifts(root);
  const shiftedMs = time?.shiftedMs;
  if (time === null || shiftedMs === undefined || isNear(shiftedMs, checkedAt)) return checkedAt;
  const mark = await root.get(keys.moments);
  if (mark !== null && isNear(shiftedMs, Number(mark.text()))) return Number(mark.text());
  let isLong = false;
  for (const range of queuedRanges(keys, { ...time, cluster: 0 }).delayed) {
    for (let from = range.from, hasMore = true; hasMore; ) {
      const page = await root.list({ ...range, from }, { limit: pageJobsMax });
      // The client sends these transactions together, so they share a commit.
      await Promise.all(page.map((entry) => moveJob(root, keys, entry, time)));
      hasMore = page.hasMore;
      isLong ||= hasMore;
      from = `${page.at(-1)?.key}\0`;
    }
  }
  // The mark spares the workers that start later a long scan.
  if (isLong) await unlessFull(root.txn({ do: [{ put: keys.moments, value: `${shiftedMs}` }] }));
  return shiftedMs;
}

/** Does nothing if the job has changed meanwhile: that change has used the present clock. */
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
