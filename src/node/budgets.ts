/**
 * Divides the memory and the disk of a node: the budgets of its log and its requests, and the size of the store for which
 * it has room (docs/reference/limits.md, "Quota").
 */
import type { Capacity } from "../machine/quota.ts";
import { requestLimits } from "../replica/pending-writes.ts";
import { defaultSnapshotSettings } from "../replica/snapshots/snapshot-file.ts";
import { storeLimits } from "../store/operations/command.ts";
import { reserveBytesOf } from "../store/operations/limits.ts";
import { watcherLimits } from "../store/operations/watch-messages.ts";

const mib = 2 ** 20;

/**
 * The runtime, its compiled code and its uncollected garbage. An application has loaded most of the
 * runtime anyway. A thread on Bun takes about 12 MiB more, but no release may lower a quota: that
 * would make existing stores full.
 */
const runtimeBytes = { process: 152 * mib, thread: 57 * mib } as const;
/** Memory for each byte of the quota: slabs have unused space, and garbage grows with the heap. */
const memoryPerStoreByte = 1.25;
/** The snapshot, the next snapshot, the log between them, and the log while the next snapshot is written. Older snapshots are deleted to make room. */
const diskCopies = 4;
/** A node with less memory than it needs can still serve locks and configuration. */
const quotaBytesMin = 4 * mib;

export type Budgets = {
  /** Log since the last snapshot, and log before it. */
  readonly logBytes: number;
  readonly keptLogBytes: number;
  readonly segmentBytes: number;
  /** Writes that wait for their commit. */
  readonly pendingBytes: number;
  readonly historyBytes: number;
  /** Compacted changes that watchers still need. */
  readonly watchBytes: number;
  /** The log and the old versions that a snapshot or a follower holds, if the store is full. Writes are slowed to stay within it. */
  readonly backlogBytes: number;
  /** The part of a snapshot that is written in one turn. */
  readonly sliceBytes: number;
  /** A received snapshot that is loaded besides the old store. */
  readonly secondStateBytes: number;
  /** The size of the store for which the memory is sufficient. */
  readonly storeBytes: number;
};

/** `diskBytes`: free space plus the node's own files, at its start. */
export function budgetsFor(machine: {
  readonly memoryBytes: number;
  readonly diskBytes: number;
  readonly segmentBytesMax: number;
  /** The node is a thread of an application, and `memoryBytes` is what it may add. */
  readonly isEmbedded?: boolean | undefined;
}): Budgets {
  const share = Math.max(mib, wholeMib(Math.min(machine.memoryBytes, machine.diskBytes) / 32));
  const logBytes = Math.min(defaultSnapshotSettings.everyBytes, share);
  const keptLogBytes = Math.min(defaultSnapshotSettings.keptBytesMax, share / 2);
  // A pending write has several copies, for which a thread has no reserve.
  const pendingShare = machine.isEmbedded === true ? share / 2 : share;
  const pendingBytes = Math.min(requestLimits.writeBytesMax, pendingShare);
  const historyBytes = Math.min(storeLimits.historyBytesMax, Math.max(2 * mib, share));
  const watchBytes = Math.min(watcherLimits.keptBytesMax, Math.max(2 * mib, share));
  const backlogBytes = (machine.isEmbedded === true ? 2 : 3) * wholeMib(machine.memoryBytes / 32);
  // An old version takes up to twice the size that it counts. The streams to the clients hold `pendingBytes` too, and
  // the keys of watches take `watchBytes` too.
  const budgetBytes = backlogBytes + 2 * pendingBytes + 2 * historyBytes + 2 * watchBytes;
  const ownBytes = runtimeBytes[machine.isEmbedded === true ? "thread" : "process"];
  const roomBytes = (machine.memoryBytes - ownBytes - budgetBytes) / memoryPerStoreByte;
  // Locks and jobs have a reserve above the quota.
  const storeBytes = wholeMib(roomBytes - reserveBytesOf(roomBytes));
  return {
    logBytes,
    keptLogBytes,
    pendingBytes,
    historyBytes,
    watchBytes,
    backlogBytes,
    sliceBytes: Math.min(defaultSnapshotSettings.sliceBytesMax, backlogBytes / 8),
    // In memory, tiny keys take eight times their size in a snapshot.
    secondStateBytes: Math.min(defaultSnapshotSettings.secondStateBytesMax, backlogBytes / 8),
    // A node that starts reads whole segments.
    segmentBytes: Math.min(machine.segmentBytesMax, share),
    storeBytes: Math.max(quotaBytesMin, storeBytes),
  };
}

export type DiskUse = {
  /** Free space plus the node's own files. It does not change when the node writes or removes a file. */
  readonly roomBytes: number;
  readonly snapshotBytes: number;
};

/** What the disk holds besides the copies of the store. */
export function diskReserveBytes(budgets: Budgets): number {
  const { logBytes, keptLogBytes, segmentBytes, pendingBytes, historyBytes } = budgets;
  // Each of two snapshots contains the history, and the versions that it has written.
  return logBytes + keptLogBytes + pendingBytes + 2 * segmentBytes + 4 * historyBytes;
}

export function capacityOf(budgets: Budgets, { roomBytes, snapshotBytes }: DiskUse): Capacity {
  const { historyBytes, storeBytes } = budgets;
  const copyBytes = (roomBytes - diskReserveBytes(budgets)) / diskCopies;
  // A snapshot of a larger store, and a log of its size, stay until the next snapshot is complete.
  const excessBytes = Math.max(0, snapshotBytes - 2 * historyBytes - copyBytes);
  const onDisk = Math.max(0, Math.floor(copyBytes - excessBytes));
  return { memoryBytes: storeBytes, diskBytes: Math.min(storeBytes, onDisk), historyBytes };
}

const wholeMib = (bytes: number): number => Math.floor(bytes / mib) * mib;
