/** Reports a queue's groups and its space usage, using the index that nodes keep in memory. */

import { formatBytes } from "../../base/byte-size.ts";
import { rangeOf } from "../../base/bytes.ts";
import { type Advice, formatAdvice } from "../../base/command-line.ts";
import { withFlags } from "../../base/data-flag.ts";
import { formatJson, toSafeMessage } from "../../base/safe-message.ts";
import { storeLimits } from "../../operations/limits.ts";
import { jobBytes, noGroup, parseIndexedKey } from "../../operations/queues/indexed-keys.ts";
import { parseGroup, queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import {
  isGroupOfSchedule,
  type QueueKeyKind,
  timeOfStamp,
} from "../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../operations/queues/queue-limits.ts";
import { totalBytes } from "../../operations/queues/queue-operations.ts";
import { explainUsage } from "../../operations/queues/queue-usage.ts";
import { checkCount, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn } from "../calls.ts";
import { decodeKey, type Entry, encodeKey } from "../entry.ts";
import { hasCode } from "../errors.ts";
import type { Host } from "../host/host.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Query } from "../queue-requests.ts";
import type { PagesOptions } from "../reads.ts";
import { encodeGroup } from "./job-selector.ts";
import {
  isFullError,
  keysOfQueue,
  presentRevision,
  type QueueCalls,
  type QueueKeys,
} from "./jobs.ts";
import { pauseStateOf, readPause } from "./pauses.ts";

/** The job counts and pause state of one group. */
export type GroupInfo = {
  readonly group: string;
  readonly waiting: number;
  readonly delayed: number;
  readonly running: number;
  readonly failed: number;
  /** True if this group is paused. This is independent of whether the whole queue is paused. */
  readonly isPaused: boolean;
  /** When the group's pause ends, in Unix milliseconds. Present only for a pause with `forMs`. */
  readonly pausedUntil?: number;
  /** The size of the group's jobs in all states, as the `bytesPerGroup` limit counts it. */
  readonly bytes: number;
};

/** Options for `groups`. */
export type GroupListOptions = CallOptions & {
  /** The maximum number of groups to return, up to 1,000. Default: no limit. */
  readonly limit?: number;
};

/** @internal Lists a queue's groups, starting with the largest backlog. */
export async function listGroups(
  root: KeyCalls,
  keys: QueueKeys,
  options: GroupListOptions,
): Promise<GroupInfo[]> {
  const call = "groups";
  checkOptions(options, ["limit", ...callOptions], call);
  const { limit: wanted, ...limits } = options;
  const limit = checkCount(wanted, { call, name: "limit" }, storeLimits.listKeysMax);
  const groups = await queryGroups(root, { prefix: encodeKey(keys.all), limit }, limits);
  if (wanted === undefined && groups.length === limit)
    return await listAllGroups(root, keys, limits);
  return await Promise.all(groups.map((info) => withEndOfPause(root, keys, info, limits)));
}

/**
 * Reads all groups at one revision. A busy store can compact that revision during a long scan, and
 * would do so in each retry. The second scan therefore reads each page at the current revision.
 */
async function listAllGroups(
  root: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<GroupInfo[]> {
  const at = await presentRevision(root, keys.all, options);
  try {
    return await scanGroups(root, keys, { ...options, at });
  } catch (error) {
    if (!hasCode(error, "revision-unavailable")) throw error;
    return await scanGroups(root, keys, { ...options, live: true });
  }
}

type GroupTally = { -readonly [Field in keyof GroupInfo]: GroupInfo[Field] };

const emptyGroup = (group: string): GroupTally => ({
  group,
  waiting: 0,
  delayed: 0,
  running: 0,
  failed: 0,
  isPaused: false,
  bytes: 0,
});

/**
 * The kinds of key that can belong to a group. The completed jobs under `id/` come last, because
 * they count only for a group that is listed.
 */
const groupKeyKinds = ["grouped", "groupedRunning", "failed", "pausedGroup", "id"] as const;

/**
 * Computes all groups from the queue's keys, as the index does (store/queues/queries.ts). A query of
 * the index has no cursor, so it cannot return more than one page of groups.
 */
async function scanGroups(
  root: KeyCalls,
  keys: QueueKeys,
  read: PagesOptions,
): Promise<GroupInfo[]> {
  const now = await root.readTime(limitsIn(read));
  const limits = decodeLimits((await root.get(keys.limits, limitsIn(read)))?.bytes);
  const groups = new Map<string, GroupTally>();
  const count = (kind: QueueKeyKind, entry: Entry): void => {
    const key = encodeKey(entry.key);
    const indexed = parseIndexedKey(encodeKey(keys.name), kind, key, rangeOf(entry.bytes));
    if (indexed === null || indexed.group === noGroup || isGroupOfSchedule(indexed.group)) return;
    const isListed = indexed.kind !== "completed" || limits.bytesPerGroup !== undefined;
    if (isListed && !groups.has(indexed.group))
      groups.set(indexed.group, emptyGroup(parseGroup(decodeKey(indexed.group))));
    const group = groups.get(indexed.group);
    if (group === undefined) return;
    if (indexed.kind === "paused") Object.assign(group, pauseStateOf(entry));
    else group.bytes += jobBytes(key.length, entry.bytes.length);
    if (indexed.kind === "queued") {
      const isDelayed = indexed.part === "later" && timeOfStamp(indexed.stamp) > now.realTime;
      group[isDelayed ? "delayed" : "waiting"] += 1;
    } else if (indexed.kind === "running" || indexed.kind === "failed") group[indexed.kind] += 1;
  };
  for (const kind of groupKeyKinds)
    for await (const page of root.pages({ prefix: keys[kind] }, read))
      for (const entry of page) count(kind, entry);
  const byName = [...groups.keys()].sort().map((name) => groups.get(name)!);
  return byName.sort(
    (a, b) => b.waiting + b.delayed - a.waiting - a.delayed || b.failed - a.failed,
  );
}

/** Adds `pausedUntil` to a paused group. The client batches the reads for several groups. */
async function withEndOfPause(
  root: KeyCalls,
  keys: QueueKeys,
  info: GroupInfo,
  options: CallOptions,
): Promise<GroupInfo> {
  return info.isPaused
    ? Object.assign(info, await readPause(root, keys, info.group, options))
    : info;
}

/** Reads groups with their sizes. */
async function queryGroups(
  root: KeyCalls,
  query: Omit<Query<"groups">, "topic">,
  options: CallOptions,
  topic: "sized-groups" | "largest-groups" = "sized-groups",
): Promise<GroupInfo[]> {
  const { items } = await root.queryQueue({ ...query, topic }, options);
  return items.map((counts) => ({ ...counts, group: parseGroup(decodeKey(counts.group)) }));
}

/** @internal Returns the counts for one group. They are all zero if the group has no jobs. */
export async function queryGroup(
  root: KeyCalls,
  keys: QueueKeys,
  group: string,
  options: CallOptions,
): Promise<GroupInfo> {
  const query = { prefix: encodeKey(keys.all), group: encodeGroup(group), limit: 1 };
  return (await queryGroups(root, query, options))[0] ?? emptyGroup(group);
}

/** @internal Like `queryGroup`, but also reads when the group's pause ends. */
export async function readGroup(
  root: KeyCalls,
  keys: QueueKeys,
  group: string,
  options: CallOptions,
): Promise<GroupInfo> {
  return await withEndOfPause(root, keys, await queryGroup(root, keys, group, options), options);
}

/** @internal */
export type QueueSpace = ReturnType<typeof explainUsage> & {
  readonly queue: string;
  readonly bytes: number;
};

/**
 * @internal Returns the space usage of the largest queue under the key prefix `prefix`. Returns
 * null if there is no such queue.
 */
export async function readLargestQueue(root: KeyCalls, prefix: string): Promise<QueueSpace | null> {
  const query = { topic: "usage", prefix: encodeKey(prefix), limit: 1 } as const;
  const usage = (await root.queryQueue(query, {})).items[0];
  if (usage === undefined) return null;
  const queue = decodeKey(usage.queue);
  const keys = keysOfQueue(queue);
  const [[largest], stored] = await Promise.all([
    queryGroups(root, { prefix: encodeKey(keys.all), limit: 1 }, {}, "largest-groups"),
    root.get(keys.limits),
  ]);
  const limits = decodeLimits(stored?.bytes);
  return { queue, bytes: totalBytes(usage), ...explainUsage({ ...usage, queue, limits, largest }) };
}

/**
 * How long an explanation for "store-full" errors is cached, so that a flood of rejected writes
 * does not cause a flood of reads.
 */
const explanationMs = 1000;
/** Queues smaller than this are not reported as the cause of a full store. */
const explainedBytesMin = 64 << 10;
/** Each client's recent results of `readLargestQueue`, by prefix. All of its queues share them. */
const explanations = new WeakMap<
  KeyCalls,
  { readonly at: number; readonly spaces: Map<string, Promise<QueueSpace | null>> }
>();

function readCachedSpace({ root, unixMs }: QueueCalls, prefix: string): Promise<QueueSpace | null> {
  let known = explanations.get(root);
  if (known === undefined || Math.abs(unixMs() - known.at) > explanationMs) {
    known = { at: unixMs(), spaces: new Map() };
    explanations.set(root, known);
  }
  const space = known.spaces.get(prefix) ?? readLargestQueue(root, prefix);
  known.spaces.set(prefix, space);
  return space;
}

/**
 * @internal Extends the message of a "store-full" error with the name of the largest queue and
 * advice on freeing that queue's space. Other errors are left unchanged.
 */
export async function explainFullStore(
  calls: QueueCalls & Pick<Host, "clusterFlags">,
  keys: QueueKeys,
  error: unknown,
): Promise<void> {
  if (!isFullError(error)) return;
  explainedErrors.set(error, { queue: keys.name, message: error.message });
  const advice = await describeFillingQueue(calls, keys);
  const text = formatAdvice(advice, calls.clusterFlags);
  error.message += toSafeMessage(withFlags(text, calls.clusterFlags?.() ?? []));
}

/** The queue whose write was rejected, and the message before `explainFullStore` extended it. */
const explainedErrors = new WeakMap<Error, Readonly<Record<"queue" | "message", string>>>();

/** @internal Returns whether the store has rejected a write to this queue with the error. */
export const isRejectedIn = (keys: QueueKeys, error: Error): boolean =>
  explainedErrors.get(error)?.queue === keys.name;

/**
 * @internal Like `explainFullStore`, for a job that adds jobs to its own queue. The usual advice for
 * a backlog is replaced, because more workers would only get the same error.
 */
export function explainFollowUps(error: Error): void {
  error.message =
    `${explainedErrors.get(error)?.message ?? error.message}. The job adds follow-up jobs to its own queue, ` +
    "where they wait behind the jobs that cannot finish. Free some space to resume. To prevent this, add " +
    "follow-up jobs with `tx.add`, either to a second queue or with a higher priority, such as `priority: -1`";
}

/**
 * @internal Returns a sentence about the largest queue, to be appended to a "store-full" error.
 * The sentence is empty if the client finds no queue large enough to mention.
 */
export function describeFillingQueue(calls: QueueCalls, keys: QueueKeys): Promise<Advice> {
  return (
    readCachedSpace(calls, queuesPrefix)
      // Reading all queues can fail if the client's credential is limited to this queue. Fall back
      // to reading just this one.
      .catch(() => readCachedSpace(calls, keys.all))
      .then(describeSpace, () => [])
  );
}

const describeSpace = (space: QueueSpace | null): Advice =>
  space === null || space.bytes < explainedBytesMin
    ? []
    : [
        `. Queue ${formatJson(space.queue)} uses ${formatBytes(space.bytes)}, ${space.content}: `,
        ...space.remedy,
      ];
