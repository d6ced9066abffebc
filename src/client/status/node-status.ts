/**
 * Parses a node's status into the typed form that clients use. The status text is written by
 * replica/describe.ts. Both metrics.ts and `cluster show` also read fields directly from that text.
 *
 * To add a field, write the field in describe.ts, then extend `NodeStatus` and `parseNodeStatus`.
 * Nodes of earlier releases will not send the new field, so the parser needs a default value.
 */

import { parseAddress } from "../../base/address.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  getField,
  getIntegerField,
  getListField,
  getTextField,
  parseSexp,
  type Sexp,
  SexpError,
} from "../../base/sexpr.ts";
import type { StateCapacity } from "../../machine/quota.ts";
import { type LimitUse, limitUseOfSexp } from "../../machine/shared-limits.ts";
import type { Slowdown } from "../../machine/slowdown.ts";
import { type CacheUsage, cacheUsageOfSexp } from "../../operations/cache-usage.ts";
import { identityOfSexp, type StoreIdentity } from "../../operations/identity.ts";
import { type Lineage, lineageOfStatus } from "../../operations/lineage.ts";
import { type LostCommits, lostCommitsOfSexp } from "../../protocol/lost-commits.ts";
import { parseShortStatus, type ShortStatus } from "../../protocol/short-status.ts";
import type { NodeAddress } from "../nodes.ts";
import { type ClockJump, type ClockSkew, clockJumpOf, clockSkewsOf } from "./cluster-clocks.ts";

