/**
 * Calls that take several requests, because a node lists, counts or deletes only a limited number of keys at a time, or
 * because it is too old for a call. The caller passes a function that sends one request, and throws its own error
 * if there is no reply of the expected kind.
 */
import { must } from "../base/assert.ts";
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
  storeLimits,
} from "../store/operations/command.ts";
import { ifSupported } from "./features.ts";

type CountedReply = Extract<Reply, { kind: "counted" }>;
type HistoryReply = Extract<Reply, { kind: "history" }>;

/** A reply, with the fields that the caller has added to it. `hasMore`: the range has further keys. It can be empty. */
export type Page<Listed extends ListedReply = ListedReply> = Listed & { readonly hasMore: boolean };

type ReadPage<Listed> = (operation: ListOperation) => Promise<Listed>;

export type PageOptions = {
  /** Keys in all pages together. Default: all keys. */
  readonly keysMax?: number | undefined;
  /** Read each page in its latest state. Default: all pages show the revision of the first one. */
  readonly isLatest?: boolean | undefined;
  /** Begin with the last key of the range. */
  readonly isReversed?: boolean | undefined;
};

/** Yields at least one page. `first.limit` is the size of a page. */
export function readPages<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  first: ListOperation,
  options: PageOptions = {},
): AsyncGenerator<Page<Listed>, void> {
  return (options.isReversed === true ? readBackwards : readForwards)(read, first, options);
}

async function* readForwards<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  first: ListOperation,
  { keysMax = Number.POSITIVE_INFINITY, isLatest = false }: PageOptions,
): AsyncGenerator<Page<Listed>, void> {
  let remaining = keysMax;
  for (let next: ListOperation | null = first; next !== null && remaining > 0; ) {
    const page: Listed = await read({ ...next, limit: Math.min(first.limit, remaining) });
    remaining -= page.items.length;
    next = nextPage(first, isLatest ? { ...page, revision: noRevision } : page);
    yield { ...page, hasMore: next !== null };
  }
}

async function* readBackwards<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  first: ListOperation,
  options: PageOptions,
): AsyncGenerator<Page<Listed>, void> {
  const pages = readForwards(read, { ...first, isReversed: true }, options);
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
  const all = await joinPages(readForwards(read, { ...first, includeValues: false }, { isLatest }));
  const start = Math.max(0, all.items.length - keysMax);
  let end = all.items.length;
  do {
    const from = Math.max(start, end - first.limit);
    let page = { ...all, items: all.items.slice(from, end) as readonly KeyVersion[] };
    if (first.includeValues && end > from) {
      const range = { from: all.items[from]!.key, to: all.items[end]?.key ?? first.to };
      const revision = isLatest === true ? noRevision : all.revision;
      page = await joinPages(readForwards(read, { ...first, ...range, revision }, { isLatest }));
    }
    yield { ...page, items: page.items.toReversed().slice(0, end - start), hasMore: from > 0 };
    end = from;
  } while (end > start);
}

/** The last page, with the items of all pages. */
export async function joinPages<Joined extends { readonly items: readonly KeyVersion[] }>(
  pages: AsyncIterable<Joined>,
): Promise<Joined> {
  const items: KeyVersion[] = [];
  let last: Joined | undefined;
  for await (last of pages) items.push(...last.items);
  return { ...must(last, "a list has a page"), items };
}

/** The versions of a key, the newest first. */
export async function readHistory(
  read: (operation: Extract<Operation, { kind: "history" }>) => Promise<HistoryReply>,
  key: string,
  versionsMax: number,
): Promise<HistoryReply> {
  const items: HistoryReply["items"][number][] = [];
  for (let before = noRevision; ; ) {
    const limit = Math.min(versionsMax - items.length, storeLimits.listKeysMax);
    const reply = await read({ kind: "history", key, before, limit });
    items.push(...reply.items);
    if (!reply.hasMore || items.length >= versionsMax) return { ...reply, items };
    before = must(items.at(-1), "a page that is not the last one has a version").revision;
  }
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

/** Returns the key before which a part ends, so that one request can delete it; null: the end of the range. */
function endOfPart({ items, continueAfter }: ListedReply): string | null {
  let bytes = 0;
  const next = items.find(({ key }, at) => {
    bytes += key.length;
    return at > 0 && bytes > storeLimits.deletedKeyBytesMax;
  });
  return next?.key ?? continueAfter;
}

/**
 * Deletes a range in one request if that is possible, otherwise part by part in the order of the keys. Yields the result of
 * `remove` for each part. `remove` returns null if its range has too many keys.
 */
export async function* deleteInParts<Deleted>(
  source: {
    readonly remove: (
      operation: Extract<Operation, { kind: "delete-range" }>,
    ) => Promise<Deleted | null>;
    readonly list: ReadPage<ListedReply>;
  },
  range: KeyRange,
): AsyncGenerator<Deleted, void> {
  let { from, to } = range;
  for (;;) {
    // A part is too large if other clients have added keys since it was listed.
    const deleted = await source.remove({ kind: "delete-range", prefix: range.prefix, from, to });
    if (deleted !== null) {
      yield deleted;
      if (to === range.to) return;
      from = to;
    }
    const page = await source.list({ ...listAllKeys, ...range, from });
    // The page has only one key if that or the next one is very long. Then the next one ends the part.
    const { items, continueAfter: after } = page;
    const isSingle = items.length === 1 && after !== null;
    const next = isSingle ? await source.list({ ...listAllKeys, ...range, after, limit: 1 }) : null;
    to = (next === null ? endOfPart(page) : next.items[0]?.key) ?? range.to;
  }
}
