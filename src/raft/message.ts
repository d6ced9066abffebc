/**
 * The Raft messages that servers exchange. Where a message corresponds to an RPC in the paper, its
 * comment names that RPC. The network may lose, duplicate, delay and reorder messages.
 */
import type { LogIndex, Millis, NodeId, Term } from "../base/ids.ts";
import type { Entry, EntryId, SnapshotId } from "./types.ts";

type Envelope = { readonly from: NodeId; readonly to: NodeId; readonly term: Term };

/**
 * The reason for an election. With "transfer", servers vote even if the leader is still alive
 * (dissertation 4.2.3).
 */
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
 * Pre-candidate to voters: asks whether they would vote for the sender in `term`, which is the
 * sender's current term + 1 (dissertation 9.6). This message never changes any server's term.
 */
export type PreVoteRequest = Envelope & {
  readonly kind: "pre-vote-request";
  readonly lastEntry: EntryId;
};

/**
 * Voter to pre-candidate. `term` is the request's term if the pre-vote is granted, and the voter's
 * current term otherwise.
 */
export type PreVoteResponse = Envelope & {
  readonly kind: "pre-vote-response";
  readonly answer: VoteAnswer;
};

/** Candidate to voters: requests a vote (paper Fig. 2, RequestVote RPC). */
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

/**
 * Leader to follower: replicates log entries (paper Fig. 2, AppendEntries RPC). `entries` is empty
 * if the leader is probing at the end of its log.
 */
export type AppendRequest = Envelope & {
  readonly kind: "append-request";
  /** The entry before `entries` (prevLogIndex and prevLogTerm). */
  readonly previous: EntryId;
  readonly entries: readonly Entry[];
  /** The leader's commit index, capped at the index of the last entry in this message. */
  readonly commitIndex: LogIndex;
};

export type AppendAnswer =
  /**
   * The follower's log matches the leader's up to `index`, and the follower has these entries on
   * disk.
   */
  | { readonly kind: "accepted"; readonly index: LogIndex }
  /**
   * The follower's log does not contain the request's `previous` entry. `hint` is the last entry at
   * which the two logs could still match: the follower's last entry whose index and term do not
   * exceed those of `previous` (end of §5.3).
   */
  | { readonly kind: "rejected"; readonly previous: LogIndex; readonly hint: EntryId };

/** Follower to leader: accepts or rejects an AppendRequest. */
export type AppendResponse = Envelope & {
  readonly kind: "append-response";
  readonly answer: AppendAnswer;
};

/**
 * Sent by the leader to all other members. Unlike the empty AppendEntries RPC in the Raft paper, a
 * heartbeat does not check that the logs match (see replication.ts).
 */
export type Heartbeat = Envelope & {
  readonly kind: "heartbeat";
  /** The leader's commit index, capped at the receiver's `matchIndex`. */
  readonly commitIndex: LogIndex;
  /**
   * The number of the heartbeat round within this term. If a quorum acknowledges a round, the
   * sender was still the leader when that round began.
   */
  readonly round: number;
  /**
   * The leader's cluster time, rounded down. If the receiving follower later becomes leader, it may
   * resume cluster time from this value (see `initialClusterTime`).
   */
  readonly clusterTime: Millis;
};

/**
 * Follower to leader: acknowledges a heartbeat. The follower's term must be on disk before this
 * response is sent, but the follower's log entries need not be.
 */
export type HeartbeatResponse = Envelope & {
  readonly kind: "heartbeat-response";
  /** The heartbeat's round, or 0 if the heartbeat was from an older term. */
  readonly round: number;
  /**
   * The highest index up to which the follower knows that its log matches the leader's. This is
   * `max(commitIndex, confirmedIndex)` on the follower, where `confirmedIndex` covers the appends
   * accepted from this leader since the follower's process started.
   *
   * The leader compares this value with `matchIndexAtRound`, the index that the follower had
   * acknowledged when the heartbeat round began. A lower value means that the follower has
   * restarted and may have lost entries.
   */
  readonly matchIndex: LogIndex;
};

/** Leader to follower: one chunk of a snapshot file (paper Fig. 13, InstallSnapshot RPC). */
export type SnapshotRequest = Envelope & {
  readonly kind: "snapshot-request";
  readonly snapshot: SnapshotId;
  readonly offset: number;
  readonly chunk: Uint8Array;
};

/**
 * Follower to leader: acknowledges the first `receivedBytes` bytes of the snapshot. Installation is
 * confirmed separately, with an AppendResponse.
 */
export type SnapshotResponse = Envelope & {
  readonly kind: "snapshot-response";
  readonly snapshot: SnapshotId;
  readonly receivedBytes: number;
};

/** Leader to the target of a leadership transfer: start an election now (dissertation 3.10). */
export type TimeoutNow = Envelope & { readonly kind: "timeout-now" };

/**
 * Follower to leader: requests a read index (dissertation 6.4). Every request has a new `id`, even
 * a retry.
 */
export type ReadIndexRequest = Envelope & {
  readonly kind: "read-index-request";
  readonly id: number;
};

/**
 * Leader to follower: returns the read index. Sent once a quorum has acknowledged a heartbeat round
 * that began after the request arrived.
 */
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
