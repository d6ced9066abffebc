/**
 * Predicts the size of the store after a restore, as the quota counts it (store/space/usage.ts).
 */
import type { ClusterSpace } from "../../diagnostics/reports/cluster-space.ts";
import { type KeyVersion, type LeaseId, noLease } from "../../operations/command.ts";
import { isWindowKey } from "../../operations/counter-keys.ts";
import { reserveBytesOf } from "../../operations/limits.ts";
import { droppableBytesOf } from "../../operations/queues/droppable-parts.ts";
import { queueNameOf } from "../../operations/queues/names-in-keys.ts";
import { type QueueRules, queueRulesAt } from "../../operations/queues/queue-rules.ts";
import { droppableCharge, IndexGrowth } from "../../operations/sizes/index-charges.ts";
import {
  attachedKeyBytes,
  bytesOf,
  emptyTotals,
  entryBytesBy,
  extraBytesOf,
  type SizeRules,
  savingsOf,
  sizeRulesAt,
} from "../../operations/sizes/size-rules.ts";
import { keptWindowBytes } from "../../operations/sizes/window-share.ts";
import type { SpaceBreakdown } from "../../protocol/status.ts";
import { Batches, batchBytesMax } from "../batches.ts";

export type SizeOptions = {
  readonly level: number;
  /**
   * Returns true if a lease's keys get TTLs instead, which the quota counts per key and not per
   * lease. This is how a lease that has ended is restored.
   */
  readonly becomesTtl: (lease: LeaseId) => boolean;
  /** The number of keys that are written together. */
  readonly batchKeysMax?: number | undefined;
};

export type SizedKey = Pick<KeyVersion, "key" | "value" | "lease" | "expiresAt">;

/** Adds up the size of keys, their leases and their queues' index. Add the keys in sorted order. */
export class Size {
  /** The part of `bytes` that a full store can drop (queues/droppable-parts.ts). */
  droppableBytes = 0;
  indexBytes = 0;
  /** The part of `indexBytes` that is freed when all that data is dropped. */
  droppableIndexBytes = 0;
  /** The size of the window counters, which is not part of `bytes`. */
  windowBytes = 0;
  readonly rules: SizeRules;
  readonly leases = new Set<LeaseId>();
  readonly #totals = emptyTotals();
  readonly #options: SizeOptions;
  readonly #queueRules: QueueRules;
  /** Sorted keys arrive queue by queue, so only the current queue's groups are remembered. */
  #queue: { readonly name: string; readonly index: IndexGrowth } | null = null;
  readonly #batches: Batches;
  #droppableBytesBeforeBatch = 0;
  #peakBytes = 0;

  constructor(options: SizeOptions) {
    this.#options = options;
    this.rules = sizeRulesAt(options.level);
    this.#queueRules = queueRulesAt(options.level);
    this.#batches = new Batches(options.batchKeysMax);
  }

