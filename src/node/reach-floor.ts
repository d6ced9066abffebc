/**
 * Gets a cluster to the floor level while a node of the previous release leads it. This release's
 * clients need that level, and a rolling upgrade may wait for them before it replaces the leader.
 * The node therefore asks for the leadership, and then raises the level like any new leader
 * (replica/level-keeper.ts).
 */
import { must } from "../base/assert.ts";
import { addMs } from "../base/ids.ts";
import { runAdminRequest } from "../connection/node-client.ts";
import { floorLevel } from "../machine/feature-level.ts";
import { sleep } from "../platform/sleep.ts";
import { systemClock } from "../platform/system.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { knownLeader } from "../raft/state.ts";
import type { Replica } from "../replica/replica.ts";
import type { NodeConfig } from "./config.ts";
import type { Logger } from "./logger.ts";

/** A transfer pauses writes, so the delay before the next request doubles after each failure. */
const timing = { pollMs: 50, requestMs: 5000, retryMsMin: 500, retryMsMax: 30_000 } as const;

type ReachFloorOptions = {
  readonly config: Pick<NodeConfig, "id">;
  readonly keys: RoleKeys;
  readonly replica: Replica;
  readonly log: Logger;
  /** Aborted when the node stops. */
  readonly signal: AbortSignal;
};

/** Resolves once this node has applied the floor level, or stops. */
export async function reachFloor(options: ReachFloorOptions): Promise<void> {
  const { replica, signal } = options;
  let retryMs: number = timing.retryMsMin;
  let askAt = systemClock.now();
  while (!signal.aborted && replica.applier.level < floorLevel) {
    if (systemClock.now() >= askAt && replica.shouldTakeOver) {
      await requestLeadership(options);
      askAt = addMs(systemClock.now(), retryMs);
      retryMs = Math.min(2 * retryMs, timing.retryMsMax);
    }
    await sleep(timing.pollMs);
  }
}

async function requestLeadership(options: ReachFloorOptions): Promise<void> {
  const { config, keys, replica, log, signal } = options;
  const leader = must(knownLeader(replica.state), "a server takes over from a known leader");
  const address = replica.memberInfo(leader)?.address;
  if (address == null) return;
  log.info(
    `n${config.id} asks n${leader} for the leadership, to raise the feature level to ${floorLevel}`,
  );
  await runAdminRequest({
    action: { kind: "transfer", target: config.id },
    nodes: () => [address],
    clusterId: replica.cluster,
    keys,
    timeoutMs: timing.requestMs,
    signal,
  });
}
