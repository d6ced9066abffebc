/**
 * The messages between servers. A type that implements an RPC of the paper names it. The network may lose, duplicate,
 * delay and reorder messages.
 */
import type { LogIndex, Millis, NodeId, Term } from "../base/ids.ts";
import type { Entry, EntryId, SnapshotId } from "./types.ts";

type Envelope = { readonly from: NodeId; readonly to: NodeId; readonly term: Term };

/** Why a candidate campaigns. With "transfer", servers vote although the leader is alive (dissertation 4.2.3). */
export type CampaignReason = "timeout" | "transfer";

export type VoteAnswer =
  | "granted"
  | "stale-term"
  | "already-voted"
  /** The candidate's log is less up to date than the voter's (§5.4.1). */
  | "log-behind"
  /** The voter has a live leader (dissertation 4.2.3). */
  | "leader-alive";

/**
 * Pre-candidate to voters: would you vote for me in `term`? (dissertation 9.6). `term` is the pre-candidate's current
 * term + 1. No server changes its term because of this message.
 */
export type PreVoteRequest = Envelope & {
  readonly kind: "pre-vote-request";
  readonly lastEntry: EntryId;
};

/** `term` is the term of the request if the pre-vote is granted, otherwise the voter's current term. */
export type PreVoteResponse = Envelope & {
  readonly kind: "pre-vote-response";
  readonly answer: VoteAnswer;
};

/** Candidate to voters (paper Fig. 2, RequestVote RPC). */
export type VoteRequest = Envelope & {
  readonly kind: "vote-request";
  readonly lastEntry: EntryId;
  readonly reason: CampaignReason;
};

/** Voter to candidate. Sent only after the vote is on the voter's disk. */
export type VoteResponse = Envelope & {
  readonly kind: "vote-response";
  readonly answer: VoteAnswer;
};

/** Leader to follower (paper Fig. 2, AppendEntries RPC). `entries` is empty if the leader probes at the end of its log. */
export type AppendRequest = Envelope & {
  readonly kind: "append-request";
  /** The entry before `entries` (prevLogIndex and prevLogTerm). */
  readonly previous: EntryId;
  readonly entries: readonly Entry[];
  /** The leader's commit index, but at most the index of the last entry in this message. */
  readonly commitIndex: LogIndex;
};

export type AppendAnswer =
  /** The follower's log matches the leader's up to `index`, and the follower has these entries on disk. */
  | { readonly kind: "accepted"; readonly index: LogIndex }
  /**
   * The follower's log does not contain the entry `previous` of the request. `hint` is the follower's last entry that
   * can match: the last one at or before `previous` whose term is not higher (§5.3, end).
   */
  | { readonly kind: "rejected"; readonly previous: LogIndex; readonly hint: EntryId };

/** Follower to leader. */
export type AppendResponse = Envelope & {
  readonly kind: "append-response";
  readonly answer: AppendAnswer;
};

/**
 * Leader to all other members. Unlike the paper's empty AppendEntries RPC, it does not compare logs (see
 * replication.ts).
 */
export type Heartbeat = Envelope & {
  readonly kind: "heartbeat";
  /** The leader's commit index, but at most the receiver's `matchIndex`. */
  readonly commitIndex: LogIndex;
  /**
   * Number of the heartbeat round in this term. If a quorum answers a round, the sender was still the leader when the
   * round began.
   */
  readonly round: number;
  /** The leader's cluster time, rounded down. If the receiver becomes leader, it may continue from this time (`initialClusterTime`). */
  readonly clusterTime: Millis;
};

/** Follower to leader. It waits for the follower's term to be on disk, but not for entries. */
export type HeartbeatResponse = Envelope & {
  readonly kind: "heartbeat-response";
  /** The round of the heartbeat, or 0 if the heartbeat was from an older term. */
  readonly round: number;
  /**
   * Highest index up to which the follower knows that its log matches the leader's: its commit index, or the last index
   * that an append of this leader has confirmed since the follower started. If it is lower than what the follower had
   * acknowledged when the round began (`matchIndexAtRound`), the follower has restarted and may have lost entries.
   */
  readonly matchIndex: LogIndex;
};

/** Leader to follower: part of a snapshot file (paper Fig. 13, InstallSnapshot RPC). */
export type SnapshotRequest = Envelope & {
  readonly kind: "snapshot-request";
  readonly snapshot: SnapshotId;
  readonly offset: number;
  readonly chunk: Uint8Array;
};

/**
 * Follower to leader: the follower has the first `receivedBytes` bytes of the snapshot. An AppendResponse confirms the
 * installation.
 */
export type SnapshotResponse = Envelope & {
  readonly kind: "snapshot-response";
  readonly snapshot: SnapshotId;
  readonly receivedBytes: number;
};

/** Leader to the target of a leadership transfer: start an election now (dissertation 3.10). */
export type TimeoutNow = Envelope & { readonly kind: "timeout-now" };

/** Follower to leader: requests a read index (dissertation 6.4). Every request, also a retry, has a new `id`. */
export type ReadIndexRequest = Envelope & {
  readonly kind: "read-index-request";
  readonly id: number;
};

/** Leader to follower, after a quorum has answered a heartbeat round that began after the request arrived. */
export type ReadIndexResponse = Envelope & {
  readonly kind: "read-index-response";
  readonly id: number;
  readonly index: LogIndex;
};

export type Message =
  | PreVoteRequest
  | PreVoteResponse
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | Heartbeat
  | HeartbeatResponse
  | TimeoutNow
  | ReadIndexRequest
  | ReadIndexResponse
  | SnapshotRequest
  | SnapshotResponse;

export type MessageKind = Message["kind"];
