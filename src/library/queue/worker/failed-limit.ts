/**
 * Discards a queue's oldest failed jobs, for `keepFailedCount`. count-limit.ts decides when.
 */
import { parseTimedName } from "../../../operations/queues/queue-keys.ts";
import { failureTimeOf, resolveFailedJob } from "../failed-jobs.ts";
import { presentRevision } from "../jobs.ts";
import { failedJob, failureKey } from "../stored-jobs.ts";
import type { LimitedQueue, RoundOutcome } from "./count-limit.ts";

/** A larger backlog takes several rounds. */
const roundJobsMax = 100_000;
const concurrentJobsMax = 250;

/** The queue at the revision `at`. */
type Snapshot = LimitedQueue & { readonly at: number };

type Failure = {
  readonly id: string;
  readonly time: number;
  /** The job's key in the time index under `failure/`. Null if the job failed in a full store. */
  readonly indexKey: string | null;
};

/**
 * @internal Counts and chooses the jobs at a single revision. Workers that do this concurrently
 * therefore choose the same jobs, and together never discard too many.
 */
export async function discardFailedExcess(queue: LimitedQueue): Promise<RoundOutcome> {
  const { root, keys, limits, jobsMax } = queue;
  const at = await presentRevision(root, keys.failed, limits);
  const total = await root.count({ prefix: keys.failed }, { ...limits, at });
  const excess = Math.min(total - jobsMax, roundJobsMax);
  if (excess <= 0) return "done";
  const snapshot = { ...queue, at };
  const areAllIndexed = total === (await root.count({ prefix: keys.failure }, { ...limits, at }));
  const oldest = areAllIndexed
    ? await readIndex(snapshot, excess)
    : (await readAllFailures(snapshot)).slice(0, excess);
  await mapInParts(oldest, (failure) => discard(snapshot, failure));
  return "done";
}

/** Returns the failures in the time index, oldest first. */
async function readIndex({ root, keys, limits, at }: Snapshot, limit: number): Promise<Failure[]> {
  const index = await root.list({ prefix: keys.failure }, { ...limits, at, limit, keysOnly: true });
  return index.map(({ key }) => {
    const { name: id, at: time } = parseTimedName(keys.failure, key);
    return { id, time, indexKey: key };
  });
}

/** Returns all failures, oldest first. Reads a job's record only if the index lacks the job. */
async function readAllFailures(snapshot: Snapshot): Promise<Failure[]> {
  const { root, keys, limits, at } = snapshot;
  const indexed = await readIndex(snapshot, Number.POSITIVE_INFINITY);
  const indexedIds = new Set(indexed.map(({ id }) => id));
  const all = await root.list({ prefix: keys.failed }, { ...limits, at, keysOnly: true });
  const otherIds = all
    .map(({ key }) => key.slice(keys.failed.length))
    .filter((id) => !indexedIds.has(id));
  const others = await mapInParts(otherIds, async (id): Promise<Failure> => {
    const entry = await root.get(keys.failed + id, limits);
    // A job that is already gone sorts first, so that no other job is discarded in its place.
    const time = entry === null ? 0 : failureTimeOf(failedJob(keys, entry).record);
    return { id, time, indexKey: null };
  });
  return [...indexed, ...others].sort((a, b) => a.time - b.time);
}

/** Discards a job, unless it has been retried since the snapshot. */
async function discard(
  { root, keys, limits, at }: Snapshot,
  { id, indexKey }: Failure,
): Promise<void> {
  const entry = await root.get(keys.failed + id, limits);
  const currentKey = entry && failureKey(keys, failedJob(keys, entry).record);
  // A client at feature level 2 left the index key behind when it retried or discarded a job.
  // Unless we delete that key, it is chosen again every time.
  if (indexKey !== null && indexKey !== currentKey)
    await root.txn({ do: [{ delete: indexKey }] }, limits);
  else if (entry !== null && entry.revision <= at)
    await resolveFailedJob(root, keys, { action: "delete", entry }, limits);
}

async function mapInParts<Item, Result>(
  items: readonly Item[],
  call: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let from = 0; from < items.length; from += concurrentJobsMax)
    results.push(...(await Promise.all(items.slice(from, from + concurrentJobsMax).map(call))));
  return results;
}
