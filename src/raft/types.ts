/** Core Raft data types. */
import type { Address } from "../base/address.ts";
import type { FeatureLevel, LogIndex, Millis, NodeId, Term } from "../base/ids.ts";

/**
 * Identifies a log entry. If two logs contain the same EntryId, they are identical up to that entry
 * (§5.3).
 */
export type EntryId = { readonly index: LogIndex; readonly term: Term };

/**
 * The cluster's membership (dissertation 4.3). Each list is sorted and has no duplicates.
 *
 * In a joint configuration, `voters` is the new group of voters and `outgoing` is the old one, and
 * every decision requires a majority of both. Otherwise `outgoing` is empty. Learners receive the
 * log but do not vote.
 */
export type Configuration = {
  readonly voters: readonly NodeId[];
  readonly outgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /**
   * Member addresses and incarnations, sorted by ID. Omitted if none are known. Raft replicates
   * this data but does not use it. The list also keeps the incarnations of former members, so that
   * other servers cannot reuse those members' IDs.
   */
  readonly memberInfo?: readonly MemberInfo[];
};

/**
 * A member's address and incarnation, each null if not yet known. A server whose data folder was
 * wiped gets a new incarnation, and therefore counts as a different server.
 */
export type MemberInfo = {
  readonly id: NodeId;
  readonly address: Address | null;
  readonly incarnation: number | null;
};

/**
 * A log entry. `time` is in cluster time, which is the total number of milliseconds during which
 * the cluster has had a leader. The leader sets `time` on each entry, and these timestamps never
 * decrease along the log (dissertation 6.3). Cluster time is the only clock that the state machine
 * uses.
 */
export type Entry =
  | (EntryId & { readonly time: Millis; readonly kind: "noop"; readonly body: null })
  | (EntryId & { readonly time: Millis; readonly kind: "command"; readonly body: Uint8Array })
  | (EntryId & {
      readonly time: Millis;
      readonly kind: "configuration";
      readonly body: Configuration;
    })
  /** Raises the state machine's feature level. Raft treats this entry like a command. */
  | (EntryId & { readonly time: Millis; readonly kind: "level"; readonly body: FeatureLevel });

/** The state other than the log that must survive a crash (paper Fig. 2, "Persistent state"). */
export type HardState = { readonly term: Term; readonly votedFor: NodeId | null };

/**
 * Describes a snapshot that replaces all log entries up to and including `last` (paper Fig. 12).
 */
export type SnapshotMetadata = {
  readonly last: EntryId;
  readonly time: Millis;
  /** The configuration that was active at entry `last`. */
  readonly configuration: Configuration;
};

/** Identifies a snapshot file. Files with the same SnapshotId are byte-for-byte identical. */
export type SnapshotId = {
  readonly last: EntryId;
  readonly bytes: number;
  readonly checksum: number;
};
