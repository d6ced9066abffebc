/**
 * Checks a write against the quotas of the store and of its named key. This folder owns all rules of a
 * full store, and a write that does not fit passes them in this order:
 *
 * 1. write-kinds.ts classifies the write, and allowances.ts says how far it may exceed each quota.
 * 2. make-space.ts drops the data of jobs for the space that is still missing, or refuses the write.
 * 3. After the write, eviction.ts makes the keys that can give way fit into the space that is left.
 *
 * The first two steps do not count cache entries and window counters, so a write is accepted or
 * refused exactly as in a store without them. entry-space.ts checks the writes of cache entries, and
 * rate-limit-share.ts those of rate limits. The write of a single key enters through admit-write.ts.
 */

import { type Capacity, quotaBytesOf, scarceResource } from "../../machine/quota.ts";
import type { Reply } from "../../operations/command.ts";
import { queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { queueRulesAt } from "../../operations/queues/queue-rules.ts";
import { indexChargeMax } from "../../operations/sizes/index-charges.ts";
import {
  bytesOf,
  freeAuthors,
  itemBytes,
  itemsBytesOf,
  leaseBytes,
  savingsOf,
  sizeRulesAt,
} from "../../operations/sizes/size-rules.ts";
import type { KeyWrites } from "../keys/key-writes.ts";
import { allowances } from "./allowances.ts";
import {
  allowedBytesOfKey,
  allowedBytesOfStore,
  isQuotaSuspended,
  recordReserveUse,
} from "./reserve.ts";
import {
  evictableBytesOfKey,
  extraBytes,
  type KeyQuota,
  type SizedKeys,
  totalsOfWrites,
  usedBytes,
} from "./usage.ts";
import { classifyWrite, type WriteOrigins } from "./write-kinds.ts";

export type StoreFull = Extract<Reply, { kind: "store-full" }>;

export const refusalByStore = (quota: Capacity): StoreFull => ({
  kind: "store-full",
  resource: scarceResource(quota),
  quotaBytes: quotaBytesOf(quota),
});

export const refusalByKey = ({ bytes }: KeyQuota): StoreFull => ({
  kind: "store-full",
  resource: "named-key",
  quotaBytes: bytes,
});

/** The number of bytes by which a write exceeds a quota, and the reply that refuses the write. */
export type Overrun = { readonly bytes: number; readonly reply: StoreFull };

/**
 * The space that a write lacks under its named key's quota, under the store's quota, or under both.
 * The write is refused unless make-space.ts can free that space.
 */
export type Shortage = {
  readonly ofKey: Overrun | null;
  readonly ofStore: Overrun | null;
  readonly growthBytes: number;
  readonly writtenKeys: readonly string[];
};

/**
 * Returns true if the store can grow by `growthBytes` within the quotas. The reserve does not count
 * as available space. A write that does not grow the store fits even if the store is over quota.
 */
export const fitsQuotas = (store: SizedKeys, growthBytes: number): boolean =>
  overrunOfKey(store, growthBytes) === null && overrunOfStore(store, growthBytes) === null;

/** Checks the growth of an existing key's value, which may not use the reserve. */
export function shortageOfGrowth(
  store: SizedKeys,
  key: string,
  growthBytes: number,
): Shortage | null {
  if (store.keys.isWindowCounter(key, store.keys.leaseOf(key))) return null;
  const ofKey = overrunOfKey(store, growthBytes);
  const ofStore = overrunOfStore(store, growthBytes);
  return (ofKey ?? ofStore) && { ofKey, ofStore, growthBytes, writtenKeys: [key] };
}

export function shortageOfLease(store: SizedKeys): Shortage | null {
  const growthBytes = leaseBytes;
  const overrun = overrunOfStore(store, growthBytes);
  if (overrun === null) return null;
  recordReserveUse(store, allowances.session);
  const ofStore = reduce(overrun, allowedBytesOfStore(store, allowances.session));
  return ofStore && { ofKey: null, ofStore, growthBytes, writtenKeys: [] };
}

/** Checks that the store can remember the name of one more named key or user. */
export function refuseAuthor(store: SizedKeys): StoreFull | null {
  if (store.authors.length < freeAuthors) return null;
  return overrunOfStore(store, sizeRulesAt(store.level).authorBytes)?.reply ?? null;
}

function overrunOfStore(store: SizedKeys, growthBytes: number): Overrun | null {
  const { quota } = store;
  if (quota === null || growthBytes <= 0) return null;
  const bytes = usedBytes(store) + growthBytes - quotaBytesOf(quota);
  if (bytes <= 0 || isQuotaSuspended(store)) return null;
  return { bytes, reply: refusalByStore(quota) };
}

function overrunOfKey(store: SizedKeys, growthBytes: number): Overrun | null {
  const { keyQuota } = store;
  if (keyQuota === null || growthBytes <= 0) return null;
  const withCaches = store.keys.sizes.bytesIn(keyQuota.intervals) + growthBytes - keyQuota.bytes;
  // Measuring the entries is slower, and most writes fit without it.
  const bytes = withCaches <= 0 ? 0 : withCaches - evictableBytesOfKey(store, keyQuota);
  return bytes <= 0 ? null : { bytes, reply: refusalByKey(keyQuota) };
}

const reduce = ({ bytes, reply }: Overrun, allowedBytes: number): Overrun | null =>
  bytes <= allowedBytes ? null : { bytes: bytes - allowedBytes, reply };

/**
 * Returns true if the writes fit within the quotas without counting any space that they free. This
 * check is quick because it does not look up any keys.
 */
function fitsWithoutFreeing(store: SizedKeys, writes: KeyWrites): boolean {
  let bytes = 0;
  let indexBytes = 0;
  for (const [key, write] of writes) {
    // Assume the worst case of two leases per key. The full check in `shortageOfWrites` counts at
    // most one TTL or lease for the key's old version, and at most one more for the new version.
    bytes += 2 * Math.max(leaseBytes, sizeRulesAt(store.level).ttlBytes);
    if (write === null) continue;
    bytes += itemBytes(key.length, write.value.length);
    if (key.startsWith(queuesPrefix)) indexBytes += indexChargeMax(key.length);
  }
  const storeBytes =
    indexBytes === 0 ? bytes : bytes + extraBytes(store, indexBytes) - extraBytes(store);
  return overrunOfKey(store, bytes) === null && overrunOfStore(store, storeBytes) === null;
}

/**
 * Checks all writes of one log entry against the quotas, and returns null if they fit. Each key
 * must occur only once in `writes`, and none may be a cache entry's. If the writes need the
 * reserve, this function records where the reserve begins.
 */
export function shortageOfWrites(
  store: SizedKeys,
  writes: KeyWrites,
  origins: WriteOrigins = {},
): Shortage | null {
  if (fitsWithoutFreeing(store, writes)) return null;
  const rules = sizeRulesAt(store.level);
  const added = totalsOfWrites(store, writes);
  const keyGrowthBytes = itemsBytesOf(added, rules);
  const growthBytes = bytesOf(added, rules);
  const keyFull = overrunOfKey(store, keyGrowthBytes);
  const indexGrowthBytes = rules.chargesIndex ? store.queues.indexGrowth(writes) : 0;
  const extraGrowthBytes =
    extraBytes(store, indexGrowthBytes, savingsOf(added, rules)) - extraBytes(store);
  const fullWithIndex = overrunOfStore(store, growthBytes + extraGrowthBytes);
  if (keyFull === null && fullWithIndex === null) return null;

  const kind = classifyWrite(store, writes, {
    ...origins,
    growthBytes: Math.max(growthBytes, keyGrowthBytes),
  });
  const allowance = allowances[kind];
  const { alwaysMovesJobs, dropsData } = queueRulesAt(store.level);
  const ofKey = keyFull && reduce(keyFull, allowedBytesOfKey(store, allowance, keyGrowthBytes));
  const full = allowance.ignoresIndex ? overrunOfStore(store, growthBytes) : fullWithIndex;
  // A write that is certain to be refused must not move the reserve.
  const isRefused = ofKey !== null && dropsData !== "on-demand";
  // Jobs that always move can outgrow their part of the reserve through the index alone.
  const usesReserve = !isRefused && (full !== null || (alwaysMovesJobs && fullWithIndex !== null));
  if (usesReserve) recordReserveUse(store, allowance);
  const ofStore = usesReserve ? full && reduce(full, allowedBytesOfStore(store, allowance)) : null;
  if (ofKey === null && ofStore === null) return null;
  const writtenKeys = Array.from(writes, ([key]) => key);
  return {
    ofKey,
    ofStore,
    growthBytes: Math.max(growthBytes + extraGrowthBytes, keyGrowthBytes),
    writtenKeys,
  };
}
