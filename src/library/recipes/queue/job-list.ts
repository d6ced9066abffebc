/** `list`: a page of the jobs in one state. Merges the key ranges of that state, and reads at most a page of each. */
import { ifSupported } from "../../../connection/features.ts";
import {
  parseTimedName,
  parseWaiting,
  timedNameKey,
} from "../../../store/operations/queue-keys.ts";
import { formatRank, plainRank } from "../../../store/operations/timed-command.ts";
import { checkArgument, checkCount, checkOptions } from "../../arguments.ts";
import { type CallOptions, callOptions, type ReadOptions } from "../../calls.ts";
import { decodeKey, type Entry, encodeKey, entryOf } from "../../entry.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { QueryReply } from "../../queue-requests.ts";
import type { Range } from "../../range.ts";
import { atOneRevision } from "../../reads.ts";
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
import { readQueueTime } from "./older-levels.ts";
import { type QueueTime, queuedRanges } from "./queue-time.ts";

/** Options of `list` of a queue. */
export type JobListOptions = CallOptions & {
  readonly state: JobState;
  /** Only the jobs of this group. */
  readonly group?: string;
  /** At most this many jobs, up to 1,000. Default: 100. */
  readonly limit?: number;
  /** `next` of the previous page. */
  readonly after?: string | undefined;
};

/** A page of jobs. `next` is missing on the last one. */
export type JobList<Data = unknown, Result = unknown> = JobInfo<Data, Result>[] & {
  readonly next?: string;
};

/** Keys in the order of the list. The position of a key is `section` and its rest after the prefix; positions order all sources. */
type Source = Range & {
  readonly prefix: string;
  readonly section: string;
  /** For a key that stands for several jobs. `read` is called with each id. */
  readonly idsOf?: (entry: Entry) => string[];
  /** Returns null if the key stands for no job of the list. */
  readonly read: (entry: Entry, id: string) => StoredJob | null | Promise<StoredJob | null>;
};

type Reader = { readonly boat: KeyCalls; readonly keys: QueueKeys; readonly at: ReadOptions };

const limitMax = 1000;
/** Running and completed jobs have no index by group, so a list of one group searches them. */
const searchedPageJobs = 500;
/** Far above the length of a key of a queue with an id. */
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
  const { state, group: _group, limit = 100, after = "", ...limits } = options;
  const group = checkSelectedGroup(options, call);
  checkArgument(
    jobStates.includes(state),
    `\`state\` must be one of: ${jobStates.join(", ")}`,
    call,
  );
  const isPosition = typeof after === "string" && after.length <= positionLengthMax;
  checkArgument(isPosition, "`after` must be `next` of the previous page", call);
  checkCount(limit, { call, name: "limit" }, limitMax);
  if (state === "waiting" || (group !== undefined && (state === "delayed" || state === "failed"))) {
    const listing = listFromIndex(calls, keys, { state, group, limit, after }, limits);
    // The keys have the waiting jobs too, but in an order that ignores the priorities of groups.
    const jobs = await (group === undefined ? ifSupported(listing) : listing);
    if (jobs !== null) return jobs;
  }
  return await atOneRevision({}, async () => {
    const revision = await presentRevision(boat, keys, limits);
    const now = await readQueueTime(calls, keys, limits);
    const reader = { boat, keys, at: { ...limits, at: revision } };
    const sources = await sourcesOf(reader, { state, now });
    const isReversed = state === "failed" || state === "completed";
    const jobs: JobInfo[] = [];
    for (let position = after; ; ) {
      const wanted = group === undefined ? limit - jobs.length : searchedPageJobs;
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

/** The node finds these jobs in its index (store/queues/select-jobs.ts). A reply can end early, at a limit of the node. */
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
      { ...query, after: next, limit: limit - entries.length },
      options,
    );
    for (const item of page.items) entries.push(entryOf({ ...item, value: item.value! }));
    next = page.continueAfter;
  }
  const now = await readQueueTime(calls, keys, options);
  const jobs = entries.map((entry) => {
    if (state === "failed") return describeJob(keys, failedJob(keys, entry), now);
    const record =
      parseJob(entry) ?? malformedJob(parseWaiting(keys, entry.key)?.stamp ?? entry.key, entry);
    // The job may have become due since the node has answered.
    return { ...describeJob(keys, { place: "queued", entry, record }, now), state };
  });
  return next === null ? jobs : withNext(jobs, decodeKey(next));
}

async function sourcesOf(
  reader: Reader,
  { state, now }: { readonly state: JobState; readonly now: QueueTime },
): Promise<Source[]> {
  const { boat, keys, at } = reader;
  const jobsIn = (
    range: Range & { prefix: string },
    place: StoredJob["place"],
    section = "",
  ): Source => ({
    ...range,
    section,
    read: (entry) => ({
      place,
      entry,
      record: parseJob(entry) ?? malformedJob(entry.key.slice(range.prefix.length), entry),
    }),
  });
  const { plain, ready, unsorted, groupedReady, groupedUnsorted, delayed } = queuedRanges(
    keys,
    now,
  );
  if (state === "running")
    return [keys.running, keys.groupedRunning].map((prefix) => jobsIn({ prefix }, "running"));
  if (state === "delayed") return delayed.map((range) => jobsIn(range, "queued"));
  // The next request of a worker sorts the ranked jobs that have become due. Until then they come last.
  if (state === "waiting")
    return [
      ...plain.map((range) => jobsIn(range, "queued", `${formatRank(plainRank)}-`)),
      jobsIn(ready, "queued"),
      // The start order of groups depends on which jobs end first, so list the groups by name.
      jobsIn(groupedReady, "queued", "y"),
      jobsIn(unsorted, "queued", "z"),
      jobsIn(groupedUnsorted, "queued", "z"),
    ];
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

/** Programs of feature level 2 do not keep the keys below `failure/`. The jobs that they have failed come last. */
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
    // The key of the last page can have no further id.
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
