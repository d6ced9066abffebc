/**
 * Measures a running node's disk space, and provides the node's budgets and current capacity. The
 * monitor has no timer of its own. Instead, it checks at the start of each replica turn whether a
 * measurement is due.
 */
import { distantPast, type FeatureLevel, type Millis } from "../base/ids.ts";
import type { Capacity } from "../machine/quota.ts";
import { type FolderSpace, measureFolder, measureFreeBytes } from "../platform/resources.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  parseSnapshotName,
  snapshotNames,
} from "../storage/file-names.ts";
import { type Budgets, budgetsFor, capacityOf, type DiskUse, diskReserveBytes } from "./budgets.ts";
import type { NodeConfig } from "./config.ts";

const timing = {
  /**
   * Measurement interval while the node is writing or serving clients, and for `busyForMs`
   * afterward.
   */
  busyMs: 500,
  busyForMs: 2000,
  idleMs: 5000,
} as const;

export type CapacityMonitor = {
  readonly budgets: Budgets;
  readonly capacity: (level: FeatureLevel) => Capacity;
  /** The capacities with those `memoryFallbackBytes` that exceed the node's memory. */
  readonly fallbackCapacities: readonly ((level: FeatureLevel) => Capacity)[];
  /** Returns the free disk space minus the amount reserved for the budgets. */
  readonly spareDiskBytes: () => number;
  readonly beforeTurn: (
    now: Millis,
    turn: { readonly isBusy: boolean; readonly isWaking: boolean },
  ) => void;
};

export async function startCapacityMonitor(config: NodeConfig): Promise<CapacityMonitor> {
  const { id, dataFolder, memoryBytesMax: memoryBytes, segmentBytesMax, isEmbedded } = config;
  // Only segments and snapshots count as reclaimable space. Saved copies of damaged files do not
  // count, because the node never removes them.
  const ownFiles = (names: readonly string[]): readonly string[] => [
    activeSegmentName(id),
    ...closedSegmentNames(id, names),
    ...snapshotNames(id, names),
  ];
  const measure = async (): Promise<DiskUse & FolderSpace> => {
    const space = await measureFolder(dataFolder, ownFiles);
    return { ...space, ...diskUseOf(space) };
  };
  let disk = await measure();
  const machine = { diskBytes: disk.roomBytes, segmentBytesMax, isEmbedded };
  const budgets = budgetsFor({ ...machine, memoryBytes });
  const fallbackBudgets = (config.memoryFallbackBytes ?? [])
    .filter((bytes) => bytes > memoryBytes)
    .map((bytes): Budgets => {
      const { storeBytes, earlierStoreBytes } = budgetsFor({ ...machine, memoryBytes: bytes });
      return { ...budgets, storeBytes, earlierStoreBytes };
    });
  let isMeasuring = false;
  let measuredAt = distantPast;
  let busyAt = distantPast;
  const beforeTurn: CapacityMonitor["beforeTurn"] = (now, { isBusy, isWaking }) => {
    if (isBusy) busyAt = now;
    const intervalMs = now - busyAt < timing.busyForMs ? timing.busyMs : timing.idleMs;
    if (isMeasuring || now - measuredAt < intervalMs) return;
    measuredAt = now;
    if (isWaking) {
      // The node is waking from idle sleep and must not act on a stale measurement, so measure the
      // free space synchronously. The node's own files do not need to be measured again, because
      // they cannot change during sleep.
      const space = { ...disk, freeBytes: measureFreeBytes(dataFolder) };
      disk = { ...space, ...diskUseOf(space) };
      return;
    }
    isMeasuring = true;
    void measure().then((measured) => {
      disk = measured;
      isMeasuring = false;
    });
  };
  return {
    budgets,
    capacity: (level) => capacityOf(budgets, disk, level),
    fallbackCapacities: fallbackBudgets.map((larger) => (level) => capacityOf(larger, disk, level)),
    spareDiskBytes: () => disk.freeBytes - diskReserveBytes(budgets),
    beforeTurn,
  };
}

function diskUseOf({ freeBytes, fileBytes }: FolderSpace): DiskUse {
  let roomBytes = freeBytes;
  let snapshotBytes = 0;
  for (const [name, bytes] of fileBytes) {
    roomBytes += bytes;
    if (parseSnapshotName(name) !== null) snapshotBytes = Math.max(snapshotBytes, bytes);
  }
  return { roomBytes, snapshotBytes };
}
