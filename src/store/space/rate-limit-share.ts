/** Keeps rate limits and counters within their share of a quota, so that they cannot fill the store. */

import { quotaBytesOf } from "../../machine/quota.ts";
import { type LeaseId, noLease } from "../../operations/command.ts";
import { isCounterKey } from "../../operations/counter-keys.ts";
import { rateLimitShares } from "../../operations/limits.ts";
import { type Intervals, intersect } from "../../operations/rights.ts";
import { sizeRulesAt } from "../../operations/sizes/size-rules.ts";
import type { KeyWrites } from "../keys/key-writes.ts";
import { rateLimitIntervals } from "../keys/range-sizes.ts";
import type { StoreFull } from "./quota.ts";
import { type RateLimitSize, rateLimitSizeIn, type SizedKeys } from "./usage.ts";

/** Returns true if an increment of the key is limited like an "admit" step. */
export const isCounter = (level: number, key: string): boolean =>
  sizeRulesAt(level).hasCounters && isCounterKey(key);

/**
 * Checks that the writes of rate limits and counters fit in the share of the quota that they may
 * use. A lower threshold applies when a write creates a key, so that the existing ones still have
 * space to record requests. Window counters have a share of their own, and are never refused.
 */
export function refuseAdmissions(store: SizedKeys, writes: KeyWrites): StoreFull | null {
  const { keys, quota, keyQuota, level } = store;
  const rules = sizeRulesAt(level);
  if (!rules.hasReserve) return null;
  const growth: RateLimitSize = { itemBytes: 0, ttlBytes: 0 };
  /** Returns false if the version does not count toward the share. */
  const add = (
    key: string,
    version: { readonly lease: LeaseId; readonly valueLength: number } | null | undefined,
    count: number,
  ): boolean => {
    if (!version || keys.isWindowCounter(key, version.lease)) return false;
    growth.itemBytes += count * keys.itemBytes(key.length, version.valueLength);
    if (rules.hasStrictRateLimitShare && version.lease !== noLease)
      growth.ttlBytes += count * rules.ttlBytes;
    return true;
  };
  let hasNewName = false;
  for (const [key, write] of writes) {
    const wasCounted = add(key, keys.headerOf(key), -1);
    const written = write && { lease: write.lease, valueLength: write.value.length };
    if (add(key, written, 1) && !wasCounted) hasNewName = true;
  }
  const growthBytes = growth.itemBytes + growth.ttlBytes;
  if (growthBytes <= 0) return null;

  const share = hasNewName ? rateLimitShares.newNames : rateLimitShares.all;
  const refuse = (intervals: Intervals, bytes: number, isOfStore: boolean): StoreFull | null => {
    const quotaBytes = Math.floor(share * bytes);
    const size = rateLimitSizeIn(store, intervals);
    const usedBytes = size.itemBytes + size.ttlBytes;
    if (usedBytes + growthBytes <= quotaBytes) return null;
    // What was admitted below level 10 can exceed the stricter share. These rate limits must keep
    // working, so they are held only to the rule under which they were admitted.
    const fitsEarlierRule = !isOfStore || size.itemBytes + growth.itemBytes <= quotaBytes;
    if (!hasNewName && usedBytes > quotaBytes && fitsEarlierRule) return null;
    return { kind: "store-full", resource: "rate-limits", quotaBytes };
  };
  const ofStore = quota && refuse(rateLimitIntervals, quotaBytesOf(quota), true);
  if (ofStore !== null || keyQuota === null || !rules.hasStrictRateLimitShare) return ofStore;
  return refuse(intersect(keyQuota.intervals, rateLimitIntervals), keyQuota.bytes, false);
}
