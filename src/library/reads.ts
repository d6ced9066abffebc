/** Implements the client methods that read keys. */

import { idLimits } from "../base/ids.ts";
import {
  countPages,
  joinPages,
  type Page,
  readHistory,
  readPagesInOrder,
} from "../connection/pages.ts";
import { requestResult } from "../connection/request-result.ts";
import type { TimeOperation, TimeReply } from "../operations/clock-operations.ts";
import {
  getOperation,
  type KeyRange,
  listAllKeys,
  noLease,
  type Operation,
  type ReadOperation,
  storeLimits,
} from "../operations/command.ts";
import { findLease, leasesFrom } from "../operations/lease-lookup.ts";
import { readClock as clockReading } from "../operations/queues/timed-steps.ts";
import type { ResultOf } from "../operations/results.ts";
import {
  checkArgument,
  checkCount,
  checkFlag,
  checkOptions,
  checkRevision,
  fieldsOf,
} from "./arguments.ts";
import { withStack, withStackOfCall } from "./call-stack.ts";
import {
  type CallOptions,
  callOptions,
  type ReadOptions,
  type Requests,
  readOptions,
  type SendOptions,
} from "./calls.ts";
import {
  checkedKey,
  decodeKey,
  type Entry,
  entryAt,
  entryOf,
  type Listed,
  type ListedKey,
  toListed,
  withTimes,
} from "./entry.ts";
import { hasCode, racesLostError, racesMax, replyError } from "./errors.ts";
import { encodeRange, type Range } from "./range.ts";

/** Options for `list` and `pages`. */
export type ListOptions = ReadOptions & {
  /** The maximum number of keys to return. Default: no limit. */
  readonly limit?: number;
  /** Returns keys in descending order, starting with the last key in the range. */
  readonly reverse?: boolean;
  /** Returns only keys and their revisions, without values. */
  readonly keysOnly?: boolean;
};

/** Options for `pages`. */
export type PagesOptions = ListOptions & {
  /**
   * Reads each page at the current revision, so that compaction cannot break a slow scan. A key
   * that exists throughout the scan appears exactly once, and any other key at most once. Cannot be
   * used with `at`.
   */
  readonly live?: boolean;
};

/** Options for `history`. */
export type HistoryOptions = Omit<ReadOptions, "at"> & {
  /** The maximum number of versions to return. Default: no limit. */
  readonly limit?: number;
};

/** One item in a key's history: a value that was written, or a deletion. */
export type Version = (
  | (Entry & { readonly type: "put" })
  | (ListedKey & { readonly type: "delete" })
) & {
  /**
   * The named key that made the change. Absent if the change was made with a role key or caused by
   * expiry.
   */
  readonly author?: string;
};

const listOptions: readonly (keyof ListOptions)[] = [
  "limit",
  "reverse",
  "keysOnly",
  ...readOptions,
];
const pagesOptions: readonly (keyof PagesOptions)[] = ["live", ...listOptions];

/**
 * The maximum number of attempts for a paged read. The read has to start over if its revision is
 * compacted before the last page has been read.
 */
const attemptsMax = 3;

/** @internal */
export async function get(
  calls: Requests,
  key: string,
  options: ReadOptions,
): Promise<Entry | null> {
  const revision = checkRead(options, readOptions, "get");
  const operation = getOperation(checkedKey(key, { call: "get", name: "key" }), revision);
  try {
    const { reply } = await calls.read(operation, options);
    if (reply.kind === "absent") return null;
    if (reply.kind !== "found") throw replyError(reply);
    return entryAt(operation.key, reply);
  } catch (error) {
    throw withStackOfCall(error);
  }
}

/** @internal */
export async function list(
  calls: Requests,
  range: Range,
  options: ListOptions,
): Promise<Listed<ListedKey>> {
  const read = prepareList(calls, range, options, "list");
  return toListed(await atOneRevision(options, () => joinPages(read())));
}

/** @internal */
export function pages(
  calls: Requests,
  range: Range,
  options: PagesOptions,
): AsyncGenerator<Listed<ListedKey>, void> {
  const read = prepareList(calls, range, options, "pages");
  return (async function* () {
    try {
      for await (const page of read()) yield toListed(page);
    } catch (error) {
      if (hasCode(error, "revision-unavailable") && (options.at ?? 0) === 0)
        (error as Error).message +=
          ". If the pages need not share one revision, pass `live: true` to `pages`";
      throw error;
    }
  })();
}

/** Validates the arguments and returns a function that reads the pages. */
function prepareList(
  calls: Requests,
  range: Range,
  options: PagesOptions,
  call: "list" | "pages",
): () => AsyncIterable<Page> {
  // The first page of a reverse list has no cursor yet, and `to` may be undefined beside a prefix.
  const lacksCursor = options?.reverse === true && fieldsOf(range)?.includes("to") && !range.to;
  const keys = encodeRange(lacksCursor ? { prefix: "", ...range } : range, call);
  const revision = checkRead(options, call === "pages" ? pagesOptions : listOptions, call);
  const isLatest = checkFlag(options.live, { call, name: "live" }) === true;
  checkArgument(!isLatest || revision === 0, "`live` and `at` are mutually exclusive", call);
  const keysMax = checkCount(options.limit, { call, name: "limit" });
  const isReversed = checkFlag(options.reverse, { call, name: "reverse" });
  const includeValues = checkFlag(options.keysOnly, { call, name: "keysOnly" }) !== true;
  const first = { ...listAllKeys, ...keys, includeValues, revision };
  return () => readPagesInOrder(reader(calls, options), first, { keysMax, isReversed, isLatest });
}

