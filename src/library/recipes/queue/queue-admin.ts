/** What an operator does with queues: list them, count their jobs, and retry or discard failed ones. `Queue` and `client queue` both use it. */

import {
  keyAfterQueue,
  parseQueueKey,
  parseTurn,
  prefixOfRank,
  queuesPrefix,
  readyPrefix,
  turnPrefix,
} from "../../../store/operations/queue-keys.ts";
import { decodeLimits } from "../../../store/operations/throttling/queue-limits.ts";
import { checkArgument, checkCount, checkOptions } from "../../arguments.ts";
import { type CallOptions, callOptions, type ReadOptions } from "../../calls.ts";
import type { Entry } from "../../entry.ts";
import { BoatError } from "../../errors.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { Range } from "../../range.ts";
import { atOneRevision } from "../../reads.ts";
import type { AnyTxnStep } from "../../transaction.ts";
import { failureKey } from "./job-list.ts";
import { failedJob } from "./job-lookup.ts";
import { dueOfQueued } from "./job-types.ts";
import {
  checkJobId,
  countCompleted,
  deleteId,
  enqueueAgain,
  presentRevision,
  type QueueCalls,
  type QueueKeys,
} from "./jobs.ts";
import { readQueueTime } from "./older-levels.ts";
import { type BlockedBy, findBlocker, type QueueLimits } from "./queue-limits.ts";
import { msUntil, type QueueTime, queuedRanges } from "./queue-time.ts";

/** The jobs of a queue at one moment. */
export type QueueCounts = {
  /** Jobs that are due. A limit or a pause can hold them back. */
  readonly waiting: number;
  /** Jobs whose delay or backoff has not passed. */
  readonly delayed: number;
  /** Jobs that a worker has taken. The jobs of a dead worker count until another worker returns them. */
  readonly running: number;
  readonly failed: number;
};

/** `QueueCounts`, and what else a dashboard shows. */
export type QueueSummary = QueueCounts & {
  /** The completed jobs that are still kept. */
  readonly completed: number;
  readonly isPaused: boolean;
  /** The time since the oldest waiting job became due; 0 if none waits. Of the jobs with a priority, it sees the first and the last priority, and of the groups a sample. */
  readonly oldestWaitingMs: number;
  /** Only if the queue has limits. */
  readonly limits?: QueueLimits;
  /** Only if jobs wait and none of them can start. */
  readonly blockedBy?: BlockedBy;
};

/** A job that has no attempt left. */
export type FailedJob<Data = unknown> = {
  readonly id: string;
  readonly data: Data;
  readonly attempts: number;
  /** The message of the last error, at most 1,000 characters. */
  readonly error: string;
};

/** Options of `failed`. */
export type FailedOptions = CallOptions & {
  /** Return at most this many jobs. Default: all. */
  readonly limit?: number;
  /** Return the jobs after the one with this id. */
  readonly after?: string;
};

/** Options of `retry` and `discard`. */
export type FailedSelection = CallOptions & {
  /** Called after each part with the number of jobs so far. */
  readonly onProgress?: (jobs: number) => void;
};

const partJobsMax = 500;

/** @internal The names that begin with the prefix. Reads one page of keys for a queue, however many jobs it has. */
export async function queueNames(
  boat: KeyCalls,
  prefix: string,
  options: CallOptions,
): Promise<string[]> {
  checkOptions(options, callOptions, "queues");
  const names = new Set<string>();
  for (let from = ""; ; ) {
    const range = { prefix: queuesPrefix + prefix, from };
    const page = await boat.list(range, { ...options, keysOnly: true, limit: 200 });
    const found = page.map(({ key }) => parseQueueKey(key)?.queue);
    for (const name of found) if (name?.startsWith(prefix)) names.add(name);
    if (!page.hasMore) return [...names].sort();
    const next =
      found.at(-1) === undefined ? `${page.at(-1)!.key}\0` : keyAfterQueue(found.at(-1)!);
    // Keys that are not UTF-8 cannot be the start of a range.
    if (next === from) return [...names].sort();
    from = next;
  }
}

