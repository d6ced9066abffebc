/** Combines the statuses of the nodes (node-status.ts) into the status of the cluster. */

import { addressesEqual } from "../../base/address.ts";
import { formatClusterId, type NodeId } from "../../base/ids.ts";
import type { NodeAddress } from "../nodes.ts";
import { type NodeStatus, parseNodeStatus, type ReportedMembers } from "./node-status.ts";

/** The result of a status request to one node. */
export type StatusResult =
  /** `cluster`: id of the node's cluster. */
  | { readonly kind: "answered"; readonly text: string; readonly cluster: number }
  /** No process listens at the address. */
  | { readonly kind: "refused" }
  /** `keyName`: the name of the client's named key. */
  | { readonly kind: "other-secret"; readonly keyName?: string | undefined }
  /** The named key of the client is not valid. */
  | { readonly kind: "denied"; readonly reason: string }
  | { readonly kind: "silent"; readonly ms: number }
  /** The host name has no address. */
  | { readonly kind: "unresolved" };

/** The id is null until the node has responded, unless it is configured. */
export type NodeTarget = NodeAddress & { readonly pid: number | null };

/** One line of `cluster status`. */
export type NodeStatusReport = NodeTarget & {
  readonly status: NodeStatus | null;
  /** The s-expression from which `status` was parsed. */
  readonly snapshot?: string;
  /** Why there is no status; null on success. */
  readonly error: string | null;
};

/** `clusterId`: the expected cluster; 0 for any. */
export function toNodeStatusReport(
  target: NodeTarget,
  result: StatusResult | undefined,
  clusterId = 0,
): NodeStatusReport {
  const failed = { ...target, status: null };
  if (result === undefined || result.kind === "refused") {
    return { ...failed, error: "connection refused" };
  }
  if (result.kind === "other-secret") {
    const advice = result.keyName && `; after a new one: cluster key reissue ${result.keyName}`;
    return { ...failed, error: `it has another secret${advice ?? ""}` };
  }
  if (result.kind === "denied") return { ...failed, error: result.reason };
  if (result.kind === "unresolved") return { ...failed, error: "the host name has no address" };
  if (result.kind === "silent") return { ...failed, error: `silent for ${result.ms} ms` };
  if (clusterId !== 0 && result.cluster !== clusterId) {
    return { ...failed, error: `cluster ${formatClusterId(result.cluster)} answers there` };
  }
  const status = parseNodeStatus(result.text);
  if (status === null) return { ...failed, error: "the response is not a status" };
  if (target.id !== null && status.id !== target.id) {
    return { ...failed, error: `node${status.id} answers there` };
  }
  return { ...target, id: status.id, status, snapshot: result.text, error: null };
}

export type ClusterStatus = {
  /** null: no node that responded is the leader. */
  readonly leader: NodeId | null;
  readonly term: number;
  /** Members according to the leader; null if there is no leader. */
  readonly members: ReportedMembers | null;
  /**
   * Whether the cluster accepts writes. Nodes that did not respond prove nothing: perhaps only the caller cannot
   * reach them.
   */
  readonly quorum: "yes" | "no" | "unknown";
  readonly nodes: readonly NodeStatusReport[];
};

export const clusterStatus = (nodes: readonly NodeStatusReport[]): ClusterStatus => ({
  ...combineStatuses(nodes.flatMap(({ status }) => status ?? [])),
  nodes,
});

/** `statuses` are from the responding nodes. */
export function combineStatuses(statuses: readonly NodeStatus[]): Omit<ClusterStatus, "nodes"> {
  const upToDate = mostUpToDate(statuses);
  const unreached = unreachedLeader(statuses);
  const leader = upToDate?.role === "leader" && unreached === null ? upToDate : null;
  const term = Math.max(0, ...statuses.map((status) => status.term));
  const others = statuses.filter((status) => {
    const isFollowing = status.term === leader?.term && status.leader === leader.id;
    return status !== leader && !isFollowing && unreached?.followers.includes(status.id) !== true;
  });
  const { voters = [], outgoing = [] } = upToDate?.members ?? {};
  const isMajorityOf = (group: readonly number[]): boolean =>
    others.filter(({ id }) => group.includes(id)).length > group.length / 2;
  // A leader without a quorum steps down, so its own word counts until a majority says otherwise.
  const isRefuted = isMajorityOf(voters) || isMajorityOf(outgoing);
  const quorum = isRefuted ? "no" : leader === null ? "unknown" : "yes";
  return { leader: leader?.id ?? null, term, members: leader?.members ?? null, quorum };
}

/** A leader that has not responded to the caller, with the nodes of the highest term that follow it; null if there is none. */
export function unreachedLeader(
  statuses: readonly NodeStatus[],
): { readonly id: number; readonly followers: readonly NodeId[] } | null {
  const term = Math.max(...statuses.map((status) => status.term));
  const following = statuses.filter((status) => status.term === term && status.leader !== null);
  const leader = following[0]?.leader ?? null;
  if (leader === null || statuses.some(({ id }) => id === leader)) return null;
  return { id: leader, followers: following.map(({ id }) => id) };
}

/** The leader with the highest term; without a leader, the node with the most committed entries. */
export const mostUpToDate = (statuses: readonly NodeStatus[]): NodeStatus | null =>
  statuses.reduce<NodeStatus | null>((best, next) => {
    if (best === null) return next;
    const isLeader = next.role === "leader";
    const isBestLeader = best.role === "leader";
    if (isLeader !== isBestLeader) return isLeader ? next : best;
    return (isLeader ? next.term > best.term : next.commit > best.commit) ? next : best;
  }, null);

/** Gives a node that has not responded the id of the member with its address, unless that member has a report already. */
export function withMemberIds(nodes: readonly NodeStatusReport[]): readonly NodeStatusReport[] {
  const members = mostUpToDate(nodes.flatMap(({ status }) => status ?? []))?.addresses ?? [];
  const unreported = members.filter(({ id }) => !nodes.some((node) => node.id === id));
  return nodes.map((node) => {
    if (node.id !== null) return node;
    const member = unreported.find(({ address }) => addressesEqual(address, node.address));
    return member === undefined ? node : { ...node, id: member.id };
  });
}

/** Returns the members that the given nodes name and that are not among them. */
export function unaskedMembers(nodes: readonly NodeStatusReport[]): readonly NodeTarget[] {
  const upToDate = mostUpToDate(nodes.flatMap(({ status }) => status ?? []));
  return (upToDate?.addresses ?? []).flatMap(({ id, address }) => {
    const isKnown = nodes.some(
      (node) => (node.id === id && node.status !== null) || addressesEqual(node.address, address),
    );
    return isKnown ? [] : [{ id, address, pid: null }];
  });
}
