/** Reads and counts the keys of a range at a single revision, page by page. */

import { setImmediate as nextTurn } from "node:timers/promises";
import type { KeyCopy } from "../../../backup/key-copy.ts";
import { BackupSource, CompactedError } from "../../../backup/source.ts";
import { noRevision, type Revision } from "../../../base/ids.ts";
import type { Page } from "../../../connection/pages.ts";
import { countPages, readPagesInOrder } from "../../../connection/pages.ts";
import { isCacheKey } from "../../../operations/cache-keys.ts";
import {
  type CountOperation,
  type KeyRange,
  type ListOperation,
  listAllKeys,
} from "../../../operations/command.ts";
import type { EtcdError } from "../errors.ts";
import { type EtcdStore, OutdatedList } from "../store.ts";
import type { Pages } from "./range-order.ts";

/** The call on whose behalf a range is read. Reading stops once `cancelReason` is set. */
export type Caller = { readonly cancelReason: EtcdError | null };

export function throwIfCancelled({ cancelReason }: Caller): void {
  if (cancelReason !== null) throw cancelReason;
}

export type SourceOptions = {
  readonly range: KeyRange;
  /** The revision to read, or 0 for the current revision. */
  readonly revision: Revision;
  readonly isStale: boolean;
  readonly includeValues: boolean;
  readonly keysMax: number;
  readonly isReversed: boolean;
  readonly caller: Caller;
};

/**
 * A source for the keys of a range. Both methods throw `OutdatedList` if the revision being read is
 * compacted partway through, unless the client asked for that specific revision.
 */
export type RangeSource = {
  /** Whether `pages` yields the keys in descending order. */
  readonly isReversed: boolean;
  pages(): Pages;
  /** Counts all keys in the range, at the same revision as the pages that were already read. */
  count(): Promise<Count>;
};

type Count = { readonly keys: number; readonly revision: Revision };

/**
 * Returns a source that lists pages from a node. `onFurtherPage` is called before every page except
 * the first, and may throw to stop the read.
 */
export function listedSource(
  store: EtcdStore,
  { range, revision, isStale, includeValues, keysMax, isReversed, caller }: SourceOptions,
  onFurtherPage: () => void,
): RangeSource {
  const readPage = store.pageReader({ revision, isStale });
  const read = async <Paged extends ListOperation | CountOperation>(operation: Paged) => {
    if (operation.after !== "") onFurtherPage();
    const { pages } = store.ranges;
    if (!pages.tryBegin()) await pages.begin();
    try {
      throwIfCancelled(caller);
      return await readPage(operation);
    } finally {
      pages.end();
    }
  };
  let isListing = false;
  const countAt = (at: Revision): Promise<Count> => {
    // The cache cannot tell whether the revision has been compacted. Use the cached count only if
    // the request also lists keys, since the list will detect a compaction. A count-only request
    // must always go to a node.
    const keys = isListing ? store.remainingKeys.get(range, at) : undefined;
    if (keys !== undefined) return Promise.resolve({ keys, revision: at });
    return countPages(read, range, at);
  };
  const listed = { keys: 0, revision, lastKey: "", isComplete: false };
  let hasListedEntries = false;
  let early: Promise<Count | null> | null = null;
  return {
    isReversed,
    async *pages() {
      isListing = true;
      // Send the count request in the same message as the first page request. The node then almost
      // always answers both requests at the same revision.
      if (Number.isFinite(keysMax)) early = countAt(revision).catch(() => null);
      const first = { ...listAllKeys, ...range, includeValues, revision };
      for await (const page of readAhead(readPagesInOrder(read, first, { keysMax, isReversed }))) {
        listed.keys += page.items.length;
        listed.revision = page.revision;
        listed.lastKey = page.items.at(-1)?.key ?? listed.lastKey;
        listed.isComplete = !page.hasMore;
        hasListedEntries ||= page.items.some(({ key }) => isCacheKey(key));
        yield page.items;
      }
    },
    async count() {
      if (listed.isComplete) return listed;
      const guess = await early;
      const count = guess?.revision === listed.revision ? guess : await countAt(listed.revision);
      // A cache entry that changes after it was listed is missing from a later count at the same
      // revision. The client must still learn that the range has more keys.
      if (hasListedEntries) return { ...count, keys: Math.max(count.keys, listed.keys + 1) };
      if (listed.keys > 0 && !isReversed) {
        const rest = { ...range, from: `${listed.lastKey}\0` };
        store.remainingKeys.set(rest, count.revision, count.keys - listed.keys);
      }
      return count;
    },
  };
}

/**
 * Prefetches the next page while the caller processes the current page. Most callers need only the
 * first page, so nothing is prefetched until the caller has asked for the second.
 */
async function* readAhead(pages: AsyncGenerator<Page, void>): AsyncGenerator<Page, void> {
  const first = await pages.next();
  if (first.done) return;
  yield first.value;
  for (let next = await pages.next(); !next.done;) {
    const following = pages.next();
    // Yield to the event loop so that the prefetch request is actually sent. If the caller stops
    // iterating early, the prefetched page is ignored.
    await Promise.race([following, nextTurn().then(() => nextTurn())]);
    yield next.value;
    next = await following;
  }
}

/**
 * Returns a source that copies the range the way a backup does, without relying on the store's
 * history. The gateway falls back to this source when compactions keep removing the revision that
 * an ordinary list is reading.
 */
export async function copiedSource(
  store: EtcdStore,
  { range, keysMax, isReversed, caller }: SourceOptions,
): Promise<RangeSource & Disposable> {
  const source = new BackupSource({
    read: (operation) => store.request(operation),
    nodes: store.nodes,
    throwIfAborted: () => throwIfCancelled(caller),
  });
  const first = { ...listAllKeys, ...range, includeValues: true, revision: noRevision };
  const copy: KeyCopy = await source.copy(first).catch((error: unknown) => {
    throw error instanceof CompactedError ? new OutdatedList() : error;
  });
  async function* pages(limit: number): Pages {
    let remaining = limit;
    for (const page of copy.pages()) {
      throwIfCancelled(caller);
      yield page.slice(0, remaining);
      remaining -= page.length;
      if (remaining <= 0) return;
      await nextTurn();
    }
  }
  return {
    isReversed: false,
    pages: () => pages(isReversed ? Number.POSITIVE_INFINITY : keysMax),
    async count() {
      let keys = 0;
      for await (const page of pages(Number.POSITIVE_INFINITY)) keys += page.length;
      return { keys, revision: copy.revision };
    },
    [Symbol.dispose]: () => copy[Symbol.dispose](),
  };
}
