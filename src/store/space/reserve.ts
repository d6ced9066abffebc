/**
 * The reserve is the space above a quota that some kinds of writes may use (allowances.ts). This file
 * keeps track of where the store's reserve begins, which is replicated state, and computes how much
 * of a reserve a write may use.
 */

import { must } from "../../base/assert.ts";
import { type Capacity, quotaBytesOf } from "../../machine/quota.ts";
import { reserveBytesOf } from "../../operations/limits.ts";
import { queueRulesAt } from "../../operations/queues/queue-rules.ts";
import { intersect } from "../../operations/rights.ts";
import { sizeRulesAt } from "../../operations/sizes/size-rules.ts";
import { lockIntervals } from "../keys/range-sizes.ts";
import { type Allowance, jobsShare } from "./allowances.ts";
import { extraBytes, type SizedKeys, savedBytes, storedBytes, usedBytes } from "./usage.ts";

export function changeQuota(store: SizedKeys, quota: Capacity): void {
  // Ordinary writes may have filled the store up to the old quota since `reserveBase` was last
  // recorded. The data from those writes must not count as using the reserve, so `reserveBase` is
  // raised to at least the old quota.
  if (store.reserveBase !== null && store.quota !== null)
    store.reserveBase = Math.max(store.reserveBase, quotaBytesOf(store.quota));
  changeCharges(store, { quota });
}

/**
 * Changes the level or the quota, which both determine how much of the queues' index is charged. If
 * the same keys then count as more bytes, the reserve moves up by that amount. Otherwise, the new
 * charges would use up the reserve of a full store, and workers could not drain it.
 */
export function changeCharges(
  store: SizedKeys,
  change: Pick<SizedKeys, "level"> | Pick<SizedKeys, "quota">,
): void {
  const { quota, reserveBase } = store;
  const before = usedBytes(store);
  Object.assign(store, change);
  const growthBytes = usedBytes(store) - before;
  if (growthBytes <= 0 || reserveBase === null || quota === null) return;
  store.reserveBase = Math.max(reserveBase, quotaBytesOf(quota)) + growthBytes;
}

export const isQuotaSuspended = (store: SizedKeys): boolean =>
  store.isRestoringBeyondQuota && sizeRulesAt(store.level).restoresBeyondQuota;

/**
 * Places the reserve at the end of a restore that has suspended the quota. What the backed-up store
 * had used of its reserve is used here too, or the store could grow by another reserve with each
 * restore. As in `changeCharges`, the reserve moves up by what only the newer charges count.
 */
export function resumeQuota(store: SizedKeys): void {
  if (!isQuotaSuspended(store) || store.quota === null) return;
  const newChargesBytes = Math.max(0, extraBytes(store) - savedBytes(store));
  store.reserveBase = quotaBytesOf(store.quota) + newChargesBytes;
  store.lockReserveBase = null;
}

const mayUseReserve = (level: number, { storeShare }: Allowance): boolean =>
  storeShare > 0 && sizeRulesAt(level).hasReserve;

/** Returns the size of an allowance's share of the store's reserve. */
export const shareBytesOf = ({ quota }: SizedKeys, { storeShare }: Allowance): number =>
  quota === null ? 0 : storeShare * reserveBytesOf(quota.memoryBytes);

/** Returns the store size at which the jobs' part of the reserve ends. */
const jobsLimitOf = (reserveBase: number, quota: Capacity): number =>
  reserveBase + jobsShare * reserveBytesOf(quota.memoryBytes);

const bytesOutsideQueues = (store: SizedKeys): number =>
  storedBytes(store) - store.queues.itemsBytes;

/** Records where the reserve begins, before a write that exceeds the store's quota is judged. */
export function recordReserveUse(store: SizedKeys, allowance: Allowance): void {
  const { quota, level } = store;
  if (quota === null || !mayUseReserve(level, allowance)) return;
  const used = usedBytes(store);
  const base = Math.max(quotaBytesOf(quota), Math.min(store.reserveBase ?? used, used));
  store.reserveBase = base;
  if (!queueRulesAt(level).alwaysMovesJobs) return;
  if (used <= jobsLimitOf(base, quota) || store.lockReserveBase === null)
    store.lockReserveBase = bytesOutsideQueues(store);
}

/**
 * Returns the number of bytes by which a write may exceed the store's quota. `recordReserveUse` must
 * have been called for the write.
 */
export function allowedBytesOfStore(store: SizedKeys, allowance: Allowance): number {
  const { quota, level } = store;
  if (quota === null || !mayUseReserve(level, allowance)) return 0;
  const base = must(store.reserveBase, "the start of the reserve has been recorded");
  const allowedBytes = base - quotaBytesOf(quota) + shareBytesOf(store, allowance);
  if (!queueRulesAt(level).alwaysMovesJobs || allowance.storeShare <= jobsShare)
    return allowedBytes;
  // What the queues have taken beyond their part does not count against locks and sessions.
  const otherGrowthBytes = bytesOutsideQueues(store) - store.lockReserveBase!;
  const takenByJobs = usedBytes(store) - jobsLimitOf(base, quota) - otherGrowthBytes;
  return allowedBytes + Math.max(0, takenByJobs);
}

/** Returns the number of bytes by which a write may exceed the quota of its named key. */
export function allowedBytesOfKey(
  { keys, keyQuota }: SizedKeys,
  { keyShare }: Allowance,
  growthBytes: number,
): number {
  if (keyQuota === null) return 0;
  const reserveBytes = reserveBytesOf(keyQuota.bytes);
  if (keyShare !== "locks") return keyShare * reserveBytes;
  const lockBytes = keys.sizes.bytesIn(intersect(keyQuota.intervals, lockIntervals));
  return lockBytes + growthBytes <= reserveBytes ? Number.POSITIVE_INFINITY : 0;
}
