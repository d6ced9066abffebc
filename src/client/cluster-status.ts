/**
 * Parses the status s-expressions of the nodes and combines them into the status of the cluster.
 */

import { addressesEqual, parseAddress } from "../base/address.ts";
import { formatClusterId, isNodeId, type NodeId } from "../base/ids.ts";
import {
  getField,
  getIntegerField,
  getListField,
  getTextField,
  headSymbol,
  parseSexp,
  type Sexp,
  SexpError,
} from "../base/sexpr.ts";
import { firstLevel } from "../machine/feature-level.ts";
import type { Room } from "../machine/quota.ts";
import { type LimitUse, limitUseOfSexp } from "../machine/shared-limits.ts";
import { type Slowdown, slowdownIn } from "../machine/slowdown.ts";
import { identityOfSexp, type StoreIdentity } from "../store/operations/identity.ts";
import { type ClockJump, type ClockSkew, clockJumpOf, clockSkewsOf } from "./cluster-clocks.ts";
import type { NodeAddress } from "./nodes.ts";

export type NodeStatus = {
  readonly id: NodeId;
  /** Its role in Raft, or "repairing" or "removed". */
  readonly role: string;
  readonly term: number;
  readonly commit: number;
  readonly applied: number;
  /** Current revision of the node's store; null while it repairs its journal or loads a snapshot. */
  readonly revision: number | null;
  /** null: the store has no id, or the node has no store now. */
  readonly identity: StoreIdentity | null;
  /** Hash of all keys and values at that revision, in hexadecimal (store/keys/content-hash.ts). */
  readonly contentHash: string | null;
  readonly last: number;
  /** Last log index in the node's snapshot; 0 if it has none. */
  readonly snapshot: number;
  readonly snapshotBytes: number;
  readonly leader: number | null;
  /** Members according to this node. Empty if it does not report them. */
  readonly members: ReportedMembers;
  /** Addresses of the members, as far as the node knows them. */
  readonly addresses: readonly NodeAddress[];
  /** Where the members serve clients of etcd, as far as the node knows it. */
  readonly clientUrls: ReadonlyMap<number, readonly string[]>;
  /** Ids of the secrets that the node accepts: two while the secret of the cluster is replaced. */
  readonly secrets: readonly string[];
  /** Only for a leader: the match index of each follower. */
  readonly matches: ReadonlyMap<number, number>;
  /** Only for a leader: the clocks that it has measured. */
  readonly clocks: readonly ClockSkew[];
  readonly clockJump: ClockJump | null;
  /** Whether a write to the journal takes longer than an election timeout. */
  readonly isDiskStalled: boolean;
  /** Whether its writes wait for room on the disk. It takes no part in Raft meanwhile. */
  readonly isDiskFull: boolean;
  /** Whether it loads a received snapshot. Until that ends, it has no store. */
  readonly isLoading: boolean;
  /** Whether it receives a snapshot, or still lacks entries that were committed before its start. */
  readonly isCatchingUp: boolean;
  /** Initial members that have not confirmed the identity of the node yet. Until then it does not vote. */
  readonly unconfirmedBy: readonly number[];
  /** Those of them that know another data folder of the node. */
  readonly rejectedBy: readonly number[];
  /** Why clients cannot use its HTTP server, or that for etcd. */
  readonly gatewayProblems: readonly string[];
  /** Only on a leader that slows writes. */
  readonly slowdown?: Slowdown;
  /** The version of the node's program; null for a simulated node. */
  readonly release: string | null;
  /** The feature level of its store, and the highest one that its release supports. */
  readonly level: number;
  readonly supportedLevel: number;
  /** null: the node does not report it. */
  readonly space: NodeSpace | null;
  /** Empty if the node does not report them. */
  readonly limits: readonly LimitUse[];
  /** The newest backup that has reported to the node since it started. */
  readonly backup: { readonly revision: number; readonly ageMs: number } | null;
};

