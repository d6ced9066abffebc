/**
 * Lists locks, elections and semaphores by reading the keys in their wait queues (see
 * client/locks/lock-queue.ts).
 */

import { nextRevision } from "../../base/ids.ts";
import { type KeyVersion, type LeaseId, noLease } from "../../operations/command.ts";
import { findLease, leasesFrom } from "../../operations/lease-lookup.ts";
import { isWaiterKey } from "../../operations/lock-keys.ts";
import { endOfFolder } from "./folders.ts";
import { countKeys, listPage, type Read, request } from "./reader.ts";

export const lockLimits = {
  locksMax: 10,
  firstKeysMax: 200,
  shownEntriesMax: 5,
  listsMax: 5,
} as const;

export type ListedLock = {
  /** The lock's name including its type prefix, such as `lock/deploy`. */
  readonly name: string;
  /**
   * The first few entries of the wait queue, in order. `remainingMs` is the time left on the
   * entry's lease.
   */
  readonly entries: readonly (KeyVersion & { readonly remainingMs: number | null })[];
  /**
   * The name of the access key used to write the first entry in the wait queue. Set only if a named
   * key was used.
   */
  readonly author?: string | undefined;
  readonly length: number;
  /**
   * False if the wait queue is too long to read. In that case its order and the lock holder are
   * unknown, and `entries` is empty.
   */
  readonly isComplete: boolean;
};

/** One page of locks. `next` is the `from` value for the next page, or null on the last page. */
export type LockPage = { readonly locks: readonly ListedLock[]; readonly next: string | null };

const folderOf = (key: string): string => key.slice(0, key.lastIndexOf("/") + 1);

/** Returns the time left on a lease, or null if the lease does not exist or has expired. */
export async function remainingMsOf(read: Read, lease: LeaseId): Promise<number | null> {
  if (lease === noLease) return null;
  return findLease(await request(read, leasesFrom(lease)), lease)?.remainingMs ?? null;
}

export async function readLocks(
  read: Read,
  range: { readonly prefix: string; readonly from: string },
  entriesMax: number = lockLimits.shownEntriesMax,
): Promise<LockPage> {
  const { locksMax } = lockLimits;
  const { items, continueAfter, revision } = await listPage(read, {
    ...range,
    limit: lockLimits.firstKeysMax,
    includeValues: true,
  });
  const waiters = items.filter(({ key }) => isWaiterKey(folderOf(key), key));
  const queues = [...Map.groupBy(waiters, ({ key }) => folderOf(key))];
  // A page of listed keys may contain only part of a lock's wait queue, because the keys of a
  // nested lock can lie in the middle of that queue. For example, the waiter keys of `lock/a` can
  // sort both before and after the waiter keys of `lock/a/b`.
  const isWhole = (prefix: string): boolean =>
    prefix >= range.from && prefix.startsWith(range.prefix) && !continueAfter?.startsWith(prefix);
  const locks = queues.slice(0, locksMax).map(async ([prefix, listed]): Promise<ListedLock> => {
    const name = prefix.slice(0, -1);
    const all = isWhole(prefix) ? listed : await readQueue(read, { prefix, revision });
    if (all === null)
      return {
        name,
        entries: [],
        length: (await countKeys(read, { prefix })) ?? 0,
        isComplete: false,
      };
    const shown = all.toSorted((a, b) => a.revision - b.revision).slice(0, entriesMax);
    const withLease = async (entry: KeyVersion) => ({
      ...entry,
      remainingMs: await remainingMsOf(read, entry.lease),
    });
    const [author, entries] = await Promise.all([
      shown[0] && authorOf(read, shown[0]),
      Promise.all(shown.map(withLease)),
    ]);
    return { name, entries, author, length: all.length, isComplete: true };
  });
  const last = queues.at(-1)?.[0];
  const rest =
    last !== undefined && continueAfter?.startsWith(last) ? endOfFolder(last) : continueAfter;
  const hasRest =
    rest !== null && (await listPage(read, { ...range, from: rest, limit: 1 })).items.length > 0;
  return {
    locks: await Promise.all(locks),
    next: queues[locksMax]?.[0] ?? (hasRest ? rest : null),
  };
}

async function authorOf(read: Read, { key, revision }: KeyVersion): Promise<string | undefined> {
  const before = nextRevision(revision);
  return (await request(read, { kind: "history", key, before, limit: 1 })).items[0]?.author;
}

/** Reads all entries in a lock's wait queue. Returns null if the queue is too long. */
async function readQueue(
  read: Read,
  range: Pick<KeyVersion, "revision"> & { readonly prefix: string },
): Promise<readonly KeyVersion[] | null> {
  const entries: KeyVersion[] = [];
  for (let lists = 0, after = ""; lists < lockLimits.listsMax; lists++) {
    const { items, continueAfter } = await listPage(read, { ...range, after, includeValues: true });
    entries.push(...items.filter(({ key }) => isWaiterKey(range.prefix, key)));
    if (continueAfter === null) return entries;
    after = continueAfter;
  }
  return null;
}
