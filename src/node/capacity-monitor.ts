/** Measures the disk of a running node, and provides its budgets and its present capacity. */
import type { Capacity } from "../machine/quota.ts";
import { diskRoomBytes } from "../platform/resources.ts";
import { activeSegmentName, closedSegmentNames, snapshotNames } from "../storage/file-names.ts";
import { type Budgets, budgetsFor, capacityOf } from "./budgets.ts";
import type { NodeConfig } from "./config.ts";

const measureMs = 500;

export type CapacityMonitor = {
  readonly budgets: Budgets;
  readonly capacity: () => Capacity;
  readonly stop: () => void;
};

export async function startCapacityMonitor(config: NodeConfig): Promise<CapacityMonitor> {
  const { id, dataFolder, memoryBytesMax: memoryBytes, segmentBytesMax } = config;
  // Only segments and snapshots: the node never removes the copies of damaged files.
  const ownFiles = (names: readonly string[]): readonly string[] => [
    activeSegmentName(id),
    ...closedSegmentNames(id, names),
    ...snapshotNames(id, names),
  ];
  const measure = (): Promise<number> => diskRoomBytes(dataFolder, ownFiles);
  let diskBytes = await measure();
  const budgets = budgetsFor({ memoryBytes, diskBytes, segmentBytesMax });
  let isMeasuring = false;
  const timer = setInterval(async () => {
    if (isMeasuring) return;
    isMeasuring = true;
    diskBytes = await measure();
    isMeasuring = false;
  }, measureMs);
  return {
    budgets,
    capacity: () => capacityOf(budgets, diskBytes),
    stop: () => clearInterval(timer),
  };
}
