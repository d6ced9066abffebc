/**
 * Calls that take several requests, because a node lists or deletes only a limited number of keys at a time.
 * The caller passes a function that sends one request, and throws its own error
 * if there is no reply of the expected kind.
 */
import { must } from "../base/assert.ts";
import { noRevision } from "../base/ids.ts";
import { type ListedReply, nextPage } from "../client/pages.ts";
import {
  isInRange,
  type KeyRange,
  type KeyVersion,
  type ListOperation,
  listAllKeys,
  type Operation,
  type Reply,
  storeLimits,
} from "../store/operations/command.ts";
import { keyAfterQueue, queueKeysOf, queueNameOf } from "../store/operations/queue-keys.ts";
import { ifSupported } from "./features.ts";

type HistoryReply = Extract<Reply, { kind: "history" }>;

/** A reply, with the fields that the caller has added to it. `hasMore`: the range has further keys. It can be empty. */
export type Page<Listed extends ListedReply = ListedReply> = Listed & { readonly hasMore: boolean };

export type ReadPage<Listed> = (operation: ListOperation) => Promise<Listed>;

export type PageOptions = {
  /** Keys in all pages together. Default: all keys. */
  readonly keysMax?: number | undefined;
  /** Read each page in its latest state. Default: all pages show the revision of the first one. */
  readonly isLatest?: boolean | undefined;
};

/** Yields at least one page. `first.limit` is the size of a page. */
export async function* readPages<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  first: ListOperation,
  { keysMax = Number.POSITIVE_INFINITY, isLatest = false }: PageOptions = {},
): AsyncGenerator<Page<Listed>, void> {
  let remaining = keysMax;
  for (let next: ListOperation | null = first; next !== null && remaining > 0; ) {
    const page: Listed = await read({ ...next, limit: Math.min(first.limit, remaining) });
    remaining -= page.items.length;
    next = nextPage(first, isLatest ? { ...page, revision: noRevision } : page);
    yield { ...page, hasMore: next !== null };
  }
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
 *
 * A job has several keys, so no part ends inside a queue that the range covers. A queue that is too large for one part goes to
 * `removeQueue`, unless the cluster's feature level is too low for that.
 */
export async function* deleteInParts<Deleted>(
  source: {
    readonly remove: (
      operation: Extract<Operation, { kind: "delete-range" }>,
    ) => Promise<Deleted | null>;
    readonly list: ReadPage<ListedReply>;
    readonly removeQueue?: ((queue: string) => AsyncGenerator<Deleted, void>) | undefined;
  },
  range: KeyRange,
): AsyncGenerator<Deleted, void> {
  let { from, to } = range;
  let { removeQueue } = source;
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
    const queue = to === range.to ? undefined : coveredQueue(range, to);
    if (queue === undefined || removeQueue === undefined) continue;
    const start = queueKeysOf(queue).all;
    if (items[0]!.key < start) {
      to = start;
      continue;
    }
    const steps = removeQueue(queue);
    const first = await ifSupported(steps.next());
    if (first === null) {
      removeQueue = undefined;
      continue;
    }
    if (!first.done) yield first.value;
    yield* steps;
    from = keyAfterQueue(queue);
    to = range.to;
  }
}

/** The queue of the key, if the range contains all keys of that queue. */
function coveredQueue(range: KeyRange, key: string): string | undefined {
  const queue = queueNameOf(key);
  if (queue === undefined) return undefined;
  const isCovered =
    isInRange(range, queueKeysOf(queue).all) &&
    (range.to === "" || keyAfterQueue(queue) <= range.to);
  return isCovered ? queue : undefined;
}
