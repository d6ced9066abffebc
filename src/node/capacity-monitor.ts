/** Measures the disk of a running node, and provides its budgets and its present capacity. */
import type { Capacity } from "../machine/quota.ts";
import { type FolderSpace, measureFolder } from "../platform/resources.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  parseSnapshotName,
  snapshotNames,
} from "../storage/file-names.ts";
import { type Budgets, budgetsFor, capacityOf, type DiskUse, diskReserveBytes } from "./budgets.ts";
import type { NodeConfig } from "./config.ts";

const measureMs = 500;

export type CapacityMonitor = {
  readonly budgets: Budgets;
  readonly capacity: () => Capacity;
  /** The free space of the disk, less the reserve for the budgets. */
  readonly spareDiskBytes: () => number;
  readonly stop: () => void;
};

export async function startCapacityMonitor(config: NodeConfig): Promise<CapacityMonitor> {
  const { id, dataFolder, memoryBytesMax: memoryBytes, segmentBytesMax, isEmbedded } = config;
  // Only segments and snapshots: the node never removes the copies of damaged files.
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
  const budgets = budgetsFor({
    memoryBytes,
    diskBytes: disk.roomBytes,
    segmentBytesMax,
    isEmbedded,
  });
  let isMeasuring = false;
  const timer = setInterval(async () => {
    if (isMeasuring) return;
    isMeasuring = true;
    disk = await measure();
    isMeasuring = false;
  }, measureMs);
  return {
    budgets,
    capacity: () => capacityOf(budgets, disk),
    spareDiskBytes: () => disk.freeBytes - diskReserveBytes(budgets),
    stop: () => clearInterval(timer),
  };
}

function diskUseOf({ freeBytes, fileBytes }: FolderSpace): DiskUse {
  let [roomBytes, snapshotBytes] = [freeBytes, 0];
  for (const [name, bytes] of fileBytes) {
    roomBytes += bytes;
    if (parseSnapshotName(name) !== null) snapshotBytes = Math.max(snapshotBytes, bytes);
  }
  return { roomBytes, snapshotBytes };
}
