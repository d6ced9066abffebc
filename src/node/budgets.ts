/**
 * Divides a node's memory and disk space into budgets for its log and its requests, and computes
 * the largest store size that fits in the remaining space (docs/reference/limits.md, "Quota").
 */
import { latestLevel } from "../machine/feature-level.ts";
import type { Capacity } from "../machine/quota.ts";
import { storeLimits } from "../operations/command.ts";
import { reserveBytesOf } from "../operations/limits.ts";
import { sizeRulesAt } from "../operations/sizes/size-rules.ts";
import { watcherLimits } from "../operations/watch-messages.ts";
import { requestLimits } from "../replica/admission/limits.ts";
import { backlogLimits } from "../replica/snapshots/backlog.ts";
import { defaultSnapshotSettings, snapshotLimits } from "../replica/snapshots/snapshot-file.ts";

const mib = 2 ** 20;

/**
 * Memory set aside for the runtime, its compiled code, uncollected garbage and the unused space in
 * slabs. The last two grow with the store, so the amount is
 * `max(bytesMin, baseBytes + overheadPerStoreByte * store size)`. A node that runs as a thread needs
 * less than a separate process, because the application has already loaded most of the runtime.
 */
const overheads = {
  process: { bytesMin: 152 * mib, baseBytes: 108 * mib },
  thread: { bytesMin: 67 * mib, baseBytes: 67 * mib },
} as const;
/**
 * A busy thread needs more than its amount in `overheads`, but its quota must not be lower than at
 * level 5. A nearly full store therefore leaves this much less for the backlog.
 */
const threadBorrowedBytes = 5 * mib;
/**
 * With many small keys, a thread also needs this much for compiled code and for partly used pages.
 * The store counts it as a surcharge, which does not affect what fitted at lower levels.
 */
const threadSurchargeBytes = 8 * mib;
const overheadPerStoreByte = 1 / 5;
/** Bytes of memory for each byte of the history, whose changes have a row besides their records. */
const memoryPerHistoryByte = 1.25;
/**
 * The values that determine the quota below level 6. They must never change. Today's quota is at
 * least as large, so that an old store still fits, and a restore uses them to recognize the backup
 * of such a store.
 */
const earlierLevels = {
  runtimeBytes: { process: 152 * mib, thread: 57 * mib },
  memoryPerStoreByte: 1.25,
} as const;
/**
 * The disk space that a node needs, as a multiple of the store's size. The space must hold the
 * current snapshot, the next snapshot, the log between the two, and the log that accumulates while
 * the next snapshot is written. Older snapshots are deleted to free up space.
 */
const diskCopies = 4;
/**
 * The smallest quota, so that a node that is short of memory can still serve locks and
 * configuration data.
 */
const quotaBytesMin = 4 * mib;

export type Budgets = {
  /**
   * Size limits for the log. `logBytes` covers the entries after the last snapshot, and
   * `keptLogBytes` the entries kept from before it.
   */
  readonly logBytes: number;
  readonly keptLogBytes: number;
  readonly segmentBytes: number;
  /** Size limit for writes that are waiting to be committed. */
  readonly pendingBytes: number;
  readonly historyBytes: number;
  /** Size limit for the changes that are kept after compaction because watchers still need them. */
  readonly watchBytes: number;
  /**
   * The size limit for the backlog when the store is at its quota. The backlog consists of the log
   * entries and old key versions that stay in memory for a snapshot or a lagging follower. The
   * leader throttles writes to keep the backlog within this limit. Watches borrow from it.
   */
  readonly backlogBytes: number;
  /** The last part of the store, which takes its memory from the backlog. */
  readonly borrowedStoreBytes: number;
  /** Maximum amount of snapshot data written in one replica turn. */
  readonly sliceBytes: number;
  /** Size of the chunks in which a snapshot is sent to a follower. */
  readonly chunkBytes: number;
  /** Maximum size of a received snapshot that is loaded while the old store is still in memory. */
  readonly secondStateBytes: number;
  /** Size of the largest store that fits in memory. */
  readonly storeBytes: number;
  /** The part of `storeBytes` that a store of small keys cannot use (see machine/quota.ts). */
  readonly surchargeBytes: number;
  /** Like `storeBytes`, but for a store below level 6. */
  readonly earlierStoreBytes: number;
};

/**
 * Computes a node's budgets from its memory and disk space. `diskBytes` is the free space plus the
 * size of the node's own files, measured at startup.
 */
