/**
 * Predicts the quota that a cluster has while it is marked as being restored. That quota is larger
 * than the usual one if the nodes have a fallback capacity (store/facts/fallback-capacity.ts).
 */

import type { NodeStatus } from "../../client/status/node-status.ts";
import { mostUpToDate } from "../../client/status/node-status.ts";
import { type ClusterSpace, clusterSpace } from "../../diagnostics/reports/cluster-space.ts";
import { sleep } from "../../platform/sleep.ts";
import type { Destination } from "../destination.ts";

const timing = { pollMs: 100, attemptsMax: 100 } as const;

/**
 * Returns the space during a restore. Returns null if no node has a fallback, or if a member has
 * not responded, because that member's last report keeps limiting the quota.
 */
export function fallbackSpace(statuses: readonly NodeStatus[]): ClusterSpace | null {
  if (!statuses.some(({ space, fallbackCapacity }) => space && fallbackCapacity)) return null;
  const { voters, outgoing, learners } = mostUpToDate(statuses)!.members;
  const responded: readonly number[] = statuses.map(({ id }) => id);
  if (![...voters, ...outgoing, ...learners].every((id) => responded.includes(id))) return null;
  return clusterSpace(
    statuses.map(({ space, ...status }) => ({
      ...status,
      space: space && {
        ...space,
        quota: null,
        capacity: { ...space.capacity, ...status.fallbackCapacity },
      },
    })),
  );
}

/** Waits a while for the quota to reach `bytes`. If it does not, a later write reports that. */
export async function awaitQuota(destination: Destination, bytes: number): Promise<void> {
  for (let attempt = 0; attempt < timing.attemptsMax; attempt++) {
    const space = clusterSpace(await destination.source.statuses());
    if (space !== null && space.quotaBytes >= bytes) return;
    destination.throwIfAborted();
    await sleep(timing.pollMs);
  }
}