export type NodeSpace = {
  /** The size of the store, as the quota counts it. */
  readonly usedBytes: number;
  /** null: the cluster has none yet. */
  readonly quota: Room | null;
  /** What this node has room for. */
  readonly capacity: Room;
};

/**
 * A configuration. During a change of voters, a decision also needs a majority of the outgoing
 * voters.
 */
export type ReportedMembers = {
  readonly voters: readonly number[];
  readonly outgoing: readonly number[];
  readonly learners: readonly number[];
  /** Whether a membership change is in progress. */
  readonly isChanging: boolean;
};

/** The only version whose status contains neither the version nor a feature level. */
const releaseWithoutLevels = "0.1.0";

/** Parses the status of a node. Returns null if the text is not a status. */
export function parseNodeStatus(text: string): NodeStatus | null {
  const value = readOrNull(text);
  if (value === null || value.kind !== "list" || headSymbol(value) !== "node") return null;
  const id = value.items[1];
  if (id?.kind !== "integer" || !isNodeId(id.value)) return null;
  const role = getTextField(value, "role");
  const term = getIntegerField(value, "term");
  const commit = getIntegerField(value, "commit");
  const last = getIntegerField(getListField(value, "log"), "last");
  if (role === null || term === null || commit === null || last === null) return null;
  const store = getListField(value, "store");
  const snapshot = getListField(value, "snapshot");
  const members = getListField(value, "members");
  const supportedLevel = getIntegerField(value, "supported-level");
  const slowdown = slowdownIn(text);
  return {
    ...(slowdown === null ? {} : { slowdown }),
    id: id.value,
    role: getField(value, "removed") === null ? role : "removed",
    term,
    commit,
    contentHash: getTextField(store, "hash"),
    last,
    applied: getIntegerField(value, "applied") ?? commit,
    revision: getIntegerField(store, "revision"),
    identity: identityOfSexp(getListField(value, "identity")),
    snapshot: integersIn(snapshot, "last")[0] ?? 0,
    snapshotBytes: getIntegerField(snapshot, "bytes") ?? 0,
    leader: getIntegerField(value, "leader"),
    members: {
      voters: integersIn(members, "voters"),
      outgoing: integersIn(members, "outgoing"),
      learners: integersIn(members, "learners"),
      isChanging: getField(value, "changing") !== null,
    },
    addresses: addressesOf(value),
    clientUrls: clientUrlsOf(value),
    secrets: stringsIn(value, "secrets"),
    matches: matchesOf(value),
    clocks: clockSkewsOf(value),
    clockJump: clockJumpOf(value),
    isDiskStalled: getTextField(value, "disk") === "stalled",
    isDiskFull: getTextField(value, "disk") === "full",
    isLoading: getField(value, "loading-snapshot") !== null,
    isCatchingUp: ["catching-up", "receiving-snapshot"].some(
      (name) => getField(value, name) !== null,
    ),
    unconfirmedBy: integersIn(value, "unconfirmed-by"),
    rejectedBy: integersIn(value, "rejected-by"),
    gatewayProblems: stringsIn(value, "gateway-problems"),
    release: supportedLevel === null ? releaseWithoutLevels : getTextField(value, "release"),
    level: getIntegerField(value, "level") ?? firstLevel,
    supportedLevel: supportedLevel ?? firstLevel,
    space: spaceOf(getListField(value, "space")),
    limits: (getField(value, "limits") ?? []).flatMap((use) => limitUseOfSexp(use) ?? []),
    backup: backupOf(getListField(value, "backup")),
  };
}

function backupOf(backup: Sexp): NodeStatus["backup"] {
  const [revision, ageMs] = [
    getIntegerField(backup, "revision"),
    getIntegerField(backup, "age-ms"),
  ];
  return revision === null || ageMs === null ? null : { revision, ageMs };
}

function spaceOf(space: Sexp): NodeSpace | null {
  const roomOf = (name: string): Room | null => {
    const memoryBytes = getIntegerField(getListField(space, name), "memory");
    const diskBytes = getIntegerField(getListField(space, name), "disk");
    return memoryBytes === null || diskBytes === null ? null : { memoryBytes, diskBytes };
  };
  const [usedBytes, capacity] = [getIntegerField(space, "used"), roomOf("capacity")];
  if (usedBytes === null || capacity === null) return null;
  return { usedBytes, quota: roomOf("quota"), capacity };
}

