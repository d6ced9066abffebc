/** Reads the keys of a range at one revision, page by page, and their number. */

import { setImmediate as nextTurn } from "node:timers/promises";
import type { KeyCopy } from "../../../backup/key-copy.ts";
import { BackupSource, CompactedError } from "../../../backup/source.ts";
import { noRevision, type Revision } from "../../../base/ids.ts";
import { countPages, readPagesInOrder } from "../../../connection/older-levels.ts";
import type { Page } from "../../../connection/pages.ts";
import {
  type CountOperation,
  type KeyRange,
  type ListOperation,
  listAllKeys,
} from "../../../store/operations/command.ts";
import type { EtcdError } from "../errors.ts";
import { type EtcdStore, OutdatedList } from "../store.ts";
import type { Pages } from "./range-order.ts";

/** The reading stops when the caller has a reason. */
export type Caller = { readonly cancelReason: EtcdError | null };

export function throwIfCancelled({ cancelReason }: Caller): void {
  if (cancelReason !== null) throw cancelReason;
}

export type SourceOptions = {
  readonly range: KeyRange;
  /** 0: the current one. */
  readonly revision: Revision;
  readonly isStale: boolean;
  readonly includeValues: boolean;
  readonly keysMax: number;
  readonly isReversed: boolean;
  readonly caller: Caller;
};

/** Both methods throw `OutdatedList` if the revision is compacted meanwhile, unless the request has named it. */
export type RangeSource = {
  /** Whether `pages` begin with the last key. */
  readonly isReversed: boolean;
  pages(): Pages;
  /** All keys of the range, at the revision of the pages that were read before. */
  count(): Promise<Count>;
};

type Count = { readonly keys: number; readonly revision: Revision };

/** Pages from a node. `onFurtherPage` is called before each page but the first one, and can throw. */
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
    // Only after a page, or with one: a count alone must notice that its revision is compacted.
    const keys = isListing ? store.remainingKeys.get(range, at) : undefined;
    if (keys !== undefined) return Promise.resolve({ keys, revision: at });
    return countPages({ count: read, list: read }, range, at);
  };
  const listed = { keys: 0, revision, lastKey: "", isComplete: false };
  let early: Promise<Count | null> | null = null;
  return {
    isReversed,
    async *pages() {
      isListing = true;
      // In the same message as the first page, so a node nearly always answers both at one revision.
      if (Number.isFinite(keysMax)) early = countAt(revision).catch(() => null);
      const first = { ...listAllKeys, ...range, includeValues, revision };
      for await (const page of readAhead(readPagesInOrder(read, first, { keysMax, isReversed }))) {
        listed.keys += page.items.length;
        listed.revision = page.revision;
        listed.lastKey = page.items.at(-1)?.key ?? listed.lastKey;
        listed.isComplete = !page.hasMore;
        yield page.items;
      }
    },
    async count() {
      if (listed.isComplete) return listed;
      const guess = await early;
      const count = guess?.revision === listed.revision ? guess : await countAt(listed.revision);
      if (listed.keys > 0 && !isReversed) {
        const rest = { ...range, from: `${listed.lastKey}\0` };
        store.remainingKeys.set(rest, count.revision, count.keys - listed.keys);
      }
      return count;
    },
  };
}

/** From the second page on, the node reads the next page while the caller handles one. Most callers need only the first. */
async function* readAhead(pages: AsyncGenerator<Page, void>): AsyncGenerator<Page, void> {
  const first = await pages.next();
  if (first.done) return;
  yield first.value;
  for (let next = await pages.next(); !next.done; ) {
    const following = pages.next();
    // The client sends the request in its next turn. If the caller stops, the result does not matter.
    await Promise.race([following, nextTurn().then(() => nextTurn())]);
    yield next.value;
    next = await following;
  }
}

/** For a range that takes longer to list than the history lasts: a copy as for a backup, which needs no history. */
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
