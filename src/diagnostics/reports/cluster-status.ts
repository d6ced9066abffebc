/**
 * Combines the statuses of individual nodes (client/status/node-status.ts) into the status of the cluster.
 */

import { addressesEqual } from "../../base/address.ts";
import { formatClusterId, type NodeId } from "../../base/ids.ts";
import type { NodeAddress } from "../../client/nodes.ts";
import {
  mostUpToDate,
  type NodeStatus,
  parseNodeStatus,
  type ReportedMembers,
} from "../../client/status/node-status.ts";
import { findSplit, type StoreReport } from "../../client/stores/store-facts.ts";
import { type Conflict, judgeStores } from "../../client/stores/store-verdict.ts";

/** The result of a status request to one node. */
export type StatusResult =
  /** The node responded. `cluster` is the ID of its cluster. */
  | { readonly kind: "answered"; readonly text: string; readonly cluster: number }
  /** No process is listening at the address. */
  | { readonly kind: "refused" }
  /** The node has a different cluster secret. `keyName` is set if the client uses a named key. */
  | { readonly kind: "other-secret"; readonly keyName?: string | undefined }
  /** The client's named key is invalid. */
  | { readonly kind: "denied"; readonly reason: string }
  | { readonly kind: "silent"; readonly ms: number }
  /** The host name could not be resolved. */
  | { readonly kind: "unresolved" };

/** The error of a node whose host name could not be resolved in time. */
export const unresolvedError = "the host name has no address";

/**
 * A node whose status is to be requested. If its ID was not configured, `id` is null until the node
 * responds.
 */
export type NodeTarget = NodeAddress & { readonly pid: number | null };

/** The status of one node, shown as one line of `cluster status`. */
export type NodeStatusReport = NodeTarget & {
  readonly status: NodeStatus | null;
  /** The s-expression from which `status` was parsed. */
  readonly snapshot?: string;
  /** The ID of the node's cluster, if the node responded. */
  readonly cluster?: number;
  /** Set if a node responded at the address, but is not the expected node or cluster. */
  readonly other?: { readonly status: NodeStatus; readonly cluster: number };
  /** The reason that `status` is missing, or null on success. */
  readonly error: string | null;
};

/**
 * Builds a node's report from the result of a status request. `clusterId` is the expected cluster,
 * or 0 to accept any.
 */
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
  if (result.kind === "unresolved") return { ...failed, error: unresolvedError };
  if (result.kind === "silent") return { ...failed, error: `silent for ${result.ms} ms` };
  const { cluster } = result;
  const status = parseNodeStatus(result.text);
  const unexpected = { ...failed, ...(status !== null && { other: { status, cluster } }) };
  if (clusterId !== 0 && cluster !== clusterId) {
    return { ...unexpected, error: `cluster ${formatClusterId(cluster)} answers there` };
  }
  if (status === null) return { ...failed, error: "the response is not a status" };
  if (target.id !== null && status.id !== target.id) {
    return { ...unexpected, error: `node${status.id} answers there` };
  }
  return {
    ...target,
    id: status.id,
    status,
    snapshot: result.text,
    cluster: result.cluster,
    error: null,
  };
}

export type ClusterStatus = {
  /** The leader's ID, or null if none of the nodes that responded is the leader. */
  readonly leader: NodeId | null;
  readonly term: number;
  /** The membership according to the leader, or null if there is no leader. */
  readonly members: ReportedMembers | null;
  /**
   * Whether the cluster accepts writes. A missing response is not evidence that the quorum is lost,
   * because a node that the caller cannot reach may still be reachable by its peers.
   */
  readonly quorum: "yes" | "no" | "unknown";
  readonly nodes: readonly NodeStatusReport[];
  /** Set if the nodes hold more than one store. */
  readonly conflict?: Conflict;
};

/**
 * Judges the stores that the nodes hold. If a store at one of the `given` addresses has superseded
 * another, the result omits the nodes of that predecessor, which then only gets a note. A
 * predecessor that has a leader is kept, because clients may still use it.
 */
export function judgeReports<Report extends NodeStatusReport>(
  reports: readonly Report[],
  given: readonly NodeTarget[],
): { readonly nodes: readonly Report[]; readonly conflict?: Conflict } {
  const stores = reports.flatMap(({ status, cluster, other, address }): readonly StoreReport[] => {
    const answer = status === null ? other : { status, cluster };
    return answer === undefined ? [] : [{ ...answer, addresses: [address] }];
  });
  const nodesOf = (store: Conflict["earlier"]): readonly NodeStatusReport[] =>
    reports.filter((node) => store.reports.some(({ status }) => status === node.status));
  const conflict = judgeStores(stores, (store) => nodesOf(store).length > 0);
  if (conflict.kind === "single") return { nodes: reports };
  const earlier = nodesOf(conflict.earlier);
  const later = nodesOf(conflict.later);
  if (conflict.kind === "unrelated" && (earlier.length === 0 || later.length === 0))
    return { nodes: reports };
  const isGiven = (node: NodeTarget): boolean =>
    given.some(({ address }) => address === node.address);
  const isReplaced =
    conflict.kind === "superseded" && conflict.earlier.leader === null && later.some(isGiven);
  return { conflict, nodes: reports.filter((node) => !isReplaced || !earlier.includes(node)) };
}