/**
 * Returns the addresses of the members in a node's status; none if the text is not a status. Parses
 * only that list, because every client does this once a second.
 */
export function memberAddressesIn(text: string): readonly NodeAddress[] {
  const [addresses] = /\(addresses(\s*\([^()]*\))*\s*\)/.exec(text) ?? [];
  const value = addresses === undefined ? null : readOrNull(`(node ${addresses})`);
  return value === null ? [] : addressesOf(value);
}

/** The highest feature level that the node's release supports. */
export const supportedLevelIn = (text: string): number =>
  Number(/\(supported-level\s+(\d+)\)/.exec(text)?.[1] ?? firstLevel);

/** Whether the store has the mark of a restore. */
export const isRestoringIn = (text: string): boolean => /\(restore\s+"/.test(text);

/** The feature level of the cluster, as far as the node has applied the log. */
export const levelIn = (text: string): number =>
  Number(/\(level\s+(\d+)\)/.exec(text)?.[1] ?? firstLevel);

/** That of the node's store; 0 if the status has none. */
export const revisionIn = (text: string): number =>
  Number(/\(store\s+\(revision\s+(\d+)\)/.exec(text)?.[1] ?? 0);

function addressesOf(value: Sexp): readonly NodeAddress[] {
  return (getField(value, "addresses") ?? []).flatMap((member) => {
    const [id, text] = member.kind === "list" ? member.items : [];
    const address = text?.kind === "string" ? parseAddress(text.text) : null;
    if (id?.kind !== "integer" || !isNodeId(id.value) || address === null) return [];
    return { id: id.value, address };
  });
}

function clientUrlsOf(value: Sexp): NodeStatus["clientUrls"] {
  const byMember = new Map<number, readonly string[]>();
  for (const member of getField(value, "client-urls") ?? []) {
    const [id, ...items] = member.kind === "list" ? member.items : [];
    const urls = items.flatMap((url) => (url.kind === "string" ? [url.text] : []));
    if (id?.kind === "integer") byMember.set(id.value, urls);
  }
  return byMember;
}

function readOrNull(text: string): Sexp | null {
  try {
    return parseSexp(text);
  } catch (error) {
    if (error instanceof SexpError) return null;
    throw error;
  }
}

const stringsIn = (value: Sexp, name: string): readonly string[] =>
  (getField(value, name) ?? []).flatMap((item) => (item.kind === "string" ? [item.text] : []));

const integersIn = (value: Sexp, name: string): readonly number[] =>
  getListField(value, name).items.flatMap((item) => (item.kind === "integer" ? [item.value] : []));

function matchesOf(value: Sexp): ReadonlyMap<number, number> {
  const matches = new Map<number, number>();
  for (const row of getField(value, "followers") ?? []) {
    const id = row.kind === "list" ? row.items[0] : undefined;
    const match = getIntegerField(row, "match");
    if (id?.kind === "integer" && match !== null) matches.set(id.value, match);
  }
  return matches;
}

/** The result of a status request to one node. */
export type StatusResult =
  /** `cluster`: id of its cluster. */
  | { readonly kind: "answered"; readonly text: string; readonly cluster: number }
  /** No process listens at the address. */
  | { readonly kind: "refused" }
  /** `keyName`: that of the named key of the client. */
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
  /** Why there is no status; null if there is one. */
  readonly error: string | null;
};

/** `clusterId`: the expected one; 0 for any. */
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

/** `statuses`: those of the nodes that have responded. */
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
    const [isLeader, isBestLeader] = [next.role === "leader", best.role === "leader"];
    if (isLeader !== isBestLeader) return isLeader ? next : best;
    return (isLeader ? next.term > best.term : next.commit > best.commit) ? next : best;
  }, null);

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