export type NodeStatus = {
  readonly id: NodeId;
  /** The node's Raft role, or "repairing", "replaying" or "removed". */
  readonly role: string;
  /**
   * The time at which the election timer fires, counted from the node's start, and the longest
   * possible timeout. Only activity reports include the timer.
   */
  readonly electionTimer?: { readonly dueMs: number; readonly maxMs: number };
  readonly term: number;
  readonly commit: number;
  readonly applied: number;
  /**
   * The current revision of the node's store. Null while the node is repairing its journal,
   * replaying its log or loading a snapshot.
   */
  readonly revision: number | null;
  /** The store's identity. Null if the store has no ID, or if the node currently has no store. */
  readonly identity: StoreIdentity | null;
  /** A hexadecimal hash of all keys and values at `revision` (see store/keys/content-hash.ts). */
  readonly contentHash: string | null;
  readonly last: number;
  /** The last log index in the node's snapshot, or 0 if it has no snapshot. */
  readonly snapshot: number;
  readonly snapshotBytes: number;
  readonly leader: number | null;
  /**
   * The cluster's members according to this node. The lists are empty if the node does not report
   * its members.
   */
  readonly members: ReportedMembers;
  /** The IDs of members that were removed, if there are any. */
  readonly formerMembers?: readonly number[];
  /** Set once the membership has changed. */
  readonly hasGrown?: true;
  /** The node's cluster ID, and the address that it gives to its peers. Reported since 0.6.0. */
  readonly cluster?: number;
  readonly advertised?: string;
  /** How the store began, and where its members have run. Absent below feature level 7. */
  readonly lineage?: Lineage;
  /** The member addresses known to this node. */
  readonly addresses: readonly NodeAddress[];
  /** The URLs at which each member serves etcd clients, as far as this node knows. */
  readonly clientUrls: ReadonlyMap<number, readonly string[]>;
  /**
   * The IDs of the secrets that the node accepts. There are two while the cluster secret is being
   * rotated.
   */
  readonly secrets: readonly string[];
  /** The match index of each follower. Only reported by a leader. */
  readonly matches: ReadonlyMap<number, number>;
  /**
   * The followers that have not responded for a full election timeout. Only reported by a leader.
   */
  readonly silentFollowers: readonly number[];
  /** The measured skew of each node's clock. Only reported by a leader. */
  readonly clocks: readonly ClockSkew[];
  readonly clockJump: ClockJump | null;
  /** Whether a journal write has been pending for longer than an election timeout. */
  readonly isDiskStalled: boolean;
  /**
   * Whether writes are waiting for free disk space. The node does not take part in Raft until space
   * is available.
   */
  readonly isDiskFull: boolean;
  /**
   * Whether the node is loading a snapshot that it received. It has no store until loading
   * finishes.
   */
  readonly isLoading: boolean;
  /**
   * Whether the node is receiving a snapshot, or is still missing entries that were committed
   * before the node started up.
   */
  readonly isCatchingUp: boolean;
  /**
   * The initial members that have not confirmed this node's identity yet. The node does not vote
   * until all of them have.
   */
  readonly unconfirmedBy: readonly number[];
  /** The members that have recorded a different data folder for this node's ID. */
  readonly rejectedBy: readonly number[];
  /** The IDs in the node's `--peers` flag, if that flag lists several nodes. */
  readonly initialMembers: readonly number[];
  /** Whether the flags that the user gave the node would create a cluster on an empty data folder. */
  readonly bootstrapsAlone: boolean;
  /**
   * Reports of committed entries that are missing from the leader's log. A follower reports only on
   * itself, and a leader reports on its followers.
   */
  readonly lostCommits: readonly LostCommits[];
  /** Problems that prevent clients from using the node's HTTP gateway or etcd gateway. */
  readonly gatewayProblems: readonly string[];
  /** Some of the clients that have recently used the legacy handshake. Absent if there are none. */
  readonly legacyClients?: readonly string[];
  /** Like `legacyClients`, for the clients that were refused because of that handshake. */
  readonly refusedLegacyClients?: readonly string[];
  /** Why writes are being slowed down. Only set on a leader that is slowing them. */
  readonly slowdown?: Slowdown;
  /** The release that the node is running, or null for a simulated node. */
  readonly release: string | null;
  /**
   * The feature level of the node's store. `supportedLevel` is the highest level that its release
   * supports.
   */
  readonly level: number;
  readonly supportedLevel: number;
  /** The node's space usage and capacity, or null if it does not report them. */
  readonly space: NodeSpace | null;
  /** Absent below feature level 9, and while the node has no store. */
  readonly caches?: CacheUsage;
  /** The usage of the shared limits. Empty if the node does not report it. */
  readonly limits: readonly LimitUse[];
  /**
   * The latest progress that a backup has reported to this node. Null if no backup has reported
   * since the node started.
   */
  readonly backup: { readonly revision: number; readonly ageMs: number } | null;
  /** Set if the node is embedded in an application with the `backup` option. Reported since 0.7.0. */
  readonly offersBackup?: true;
  /** Set if the store is below feature level 9, and has keys under the caches' prefix. */
  readonly hasReservedKeys?: true;
};

export type NodeSpace = {
  /** The size of the store as counted toward the quota. */
  readonly usedBytes: number;
  /** The cluster's quota, or null if it has none yet. */
  readonly quota: StateCapacity | null;
  /** The largest store that this node's memory and disk can hold. */
  readonly capacity: StateCapacity;
  /** The larger capacity that the node reports during a restore. Absent if it has none. */
  readonly fallback?: StateCapacity;
  /** The number of completed jobs whose data the node has dropped. Absent if there are none. */
  readonly droppedJobs?: number;
  /** Absent below feature level 6, and if the store has no queues. */
  readonly breakdown?: SpaceBreakdown;
  /** The largest store that the node's memory holds below feature level 6, if that is less. */
  readonly earlierCapacityBytes?: number;
  /** The latest feature level, if this node would refuse it because it nearly fills the store. */
  readonly fillsUpAt?: number;
};

/** The parts of the store's size. Unlike `usedBytes`, they include all data that can be dropped. */
export type SpaceBreakdown = {
  /** The size of the keys and leases. */
  readonly storedBytes: number;
  /** The size of the queues' index, including the part that is free of charge. */
  readonly indexBytes: number;
  /** The parts of these two sizes that dropping the data of all completed jobs would free. */
  readonly droppableBytes: number;
  readonly droppableIndexBytes: number;
  /** The amount from which the quota's surcharge is calculated. Only present if there is one. */
  readonly savedBytes?: number;
};

