/**
 * Stores messages as cache entries (operations/kept-messages.ts), so that a channel's kept messages
 * are always its newest, with none missing between them. Three rules ensure this:
 *
 * - An entry never expires before the channel's previous entry.
 * - Eviction takes the oldest write first (space/eviction.ts).
 * - If an entry cannot be stored, the channel's older entries are deleted.
 *
 * Expired entries can be deleted in any order, because no read sees them (leases/overdue.ts).
 */
import { emptyBytes } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import { keepingLevel } from "../../machine/feature-level.ts";
import { type PublishOperation, storeLimits } from "../../operations/command.ts";
import {
  canKeep,
  keptBoundOf,
  keptKeyOf,
  keptMark,
  keptPrefixOf,
  parseKeptKey,
} from "../../operations/kept-messages.ts";
import { prefixInterval } from "../../operations/rights.ts";
import { deleteKey, type Keyspace, putValue } from "../keys/keyspace.ts";
import type { TransactionLeases } from "../leases/transaction-leases.ts";
import type { EntrySpace } from "../space/entry-space.ts";
import { realTime } from "../time/clock.ts";

const expiryStepMsMax = 256;

/** Returns false if it is certain that `keepMessages` has nothing to do for a write. */
export const affectsKeptMessages = (
  { keys, level }: Keyspace,
  { keepMs }: PublishOperation,
): boolean => keepMs !== undefined || (level >= keepingLevel && keys.caches.keptEntries > 0);

/** Updates the kept messages after a command has published `writes`, at most one for each channel. */
export function keepMessages(
  store: Keyspace,
  writes: Iterable<PublishOperation>,
  {
    revision,
    leases,
    space,
  }: {
    readonly revision: Revision;
    readonly leases: TransactionLeases;
    readonly space: EntrySpace;
  },
): void {
  for (const write of writes) {
    if (!affectsKeptMessages(store, write) || !canKeep(write.key)) continue;
    const prefix = keptPrefixOf(write.key);
    const newest = newestKeyOf(store, prefix);
    const isKept = write.keepMs !== undefined;
    if (!isKept && (newest === null || parseKeptKey(prefix, newest)?.count === 0)) continue;
    const key = keptKeyOf(prefix, { revision, count: isKept ? write.count : 0 });
    const value = isKept ? write.value : emptyBytes;
    // Any client can write under the prefix, and a key must not change twice in one revision.
    const isNewest = newest === null || newest < keptBoundOf(prefix, revision);
    if (!isNewest || space.take(key, { value, lease: keptMark }) !== null) {
      deleteEntries(store, prefix, revision);
      continue;
    }
    const { leaseMsMin, leaseMsMax } = storeLimits;
    const previousMs = newest === null ? 0 : remainingMsOf(store, newest, leases);
    const wantedMs = roundUp(write.keepMs ?? leaseMsMin, leases);
    const ttlMs = Math.min(Math.max(wantedMs, previousMs), leaseMsMax);
    store.slices.add(1, () =>
      putValue(store, key, value, { revision, lease: leases.holdTtl(key, ttlMs) }),
    );
  }
}

/**
 * Extends a duration by less than `min(keepMs / 4, 256 ms)`, so that it ends at a multiple of a power
 * of two. Messages then expire in batches. Otherwise, each commit would cause a second one later.
 */
function roundUp(keepMs: number, { clock, time }: TransactionLeases): number {
  let stepMs = expiryStepMsMax;
  while (4 * stepMs > keepMs) stepMs /= 2;
  const now = realTime(clock, time);
  return Math.ceil((now + keepMs) / stepMs) * stepMs - now;
}

function newestKeyOf({ keys }: Keyspace, prefix: string): string | null {
  const key = keys.readableKeysBefore(prefixInterval(prefix).to, keys.revision).next().value;
  return key?.startsWith(prefix) === true ? key : null;
}

function remainingMsOf(store: Keyspace, key: string, { clock, time }: TransactionLeases): number {
  const ttl = store.leases.ttls.get(store.keys.leaseOf(key));
  return ttl === undefined ? 0 : ttl.deadline - realTime(clock, time);
}

function deleteEntries(store: Keyspace, prefix: string, revision: Revision): void {
  const { keys, slices } = store;
  slices.add(keys.countBetween(prefix, prefixInterval(prefix).to), () => {
    // An earlier slice of the same command may have evicted some of the entries.
    const key = keys.keysFrom(prefix).next().value;
    if (key?.startsWith(prefix) === true) deleteKey(store, key, revision);
  });
}
