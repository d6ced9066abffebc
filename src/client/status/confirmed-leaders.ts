/**
 * Finds the leaders whose quorum the other nodes confirm. A cluster has at most one such leader, so
 * two of them prove that the nodes have split into separate clusters.
 */
import { formatStoreId } from "../../base/ids.ts";
import type { SplitStore } from "../split.ts";
import type { NodeStatus } from "./node-status.ts";

/**
 * Returns true if `leader` is a leader, and a majority of its voters report in `statuses` that they
 * follow it. A leader's own status is not enough, because it may have been deposed without noticing.
 */
export function hasConfirmedQuorum(leader: NodeStatus, statuses: readonly NodeStatus[]): boolean {
  if (leader.role !== "leader") return false;
  const isFollowing = (id: number): boolean =>
    id === leader.id ||
    statuses.some((one) => one.id === id && one.term === leader.term && one.leader === leader.id);
  const { voters, outgoing } = leader.members;
  const hasMajority = (group: readonly number[]): boolean =>
    2 * group.filter(isFollowing).length > group.length;
  return hasMajority(voters) && (outgoing.length === 0 || hasMajority(outgoing));
}

/**
 * Returns the stores that each have a leader with a quorum if there are several, and otherwise an
 * empty list. A node that lags behind a restore also has a different store, but has no quorum.
 */
export function findSplit(statuses: readonly NodeStatus[]): readonly SplitStore[] {
  const byStore = new Map<string | null, SplitStore>();
  for (const status of statuses.filter((one) => hasConfirmedQuorum(one, statuses))) {
    const { id: leader, identity, members, revision } = status;
    const store = identity == null ? null : formatStoreId(identity.id);
    byStore.set(store, { store, leader, voters: members.voters, revision });
  }
  return byStore.size < 2 ? [] : [...byStore.values()].sort((a, b) => a.leader - b.leader);
}
