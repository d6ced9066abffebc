/** The calls that read keys. */

import { idLimits } from "../base/ids.ts";
import type { StorePin } from "../client/known-store.ts";
import { countPages, readPagesInOrder } from "../connection/older-levels.ts";
import { joinPages, type Page, readHistory } from "../connection/pages.ts";
import {
  getOperation,
  type KeyRange,
  listAllKeys,
  noLease,
  type Operation,
  type Reply,
  storeLimits,
} from "../store/operations/command.ts";
import type { TimeOperation, TimeReply } from "../store/operations/time.ts";
import { readClock as clockReading } from "../store/operations/timed-command.ts";
import { checkCount, checkFlag, checkOptions, checkRevision } from "./arguments.ts";
import {
  type CallOptions,
  callOptions,
  type ReadOptions,
  type Requests,
  readOptions,
} from "./calls.ts";
import {
  checkedKey,
  dated,
  decodeKey,
  type Entry,
  entryOf,
  type Listed,
  type ListedKey,
  toListed,
} from "./entry.ts";
import { hasCode, racesLostError, racesMax, replyError } from "./errors.ts";
import { encodeRange, type Range } from "./range.ts";

/** Options of `list` and `pages`. */
export type ListOptions = ReadOptions & {
  /** Return at most this many keys. Default: all. */
  readonly limit?: number;
  /** Begin with the last key. */
  readonly reverse?: boolean;
  /** Return keys and revisions, without the values. */
  readonly keysOnly?: boolean;
};

/** Options of `history`. */
export type HistoryOptions = Omit<ReadOptions, "at"> & {
  /** Return at most this many versions. Default: all. */
  readonly limit?: number;
};

/** A value that a key has had, or its deletion. */
export type Version = (
  | (Entry & { readonly type: "put" })
  | (ListedKey & { readonly type: "delete" })
) & {
  /** The named key that has made the change. Missing for a role key, and for an expiry. */
  readonly author?: string;
};

const listOptions: readonly (keyof ListOptions)[] = [
  "limit",
  "reverse",
  "keysOnly",
  ...readOptions,
];

/** Attempts to read all pages at the current revision. It can be compacted before the last page. */
const attemptsMax = 3;

/** @internal */
export async function get(
  calls: Requests,
  key: string,
  options: ReadOptions,
): Promise<Entry | null> {
  const revision = checkRead(options, readOptions, "get");
  const operation = getOperation(checkedKey(key, { call: "get", name: "key" }), revision);
  const { reply } = await calls.read(operation, options);
  if (reply.kind === "absent") return null;
  if (reply.kind !== "found") throw replyError(reply);
  return entryOf({ ...reply, key: operation.key });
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
  options: ListOptions,
): AsyncGenerator<Listed<ListedKey>, void> {
  const read = prepareList(calls, range, options, "pages");
  return (async function* () {
    for await (const page of read()) yield toListed(page);
  })();
}

/** Checks the arguments. The result reads the pages. */
function prepareList(
  calls: Requests,
  range: Range,
  options: ListOptions,
  call: string,
): () => AsyncIterable<Page> {
  const keys = encodeRange(range, call);
  const revision = checkRead(options, listOptions, call);
  const keysMax = checkCount(options.limit, { call, name: "limit" });
  const isReversed = checkFlag(options.reverse, { call, name: "reverse" });
  const includeValues = checkFlag(options.keysOnly, { call, name: "keysOnly" }) !== true;
  const first = { ...listAllKeys, ...keys, includeValues, revision };
  return () => readPagesInOrder(reader(calls, options, "listed"), first, { keysMax, isReversed });
}

/** @internal */
export async function count(calls: Requests, range: Range, options: ReadOptions): Promise<number> {
  const keys: KeyRange = encodeRange(range, "count");
  const revision = checkRead(options, readOptions, "count");
  const source = (pin: StorePin) => ({
    count: reader(calls, options, "counted", pin),
    list: reader(calls, options, "listed", pin),
  });
  return (await atOneRevision(options, () => countPages(source({}), keys, revision))).keys;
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
  const { items } = await readHistory(reader(calls, options, "history"), encoded, limit);
  return items.map(({ revision, value, author, ...item }) =>
    dated<Version>(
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
  // Unlike a get, a list can leave out the value.
  const first = { ...listAllKeys, prefix: encoded, limit: 1 };
  const readKey = async () => {
    const [item] = (await reader(calls, options, "listed")(first)).items;
    return item?.key === encoded ? item : null;
  };
  let item = await readKey();
  for (let attempt = 1; item !== null && item.lease !== noLease; attempt++) {
    if (attempt > racesMax)
      throw racesLostError("ttl", racesMax, {
        cause: "the key gets new TTLs too fast",
        advice: "try again",
      });
    // Each put with a TTL gives the key a lease with a higher id. So a further attempt reads the key and the later leases together.
    const limit = attempt === 1 ? 1 : storeLimits.listKeysMax;
    const [current, { now, items }] = await Promise.all([
      attempt === 1 ? item : readKey(),
      reader(calls, options, "leases-listed")({ kind: "leases", after: item.lease - 1, limit }),
    ]);
    const found = items.find(({ lease }) => lease === current?.lease);
    if (found !== undefined) return Math.max(0, found.deadline - now);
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
  return reader(calls, options, "time")({ kind: "time", ...fields });
}

/** @internal */
export async function readClock(
  calls: Requests,
  key: string,
  options: CallOptions,
): Promise<number> {
  const operation = getOperation(checkedKey(key, { call: "readClock", name: "key" }));
  checkOptions(options, callOptions, "readClock");
  const { reply } = await calls.read(operation, options);
  if (reply.kind !== "found" && reply.kind !== "absent") throw replyError(reply);
  // The one read that tells the cluster time. It comes second, because an earlier time than the clock's means a restore.
  const leases = { kind: "leases", after: idLimits.uint48Max, limit: 1 } as const;
  const { now } = await reader(calls, options, "leases-listed")(leases);
  return clockReading(reply.kind === "found" ? reply : undefined, now).now;
}

/** @internal Returns a function that sends a read, and throws unless the reply is of this kind. All its reads go to one store. */
export const reader =
  <Kind extends Reply["kind"]>(
    calls: Requests,
    options: ReadOptions,
    kind: Kind,
    pin: StorePin = {},
  ) =>
  async (operation: Operation): Promise<Extract<Reply, { kind: Kind }>> => {
    const { reply } = await calls.read(operation, options, pin);
    if (reply.kind !== kind) throw replyError(reply, operation);
    return reply as Extract<Reply, { kind: Kind }>;
  };

/** Returns the revision to read. */
function checkRead(options: ReadOptions, fields: readonly string[], call: string) {
  checkOptions(options, fields, call);
  checkFlag(options.linearizable ?? undefined, { call, name: "linearizable" });
  const { at = 0 } = options;
  return checkRevision(at, { call, name: "at" });
}

/** @internal Reads again if the revision is compacted meanwhile. */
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
