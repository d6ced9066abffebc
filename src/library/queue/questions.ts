/**
 * Asks a node about one job or one queue. The node answers in one read, at one revision and one time
 * (store/queues/queries.ts). Further reads are only needed if an answer has several pages.
 */
import { noRevision } from "../../base/ids.ts";
import type { KeyVersion } from "../../operations/command.ts";
import { storeLimits } from "../../operations/limits.ts";
import {
  isListedFromIndex,
  type JobCounts,
  type QueueOverview,
} from "../../operations/queues/queue-operations.ts";
import type { QueueTime } from "../../operations/queues/queue-ranges.ts";
import type { CallOptions, ReadOptions } from "../calls.ts";
import {
  decodeKey,
  type Entry,
  encodeKey,
  entryOf,
  type Listed,
  type ListedKey,
  toListed,
} from "../entry.ts";
import { toRevision } from "../errors.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueryReply } from "../queue-requests.ts";
import { atOneRevision } from "../reads.ts";
import { encodeGroup } from "./job-selector.ts";
import { describeJob, type JobInfo } from "./job-types.ts";
import type { QueueKeys } from "./jobs.ts";
import * as level11 from "./level-11/answers.ts";
import {
  type FoundJob,
  type JobSelection,
  type LocatedJob,
  listedJobOf,
  type SelectedJobs,
  storedJobOf,
} from "./stored-jobs.ts";

const entryOfItem = (item: KeyVersion): Entry =>
  entryOf(item as KeyVersion & { value: Uint8Array });

function askForJob(
  root: KeyCalls,
  keys: QueueKeys,
  id: string,
  options: ReadOptions,
): Promise<FoundJob & { readonly now: QueueTime }> {
  const query = { topic: "job", prefix: encodeKey(keys.all), id: encodeKey(id), limit: 1 } as const;
  return atOneRevision(options, async () => {
    let page = await root.queryQueue({ ...query, revision: toRevision(options.at ?? 0) }, options);
    while (page.continueAfter !== null) {
      const { revision, continueAfter: after } = page;
      page = await root.queryQueue({ ...query, revision, after }, options);
    }
    const {
      items: [item],
      revision,
      now,
    } = page;
    return { job: item === undefined ? null : storedJobOf(keys, entryOfItem(item)), revision, now };
  });
}

async function askForMovedJob(
  root: KeyCalls,
  keys: QueueKeys,
  { record }: LocatedJob,
  options: CallOptions,
): Promise<LocatedJob | null> {
  return (await askForJob(root, keys, record.id, options)).job;
}

/** All pages show the revision of the first one, unless they come from the node's index. */
function askForJobs(
  root: KeyCalls,
  keys: QueueKeys,
  { state, group, limit, after }: JobSelection,
  options: CallOptions,
): Promise<SelectedJobs> {
  const topic = `${state}-jobs` as const;
  const query = { topic, prefix: encodeKey(keys.all), group: encodeGroup(group) ?? "" };
  return atOneRevision({}, async () => {
    const jobs: JobInfo[] = [];
    let revision = noRevision;
    let next: string | null = encodeKey(after);
    while (next !== null && jobs.length < limit) {
      const wanted = Math.min(limit - jobs.length, storeLimits.listKeysMax);
      const page: QueryReply<typeof topic> = await root.queryQueue(
        { ...query, revision, after: next, limit: wanted },
        options,
      );
      for (const item of page.items)
        jobs.push({ ...describeJob(keys, listedJobOf(keys, entryOfItem(item)), page.now), state });
      next = page.continueAfter;
      if (!isListedFromIndex(state, query.group)) revision = page.revision;
    }
    return { jobs, next: next && decodeKey(next) };
  });
}

async function askForCounts(
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<JobCounts> {
  const query = { prefix: encodeKey(keys.all), revision: noRevision, limit: 1 };
  const { kind: _kind, ...counts } = await root.queryQueue({ ...query, topic: "counts" }, options);
  return counts;
}

async function askForOverview(
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueOverview> {
  const query = { prefix: encodeKey(keys.all), revision: noRevision, limit: 1 };
  const { kind: _kind, ...overview } = await root.queryQueue(
    { ...query, topic: "summary" },
    options,
  );
  return overview;
}

async function askForFirstKeys(
  root: KeyCalls,
  {
    prefix,
    from,
    limit,
  }: { readonly prefix: string; readonly from: string; readonly limit: number },
  options: CallOptions,
): Promise<Listed<ListedKey>> {
  const query = { prefix: encodeKey(prefix), after: encodeKey(from), revision: noRevision, limit };
  const page = await root.queryQueue({ ...query, topic: "first-keys" }, options);
  return toListed({ ...page, hasMore: page.continueAfter !== null });
}

/** @internal Looks up a job by its ID, at the current revision or at `options.at`. */
export const findJob = level11.withFallback(askForJob, level11.findJob);

/** @internal Like `findJob`. For a queued job, also returns the time that determines its state. */
export const findJobWithTime = level11.withFallback(askForJob, level11.findJobWithTime);

/** @internal Finds a job again after its key has changed. */
export const findMovedJob = level11.withFallback(askForMovedJob, level11.findMovedJob);

/** @internal */
export const readJobs = level11.withFallback(askForJobs, level11.readJobs);

/** @internal */
export const readCounts = level11.withFallback(askForCounts, level11.readCounts);

/** @internal */
export const readOverview = level11.withFallback(askForOverview, level11.readOverview);

/** @internal Lists keys without values. After a queue's first key, it may skip the queue's other keys. */
export const listFirstKeys = level11.withFallback(askForFirstKeys, level11.listFirstKeys);
