/**
 * The status of one node, as the type on which a client decides. replica/describe.ts writes its
 * text, which metrics.ts and `cluster show` also print field by field.
 * To add a field, write it in describe.ts, then add it to `NodeStatus` and `parseNodeStatus`, with
 * a value for released nodes, which lack it.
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
import type { Room } from "../../machine/quota.ts";
import { type LimitUse, limitUseOfSexp } from "../../machine/shared-limits.ts";
import type { Slowdown } from "../../machine/slowdown.ts";
import { type LostCommits, lostCommitsOfSexp } from "../../protocol/lost-commits.ts";
import { parseShortStatus, type ShortStatus } from "../../protocol/short-status.ts";
import { identityOfSexp, type StoreIdentity } from "../../store/operations/identity.ts";
import type { NodeAddress } from "../nodes.ts";
import { type ClockJump, type ClockSkew, clockJumpOf, clockSkewsOf } from "./cluster-clocks.ts";

export type NodeStatus = {
  readonly id: NodeId;
  /** The node's role in Raft, or "repairing" or "removed". */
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
  /** Only for a leader: the followers that have not responded for a whole election timeout. */
  readonly silentFollowers: readonly number[];
  /** Only for a leader: the clocks that it has measured. */
  readonly clocks: readonly ClockSkew[];
  readonly clockJump: ClockJump | null;
  /** Whether a write to the journal takes longer than an election timeout. */
  readonly isDiskStalled: boolean;
  /** Whether writes wait for room on the disk. The node takes no part in Raft meanwhile. */
  readonly isDiskFull: boolean;
  /** Whether the node is loading a received snapshot. It has no store meanwhile. */
  readonly isLoading: boolean;
  /** Whether the node is receiving a snapshot, or still lacks entries that were committed before its start. */
  readonly isCatchingUp: boolean;
  /** Initial members that have not confirmed the identity of the node yet. Until then it does not vote. */
  readonly unconfirmedBy: readonly number[];
  /** The members in `unconfirmedBy` that know the node with another data folder. */
  readonly rejectedBy: readonly number[];
  /** Committed entries that the leader lacks: those of this node, or on a leader, those of its followers. */
  readonly lostCommits: readonly LostCommits[];
  /** Why clients cannot use its HTTP server, or that for etcd. */
  readonly gatewayProblems: readonly string[];
  /** Only on a leader that slows writes. */
  readonly slowdown?: Slowdown;
  /** The version of the node's program; null for a simulated node. */
  readonly release: string | null;
  /** The feature level of the node's store, and the highest level that its release supports. */
  readonly level: number;
  readonly supportedLevel: number;
  /** null: the node does not report its space. */
  readonly space: NodeSpace | null;
  /** Empty if the node does not report them. */
  readonly limits: readonly LimitUse[];
  /** The newest backup that has reported to the node since it started. */
  readonly backup: { readonly revision: number; readonly ageMs: number } | null;
};

export type NodeSpace = {
  /** The size of the store, as the quota counts it. */
  readonly usedBytes: number;
  /** null: the cluster has no quota yet. */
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
  readonly isChanging: boolean;
};

/** What a client takes from every status, short or full. */
export type StoreStatus = Omit<ShortStatus, "addresses"> &
  Pick<NodeStatus, "addresses" | "revision" | "identity">;

/** Returns null if the text is not a status. */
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
  };
}

/** Returns null if the text is not a full status. */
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
  return {
    ...(slowdown === null ? {} : { slowdown }),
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
    lostCommits: lostCommitsOfSexp(value),
    gatewayProblems: stringsIn(value, "gateway-problems"),
    release: short.release,
    level: short.level,
    supportedLevel: short.supportedLevel,
    space: spaceOf(getListField(value, "space")),
    limits: (getField(value, "limits") ?? []).flatMap((use) => limitUseOfSexp(use) ?? []),
    backup: backupOf(getListField(value, "backup")),
  };
}

function backupOf(backup: Sexp): NodeStatus["backup"] {
  const revision = getIntegerField(backup, "revision");
  const ageMs = getIntegerField(backup, "age-ms");
  return revision === null || ageMs === null ? null : { revision, ageMs };
}

function spaceOf(space: Sexp): NodeSpace | null {
  const roomOf = (name: string): Room | null => {
    const memoryBytes = getIntegerField(getListField(space, name), "memory");
    const diskBytes = getIntegerField(getListField(space, name), "disk");
    return memoryBytes === null || diskBytes === null ? null : { memoryBytes, diskBytes };
  };
  const usedBytes = getIntegerField(space, "used");
  const capacity = roomOf("capacity");
  if (usedBytes === null || capacity === null) return null;
  return { usedBytes, quota: roomOf("quota"), capacity };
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