export const clusterStatus = (nodes: readonly NodeStatusReport[]): ClusterStatus => ({
  ...combineStatuses(nodes.flatMap(({ status }) => status ?? [])),
  nodes,
});

/**
 * Derives the cluster's leader, term, membership and quorum from the statuses of the nodes that
 * responded. If the nodes have split into separate clusters, none of the leaders is chosen.
 */
export function combineStatuses(statuses: readonly NodeStatus[]): Omit<ClusterStatus, "nodes"> {
  const upToDate = mostUpToDate(statuses);
  const unreached = unreachedLeader(statuses);
  const leader = upToDate?.role === "leader" && unreached === null ? upToDate : null;
  const term = Math.max(0, ...statuses.map((status) => status.term));
  if (findSplit(statuses).length > 0) return { leader: null, term, members: null, quorum: "no" };
  const others = statuses.filter((status) => {
    const isFollowing = status.term === leader?.term && status.leader === leader.id;
    return status !== leader && !isFollowing && unreached?.followers.includes(status.id) !== true;
  });
  const { voters = [], outgoing = [] } = upToDate?.members ?? {};
  const isMajorityOf = (group: readonly number[]): boolean =>
    others.filter(({ id }) => group.includes(id)).length > group.length / 2;
  // A leader steps down when it loses its quorum, so having a leader normally implies a quorum.
  // Report a lost quorum only if a majority of the voters say that they are not following a leader.
  const isRefuted = isMajorityOf(voters) || isMajorityOf(outgoing);
  const quorum = isRefuted ? "no" : leader === null ? "unknown" : "yes";
  return { leader: leader?.id ?? null, term, members: leader?.members ?? null, quorum };
}

/**
 * Finds a leader that the caller could not reach but that the nodes in the highest term still
 * follow. Returns the IDs of the leader and its followers, or null if there is no such leader.
 */
export function unreachedLeader(
  statuses: readonly NodeStatus[],
): { readonly id: number; readonly followers: readonly NodeId[] } | null {
  const term = Math.max(...statuses.map((status) => status.term));
  const following = statuses.filter((status) => status.term === term && status.leader !== null);
  const leader = following[0]?.leader ?? null;
  if (leader === null || statuses.some(({ id }) => id === leader)) return null;
  return { id: leader, followers: following.map(({ id }) => id) };
}

/**
 * Fills in the IDs of nodes that did not respond, by looking up each node's address in the member
 * list. An ID is not filled in if another node's report already uses that ID.
 */
export function withMemberIds<Report extends NodeStatusReport>(
  nodes: readonly Report[],
): readonly Report[] {
  const members = mostUpToDate(nodes.flatMap(({ status }) => status ?? []))?.addresses ?? [];
  const unreported = members.filter(({ id }) => !nodes.some((node) => node.id === id));
  return nodes.map((node) => {
    if (node.id !== null) return node;
    const member = unreported.find(({ address }) => addressesEqual(address, node.address));
    return member === undefined ? node : { ...node, id: member.id };
  });
}

/** Returns the members that the given nodes know about but that have not been queried yet. */
export function unaskedMembers(nodes: readonly NodeStatusReport[]): readonly NodeTarget[] {
  const statuses = nodes.flatMap(({ status }) => status ?? []);
  const upToDate = mostUpToDate(statuses);
  if (upToDate === null) return [];
  // A node with a different store may belong to a second cluster, whose members must be asked too.
  const other = mostUpToDate(statuses.filter((status) => hasOtherStore(status, upToDate)));
  const unasked: NodeTarget[] = [];
  for (const source of other === null ? [upToDate] : [upToDate, other])
    for (const { id, address } of source.addresses) {
      const isAsked = [...nodes, ...unasked].some((node) => addressesEqual(node.address, address));
      const hasAnswered = statuses.some((one) => one.id === id && !hasOtherStore(one, source));
      if (!isAsked && !hasAnswered) unasked.push({ id, address, pid: null });
    }
  return unasked;
}

/** Returns true if both nodes have a store ID, and the IDs differ. */
export const hasOtherStore = ({ identity }: NodeStatus, other: NodeStatus): boolean =>
  identity != null && other.identity != null && identity.id !== other.identity.id;
