/**
 * Finds a job by its ID in a few reads.
 *
 * The key `id/ID` holds the job's "stamp", which consists of the job's due time and arrival number.
 * The key of a waiting job can be derived from the stamp. The key of a running job still contains
 * the arrival number. A scan is only needed if a client at feature level 2 added or moved the job.
 */

import { realTimeMin } from "../../operations/clock-operations.ts";
import { finishedAtOf, parseEndNote, randomIdPattern } from "../../operations/queues/job-record.ts";
import {
  arrivalOfStamp,
  type JobPosition,
  parsePointer,
  parseRunning,
  type RunningKey,
  runOfKey,
  timeOfStamp,
  waitingKey,
  withTime,
} from "../../operations/queues/queue-keys.ts";
import { formatDue } from "../../operations/queues/timed-steps.ts";
import { checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions, type ReadOptions } from "../calls.ts";
import { decodeKey, type Entry, type ListedKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import { atOneRevision } from "../reads.ts";
import { describeJob, type JobInfo, type StoredJob } from "./job-types.ts";
import { checkJobId, malformedJob, parseJob, type QueueCalls, type QueueKeys } from "./jobs.ts";
import { readQueueTime } from "./queue-time.ts";

const searchedPageKeys = 1000;

/** @internal */
export async function getJob(
  calls: QueueCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<JobInfo | null> {
  const job = await getStoredJob(calls.root, keys, id, options);
  return job && (await readJobInfo(calls, keys, job, options));
}

/** @internal */
export async function getStoredJob(
  root: KeyCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<StoredJob | null> {
  checkJobId(keys, id, "get");
  checkOptions(options, callOptions, "get");
  return (await findJob(root, keys, id, options)).job;
}

/** @internal Describes a job. The state of a queued job depends on the cluster's time. */
export async function readJobInfo(
  calls: QueueCalls,
  keys: QueueKeys,
  job: StoredJob,
  options: CallOptions,
): Promise<JobInfo> {
  return describeJob(
    keys,
    job,
    job.place === "queued" ? await readQueueTime(calls.root, keys, options) : null,
  );
}

/**
 * @internal Looks up a job, and returns it (or null) together with the revision at which it was
 * read.
 */
export function findJob(
  boat: KeyCalls,
  keys: QueueKeys,
  id: string,
  options: ReadOptions,
): Promise<{ readonly job: StoredJob | null; readonly revision: number }> {
  const idKey = keys.id + id;
  return atOneRevision(options, async () => {
    const listed = await boat.list({ from: idKey, to: `${idKey}\0` }, options);
    const { revision } = listed;
    const job = await new Search(boat, keys, id, { ...options, at: revision }).find(listed[0]);
    // Before serving a read, the store deletes expired keys, but only in the range being read. Our
    // first read covered just `id/ID`. If the job has no such key, that read did not trigger the
    // job's deletion, so the search may have found a job whose TTL has already expired. Read the
    // job's own key to check that the job still exists.
    const mayBeExpired = listed.length === 0 && job?.entry.expiresAt !== undefined;
    if (mayBeExpired && (await boat.get(job.entry.key, { ...options, at: 0 })) === null)
      return { job: null, revision };
    return { job, revision };
  });
}

/**
 * @internal Finds a running job's current key after its lease was renewed. A renewal changes only
 * the time in the key, so one read is enough. Returns null if the attempt identified by
 * `runningKey` has ended.
 */
export async function findRenewed(
  boat: KeyCalls,
  keys: QueueKeys,
  runningKey: string,
  options: CallOptions,
): Promise<ListedKey | null> {
  const run = runOfKey(keys, runningKey);
  const listed = await boat.list({ prefix: keys.anyRunning }, { ...options, keysOnly: true });
  return listed.find(({ key }) => key.endsWith(run)) ?? null;
}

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

class Search {
  readonly #boat: KeyCalls;
  readonly #keys: QueueKeys;
  readonly #id: string;
  readonly #options: ReadOptions;

  constructor(boat: KeyCalls, keys: QueueKeys, id: string, options: ReadOptions) {
    this.#boat = boat;
    this.#keys = keys;
    this.#id = id;
    this.#options = options;
  }

  async find(idEntry: Entry | undefined): Promise<StoredJob | null> {
    const completed = idEntry === undefined ? null : completedJob(idEntry);
    if (completed !== null) return completed;
    const position = parsePointer(idEntry?.text() ?? "");
    const arrival = position === null ? undefined : arrivalOfStamp(position.stamp);
    const places = position === null ? [] : this.#queuedKeys(position);
    const [failed, ...queued] = await Promise.all(
      [this.#keys.failed + this.#id, ...places].map((key) => this.#boat.get(key, this.#options)),
    );
    if (failed) return failedJob(this.#keys, failed);
    const found = this.#among(queued, "queued");
    // A missing `id/ID` key normally means that the job does not exist. However, producers at
    // feature level 2 omitted that key for generated IDs, so keep searching if the ID looks generated.
    if (found !== null || (idEntry === undefined && !randomIdPattern.test(this.#id))) return found;
    const other = (await this.#running(arrival)) ?? (await this.#searchEarlierScale());
    return other ?? (idEntry === undefined ? null : bareCompletedJob(this.#id, idEntry));
  }

  /**
   * Returns the keys under which the job could be waiting, including a variant with a due time
   * of 0.
   *
   * That variant is needed for jobs that were claimed without a label, because they are requeued
   * with a due time of 0. The label is the part of a running job's key that normally holds the
   * start time and the worker's name.
   */
  #queuedKeys(position: JobPosition): string[] {
    const atFront = { ...position, stamp: withTime(position.stamp, 0) };
    const ready = [position, atFront].map((one) => waitingKey(this.#keys, one, "ready"));
    if (position.rank === undefined) return ready;
    return [waitingKey(this.#keys, position, "later"), ...ready];
  }

  #among(entries: readonly (Entry | null)[], place: StoredJob["place"]): StoredJob | null {
    for (const entry of entries) {
      const record = entry === null ? null : parseJob(entry);
      if (record?.id === this.#id) return { place, entry: entry!, record };
    }
    return null;
  }

  /**
   * Searches for the job among the running jobs. The search is cheap, because workers can only hold
   * a limited number of jobs.
   *
   * The method first checks the jobs whose keys contain the arrival number `arrival`. If that finds
   * nothing, it checks the jobs that were scheduled using the queue's clock key instead of the
   * store's real-time clock. The keys of those jobs may lack the arrival number.
   */
  async #running(arrival: string | undefined): Promise<StoredJob | null> {
    const listed = await this.#boat.list(
      { prefix: this.#keys.anyRunning },
      { ...this.#options, keysOnly: true },
    );
    const among = async (isCandidate: (parts: RunningKey) => boolean) => {
      const matches = listed.filter(({ key }) => isCandidate(parseRunning(this.#keys, key)));
      return this.#among(
        await Promise.all(matches.map(({ key }) => this.#boat.get(key, this.#options))),
        "running",
      );
    };
    return (
      (await among((parts) => parts.arrival === arrival)) ??
      (await among(({ due = "" }) => timeOfStamp(due) < realTimeMin))
    );
  }

  /**
   * Scans the waiting jobs that were added by clients at feature level 2. The due times of these
   * jobs are based on the queue's clock key instead of the store's real-time clock.
   */
  async #searchEarlierScale(): Promise<StoredJob | null> {
    const { waiting: prefix } = this.#keys;
    const to = prefix + formatDue(realTimeMin);
    for (let from = ""; ;) {
      const page = await this.#boat.list(
        { prefix, from, to },
        { ...this.#options, limit: searchedPageKeys },
      );
      const found = this.#among(page, "queued");
      if (found !== null || !page.hasMore) return found;
      from = page.at(-1)!.key;
    }
  }
}
