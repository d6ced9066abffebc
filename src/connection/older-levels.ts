/**
 * The calls that have a fallback for older feature levels, and that the library, the command line,
 * the gateways and the page share. As in pages.ts, the caller passes a function that sends one request.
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
} from "../store/operations/command.ts";
import { itemBytes } from "../store/operations/limits.ts";
import { groupOf, type SizesOperation, type SizesReply } from "../store/operations/sizes.ts";
import { ifSupported } from "./features.ts";
import { joinPages, type Page, type PageOptions, type ReadPage, readPages } from "./pages.ts";

type CountedReply = Extract<Reply, { kind: "counted" }>;

export type OrderedPageOptions = PageOptions & {
  /** Begin with the last key of the range. */
  readonly isReversed?: boolean | undefined;
};

/** Like `readPages`, in either order. */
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

/** Old nodes list keys only in ascending order. So this reads all keys, and then the values of the last ones. */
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
    if (first.includeValues && end > from) {
      const range = { from: all.items[from]!.key, to: all.items[end]?.key ?? first.to };
      const revision = isLatest === true ? noRevision : all.revision;
      page = await joinPages(readPages(read, { ...first, ...range, revision }, { isLatest }));
    }
    yield { ...page, items: page.items.toReversed().slice(0, end - start), hasMore: from > 0 };
    end = from;
  } while (end > start);
}

type Count = { readonly keys: number; readonly revision: Revision };

/** Counts the keys of a range at one revision; 0: the current one. Nodes that cannot count send the keys. */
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

/** Counts only if one request can do that. Returns null otherwise, also at feature level 1. */
export async function countAtOnce(
  count: (operation: CountOperation) => Promise<CountedReply>,
  range: Partial<KeyRange>,
): Promise<number | null> {
  const { prefix, from, to, after, revision } = { ...listAllKeys, ...range };
  const page = await ifSupported(count({ kind: "count", prefix, from, to, after, revision }));
  return page?.continueAfter === null ? page.keys : null;
}

/** For a put whose condition ensures that its lease is the key's present one. A put would also make a TTL begin again. */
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

/** Returns a function that reads one page of sizes. After one refusal, it only lists. */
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

/** Nodes of earlier releases must send the values. */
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

/** The first releases have no named keys and no users. */
export const orNoNamedKeys = <Result>(read: Promise<Result>): Promise<Result | null> =>
  ifSupported(read);

/** Nodes below feature level 3 know no quotas. */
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
