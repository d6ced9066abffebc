/**
 * Computes the usage of a quota that operators and their alerts see. Data that the store can drop or
 * evict refuses no write, so it must not raise a warning.
 */

import { quotaBytesOf } from "../../machine/quota.ts";
import { queueRulesAt } from "../../operations/queues/queue-rules.ts";
import {
  evictableBytes,
  evictableBytesOfKey,
  type KeyQuota,
  type SizedKeys,
  usedBytes,
} from "./usage.ts";

/** The fraction of a quota up to which such data is reported. It is below every warning threshold. */
const reportedShare = 3 / 4;

function reportedUsage(
  level: number,
  use: Readonly<Record<"bytes" | "droppableBytes" | "quotaBytes", number>>,
): number {
  const { bytes, droppableBytes, quotaBytes } = use;
  if (queueRulesAt(level).dropsData !== "on-demand") return bytes;
  return Math.max(bytes - droppableBytes, Math.min(bytes, Math.floor(reportedShare * quotaBytes)));
}

export const reportedStoreBytes = (
  store: SizedKeys,
  { withCaches }: { readonly withCaches: boolean } = { withCaches: true },
): number => {
  const entryBytes = withCaches ? evictableBytes(store) : 0;
  return reportedUsage(store.level, {
    bytes: usedBytes(store) + entryBytes,
    droppableBytes: store.queues.droppable.bytes + entryBytes,
    quotaBytes: store.quota === null ? Number.POSITIVE_INFINITY : quotaBytesOf(store.quota),
  });
};

export const reportedKeyBytes = (store: SizedKeys, quota: KeyQuota): number =>
  reportedUsage(store.level, {
    bytes: store.keys.sizes.bytesIn(quota.intervals),
    droppableBytes:
      store.keys.sizes.droppableBytesIn(quota.intervals) + evictableBytesOfKey(store, quota),
    quotaBytes: quota.bytes,
  });