  /** The size without the index. */
  get bytes(): number {
    return bytesOf(this.#totals, this.rules);
  }

  /** How much less the keys count than at the first level. */
  get savedBytes(): number {
    return savingsOf(this.#totals, this.rules);
  }

  /**
   * The least space in which these keys can be written, without the index. A write can only drop
   * the data of jobs that are already in the store, so each batch must fit with its own data.
   */
  get bytesMin(): number {
    return this.#peakBytes;
  }

  add(items: readonly SizedKey[]): void {
    const { becomesTtl } = this.#options;
    const totals = this.#totals;
    const { dropsData } = this.#queueRules;
    for (const item of items) {
      const { key, lease, expiresAt } = item;
      const value = item.value!;
      if (this.#batches.add({ key, value }) !== null)
        this.#droppableBytesBeforeBatch = this.droppableBytes;
      const hasTtl = lease !== noLease && (expiresAt !== undefined || becomesTtl(lease));
      // The store evicts the window counters that do not fit.
      if (hasTtl && this.rules.hasWindowCounters && isWindowKey(key)) {
        const counter = { keyLength: key.length, valueLength: value.length, hasTtl };
        this.windowBytes += entryBytesBy(this.rules, counter);
        continue;
      }
      totals.valueLengths += value.length;
      totals.keys += 1;
      totals.keyLengths += key.length;
      if (hasTtl) totals.ttls += 1;
      else if (lease !== noLease) {
        this.leases.add(lease);
        totals.leases = this.leases.size;
        totals.attachedBytes += attachedKeyBytes(key.length);
      }
      if (this.rules.chargesIndex) this.#addToIndex(key, value);
      if (dropsData === "on-demand") this.#addDroppable(key, value);
      this.#peakBytes = Math.max(this.#peakBytes, this.bytes - this.#droppableBytesBeforeBatch);
    }
  }

  #addToIndex(key: string, value: Uint8Array): void {
    const name = queueNameOf(key);
    if (name === undefined) return;
    if (this.#queue?.name !== name)
      this.#queue = { name, index: new IndexGrowth(this.rules.indexCharges, this.#queueRules) };
    this.indexBytes += this.#queue.index.add({ name, key, value }, undefined);
  }

  #addDroppable(key: string, value: Uint8Array): void {
    const bytes = droppableBytesOf(key, value, this.#queueRules);
    this.droppableBytes += bytes;
    if (bytes > 0) this.droppableIndexBytes += droppableCharge(key.length);
  }
}

export type Fit = {
  readonly currentBytes: number;
  /** The size of the restored store if it keeps all data. */
  readonly neededBytes: number;
  /** The smallest quota that the restore needs if the store drops the data of completed jobs. */
  readonly neededBytesMin: number;
  /** How much of their data the completed jobs lose, to other keys and to window counters. */
  readonly droppedBytes: number;
};

/** Predicts the store's size after the keys of `saved` have taken the place of `replaced`. */
export function predictFit(
  space: ClusterSpace,
  { saved, replaced }: Readonly<Record<"saved" | "replaced", Size>>,
): Fit {
  const current: SpaceBreakdown = space.breakdown ?? {
    storedBytes: space.usedBytes,
    indexBytes: 0,
    droppableBytes: 0,
    droppableIndexBytes: 0,
  };
  const extra = (indexBytes: number, savedBytes: number): number =>
    extraBytesOf({ indexBytes, savedBytes }, saved.rules, space.quota);
  const { savedBytes: currentSavedBytes = 0 } = current;
  const savedBytes = Math.max(0, currentSavedBytes - replaced.savedBytes) + saved.savedBytes;
  const keptBytes = Math.max(0, current.storedBytes - replaced.bytes);
  const kept = (part: "indexBytes" | "droppableBytes" | "droppableIndexBytes"): number =>
    Math.max(0, current[part] - replaced[part]);
  const indexBytes = kept("indexBytes") + saved.indexBytes;
  // The store accepts a write only if the data alone makes enough space, so the index of the jobs
  // that the last batch drops does not help. That index is smaller than a batch.
  const freedIndexBytes = Math.max(
    0,
    kept("droppableIndexBytes") + saved.droppableIndexBytes - batchBytesMax,
  );
  const neededBytes = keptBytes + saved.bytes + extra(indexBytes, savedBytes);
  const { quotaBytes, quota, windowCounters } = space;
  const windowBytes = keptWindowBytes(saved.rules, {
    windowBytes:
      Math.max(0, (windowCounters?.bytes ?? 0) - replaced.windowBytes) + saved.windowBytes,
    quotaBytes,
    reserveBytes: reserveBytesOf(quota.memoryBytes),
  });
  const excessBytes = Math.max(0, neededBytes + windowBytes - quotaBytes);
  return {
    droppedBytes: Math.min(excessBytes, kept("droppableBytes") + saved.droppableBytes),
    currentBytes: current.storedBytes + extra(current.indexBytes, currentSavedBytes),
    neededBytes,
    neededBytesMin:
      keptBytes -
      kept("droppableBytes") +
      saved.bytesMin +
      extra(indexBytes - freedIndexBytes, savedBytes),
  };
}

/**
 * Jobs that are retried or fail in a full store grow by a few counters, which no quota refuses. This
 * is their size, as a share of the quota, in a store that holds nothing but small jobs.
 */
const movedJobsShare = 1 / 16;

/**
 * Returns true if nodes with these settings can have held the keys of `saved`, although they exceed
 * the quota: because the store was using its reserve, or because it was at a level that does not
 * count the queues' index. `Fit.neededBytes` must cover a restore of all keys.
 */
export function couldHaveHeld(space: ClusterSpace, saved: Size, { neededBytes }: Fit): boolean {
  const { quota, quotaBytes, earlierQuotaBytes } = space;
  const limitAbove = (bytes: number): number =>
    bytes + reserveBytesOf(quota.memoryBytes) + movedJobsShare * bytes;
  const earlierBytes = saved.bytes + saved.savedBytes;
  return neededBytes <= limitAbove(quotaBytes) || earlierBytes <= limitAbove(earlierQuotaBytes);
}
