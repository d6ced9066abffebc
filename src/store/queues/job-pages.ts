/**
 * Reads pages of jobs for queries: the jobs in one state, or the job with one ID. The work for a
 * page is limited, so a page can be short or empty even though more follow.
 */
import { decodeUtf8, encodeUtf8, ownSlice, toBinaryString } from "../../base/bytes.ts";
import type { KeyVersion } from "../../operations/command.ts";
import {
  finishedAtOf,
  idOfRecord,
  isCompletedRecord,
  parseEndNote,
  parseRecentIds,
  RecordFields,
  randomIdPattern,
} from "../../operations/queues/job-record.ts";
import { formatGroup } from "../../operations/queues/names-in-keys.ts";
import {
  keysOfPointer,
  parsePointer,
  parseTimedName,
  pointerBytesMax,
  type QueueKeys,
  timedNameKey,
} from "../../operations/queues/queue-keys.ts";
import type { SweptState } from "../../operations/queues/queue-operations.ts";
import {
  level2Range,
  type QueueRange,
  type QueueTime,
  queuedRanges,
} from "../../operations/queues/queue-ranges.ts";
import { formatRank } from "../../operations/queues/timed-steps.ts";
import { countKeys } from "../keys/count.ts";
import type { Keyspace, KeyView } from "../keys/keyspace.ts";
import type { Selected } from "./select-jobs.ts";

/**
 * Maximum number of entries scanned for one page of jobs, including entries that do not match the
 * query. Scanning this many takes about 10 ms.
 */
const passedMax = 5000;

/** A queue as a query sees it. `view` shows the store's keys at the query's revision. */
export type QueueSnapshot = {
  readonly store: Keyspace;
  readonly view: KeyView;
  readonly keys: QueueKeys;
};

export type JobPage = { readonly items: KeyVersion[]; readonly continueAfter: string | null };

/** A position whose key belongs in the page if it exists, and if `matches` accepts its value. */
type Candidate = Selected & { readonly matches?: (value: Uint8Array) => boolean };

export function fillJobPage(
  { store, view }: QueueSnapshot,
  candidates: Iterable<Candidate>,
  { after, limit }: { readonly after: string; readonly limit: number },
): JobPage {
  const items: KeyVersion[] = [];
  let last = after;
  let bytes = 0;
  let passed = 0;
  for (const { key, position, matches } of candidates) {
    if (++passed > passedMax) return { items, continueAfter: last };
    const stored = key === null ? undefined : view.peek(key);
    if (key !== null && stored !== undefined) {
      const { value } = stored;
      const itemBytes = key.length + value.length;
      const isFull = bytes > 0 && bytes + itemBytes > view.limits.listBytesMax;
      if (items.length === limit || isFull) return { items, continueAfter: last };
      bytes += itemBytes;
      if (matches?.(value) === false) store.queues.skippedBytes += itemBytes;
      else items.push({ ...stored, key, value: ownSlice(value) });
    }
    last = position;
  }
  return { items, continueAfter: null };
}

/** Yields the keys in a range that are greater than `after`. They need not exist in the view. */
export function* keysIn(
  view: KeyView,
  range: QueueRange,
  after = "",
): Generator<string, undefined> {
  const { prefix, from = prefix, to } = range;
  for (const key of view.keysFrom(after >= from ? `${after}\0` : from)) {
    if (!key.startsWith(prefix) || (to !== undefined && key >= to)) return;
    yield key;
  }
}

/**
 * Like `keysIn`, in descending order. Yields the keys that are less than `prefix + before`, or all
 * keys with the prefix if `before` is "".
 */
export function* keysBefore(
  { store, view }: QueueSnapshot,
  prefix: string,
  before = "",
): Generator<string, undefined> {
  for (const key of store.keys.readableKeysBefore(prefix + (before || "\u0100"), view.revision)) {
    if (!key.startsWith(prefix)) return;
    yield key;
  }
}

// The job with one ID

/**
 * Returns a page with the key that holds the job, which is `id/ID` for a completed job. If the page
 * is empty and has no `continueAfter`, there is no such job.
 */
export function findJob(queue: QueueSnapshot, id: string, after: string): JobPage {
  const { store, view, keys } = queue;
  const pageOf = (key: string): JobPage =>
    fillJobPage(queue, [{ key, position: "" }], { after: "", limit: 1 });
  const holdsJob = (key: string): boolean => {
    const stored = view.peek(key);
    return stored !== undefined && idOfRecord(stored.value) === id;
  };

  const idKey = keys.id + id;
  const idValue = view.peek(idKey)?.value;
  if (idValue !== undefined && isCompletedRecord(idValue)) return pageOf(idKey);
  if (view.peek(keys.failed + id) !== undefined) return pageOf(keys.failed + id);
  // A missing `id/ID` key normally means that the job does not exist. However, producers at feature
  // level 2 omitted that key for generated IDs.
  if (idValue === undefined && !randomIdPattern.test(id)) return pageOf(idKey);
  const mayBePointer = idValue !== undefined && idValue.length <= pointerBytesMax;
  const pointer = mayBePointer ? parsePointer(toBinaryString(idValue)) : null;
  const queuedKey = pointer === null ? undefined : keysOfPointer(keys, pointer).find(holdsJob);
  if (queuedKey !== undefined) return pageOf(queuedKey);
  const runningKey = store.queues.running.find(store.keys, keys, id);
  if (typeof runningKey === "string" && holdsJob(runningKey)) return pageOf(runningKey);

  // The index shows the current revision, so it cannot rule out a job at an earlier one.
  const mayRun = runningKey === undefined || view.revision !== store.keys.revision;
  const ranges = [...(mayRun ? [{ prefix: keys.anyRunning }] : []), level2Range(keys)];
  let last = after;
  let passed = 0;
  for (const range of ranges)
    for (const key of keysIn(view, range, keys.all + after)) {
      if (++passed > passedMax) return { items: [], continueAfter: last };
      if (holdsJob(key)) return pageOf(key);
      last = key.slice(keys.all.length);
    }
  // If an `id/ID` key exists, the job has completed without keeping its record.
  return pageOf(idKey);
}

