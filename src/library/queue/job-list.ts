/**
 * Implements `Queue.list`, which returns the jobs in one state. The jobs in a state can be spread
 * over several key ranges. This module reads one page of keys from each range at a time, and merges
 * the results.
 */
import { parseTimedName, parseWaiting, timedNameKey } from "../../operations/queues/queue-keys.ts";
import { formatRank } from "../../operations/queues/timed-steps.ts";
import { checkCount, checkOptions, checkValue } from "../arguments.ts";
import { type CallOptions, callOptions, type ReadOptions } from "../calls.ts";
import { decodeKey, type Entry, encodeKey, entryOf } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueryReply } from "../queue-requests.ts";
import type { Range } from "../range.ts";
import { atOneRevision } from "../reads.ts";
import { bareCompletedJob, completedJob, failedJob } from "./job-lookup.ts";
import { checkSelectedGroup, encodeGroup } from "./job-selector.ts";
import {
  describeJob,
  type JobInfo,
  type JobState,
  jobStates,
  type StoredJob,
} from "./job-types.ts";
import {
  idsOfNote,
  type JobRecord,
  malformedJob,
  parseJob,
  presentRevision,
  type QueueCalls,
  type QueueKeys,
} from "./jobs.ts";
import { type QueueTime, queuedRanges, readQueueTime } from "./queue-time.ts";

/** Options for `Queue.list`. */
export type JobListOptions = CallOptions & {
  readonly state: JobState;
  /** Lists only the jobs in this group. */
  readonly group?: string;
  /** The maximum number of jobs to return, up to 1,000. Default: no limit. */
  readonly limit?: number;
  /** The cursor to continue from: pass `next` from the previous page. */
  readonly after?: string | undefined;
};

/**
 * The jobs in one state. If `limit` has cut the list off, pass `next` as `after` to get the
 * following page. Otherwise, `next` is absent.
 */
export type JobList<Data = unknown, Result = unknown> = JobInfo<Data, Result>[] & {
  readonly next?: string;
};

/**
 * A key range that contributes jobs to the result of `Queue.list`. The jobs from all such ranges
 * are merged into one sorted list. A job's sort position is `section` followed by the job's key
 * without `prefix`.
 */
type Source = Range & {
  readonly prefix: string;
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
/**
 * The maximum length of the `after` cursor. It is far longer than any queue key that contains a job
 * ID.
 */
const positionLengthMax = 10_000;

/** @internal */
export const failureKey = (keys: QueueKeys, { id, end }: JobRecord): string | null =>
  end === undefined ? null : timedNameKey(keys.failure, end.finishedAt, id);

/** @internal */
export async function listJobs(
  calls: QueueCalls,
  keys: QueueKeys,
  options: JobListOptions,
): Promise<JobList> {
  const call = "list";
  const boat = calls.root;
  checkOptions(options, ["state", "group", "limit", "after", ...callOptions], call);
  const { state, group: _group, limit = Number.POSITIVE_INFINITY, after = "", ...limits } = options;
  const group = checkSelectedGroup(options, call);
  checkValue(
    state,
    jobStates.includes(state),
    `\`state\` must be one of ${jobStates.join(", ")}`,
    call,
  );
  const isPosition = typeof after === "string" && after.length <= positionLengthMax;
  checkValue(after, isPosition, "`after` must be the `next` value from the previous page", call);
  checkCount(options.limit, { call, name: "limit" }, pageJobsMax);
  if (state === "waiting" || (group !== undefined && (state === "delayed" || state === "failed")))
    return await listFromIndex(calls, keys, { state, group, limit, after }, limits);
  return await atOneRevision({}, async () => {
    const revision = await presentRevision(
      boat,
      state === "completed" ? keys.id : keys.failed,
      limits,
    );
    const now = await readQueueTime(calls.root, keys, limits);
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
        return at + 1 < page.length ? withNext(jobs, page[at]!.position) : jobs;
      }
      if (page.length <= wanted) return jobs;
      position = page[wanted - 1]!.position;
    }
  });
}

const withNext = (jobs: JobInfo[], next: string): JobList =>
  Object.defineProperty(jobs, "next", { value: next });

type IndexedPage = {
  readonly state: "waiting" | "delayed" | "failed";
  readonly group: string | undefined;
  readonly limit: number;
  readonly after: string;
};

/**
 * Lists jobs from the node's in-memory index (store/queues/select-jobs.ts). This can take several
 * requests, each of which sees the current revision. A job that is requeued between two of them is
 * listed only once.
 */
async function listFromIndex(
  calls: QueueCalls,
  keys: QueueKeys,
  { state, group, limit, after }: IndexedPage,
  options: CallOptions,
): Promise<JobList> {
  const query = { topic: state, prefix: encodeKey(keys.all), group: encodeGroup(group) };
  const entries: Entry[] = [];
  let next: string | null = encodeKey(after);
  while (next !== null && entries.length < limit) {
    const page: QueryReply<typeof state> = await calls.root.queryQueue(
      { ...query, after: next, limit: Math.min(limit - entries.length, pageJobsMax) },
      options,
    );
    for (const item of page.items) entries.push(entryOf({ ...item, value: item.value! }));
    next = page.continueAfter;
  }
  const now = await readQueueTime(calls.root, keys, options);
  const jobs = entries.map((entry) => {
    if (state === "failed") return describeJob(keys, failedJob(keys, entry), now);
    const record =
      parseJob(entry) ?? malformedJob(parseWaiting(keys, entry.key)?.stamp ?? entry.key, entry);
    // Report the state that the caller asked for, even if a delayed job has become due since the
    // node replied.
    return { ...describeJob(keys, { place: "queued", entry, record }, now), state };
  });
  const distinct = [...new Map(jobs.map((job) => [job.id, job])).values()];
  return next === null ? distinct : withNext(distinct, decodeKey(next));
}

async function sourcesOf(
  reader: Reader,
  { state, now }: { readonly state: Exclude<JobState, "waiting">; readonly now: QueueTime },
): Promise<Source[]> {
  const { boat, keys, at } = reader;
  const jobsIn = (range: Range & { prefix: string }, place: StoredJob["place"]): Source => ({
    ...range,
    section: "",
    read: (entry) => ({
      place,
      entry,
      record: parseJob(entry) ?? malformedJob(entry.key.slice(range.prefix.length), entry),
    }),
  });
  if (state === "running")
    return [keys.running, keys.groupedRunning].map((prefix) => jobsIn({ prefix }, "running"));
  if (state === "delayed")
    return queuedRanges(keys, now).delayed.map((range) => jobsIn(range, "queued"));
  if (state === "failed") return failedSources(reader);
  const read = async (_note: Entry, id: string): Promise<StoredJob | null> => {
    const entry = await boat.get(keys.id + id, at);
    return entry && (completedJob(entry) ?? bareCompletedJob(id, entry));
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