/**
 * A membership configuration. While the set of voters is changing, decisions also require a
 * majority of the `outgoing` voters.
 */
export type ReportedMembers = {
  readonly voters: readonly number[];
  readonly outgoing: readonly number[];
  readonly learners: readonly number[];
  readonly isChanging: boolean;
};

/** The fields that a client reads from every status, whether short or full. */
export type StoreStatus = Omit<ShortStatus, "addresses"> &
  Pick<NodeStatus, "addresses" | "revision" | "identity"> & {
    /** Set while the node's store is empty and `restoreIfEmpty` makes its clients wait. */
    readonly awaitsRestore?: true;
  };

/** Parses a short or full status. Returns null if the text is neither. */
export function parseStoreStatus(text: string): StoreStatus | null {
  const value = readOrNull(text);
  return value === null ? null : storeStatusOf(value);
}

function storeStatusOf(value: Sexp): StoreStatus | null {
  const status = parseShortStatus(value);
  if (status === null) return null;
  return {
    ...status,
    addresses: [...status.addresses].flatMap(([id, text]) => {
      const address = parseAddress(text);
      return address === null ? [] : { id, address };
    }),
    revision: getIntegerField(getListField(value, "store"), "revision"),
    identity: identityOfSexp(getListField(value, "identity")),
    ...(getField(value, "awaits-restore") !== null && { awaitsRestore: true }),
  };
}

/** Parses a node's full status report. Returns null if the text is not a full report. */
export function parseNodeStatus(text: string): NodeStatus | null {
  const value = readOrNull(text);
  const short = value === null ? null : storeStatusOf(value);
  if (value === null || short === null) return null;
  const role = getTextField(value, "role");
  const term = getIntegerField(value, "term");
  const commit = getIntegerField(value, "commit");
  const last = getIntegerField(getListField(value, "log"), "last");
  if (role === null || term === null || commit === null || last === null) return null;
  const store = getListField(value, "store");
  const snapshot = getListField(value, "snapshot");
  const members = getListField(value, "members");
  const { slowdown } = short;
  const legacyClients = stringsIn(value, "legacy-clients");
  const refusedLegacyClients = stringsIn(value, "refused-legacy-clients");
  const caches = cacheUsageOfSexp(getListField(value, "caches"));
  const timer = getListField(value, "election-timer");
  const dueMs = getIntegerField(timer, "due-ms");
  const maxMs = getIntegerField(timer, "max-ms");
  return {
    ...(dueMs === null || maxMs === null ? {} : { electionTimer: { dueMs, maxMs } }),
    ...(legacyClients.length === 0 ? {} : { legacyClients }),
    ...(refusedLegacyClients.length === 0 ? {} : { refusedLegacyClients }),
    ...(slowdown === null ? {} : { slowdown }),
    ...recordsOf(value),
    id: short.id,
    role: getField(value, "removed") === null ? role : "removed",
    term,
    commit,
    contentHash: getTextField(store, "hash"),
    last,
    applied: getIntegerField(value, "applied") ?? commit,
    revision: short.revision,
    identity: short.identity,
    snapshot: integersIn(snapshot, "last")[0] ?? 0,
    snapshotBytes: getIntegerField(snapshot, "bytes") ?? 0,
    leader: getIntegerField(value, "leader"),
    members: {
      voters: integersIn(members, "voters"),
      outgoing: integersIn(members, "outgoing"),
      learners: integersIn(members, "learners"),
      isChanging: getField(value, "changing") !== null,
    },
    addresses: short.addresses,
    clientUrls: clientUrlsOf(value),
    secrets: stringsIn(value, "secrets"),
    matches: matchesOf(value),
    silentFollowers: integersIn(value, "silent-followers"),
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
    initialMembers: integersIn(value, "initial-members"),
    bootstrapsAlone:
      getField(value, "bootstraps-alone") !== null && getField(value, "supervised") === null,
    lostCommits: lostCommitsOfSexp(value),
    gatewayProblems: stringsIn(value, "gateway-problems"),
    release: short.release,
    level: short.level,
    supportedLevel: short.supportedLevel,
    space: spaceOf(value),
    ...(caches !== null && { caches }),
    limits: (getField(value, "limits") ?? []).flatMap((use) => limitUseOfSexp(use) ?? []),
    backup: backupOf(getListField(value, "backup")),
    ...(getField(value, "offers-backup") !== null && { offersBackup: true }),
    ...(getField(value, "reserved-keys") !== null && { hasReservedKeys: true }),
  };
}

