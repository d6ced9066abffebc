/** Reports a queue's groups and its space usage, using the index that nodes keep in memory. */

import { formatBytes } from "../../../base/byte-size.ts";
import { ifSupported } from "../../../connection/features.ts";
import { storeLimits } from "../../../store/operations/limits.ts";
import { parseGroup, queuesPrefix } from "../../../store/operations/queue-keys.ts";
import { totalBytes } from "../../../store/operations/queue-operations.ts";
import { explainUsage } from "../../../store/operations/queue-usage.ts";
import { checkCount, checkOptions } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import { decodeKey, encodeKey } from "../../entry.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { encodeGroup } from "./job-selector.ts";
import { isFullError, keysOfQueue, type QueueCalls, type QueueKeys } from "./jobs.ts";

/** The job counts and pause state of one group. */
export type GroupInfo = {
  readonly group: string;
  readonly waiting: number;
  readonly delayed: number;
  readonly running: number;
  readonly failed: number;
  /** True if this group is paused. This is independent of whether the whole queue is paused. */
  readonly isPaused: boolean;
};

/** Options for `groups`. */
export type GroupListOptions = CallOptions & {
  /** The maximum number of groups to return, up to 1,000. Default: 100. */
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
  const { limit = 100, ...limits } = options;
  checkCount(limit, { call, name: "limit" }, storeLimits.listKeysMax);
  const { items } = await root.queryQueue(
    { topic: "groups", prefix: encodeKey(keys.all), limit },
    limits,
  );
  return items.map((item) => ({ ...item, group: parseGroup(decodeKey(item.group)) }));
}

/** @internal Returns the counts for one group. They are all zero if the group has no jobs. */
export async function readGroup(
  root: KeyCalls,
  keys: QueueKeys,
  group: string,
  options: CallOptions,
): Promise<GroupInfo> {
  const query = { prefix: encodeKey(keys.all), group: encodeGroup(group), limit: 1 };
  const [item] = (await root.queryQueue({ topic: "groups", ...query }, options)).items;
  return { waiting: 0, delayed: 0, running: 0, failed: 0, isPaused: false, ...item, group };
}

/** @internal */
export type QueueSpace = ReturnType<typeof explainUsage> & {
  readonly queue: string;
  readonly bytes: number;
};

/**
 * @internal Returns the space usage of the largest queue under the key prefix `prefix`. Returns
 * null if there is no such queue or the node's release is too old.
 */
export async function readLargestQueue(root: KeyCalls, prefix: string): Promise<QueueSpace | null> {
  const query = { topic: "usage", prefix: encodeKey(prefix), limit: 1 } as const;
  const usage = (await ifSupported(root.queryQueue(query, {})))?.items[0];
  if (usage === undefined) return null;
  const queue = decodeKey(usage.queue);
  const [top] = await listGroups(root, keysOfQueue(queue), { limit: 1 });
  const backlog = top && { group: top.group, jobs: top.waiting + top.delayed };
  return { queue, bytes: totalBytes(usage), ...explainUsage({ ...usage, queue }, backlog) };
}

/**
 * How long an explanation for "store-full" errors is cached, so that a flood of rejected writes
 * does not cause a flood of reads.
 */
const explanationMs = 1000;
/** Queues smaller than this are not reported as the cause of a full store. */
const explainedBytesMin = 64 << 10;
const explanations = new WeakMap<
  QueueKeys,
  { readonly at: number; readonly text: Promise<string> }
>();

/**
 * @internal Extends the message of a "store-full" error with the name of the largest queue and
 * advice on freeing that queue's space. Other errors are left unchanged.
 */
export async function explainFullStore(
  { root, unixMs }: QueueCalls,
  keys: QueueKeys,
  error: unknown,
): Promise<void> {
  if (!isFullError(error)) return;
  let known = explanations.get(keys);
  if (known === undefined || Math.abs(unixMs() - known.at) > explanationMs) {
    known = { at: unixMs(), text: describeFillingQueue(root, keys) };
    explanations.set(keys, known);
  }
  error.message += await known.text;
}

/**
 * @internal Returns a sentence about the largest queue, to be appended to a "store-full" error.
 * Returns an empty string if the client finds no queue large enough to mention.
 */
export function describeFillingQueue(root: KeyCalls, keys: QueueKeys): Promise<string> {
  return (
    readLargestQueue(root, queuesPrefix)
      // Reading all queues can fail if the client's credential is limited to this queue. Fall back
      // to reading just this one.
      .catch(() => readLargestQueue(root, keys.all))
      .then(describeSpace, () => "")
  );
}

const describeSpace = (space: QueueSpace | null): string =>
  space === null || space.bytes < explainedBytesMin
    ? ""
    : `. Queue ${JSON.stringify(space.queue)} uses ${formatBytes(space.bytes)}, ${space.content}: ${space.remedy}`;
