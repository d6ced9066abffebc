/**
 * Turns the statuses of nodes into facts about the stores that these nodes hold. Releases before
 * feature level 7 record fewer facts, and the guesses that stand in for them are marked as such.
 */
import { type Address, formatAddress } from "../../base/address.ts";
import { type NodeId, noRevision, noStore, type StoreId } from "../../base/ids.ts";
import type { MemberAddress, Origin } from "../../store/operations/lineage.ts";
import type { NodeStatus } from "../status/node-status.ts";

/** A node's status, along with what the observer knows about the node. */
export type StoreReport = {
  readonly status: NodeStatus;
  /** The node's cluster ID, for nodes that do not report it in their status. */
  readonly cluster?: number | undefined;
  /** Addresses at which the node is known to run, besides those in its status. */
  readonly addresses?: readonly Address[];
  /** True for the report of the node that is asking, which knows that it runs alone. */
  readonly isSelf?: boolean;
  /** True if the observer has just had a reply from this node's store that required a quorum. */
  readonly isServing?: boolean;
};

export type StoreNode = { readonly id: NodeId; readonly addresses: readonly string[] };

export type StoreFacts = {
  readonly cluster: number;
  /** `noStore` below feature level 3, and before a new cluster's first election. */
  readonly id: StoreId;
  readonly parent: StoreId;
  readonly origin: Origin["kind"];
  /** When the store began, or null if that was not recorded. */
  readonly beganAt: number | null;
  /** True if the store began on one node, and has never had another member. */
  readonly isAlone: boolean;
  /** The nodes that responded. */
  readonly nodes: readonly StoreNode[];
  readonly members: readonly number[];
  readonly formerMembers: readonly number[];
  /** Every address at which a present or former member is known to have run. */
  readonly memberAddresses: readonly MemberAddress[];
  readonly voters: readonly number[];
  /** The leader, if a majority of the voters confirms it. */
  readonly leader: NodeId | null;
  /** True if the store has a quorum, or enough running voters to elect a leader. */
  readonly isLive: boolean;
  readonly revision: number | null;
  readonly usedBytes: number | null;
  /** False if the revision and size may be too low, because the log cannot be applied without a leader. */
  readonly isApplied: boolean;
  readonly reports: readonly StoreReport[];
};

export const clusterOf = ({ status, cluster }: StoreReport): number =>
  cluster ?? status.cluster ?? 0;

/** Groups the reports by store. Nodes that were removed from their cluster are left out. */
export function findStores(given: readonly StoreReport[]): readonly StoreFacts[] {
  const reports = given
    .filter(({ status }) => status.role !== "removed")
    .map((report) => ({
      ...report,
      cluster: report.cluster ?? report.status.cluster ?? guessCluster(report, given),
    }));
  const groups = new Map<string, StoreReport[]>();
  for (const report of reports) {
    const store = report.status.identity?.id ?? noStore;
    const key = report.isSelf === true ? "self" : `${clusterOf(report)} ${store}`;
    groups.set(key, [...(groups.get(key) ?? []), report]);
  }
  const stores = [...groups.values()].map((group) => factsOf(group, reports));
  return stores.filter((store) => !stores.some((other) => lagsBehind(store, other)));
}

/** A guess for observers of one cluster, to which earlier releases do not report the cluster ID. */
function guessCluster({ status }: StoreReport, reports: readonly StoreReport[]): number {
  const known = reports.filter((report) => clusterOf(report) !== 0);
  const peer = known.find((report) => report.status.identity?.id === status.identity?.id);
  return known.length === 0 ? 0 : clusterOf(peer ?? known[0]!);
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
  return store.members.length === 0 || (lists(store, other) && lists(other, store));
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
  return {
    cluster,
    id: newest.identity?.id ?? noStore,
    parent: newest.identity?.parent ?? noStore,
    origin: newest.lineage?.origin?.kind ?? guessOrigin(newest),
    beganAt: newest.lineage?.origin?.unixMs ?? null,
    isAlone: members.length === 1 && newest.hasGrown !== true,
    nodes: [...new Set(statuses.map(({ id }) => id))]
      .sort((a, b) => a - b)
      .map((id) => ({
        id,
        addresses: reports.filter(({ status }) => status.id === id).flatMap(addressesOf),
      })),
    members,
    formerMembers: newest.formerMembers ?? [],
    memberAddresses: [...listed, ...(newest.lineage?.members ?? [])],
    voters,
    leader: leader?.id ?? null,
    isLive:
      2 * running.length > voters.length ||
      reports.some(({ status, isServing }) => status.leader !== null || isServing === true),
    revision: newest.revision,
    usedBytes: newest.space?.usedBytes ?? null,
    isApplied: newest.leader !== null || newest.applied >= newest.last,
    reports,
  };
}

function addressesOf({ status, addresses = [] }: StoreReport): readonly string[] {
  const reported = status.addresses.filter(({ id }) => id === status.id);
  const all = [...addresses, ...reported.map(({ address }) => address)].map(formatAddress);
  return status.advertised === undefined ? all : [...all, status.advertised];
}

/**
 * A guess for stores that began below feature level 7, which do not record whether they were
 * restored or recovered. A current node gets the benefit of the doubt, so that an upgrade never
 * disables a recovered node. A node of an earlier release stops itself in both cases.
 */
function guessOrigin({ identity, cluster }: NodeStatus): Origin["kind"] {
  if (identity == null || identity.unnamedUntil !== noRevision) return "founded";
  return cluster === undefined ? "restored" : "recovered";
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
