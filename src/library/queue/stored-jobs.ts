/** Converts the entries that hold jobs to `StoredJob`s. */
import { finishedAtOf, parseEndNote } from "../../operations/queues/job-record.ts";
import { parseWaiting, timedNameKey } from "../../operations/queues/queue-keys.ts";
import { decodeKey, type Entry, type ListedKey } from "../entry.ts";
import type { JobInfo, JobState, StoredJob } from "./job-types.ts";
import { type JobRecord, malformedJob, parseJob, type QueueKeys } from "./jobs.ts";

/** @internal The result of a lookup, with the revision at which it was read. */
export type FoundJob = { readonly job: StoredJob | null; readonly revision: number };

/** @internal A stored job whose `entry` is reduced to its key and revision. */
export type LocatedJob = Omit<StoredJob, "entry"> & {
  readonly entry: Pick<ListedKey, "key" | "revision">;
};

/** @internal Selects jobs for `Queue.list`. `limit` can be infinite, and `after` is "" at the start. */
export type JobSelection = {
  readonly state: JobState;
  readonly group: string | undefined;
  readonly limit: number;
  readonly after: string;
};

/** @internal `next` is the `after` of the following page, or null if there is none. */
export type SelectedJobs = { readonly jobs: JobInfo[]; readonly next: string | null };

/**
 * @internal Parses the value of an `id/ID` key as a completed job. Returns null if the value is not
 * a job record. For example, the value is only a pointer to the job while the job is waiting or
 * running.
 */
export function completedJob(entry: Entry): StoredJob | null {
  const record = entry.text().startsWith("{") ? parseJob(entry) : null;
  return record === null ? null : { place: "completed", entry, record };
}

/**
 * @internal Returns a placeholder for a completed job whose record was not kept. Workers at feature
 * level 2 kept only the ID of a completed job, and a full store only its group and finish time.
 */
export function bareCompletedJob(id: string, entry: Entry): StoredJob {
  const note = parseEndNote(entry.bytes);
  const finishedAt = note === null ? undefined : finishedAtOf(note);
  const end = finishedAt === undefined ? undefined : { finishedAt };
  const name = note?.text("group");
  const group = name === undefined ? undefined : decodeKey(name);
  const lostResult = "its worker has an earlier release, or the store was full";
  const record = { id, failures: 0, expiries: 0, group, end, data: undefined, lostResult };
  return { place: "completed", entry, record };
}

/** @internal */
export const failedJob = (keys: QueueKeys, entry: Entry): StoredJob => ({
  place: "failed",
  entry,
  record: parseJob(entry) ?? malformedJob(entry.key.slice(keys.failed.length), entry),
});

/** @internal Returns the job in an entry. Returns null for an unfinished job that is malformed. */
export function storedJobOf(keys: QueueKeys, entry: Entry): StoredJob | null {
  const { key } = entry;
  if (key.startsWith(keys.id))
    return completedJob(entry) ?? bareCompletedJob(key.slice(keys.id.length), entry);
  if (key.startsWith(keys.failed)) return failedJob(keys, entry);
  const record = parseJob(entry);
  return record && { place: placeOfUnfinished(keys, key), entry, record };
}

/** @internal Like `storedJobOf`, but a malformed job gets a placeholder that is named after its key. */
export function listedJobOf(keys: QueueKeys, entry: Entry): StoredJob {
  const job = storedJobOf(keys, entry);
  if (job !== null) return job;
  const { key } = entry;
  const id = parseWaiting(keys, key)?.stamp ?? key.slice(key.indexOf("/", keys.all.length) + 1);
  return { place: placeOfUnfinished(keys, key), entry, record: malformedJob(id, entry) };
}

/** @internal */
export const failureKey = (keys: QueueKeys, { id, end }: JobRecord): string | null =>
  end === undefined ? null : timedNameKey(keys.failure, end.finishedAt, id);

const placeOfUnfinished = (keys: QueueKeys, key: string): StoredJob["place"] =>
  key.startsWith(keys.anyRunning) ? "running" : "queued";
