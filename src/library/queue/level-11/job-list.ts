/**
 * Lists the jobs in one state. They can be spread over several key ranges, so this module reads one
 * page of keys from each range at a time, and merges the results.
 */
import { parseTimedName } from "../../../operations/queues/queue-keys.ts";
import { isListedFromIndex } from "../../../operations/queues/queue-operations.ts";
import {
  type QueueRange,
  type QueueTime,
  queuedRanges,
} from "../../../operations/queues/queue-ranges.ts";
import { formatRank } from "../../../operations/queues/timed-steps.ts";
import type { CallOptions, ReadOptions } from "../../calls.ts";
import { decodeKey, type Entry, encodeKey, entryOf } from "../../entry.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { QueryReply } from "../../queue-requests.ts";
import { atOneRevision } from "../../reads.ts";
import { encodeGroup } from "../job-selector.ts";
import { describeJob, type JobInfo, type JobState, type StoredJob } from "../job-types.ts";
import { idsOfNote, presentRevision, type QueueKeys } from "../jobs.ts";
import { readQueueTime } from "../queue-time.ts";
import {
  failedJob,
  failureKey,
  type JobSelection,
  listedJobOf,
  type SelectedJobs,
} from "../stored-jobs.ts";

/**
 * A key range that contributes jobs to the result of `Queue.list`. The jobs from all such ranges
 * are merged into one sorted list. A job's sort position is `section` followed by the job's key
 * without `prefix`.
 */
type Source = QueueRange & {
  readonly section: string;
  /**
   * Returns the job IDs in an entry that represents several jobs. `read` is then called once per
   * ID.
   */
  readonly idsOf?: (entry: Entry) => string[];
  /**
   * Loads the job for an entry, or returns null if the entry has no job that belongs in the list.
   */
  readonly read: (entry: Entry, id: string) => StoredJob | null | Promise<StoredJob | null>;
};

type Reader = { readonly boat: KeyCalls; readonly keys: QueueKeys; readonly at: ReadOptions };

const pageJobsMax = 1000;
/**
 * The page size when scanning for one group's running or completed jobs, which are not indexed by
 * group.
 */
const searchedPageJobs = 500;
/** @internal */
export async function readJobs(
  boat: KeyCalls,
  keys: QueueKeys,
  selection: JobSelection,
  limits: CallOptions,
): Promise<SelectedJobs> {
  const { state, group, limit, after } = selection;
  if (isListedFromIndex(state, group ?? ""))
    return await listFromIndex(boat, keys, selection as IndexedPage, limits);
  return await atOneRevision({}, async () => {
    const revision = await presentRevision(
      boat,
      state === "completed" ? keys.id : keys.failed,
      limits,
    );
    const now = await readQueueTime(boat, keys, limits);
    const reader = { boat, keys, at: { ...limits, at: revision } };
    const sources = await sourcesOf(reader, { state, now });
    const isReversed = state === "failed" || state === "completed";
    const jobs: JobInfo[] = [];
    for (let position = after; ;) {
      const wanted =
        group === undefined ? Math.min(limit - jobs.length, pageJobsMax) : searchedPageJobs;
      const page = await mergedPage(reader, sources, {
        after: position,
        limit: wanted + 1,
        isReversed,
      });
      const found = await Promise.all(
        page.slice(0, wanted).map(({ source, entry, id }) => source.read(entry, id)),
      );
      for (const [at, job] of found.entries()) {
        if (job === null || (group !== undefined && job.record.group !== group)) continue;
        if (jobs.push(describeJob(keys, job, now)) < limit) continue;
        return { jobs, next: at + 1 < page.length ? page[at]!.position : null };
      }
      if (page.length <= wanted) return { jobs, next: null };
      position = page[wanted - 1]!.position;
    }
  });
}

type IndexedPage = JobSelection & { readonly state: "waiting" | "delayed" | "failed" };

/**
 * Lists jobs from the node's in-memory index (store/queues/select-jobs.ts). This can take several
 * requests, each of which sees the current revision.
 */
