/**
 * Finds a job by its ID in a few reads.
 *
 * The key `id/ID` holds the job's "stamp", which consists of the job's due time and arrival number.
 * The key of a waiting job can be derived from the stamp. The key of a running job still contains
 * the arrival number. A scan is only needed if a client at feature level 2 added or moved the job.
 */

import { realTimeMin } from "../../../operations/clock-operations.ts";
import { randomIdPattern } from "../../../operations/queues/job-record.ts";
import {
  arrivalOfStamp,
  keysOfPointer,
  parsePointer,
  parseRunning,
  type RunningKey,
  runOfKey,
  timeOfStamp,
} from "../../../operations/queues/queue-keys.ts";
import { level2Range, type QueueTime } from "../../../operations/queues/queue-ranges.ts";
import type { CallOptions, ReadOptions } from "../../calls.ts";
import type { Entry } from "../../entry.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { atOneRevision } from "../../reads.ts";
import type { StoredJob } from "../job-types.ts";
import { parseJob, type QueueKeys } from "../jobs.ts";
import { readQueueTime } from "../queue-time.ts";
import {
  bareCompletedJob,
  completedJob,
  type FoundJob,
  failedJob,
  type LocatedJob,
} from "../stored-jobs.ts";

const searchedPageKeys = 1000;

/** @internal Like `findJob`. Only a queued job's state depends on the time, so only then is it read. */
export async function findJobWithTime(
  boat: KeyCalls,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<FoundJob & { readonly now: QueueTime | null }> {
  const found = await findJob(boat, keys, id, options);
  const isQueued = found.job?.place === "queued";
  return { ...found, now: isQueued ? await readQueueTime(boat, keys, options) : null };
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
): Promise<FoundJob> {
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
 * @internal Finds a job again after its key has changed. A lease renewal changes only the time in
 * the key, so one read is enough. A full search would take several round trips, and another renewal
 * of a short lease could move the job again in the meantime.
 */
export async function findMovedJob(
  boat: KeyCalls,
  keys: QueueKeys,
  job: LocatedJob,
  options: CallOptions,
): Promise<LocatedJob | null> {
  if (job.place === "running") {
    const run = runOfKey(keys, job.entry.key);
    const listed = await boat.list({ prefix: keys.anyRunning }, { ...options, keysOnly: true });
    const entry = listed.find(({ key }) => key.endsWith(run));
    if (entry !== undefined) return { ...job, entry };
  }
  return (await findJob(boat, keys, job.record.id, options)).job;
}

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
    const places = position === null ? [] : keysOfPointer(this.#keys, position);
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
    for (let from = ""; ;) {
      const page = await this.#boat.list(
        { ...level2Range(this.#keys), from },
        { ...this.#options, limit: searchedPageKeys },
      );
      const found = this.#among(page, "queued");
      if (found !== null || !page.hasMore) return found;
      from = page.at(-1)!.key;
    }
  }
}
