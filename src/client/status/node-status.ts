/**
 * A node's status in the form that clients use. It has every field of the table in
 * protocol/status.ts, and a few values that are derived from several fields.
 */

import { parseAddress } from "../../base/address.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import type { Lineage } from "../../operations/lineage.ts";
import {
  fullStatus,
  replayingRole,
  type ShortStatusFields,
  type StatusFields,
  shortStatus,
} from "../../protocol/status.ts";
import type { NodeAddress } from "../nodes.ts";

type Extended<Fields, Derived> = Omit<Fields, keyof Derived> & Derived;

/** The fields that a client reads from every status, whether short or full. */
export type StoreStatus = Extended<Omit<ShortStatusFields, "role">, DerivedFromShort>;

type DerivedFromShort = {
  readonly addresses: readonly NodeAddress[];
  readonly level: number;
  readonly supportedLevel: number;
  /** The current revision of the node's store. Null while the node has no store. */
  readonly revision: number | null;
  /** Whether the node is still starting up and replaying its log. */
  readonly isReplaying: boolean;
};

export type NodeStatus = Extended<StatusFields, DerivedFromShort & DerivedFromFull>;

type DerivedFromFull = {
  /** The node's Raft role, or "repairing", "replaying" or "removed". */
  readonly role: string;
  readonly term: number;
  readonly commit: number;
  readonly applied: number;
  readonly last: number;
  /** A hexadecimal hash of all keys and values at `revision` (see store/keys/content-hash.ts). */
  readonly contentHash: string | null;
  /** The last log index in the node's snapshot, or 0 if it has no snapshot. */
  readonly snapshot: number;
  readonly snapshotBytes: number;
  /** The lists are empty if the node does not report its members. */
  readonly members: ReportedMembers;
  /** Set once the membership has changed. */
  readonly hasGrown?: true;
  /** Absent below feature level 7. */
  readonly lineage?: Lineage;
  readonly clientUrls: ReadonlyMap<number, readonly string[]>;
  /** The match index of each follower. Only reported by a leader. */
  readonly matches: ReadonlyMap<number, number>;
  readonly isDiskStalled: boolean;
  /** The node does not take part in Raft while its writes are waiting for free disk space. */
  readonly isDiskFull: boolean;
  /** Whether the node is loading a snapshot that it received. It has no store until then. */
  readonly isLoading: boolean;
  /** Also true while the node is receiving a snapshot. */
  readonly isCatchingUp: boolean;
  /** False if the user has not chosen the node's flags. */
  readonly bootstrapsAlone: boolean;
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

/** Parses a short or full status. Returns null if the text is neither. */
export function parseStoreStatus(text: string): StoreStatus | null {
  const fields = shortStatus.parse(text);
  return fields && storeStatusOf(fields);
}

/** Returns null if a feature level is malformed. */
function storeStatusOf({ role, ...fields }: ShortStatusFields): StoreStatus | null {
  // A node that is repairing its journal omits `level`.
  const { level = firstLevel, supportedLevel = firstLevel } = fields;
  if (level === null || supportedLevel === null) return null;
  return {
    ...fields,
    addresses: fields.addresses.flatMap(({ id, address: text }) => {
      const address = parseAddress(text);
      return address === null ? [] : { id, address };
    }),
    level,
    supportedLevel,
    revision: fields.store?.revision ?? null,
    isReplaying: role === replayingRole,
  };
}

/** Parses a node's full status report. Returns null if the text is not a full report. */
export function parseNodeStatus(text: string): NodeStatus | null {
  const fields = fullStatus.parse(text);
  const short = fields && storeStatusOf(fields);
  if (fields === null || short === null) return null;
  const { role, term, commit, log, configuration, currentSnapshot, origin, memberHistory } = fields;
  if (role === undefined || term === undefined || commit === undefined || log === undefined)
    return null;
  const { voters = [], outgoing = [], learners = [] } = configuration ?? {};
  return {
    ...fields,
    ...short,
    role: fields.isRemoved ? "removed" : role,
    term,
    commit,
    applied: fields.applied ?? commit,
    last: log.last,
    contentHash: fields.store?.hash ?? null,
    snapshot: currentSnapshot?.last?.index ?? 0,
    snapshotBytes: currentSnapshot?.bytes ?? 0,
    members: { voters, outgoing, learners, isChanging: fields.changing !== undefined },
    ...(configuration?.memberInfo !== undefined && { hasGrown: true }),
    ...((origin !== null || memberHistory.length > 0) && {
      lineage: { origin, members: memberHistory },
    }),
    clientUrls: new Map(fields.clientUrls.map(({ id, urls }) => [id, urls])),
    matches: new Map(fields.followers?.map(({ id, match }) => [id, match])),
    isDiskStalled: fields.disk === "stalled",
    isDiskFull: fields.disk === "full",
    isLoading: fields.loadingSnapshot !== undefined,
    isCatchingUp: fields.isCatchingUp || fields.receivingSnapshot !== undefined,
  };
}

/**
 * Returns the status of the leader with the highest term or, if there is no leader, of the node
 * with the highest commit index.
 */
export const mostUpToDate = (statuses: readonly NodeStatus[]): NodeStatus | null =>
  statuses.reduce<NodeStatus | null>((best, next) => {
    if (best === null) return next;
    const isLeader = next.role === "leader";
    const isBestLeader = best.role === "leader";
    if (isLeader !== isBestLeader) return isLeader ? next : best;
    return (isLeader ? next.term > best.term : next.commit > best.commit) ? next : best;
  }, null);