async function listFromIndex(
  boat: KeyCalls,
  keys: QueueKeys,
  { state, group, limit, after }: IndexedPage,
  options: CallOptions,
): Promise<SelectedJobs> {
  const query = { topic: state, prefix: encodeKey(keys.all), group: encodeGroup(group) };
  const entries: Entry[] = [];
  let next: string | null = encodeKey(after);
  while (next !== null && entries.length < limit) {
    const page: QueryReply<typeof state> = await boat.queryQueue(
      { ...query, after: next, limit: Math.min(limit - entries.length, pageJobsMax) },
      options,
    );
    for (const item of page.items) entries.push(entryOf({ ...item, value: item.value! }));
    next = page.continueAfter;
  }
  const now = await readQueueTime(boat, keys, options);
  // Report the state that the caller asked for, even if a delayed job has become due since the node
  // replied.
  const jobs = entries.map((entry) => ({
    ...describeJob(keys, listedJobOf(keys, entry), now),
    state,
  }));
  return { jobs, next: next && decodeKey(next) };
}

async function sourcesOf(
  reader: Reader,
  { state, now }: { readonly state: JobState; readonly now: QueueTime },
): Promise<Source[]> {
  const { boat, keys, at } = reader;
  const jobsIn = (range: QueueRange): Source => ({
    ...range,
    section: "",
    read: (entry) => listedJobOf(keys, entry),
  });
  if (state === "running")
    return [keys.running, keys.groupedRunning].map((prefix) => jobsIn({ prefix }));
  if (state === "delayed") return queuedRanges(keys, now).delayed.map(jobsIn);
  if (state === "failed") return failedSources(reader);
  const read = async (_note: Entry, id: string): Promise<StoredJob | null> => {
    const entry = await boat.get(keys.id + id, at);
    return entry && listedJobOf(keys, entry);
  };
  return [keys.done, keys.recent].map((prefix) => ({
    prefix,
    section: "",
    idsOf: (note) => idsOfNote(keys, note),
    read,
  }));
}

/**
 * Returns the key ranges to read when listing failed jobs. Workers at feature level 2 did not
 * maintain the time index under `failure/`, so jobs that failed on such a worker are listed last.
 */
async function failedSources({ boat, keys, at }: Reader): Promise<Source[]> {
  const byTime: Source = {
    prefix: keys.failure,
    section: "t",
    read: async ({ key }) => {
      const entry = await boat.get(keys.failed + parseTimedName(keys.failure, key).name, at);
      const job = entry && failedJob(keys, entry);
      return job !== null && failureKey(keys, job.record) === key ? job : null;
    },
  };
  const others: Source = {
    prefix: keys.failed,
    section: "i",
    read: (entry) => {
      const job = failedJob(keys, entry);
      return job.record.end === undefined ? job : null;
    },
  };
  const counts = await Promise.all(
    [byTime, others].map(({ prefix }) => boat.count({ prefix }, at)),
  );
  return counts[0] === counts[1] ? [byTime] : [byTime, others];
}

async function mergedPage(
  { boat, at }: Reader,
  sources: readonly Source[],
  {
    after,
    limit,
    isReversed,
  }: { readonly after: string; readonly limit: number; readonly isReversed: boolean },
) {
  const precedes = (a: string, b: string): boolean => (isReversed ? a > b : a < b);
  const pages = sources.map(async (source) => {
    const { prefix, section, from = prefix, to } = source;
    const range = { prefix, from, ...(to === undefined ? {} : { to }) };
    if (after !== "" && after.startsWith(section)) {
      const last = prefix + after.slice(section.length);
      if (isReversed) range.to = last;
      else if (last >= from) range.from = `${last}\0`;
    } else if (after !== "" && precedes(section, after)) return [];
    // If a key can hold several job IDs, read one extra key. The read starts at the key where the
    // previous page ended, and all of that key's IDs may already have been listed.
    const entries = await boat.list(range, {
      ...at,
      limit: limit + (source.idsOf ? 1 : 0),
      reverse: isReversed,
    });
    return entries.flatMap((entry) => {
      const position = section + entry.key.slice(prefix.length);
      if (source.idsOf === undefined) return { source, entry, id: "", position };
      const jobs = source
        .idsOf(entry)
        .map((id, index) => ({ source, entry, id, position: `${position}:${formatRank(index)}` }));
      return jobs.filter((job) => after === "" || precedes(after, job.position));
    });
  });
  const all = (await Promise.all(pages)).flat();
  all.sort((a, b) => (precedes(encodeKey(a.position), encodeKey(b.position)) ? -1 : 1));
  return all.slice(0, limit);
}