/** Reads the fields that show which store a node holds (store-facts.ts). */
function recordsOf(
  status: Sexp,
): Pick<NodeStatus, "formerMembers" | "hasGrown" | "cluster" | "advertised" | "lineage"> {
  const members = getListField(status, "members");
  const formerMembers = integersIn(members, "former");
  const cluster = Number.parseInt(getTextField(status, "cluster-id") ?? "", 16);
  const advertised = getTextField(status, "advertises");
  const lineage = lineageOfStatus(status);
  return {
    ...(formerMembers.length > 0 && { formerMembers }),
    ...(getField(members, "member-info") !== null && { hasGrown: true }),
    ...(Number.isInteger(cluster) && { cluster }),
    ...(advertised !== null && { advertised }),
    ...((lineage.origin !== null || lineage.members.length > 0) && { lineage }),
  };
}

function backupOf(backup: Sexp): NodeStatus["backup"] {
  const revision = getIntegerField(backup, "revision");
  const ageMs = getIntegerField(backup, "age-ms");
  return revision === null || ageMs === null ? null : { revision, ageMs };
}

function spaceOf(status: Sexp): NodeSpace | null {
  const space = getListField(status, "space");
  const roomOf = (name: string, parent: Sexp = space): StateCapacity | null => {
    const memoryBytes = getIntegerField(getListField(parent, name), "memory");
    const diskBytes = getIntegerField(getListField(parent, name), "disk");
    const surchargeBytes = getIntegerField(getListField(parent, name), "surcharge");
    if (memoryBytes === null || diskBytes === null) return null;
    return { memoryBytes, diskBytes, ...(surchargeBytes !== null && { surchargeBytes }) };
  };
  const usedBytes = getIntegerField(space, "used");
  const capacity = roomOf("capacity");
  if (usedBytes === null || capacity === null) return null;
  const droppedJobs = getIntegerField(space, "dropped-job-data");
  const dropped = droppedJobs === null ? {} : { droppedJobs };
  const breakdown = breakdownOf(getListField(space, "breakdown"));
  const earlierCapacityBytes = getIntegerField(space, "earlier-capacity");
  const fillsUpAt = getIntegerField(space, "fills-up-at");
  const fallback = roomOf("fallback-capacity", status);
  return {
    usedBytes,
    quota: roomOf("quota"),
    capacity,
    ...(fallback && { fallback }),
    ...dropped,
    ...(breakdown && { breakdown }),
    ...(earlierCapacityBytes !== null && { earlierCapacityBytes }),
    ...(fillsUpAt !== null && { fillsUpAt }),
  };
}

function breakdownOf(value: Sexp): SpaceBreakdown | null {
  const storedBytes = getIntegerField(value, "stored");
  if (storedBytes === null) return null;
  const savedBytes = getIntegerField(value, "savings");
  return {
    storedBytes,
    indexBytes: getIntegerField(value, "index") ?? 0,
    droppableBytes: getIntegerField(value, "droppable") ?? 0,
    droppableIndexBytes: getIntegerField(value, "droppable-index") ?? 0,
    ...(savedBytes !== null && { savedBytes }),
  };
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
