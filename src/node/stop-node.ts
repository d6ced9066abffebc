/** The steps of a graceful shutdown. Each step has a time limit. */
import { drainTiming, startDrain } from "../replica/failover/drain.ts";
import type { StopMode } from "./life-cycle.ts";
import { pollUntil } from "./poll.ts";
import type { ServingNode } from "./serve-node.ts";

/** On shutdown, a leader waits up to `waitMs` for another node to take over as leader. */
const transferTiming = { waitMs: 1500, pollMs: 2 } as const;
/** On shutdown, a node waits up to `waitMs` for its final snapshot. */
const lastSnapshotTiming = { waitMs: 2000, pollMs: 2 } as const;
/** On shutdown, a node waits up to `waitMs` for its final fsync. */
const lastSyncTiming = { waitMs: 1000, pollMs: 5 } as const;

/** Rejects as soon as the node fails, and skips the remaining steps. */
export async function stopGracefully(node: ServingNode, mode: StopMode): Promise<void> {
  const { replica, keeper, locationRecorder, failed } = node;
  const unlessFailed = (step: Promise<void>): Promise<void> => Promise.race([step, failed.promise]);
  await keeper.prepareStop(failed.promise);
  if (mode === "transfer") await unlessFailed(handOver(node));
  await unlessFailed(pollUntil(startDrain(replica), drainTiming));
  await unlessFailed(takeLastSnapshot(node));
  locationRecorder.stop();
  await unlessFailed(completeWrites(node));
  locationRecorder.recordNow();
}

/**
 * Transfers leadership before the node stops, so that the cluster does not have to wait for an
 * election timeout.
 */
async function handOver({ replica, push }: ServingNode): Promise<void> {
  push({ kind: "hand-over" });
  await pollUntil(() => replica.hasHandedOver, transferTiming);
}

/**
 * Takes a final snapshot to speed up the next start, if that is cheap. The node keeps serving in
 * the meantime.
 */
async function takeLastSnapshot({ replica: { snapshots }, push }: ServingNode): Promise<void> {
  if (!snapshots.hasWorkBeforeStop) return;
  push({ kind: "snapshot-before-stop" });
  await pollUntil(() => snapshots.isReadyToStop, lastSnapshotTiming);
}

/**
 * Waits for the last fsync and for the journal's trailer. The trailer is a marker proving that the
 * last write was synced. Without the trailer, later corruption of that write could be mistaken for
 * a torn write.
 *
 * If nothing is left to write, the promise is already resolved. It thus wins against a failure of
 * the last turn, so that deleting an idle node's folder and then stopping the node is not an error.
 */
function completeWrites({ served, journal, locationRecorder }: ServingNode): Promise<void> {
  served.driver.prepareStop();
  return pollUntil(() => journal.hasTrailer && !locationRecorder.isSyncing, lastSyncTiming);
}
