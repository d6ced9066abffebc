/**
 * Turns the statuses of nodes into facts about the stores that these nodes hold. Releases before
 * feature level 7 record fewer facts.
 */
import { type Address, formatAddress } from "../../base/address.ts";
import { type NodeId, noRevision, noStore, type StoreId } from "../../base/ids.ts";
import type { MemberAddress, Origin } from "../../operations/lineage.ts";
import type { NodeStatus } from "../status/node-status.ts";

/** A node's status, along with what the observer knows about the node. */
export type StoreReport = {
  readonly status: NodeStatus;
  /** The node's cluster ID, for nodes that do not report it in their status. */
  readonly cluster?: number | undefined;
  /** Addresses at which the node is known to run, besides those in its status. */
  readonly addresses?: readonly Address[];
};

export type StoreNode = { readonly id: NodeId; readonly addresses: readonly string[] };

export type StoreFacts = {
  readonly cluster: number;
  /** `noStore` below feature level 3, and before a new cluster's first election. */
  readonly id: StoreId;
  readonly parent: StoreId;
  /** "unknown" if the store was either restored or recovered below feature level 7. */
  readonly origin: Origin["kind"] | "unknown";
  /** True if the store was recovered, or if an operator restored it at feature level 10 or above. */
  readonly isByOperator: boolean;
  /** When the store began, or null if that was not recorded. */
  readonly beganAt: number | null;
  /** True if the store began on one node, and has never had another member. */
  readonly isAlone: boolean;
  /** The nodes that responded. */
  readonly nodes: readonly StoreNode[];
  readonly members: readonly number[];
  /** Every address at which a present or former member is known to have run. */
  readonly memberAddresses: readonly MemberAddress[];
  /** The leader, if a majority of the voters confirms it. */
  readonly leader: NodeId | null;
  /** True if the store has a quorum, or enough running voters to elect a leader. */
  readonly isLive: boolean;
  /** The status of the node that knows the most. */
  readonly newest: NodeStatus;
  readonly reports: readonly StoreReport[];
};

const clusterOf = ({ status, cluster }: StoreReport): number => cluster ?? status.cluster ?? 0;

/** Groups the reports by store. Nodes that were removed from their cluster are left out. */
export function findStores(given: readonly StoreReport[]): readonly StoreFacts[] {
  // A status can lack the cluster ID, and an observer of one cluster does not pass it.
  const isOneCluster = given.some(
    ({ cluster, status }) => (cluster ?? status.cluster) === undefined,
  );
  const reports = given
    .filter(({ status }) => status.role !== "removed")
    .map((report) => (isOneCluster ? { ...report, cluster: 0 } : report));
  const groups = new Map<string, StoreReport[]>();
  for (const report of reports) {
    const store = report.status.identity?.id ?? noStore;
    const key = `${clusterOf(report)} ${store}`;
    groups.set(key, [...(groups.get(key) ?? []), report]);
  }
  const stores = [...groups.values()].map((group) => factsOf(group, reports));
  return stores.filter((store) => !stores.some((other) => lagsBehind(store, other)));
}

/** Returns the stores that each have a leader with a quorum if there are several, or else none. */
export function findSplit(statuses: readonly NodeStatus[]): readonly StoreFacts[] {
  if (statuses.filter(({ role }) => role === "leader").length < 2) return [];
  const stores = findStores(statuses.map((status) => ({ status })));
  const led = stores.filter(({ leader }) => leader !== null);
  return led.length < 2 ? [] : led.sort((a, b) => a.leader! - b.leader!);
}

/**
 * Returns true if the nodes of `store` are only members of `other` with a different store ID. A
 * node has that for a while if it is joining, starting, or lagging behind a restore.
 */
function lagsBehind(store: StoreFacts, other: StoreFacts): boolean {
  if (store === other || store.cluster !== other.cluster || store.leader !== null) return false;
  const lists = ({ members }: StoreFacts, { nodes }: StoreFacts): boolean =>
    nodes.some(({ id }) => members.includes(id));
  // A new leader can be the last one to apply an entry.
  const isSameLog = mayBecome(store, other) || (other.leader !== null && mayBecome(other, store));
  return store.members.length === 0 || (isSameLog && lists(store, other) && lists(other, store));
}

/** A log changes its store's ID only when it names the store, restores it or recovers it. */
function mayBecome(store: StoreFacts, next: StoreFacts): boolean {
  if (store.id === noStore) return true;
  const isRejected = store.reports.some(({ status }) => status.rejectedBy.length > 0);
  if (isRejected || next.origin === "founded") return false;
  return store.origin === "founded" || (store.newest.revision ?? 0) < (next.newest.revision ?? 0);
}

function factsOf(reports: readonly StoreReport[], all: readonly StoreReport[]): StoreFacts {
  const cluster = clusterOf(reports[0]!);
  const statuses = reports.map(({ status }) => status);
  const inCluster = all.filter((one) => clusterOf(one) === cluster).map(({ status }) => status);
  const leader = statuses.find((status) => hasConfirmedQuorum(status, inCluster));
  // The leader has the last word, because a follower may not know of a membership change yet.
  const newest = leader ?? statuses.reduce((best, one) => (one.commit > best.commit ? one : best));
  const { voters, outgoing, learners } = newest.members;
  const members = [...new Set([...voters, ...outgoing, ...learners])];
  const running = voters.filter((voter) => statuses.some(({ id }) => id === voter));
  const listed = statuses.flatMap(({ addresses }) =>
    addresses.map(({ id, address }) => ({ id: id!, address: formatAddress(address) })),
  );
  const isSuccessor = newest.identity?.unnamedUntil === noRevision;
  return {
    cluster,
    id: newest.identity?.id ?? noStore,
    parent: newest.identity?.parent ?? noStore,
    origin: newest.lineage?.origin?.kind ?? (isSuccessor ? "unknown" : "founded"),
    isByOperator: newest.lineage?.origin?.kind === "recovered" || newest.isRestoredByOperator,
    beganAt: newest.lineage?.origin?.unixMs ?? null,
    isAlone: members.length === 1 && newest.hasGrown !== true,
    nodes: [...new Set(statuses.map(({ id }) => id))]
      .sort((a, b) => a - b)
      .map((id) => ({
        id,
        addresses: reports.filter(({ status }) => status.id === id).flatMap(addressesOf),
      })),
    members,
    memberAddresses: [...listed, ...(newest.lineage?.members ?? [])],
    leader: leader?.id ?? null,
    isLive: 2 * running.length > voters.length || statuses.some(({ leader }) => leader !== null),
    newest,
    reports,
  };
}

function addressesOf({ status, addresses = [] }: StoreReport): readonly string[] {
  const reported = status.addresses.filter(({ id }) => id === status.id);
  const all = [...addresses, ...reported.map(({ address }) => address)].map(formatAddress);
  return status.advertised === undefined ? all : [...all, status.advertised];
}

/**
 * Returns true if `leader` is a leader, and a majority of its voters report in `statuses` that they
 * follow it. A leader's own status is not enough, because it may have been deposed without noticing.
 */
function hasConfirmedQuorum(leader: NodeStatus, statuses: readonly NodeStatus[]): boolean {
  if (leader.role !== "leader") return false;
  const isFollowing = (id: number): boolean =>
    id === leader.id ||
    statuses.some((one) => one.id === id && one.term === leader.term && one.leader === leader.id);
  const { voters, outgoing } = leader.members;
  const hasMajority = (group: readonly number[]): boolean =>
    2 * group.filter(isFollowing).length > group.length;
  return hasMajority(voters) && (outgoing.length === 0 || hasMajority(outgoing));
}