/** @internal */
export async function count(calls: Requests, range: Range, options: ReadOptions): Promise<number> {
  const keys: KeyRange = encodeRange(range, "count");
  const revision = checkRead(options, readOptions, "count");
  const countAll = () => countPages(reader(calls, options), keys, revision);
  return (await atOneRevision(options, countAll)).keys;
}

/** @internal */
export async function history(
  calls: Requests,
  key: string,
  options: HistoryOptions,
): Promise<Version[]> {
  const call = "history";
  const encoded = checkedKey(key, { call, name: "key" });
  checkRead(options, ["limit", "linearizable", ...callOptions], call);
  const limit = checkCount(options.limit, { call, name: "limit" });
  const { items } = await readHistory(reader(calls, options), encoded, limit);
  return items.map(({ revision, value, author, ...item }) =>
    withTimes<Version>(
      {
        ...(value === null
          ? { type: "delete", key: decodeKey(encoded), revision }
          : { type: "put", ...entryOf({ ...item, revision, value }) }),
        ...(author === undefined ? {} : { author }),
      },
      item,
    ),
  );
}

/** @internal */
export async function remainingTtl(
  calls: Requests,
  key: string,
  options: CallOptions,
): Promise<number | null> {
  const encoded = checkedKey(key, { call: "ttl", name: "key" });
  checkOptions(options, callOptions, "ttl");
  // Use a "list" operation rather than a "get", because only "list" can read a key without fetching
  // its value.
  const first = { ...listAllKeys, prefix: encoded, limit: 1 };
  const readKey = async (how?: SendOptions) => {
    const [item] = (await reader(calls, options, how)(first)).items;
    return item?.key === encoded ? item : null;
  };
  // Only the first read waits for earlier writes. A retry must not fall behind its page of leases.
  let item = await readKey({ pin: {}, followsWrites: "to-key" });
  for (let attempt = 1; item !== null && item.lease !== noLease; attempt++) {
    if (attempt > racesMax)
      throw racesLostError("ttl", racesMax, {
        cause: "the key's TTL is changing too fast to be read",
        advice: "try again",
      });
    // Every put with a TTL attaches the key to a new lease with a higher ID. If the key is written
    // frequently, its lease may be replaced between our read of the key and our read of the lease.
    // On a retry, we therefore read the key and a whole page of newer leases in parallel. That page
    // should contain the key's current lease.
    const limit = attempt === 1 ? 1 : storeLimits.listKeysMax;
    const [current, leases] = await Promise.all([
      attempt === 1 ? item : readKey(),
      reader(calls, options)(leasesFrom(item.lease, limit)),
    ]);
    const found = findLease(leases, current?.lease ?? noLease);
    if (found !== null) return found.remainingMs;
    item = current;
  }
  return item === null ? null : Number.POSITIVE_INFINITY;
}

/** @internal */
export async function readTime(
  calls: Requests,
  options: CallOptions,
  fields: Omit<TimeOperation, "kind"> = {},
): Promise<TimeReply> {
  checkOptions(options, callOptions, "now");
  return await reader(calls, options)({ kind: "time", ...fields });
}

/** @internal */
export async function readClock(
  calls: Requests,
  key: string,
  options: CallOptions,
): Promise<number> {
  const operation = getOperation(checkedKey(key, { call: "readClock", name: "key" }));
  checkOptions(options, callOptions, "readClock");
  const { reply } = await withStack(calls.read(operation, options));
  if (reply.kind !== "found" && reply.kind !== "absent") throw replyError(reply);
  // A lease listing is the only read that reports the cluster time. It must come after the read of
  // the clock key. In the opposite order, the time in the key could be later than the reported
  // cluster time. `clockReading` would then wrongly conclude that the store had been restored.
  const leases = { kind: "leases", after: idLimits.uint48Max, limit: 1 } as const;
  const { now } = await reader(calls, options)(leases);
  return clockReading(reply.kind === "found" ? reply : undefined, now).now;
}

/**
 * @internal Returns a function that sends a read and returns its result. All reads sent through the
 * function are pinned to the same store.
 */
export function reader(calls: Requests, options: ReadOptions, how: SendOptions = { pin: {} }) {
  const send = async (operation: Operation) =>
    (await withStack(calls.read(operation, options, how))).reply;
  return <Sent extends ReadOperation>(operation: Sent): Promise<ResultOf<Sent>> =>
    requestResult(send, operation, (reply) => {
      throw replyError(reply, operation);
    });
}

/** Validates read options and returns the revision to read, where 0 means the current one. */
function checkRead(options: ReadOptions, fields: readonly string[], call: string) {
  checkOptions(options, fields, call);
  checkFlag(options.linearizable ?? undefined, { call, name: "linearizable" });
  const { at = 0 } = options;
  return checkRevision(at, { call, name: "at" });
}

/**
 * @internal Runs a paged read. If the revision being read is compacted partway through, the read
 * starts over. However, a read with an explicit `at` revision is not retried.
 */
export async function atOneRevision<T>(
  { at = 0 }: ReadOptions,
  read: () => Promise<T>,
): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await read();
    } catch (error) {
      if (at !== 0 || attempt === attemptsMax || !hasCode(error, "revision-unavailable"))
        throw error;
    }
  }
}