// The jobs in one state

/** A list for which `isListedFromIndex` is false. */
type Listing = {
  readonly state: SweptState;
  readonly group: string;
  readonly after: string;
  readonly now: QueueTime;
};

/**
 * Yields the jobs in one state, in the order of `Queue.list`. A position is a key without its prefix,
 * so that the jobs from several ranges are merged by time.
 */
export function scanJobs(queue: QueueSnapshot, listing: Listing): Iterable<Candidate> {
  const { view, keys } = queue;
  const { state, group, after, now } = listing;
  if (state === "failed") return failedJobs(queue, after);
  const matches = (value: Uint8Array): boolean => group === "" || groupOfValue(value) === group;
  if (state === "completed") {
    const sources = [keys.done, keys.recent].map((prefix) =>
      completedJobs(queue, { prefix, after, matches }),
    );
    return merge(sources, (a, b) => a > b);
  }
  function* jobsIn(range: QueueRange): Generator<Candidate, undefined> {
    for (const key of keysIn(view, range, after && range.prefix + after))
      yield { key, position: key.slice(range.prefix.length), matches };
  }
  const ranges =
    state === "delayed"
      ? queuedRanges(keys, now).delayed
      : [{ prefix: keys.running }, { prefix: keys.groupedRunning }];
  return merge(ranges.map(jobsIn), (a, b) => a < b);
}

const groupOfValue = (value: Uint8Array): string =>
  formatGroup((parseEndNote(value) ?? new RecordFields(value)).text("group") ?? "");

/** Merges sequences that are sorted by position. */
function* merge(
  sources: readonly Iterator<Candidate, undefined>[],
  precedes: (a: string, b: string) => boolean,
): Generator<Candidate, undefined> {
  const heads = sources.map((source) => source.next().value);
  for (;;) {
    let first = -1;
    for (const [at, head] of heads.entries())
      if (head !== undefined && (first < 0 || precedes(head.position, heads[first]!.position)))
        first = at;
    if (first < 0) return;
    yield heads[first]!;
    heads[first] = sources[first]!.next().value;
  }
}

/**
 * Yields the completed jobs that the keys under `done/` or `recent/` name, newest first. A job's
 * position is `STAMP:INDEX`.
 */
function* completedJobs(
  queue: QueueSnapshot,
  {
    prefix,
    after,
    matches,
  }: Pick<Required<Candidate>, "matches"> & Record<"prefix" | "after", string>,
): Generator<Candidate, undefined> {
  const { view, keys } = queue;
  const isNew = (position: string): boolean => after === "" || position < after;
  for (const noteKey of keysBefore(queue, prefix, after)) {
    const stamp = noteKey.slice(prefix.length);
    // The note itself counts toward the work for the page. It precedes its jobs, since ";" > ":".
    if (isNew(`${stamp};`)) yield { key: noteKey, position: `${stamp};`, matches: () => false };
    const note = view.peek(noteKey)?.value;
    if (note === undefined) continue;
    const text = decodeUtf8(note) ?? "";
    const ids = prefix === keys.done ? [text] : parseRecentIds(text);
    for (let at = ids.length - 1; at >= 0; at--) {
      const position = `${stamp}:${formatRank(at)}`;
      if (isNew(position))
        yield { key: keys.id + toBinaryString(encodeUtf8(ids[at]!)), position, matches };
    }
  }
}

/**
 * Yields the failed jobs, newest first. Their positions start with "t". A job has no key under
 * `failure/` if the store was full or its worker was at feature level 2. Such jobs follow in
 * descending order of their IDs, and their positions start with "i".
 */
function* failedJobs(queue: QueueSnapshot, after: string): Generator<Candidate, undefined> {
  const { store, view, keys } = queue;
  if (after === "" || after.startsWith("t"))
    for (const timedKey of keysBefore(queue, keys.failure, after.slice(1))) {
      const id = parseTimedName(keys.failure, timedKey).name;
      yield {
        key: view.peek(timedKey) === undefined ? null : keys.failed + id,
        position: `t${timedKey.slice(keys.failure.length)}`,
        matches(value) {
          const finishedAt = finishedAtOf(new RecordFields(value));
          return (
            finishedAt !== undefined && timedNameKey(keys.failure, finishedAt, id) === timedKey
          );
        },
      };
    }
  const [timedCount, failedCount] = [keys.failure, keys.failed].map((prefix) => {
    const range = { prefix, from: "", to: "", after: "", revision: view.revision };
    const counted = countKeys(store.keys, view, { kind: "count", ...range });
    return counted.continueAfter === null ? counted.keys : null;
  });
  if (timedCount !== null && timedCount === failedCount) return;
  const matches = (value: Uint8Array): boolean => new RecordFields(value).lengthOf("end") === 0;
  for (const key of keysBefore(queue, keys.failed, after.startsWith("i") ? after.slice(1) : ""))
    yield { key, position: `i${key.slice(keys.failed.length)}`, matches };
}
