/** The basic types of Raft. */
import type { Address } from "../base/address.ts";
import type { FeatureLevel, LogIndex, Millis, NodeId, Term } from "../base/ids.ts";

/** Identifies a log entry. If two logs contain the same EntryId, all entries before it are equal too (§5.3). */
export type EntryId = { readonly index: LogIndex; readonly term: Term };

/**
 * The members of the cluster (dissertation 4.3). Each list is sorted and has no duplicates.
 *
 * In a joint configuration, `voters` is the new and `outgoing` the old group of voters, and every decision needs a
 * majority of both. Otherwise `outgoing` is empty. Learners receive the log but do not vote.
 */
export type Configuration = {
  readonly voters: readonly NodeId[];
  readonly outgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /**
   * Sorted by id; absent if nothing is known about any member. Raft replicates it but does not use it. Also contains the
   * incarnations of former members, so that their ids are not given to other servers.
   */
  readonly memberInfo?: readonly MemberInfo[];
};

/**
 * Address and incarnation of a member. A server whose data folder was wiped gets a new incarnation, so it
 * counts as a different server. null: not known yet.
 */
export type MemberInfo = {
  readonly id: NodeId;
  readonly address: Address | null;
  readonly incarnation: number | null;
};

/**
 * A log entry. `time` is cluster time: the milliseconds during which the cluster had a leader. The leader stamps each
 * entry with it, and it never decreases along the log (dissertation 6.3). The state machine uses no other clock.
 */
export type Entry =
  | (EntryId & { readonly time: Millis; readonly kind: "noop"; readonly body: null })
  | (EntryId & { readonly time: Millis; readonly kind: "command"; readonly body: Uint8Array })
  | (EntryId & {
      readonly time: Millis;
      readonly kind: "configuration";
      readonly body: Configuration;
    })
  /** Raises the feature level of the state machine. For Raft it is an entry like a command. */
  | (EntryId & { readonly time: Millis; readonly kind: "level"; readonly body: FeatureLevel });

/** The state besides the log that must survive a crash (paper Fig. 2, "Persistent state"). */
export type HardState = { readonly term: Term; readonly votedFor: NodeId | null };

/** Describes a snapshot that replaces all log entries up to and including `last` (paper Fig. 12). */
export type SnapshotMetadata = {
  readonly last: EntryId;
  readonly time: Millis;
  /** The configuration in force at the entry `last`. */
  readonly configuration: Configuration;
};

/** Identifies a snapshot file. Files with the same SnapshotId are equal byte for byte. */
export type SnapshotId = {
  readonly last: EntryId;
  readonly bytes: number;
  readonly checksum: number;
};