export function budgetsFor(machine: {
  readonly memoryBytes: number;
  readonly diskBytes: number;
  readonly segmentBytesMax: number;
  /**
   * True if the node runs as a thread in an application. `memoryBytes` is then the amount that the
   * node may add to the application's memory use.
   */
  readonly isEmbedded?: boolean | undefined;
}): Budgets {
  const share = Math.max(mib, wholeMib(Math.min(machine.memoryBytes, machine.diskBytes) / 32));
  const logBytes = Math.min(defaultSnapshotSettings.everyBytes, share);
  const keptLogBytes = Math.min(defaultSnapshotSettings.keptBytesMax, share / 2);
  // Each pending write exists as several copies in memory. An embedded node has no headroom for
  // those copies, so its budget for pending writes is halved.
  const pendingShare = machine.isEmbedded === true ? share / 2 : share;
  const pendingBytes = Math.min(requestLimits.writeBytesMax, pendingShare);
  const historyBytes = Math.min(storeLimits.historyBytesMax, Math.max(2 * mib, share));
  const watchBytes = Math.min(watcherLimits.keptBytesMax, Math.max(2 * mib, share));
  const backlogBytes = (machine.isEmbedded === true ? 2 : 3) * wholeMib(machine.memoryBytes / 32);
  // The watched keys can take up as much as the changes that are kept for watches. Both are in one
  // pool with the backlog, whose capacity shrinks as they grow (replica/snapshots/backlog.ts).
  const poolBytes = Math.max(backlogBytes, backlogLimits.ownShare * backlogBytes + 2 * watchBytes);
  // `pendingBytes` is counted twice, because the client streams can buffer an equal amount.
  const budgetBytes = poolBytes + 2 * pendingBytes + memoryPerHistoryByte * historyBytes;
  const host = machine.isEmbedded === true ? "thread" : "process";
  const { bytesMin, baseBytes } = overheads[host];
  const roomBytes = Math.min(
    machine.memoryBytes - budgetBytes - bytesMin,
    (machine.memoryBytes - budgetBytes - baseBytes) / (1 + overheadPerStoreByte),
  );
  const earlierBudgetBytes = backlogBytes + 2 * (pendingBytes + historyBytes + watchBytes);
  const earlierRoomBytes =
    (machine.memoryBytes - earlierLevels.runtimeBytes[host] - earlierBudgetBytes) /
    earlierLevels.memoryPerStoreByte;
  return {
    logBytes,
    keptLogBytes,
    pendingBytes,
    historyBytes,
    watchBytes,
    backlogBytes,
    borrowedStoreBytes: host === "thread" ? threadBorrowedBytes : 0,
    sliceBytes: Math.min(defaultSnapshotSettings.sliceBytesMax, backlogBytes / 8),
    // The leader holds each unacknowledged chunk twice: as it was read, and as a message.
    chunkBytes: Math.min(
      defaultSnapshotSettings.chunkBytes,
      backlogBytes / 8 / snapshotLimits.streamedChunksMax,
    ),
    // Divide by 8 because keys and their indexes can take up several times as much space in memory
    // as they do in a snapshot.
    secondStateBytes: Math.min(defaultSnapshotSettings.secondStateBytesMax, backlogBytes / 8),
    // Old entries are deleted a segment at a time, so a small node needs small segments.
    segmentBytes: Math.min(machine.segmentBytesMax, share),
    // Raising the level must never lower the quota.
    storeBytes: quotaWithin(Math.max(roomBytes, earlierRoomBytes)),
    surchargeBytes: host === "thread" ? threadSurchargeBytes : 0,
    earlierStoreBytes: quotaWithin(earlierRoomBytes),
  };
}

/** Returns the quota that fits in `roomBytes` together with its reserve for locks and jobs. */
const quotaWithin = (roomBytes: number): number =>
  Math.max(quotaBytesMin, wholeMib(roomBytes - reserveBytesOf(roomBytes)));

export type DiskUse = {
  /**
   * Free space plus the size of the node's own files. This sum stays the same when the node writes
   * or removes a file.
   */
  readonly roomBytes: number;
  readonly snapshotBytes: number;
};

/**
 * Returns the disk space that the node needs regardless of the store's size. This is in addition to
 * the space that `diskCopies` accounts for.
 */
export function diskReserveBytes(budgets: Budgets): number {
  const { logBytes, keptLogBytes, segmentBytes, pendingBytes, historyBytes } = budgets;
  // The factor of 4 comes from the two snapshots on disk. Each snapshot needs `historyBytes` for
  // the change history, and the same amount again for the key versions that those changes wrote.
  return logBytes + keptLogBytes + pendingBytes + 2 * segmentBytes + 4 * historyBytes;
}

export function capacityOf(
  budgets: Budgets,
  { roomBytes, snapshotBytes }: DiskUse,
  level: number = latestLevel,
): Capacity {
  const { historyBytes, surchargeBytes } = budgets;
  const { hasLargerQuota } = sizeRulesAt(level);
  const storeBytes = hasLargerQuota ? budgets.storeBytes : budgets.earlierStoreBytes;
  const copyBytes = (roomBytes - diskReserveBytes(budgets)) / diskCopies;
  // `copyBytes` is the disk space allotted to one copy of the store. If the store has shrunk, the
  // current snapshot may exceed that allotment. The oversized snapshot and an equally large log
  // stay on disk until the next snapshot is complete. To leave room for them, reduce the capacity
  // by the amount that the snapshot exceeds its allotment.
  const excessBytes = Math.max(0, snapshotBytes - 2 * historyBytes - copyBytes);
  const onDisk = Math.max(0, Math.floor(copyBytes - excessBytes));
  const capacity = {
    memoryBytes: storeBytes,
    diskBytes: Math.min(storeBytes, onDisk),
    historyBytes,
  };
  return hasLargerQuota && surchargeBytes > 0 ? { ...capacity, surchargeBytes } : capacity;
}

const wholeMib = (bytes: number): number => Math.floor(bytes / mib) * mib;