/** @internal */
export async function countJobs(
  boat: KeyCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueCounts> {
  checkOptions(options, callOptions, "counts");
  // The counts do not depend on the time of day.
  const calls = { root: boat, unixMs: () => 0 };
  return (await atOneRevision({}, () => readCounts(calls, keys, options))).counts;
}

async function readCounts(calls: QueueCalls, keys: QueueKeys, options: CallOptions) {
  const boat = calls.root;
  const at = await presentRevision(boat, keys, options);
  const now = await readQueueTime(calls, keys, options);
  const count = async (...ranges: Range[]): Promise<number> => {
    const counts = await Promise.all(ranges.map((range) => boat.count(range, { ...options, at })));
    return counts.reduce((sum, one) => sum + one);
  };
  const {
    plain,
    ready,
    unsorted,
    groupedReady,
    groupedUnsorted,
    delayed: later,
  } = queuedRanges(keys, now);
  const [waiting, delayed, running, failed] = await Promise.all([
    count(...plain, ready, unsorted, groupedReady, groupedUnsorted),
    count(...later),
    count({ prefix: keys.anyRunning }),
    count({ prefix: keys.failed }),
  ]);
  return { counts: { waiting, delayed, running, failed }, count, at, now };
}

/** @internal */
export async function summarizeQueue(
  calls: QueueCalls,
  keys: QueueKeys,
  options: CallOptions,
): Promise<QueueSummary> {
  checkOptions(options, callOptions, "summary");
  return await atOneRevision({}, async () => {
    const { counts, count, at, now } = await readCounts(calls, keys, options);
    const { root } = calls;
    const read = { ...options, at };
    const [completed, pauses, stored, oldestWaitingMs] = await Promise.all([
      countCompleted(root, keys, read),
      count({ prefix: keys.paused }),
      root.get(keys.limits, read),
      counts.waiting === 0 ? 0 : oldestWaiting(root, { keys, now }, read),
    ]);
    const isPaused = pauses > 0;
    const limits = decodeLimits(stored?.bytes);
    let blockedBy: BlockedBy | undefined;
    if (counts.waiting > 0) {
      const queue = { keys, limits, running: counts.running, now };
      blockedBy = isPaused ? "pause" : await findBlocker(root, queue, read);
    }
    return {
      ...counts,
      completed,
      isPaused,
      oldestWaitingMs,
      ...(stored === null ? {} : { limits }),
      ...(blockedBy === undefined ? {} : { blockedBy }),
    };
  });
}

/** `oldestWaitingMs` samples this many open groups, and as many full groups. */
const sampledGroupsMax = 8;

async function oldestWaiting(
  root: KeyCalls,
  { keys, now }: { readonly keys: QueueKeys; readonly now: QueueTime },
  at: ReadOptions,
): Promise<number> {
  const edge = async (range: Range, reverse = false): Promise<string | undefined> =>
    (await root.list(range, { ...at, limit: 1, keysOnly: true, reverse }))[0]?.key;
  const firstsOfGroups = async (prefix: string): Promise<(string | undefined)[]> => {
    const turns = await root.list({ prefix }, { ...at, limit: sampledGroupsMax, keysOnly: true });
    const groups = turns.flatMap(({ key }) => parseTurn(key.slice(keys.turns.length))?.group ?? []);
    return await Promise.all(groups.map((group) => edge({ prefix: readyPrefix(keys, group) })));
  };
  const { plain, ready, unsorted, groupedUnsorted } = queuedRanges(keys, now);
  const firsts = await Promise.all([
    ...[...plain, ready, unsorted, groupedUnsorted].map((range) => edge(range)),
    edge(ready, true).then((key) => key && edge({ prefix: prefixOfRank(keys, key) })),
    firstsOfGroups(turnPrefix(keys, "open")),
    firstsOfGroups(turnPrefix(keys, "full")),
  ]);
  // A job that a worker of feature level 2 has given back has the time 0.
  const dues = firsts.flat().flatMap((key) => (key && dueOfQueued(keys, key)) || []);
  return Math.max(0, ...dues.map((due) => -msUntil(due, now)));
}

/** @internal Sorted by id. */
export async function failedJobs(
  boat: KeyCalls,
  keys: QueueKeys,
  options: FailedOptions,
): Promise<FailedJob[]> {
  checkOptions(options, ["limit", "after", ...callOptions], "failed");
  const { after, limit, ...limits } = options;
  const count = checkCount(limit, { call: "failed", name: "limit" });
  if (after !== undefined) checkJobId(keys, after, "failed");
  const from = keys.failed + (after ?? "");
  const entries = await boat.list({ prefix: keys.failed, from }, { ...limits, limit: count + 1 });
  return entries
    .filter(({ key }) => key !== from)
    .slice(0, count)
    .map((entry) => {
      const { id, data, failures, error = "" } = failedJob(keys, entry).record;
      return { id, data, attempts: failures, error };
    });
}

/** @internal Retries or discards one failed job or all, and returns their number. A retry gives a job all its attempts again. */
export async function resolveFailed(
  boat: KeyCalls,
  keys: QueueKeys,
  { call, id }: { readonly call: "retry" | "discard"; readonly id: string | null },
  options: FailedSelection,
): Promise<number> {
  checkOptions(options, ["onProgress", ...callOptions], call);
  const { onProgress = () => undefined, ...limits } = options;
  checkArgument(typeof onProgress === "function", "`onProgress` must be a function", call);
  let count = 0;
  const resolve = async (entry: Entry): Promise<void> => {
    const record = failedJob(keys, entry).record;
    const again = {
      ...record,
      failures: 0,
      expiries: 0,
      error: undefined,
      end: undefined,
      progress: undefined,
    };
    const steps: AnyTxnStep[] = [
      ...[entry.key, failureKey(keys, record)].flatMap((key) =>
        key === null ? [] : { delete: key },
      ),
      ...(call === "retry" ? enqueueAgain(keys, again, { delayMs: 0 }) : deleteId(keys, record)),
    ];
    const isUnchanged = { key: entry.key, revision: entry.revision };
    if ((await boat.txn({ if: [isUnchanged], do: steps }, limits)).succeeded) count += 1;
  };
  if (id !== null) {
    checkJobId(keys, id, call);
    const entry = await boat.get(keys.failed + id, limits);
    if (entry !== null) await resolve(entry);
    return count;
  }
  let outcomes: PromiseSettledResult<void>[] = [];
  try {
    // A job that fails again meanwhile is before `from`, so the loop ends.
    for (let from = ""; ; ) {
      const part = await boat.list(
        { prefix: keys.failed, from },
        { ...limits, limit: partJobsMax },
      );
      outcomes = await Promise.allSettled(part.filter(({ key }) => key !== from).map(resolve));
      onProgress(count);
      for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
      if (!part.hasMore) return count;
      from = part.at(-1)!.key;
    }
  } catch (error) {
    const isUnknown = outcomes.some(
      (one) => one.status === "rejected" && one.reason.applied === "unknown",
    );
    if (!(error instanceof BoatError) || (count === 0 && !isUnknown)) throw error;
    // The error of one request would say that the call had no effect.
    const text = `${call}: at least ${count} jobs are done, and a new call does the rest: ${error.message}`;
    throw new (error.constructor as typeof BoatError)(text, {
      code: error.code,
      applied: "unknown",
      cause: error,
    });
  }
}
