/**
 * Calls that have a fallback for older feature levels, shared by the library, the CLI, the gateways
 * and the web UI. As in pages.ts, the caller passes in a function that sends one request.
 */
import { noRevision, type Revision } from "../base/ids.ts";
import { type ListedReply, nextPage } from "../client/pages.ts";
import {
  type CountOperation,
  type KeyRange,
  type KeyVersion,
  type ListOperation,
  listAllKeys,
  type Operation,
  type PutOperation,
  type Reply,
} from "../operations/command.ts";
import { itemBytes } from "../operations/sizes/size-rules.ts";
import { groupOf, type SizesOperation, type SizesReply } from "../operations/sizes/sizes-read.ts";
import { ifSupported } from "./features.ts";
import { joinPages, type Page, type PageOptions, type ReadPage, readPages } from "./pages.ts";

type CountedReply = Extract<Reply, { kind: "counted" }>;

export type OrderedPageOptions = PageOptions & {
  /** List in descending order, starting with the last key in the range. */
  readonly isReversed?: boolean | undefined;
};

/** Like `readPages`, but in ascending or descending order. */
export function readPagesInOrder<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  first: ListOperation,
  options: OrderedPageOptions,
): AsyncGenerator<Page<Listed>, void> {
  return (options.isReversed === true ? readBackwards : readPages)(read, first, options);
}

async function* readBackwards<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  first: ListOperation,
  options: PageOptions,
): AsyncGenerator<Page<Listed>, void> {
  const pages = readPages(read, { ...first, isReversed: true }, options);
  const start = await ifSupported(pages.next());
  if (start === null) return yield* readBackwardsAtLevel1(read, first, options);
  if (!start.done) yield start.value;
  yield* pages;
}

/**
 * Emulates a descending list on old nodes, which can only list in ascending order. The function
 * first reads all keys without values and then fetches the values page by page, starting from the
 * end.
 */
async function* readBackwardsAtLevel1<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  first: ListOperation,
  { keysMax = Number.POSITIVE_INFINITY, isLatest }: PageOptions,
): AsyncGenerator<Page<Listed>, void> {
  const all = await joinPages(readPages(read, { ...first, includeValues: false }, { isLatest }));
  const start = Math.max(0, all.items.length - keysMax);
  let end = all.items.length;
  do {
    const from = Math.max(start, end - first.limit);
    let page = { ...all, items: all.items.slice(from, end) as readonly KeyVersion[] };
    // A read at the latest revision can find new keys, which must not displace the listed ones.
    const listed = new Set(page.items.map(({ key }) => key));
    if (first.includeValues && end > from) {
      const range = { from: all.items[from]!.key, to: all.items[end]?.key ?? first.to };
      const revision = isLatest === true ? noRevision : all.revision;
      page = await joinPages(readPages(read, { ...first, ...range, revision }, { isLatest }));
    }
    const items = page.items.filter(({ key }) => listed.has(key)).reverse();
    yield { ...page, items, hasMore: from > 0 };
    end = from;
  } while (end > start);
}

type Count = { readonly keys: number; readonly revision: Revision };

/**
 * Counts the keys in a range at `revision`, or at the current revision if that is 0. Falls back to
 * listing the keys on nodes that do not support counting.
 */
export async function countPages(
  source: {
    readonly count: (operation: CountOperation) => Promise<CountedReply>;
    readonly list: ReadPage<ListedReply>;
  },
  { prefix, from, to }: KeyRange,
  revision: Revision,
): Promise<Count> {
  let count: Count = { keys: 0, revision };
  let next: CountOperation | null = { kind: "count", prefix, from, to, after: "", revision };
  while (next !== null) {
    const page: CountedReply | null = await ifSupported(source.count(next));
    if (page === null) break;
    count = { keys: count.keys + page.keys, revision: page.revision };
    next = nextPage<CountOperation>(next, page);
  }
  if (next === null) return count;
  for await (const page of readPages(source.list, { ...listAllKeys, ...next, kind: "list" }))
    count = { keys: count.keys + page.items.length, revision: page.revision };
  return count;
}

/**
 * Counts the keys in a range with a single request. Returns null if the count would take more than
 * one request. Also returns null at feature level 1, which does not support counting.
 */
export async function countInOneRequest(
  count: (operation: CountOperation) => Promise<CountedReply>,
  range: Partial<KeyRange>,
): Promise<number | null> {
  const { prefix, from, to, after, revision } = { ...listAllKeys, ...range };
  const page = await ifSupported(count({ kind: "count", prefix, from, to, after, revision }));
  return page?.continueAfter === null ? page.keys : null;
}

/**
 * Writes a key without changing its lease. The `put` argument must specify the key's current lease,
 * along with a condition that fails if the lease has changed.
 *
 * If the key has a lease and the cluster supports "update" operations, the write is sent as an
 * update. Otherwise it is sent as a put, which has the side effect of restarting the key's TTL, if
 * it has one.
 */
export async function putKeepingLease(
  send: (operation: Operation) => Promise<Reply>,
  put: PutOperation,
): Promise<Reply> {
  const { key, value, condition } = put;
  const update = { kind: "update", key, value, condition, expiry: { kind: "keep" } } as const;
  return (put.expiry === null ? null : await ifSupported(send(update))) ?? send(put);
}

export type SizesSource = {
  readonly sizes: (operation: SizesOperation) => Promise<SizesReply>;
  readonly list: (operation: ListOperation) => Promise<Extract<Reply, { kind: "listed" }>>;
};

/**
 * Returns a function that reads one page of prefix sizes. After a node has rejected the "sizes"
 * operation once, the function always falls back to listing the keys.
 */
export function sizesReader(
  source: SizesSource,
): (operation: SizesOperation) => Promise<SizesReply> {
  let isSupported = true;
  return async (operation) => {
    const measured = isSupported ? await ifSupported(source.sizes(operation)) : null;
    isSupported = measured !== null;
    return measured ?? (await measureByList(source, operation));
  };
}

/**
 * Computes a page of prefix sizes by listing the keys along with their values. Nodes of earlier
 * releases offer no other way to measure sizes.
 */
async function measureByList(
  { list }: SizesSource,
  operation: SizesOperation,
): Promise<SizesReply> {
  const page = await list({ ...listAllKeys, ...operation, kind: "list", includeValues: true });
  const items = page.items.map(({ key, value }) => ({
    prefix: groupOf(operation.prefix, key),
    keys: 1,
    bytes: itemBytes(key.length, value?.length ?? 0),
  }));
  return { kind: "sizes-listed", items, continueAfter: page.continueAfter };
}

/**
 * Resolves to the result of `read`, or to null if the node runs an early release that has no named
 * keys or users.
 */
export const orNoNamedKeys = <Result>(read: Promise<Result>): Promise<Result | null> =>
  ifSupported(read);

/**
 * Requests a page of principals with their quotas. Nodes below feature level 3 do not support
 * quotas, so on such nodes the function retries the request without quotas.
 */
export async function askForPrincipals(
  send: (operation: Extract<Operation, { kind: "access-read" }>) => Promise<Reply>,
  after: string,
): Promise<Reply> {
  const query = { kind: "principals", after } as const;
  const reply = await ifSupported(
    send({ kind: "access-read", query: { ...query, withQuotas: true } }),
  );
  return reply ?? (await send({ kind: "access-read", query }));
}
