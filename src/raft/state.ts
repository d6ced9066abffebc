/**
 * The Raft state of one server (paper Fig. 2, "State"), its settings, and the effects that its
 * steps produce.
 *
 * For speed, handlers modify the state in place. They never write to disk themselves, so they
 * cannot forget to persist a change. Instead, on each of its turns, the replica persists any change
 * to the term or vote, along with all new log entries.
 */
import { assert } from "../base/assert.ts";
import type { LogIndex, Millis, NodeId, Term } from "../base/ids.ts";
import {
  addMs,
  distantPast,
  indexAfter,
  millis,
  noDeadline,
  noIndex,
  noTerm,
} from "../base/ids.ts";
import type { NodeEvent, NodeEventCode, NodeEventDetails } from "../base/node-event.ts";
import { between, type Random } from "../base/random.ts";
import { Log, type PackingOptions } from "./log.ts";
import { Membership } from "./membership.ts";
import type { Message, SnapshotRequest, SnapshotResponse } from "./message.ts";
import type { Configuration, Entry, EntryId, HardState } from "./types.ts";

export type RaftTiming = {
  readonly heartbeatMs: number;
  /** Each election timeout is picked at random between `electionMsMin` and `electionMsMax`. */
  readonly electionMsMin: number;
  readonly electionMsMax: number;
};

export const defaultRaftTiming: RaftTiming = {
  heartbeatMs: 60,
  electionMsMin: 600,
  electionMsMax: 1200,
};

export const replicationLimits = {
  /** Maximum number of unacknowledged appends per follower. */
  inflightMessagesMax: 64,
  /**
   * Minimum interval between appends to a spare follower. A follower is spare if its acknowledgment
   * was not needed for the last commit.
   */
  spareIntervalMs: 4,
  /**
   * How long after its last read index request a follower counts as having readers. A follower that
   * serves watches repeats that request about twice a second.
   */
  readersMs: 1500,
  /** Number of heartbeat intervals after which the leader resends an unacknowledged append. */
  resendHeartbeats: 2,
} as const;

/** Properties of the network path to one follower, as reported by the transport. */
export type FollowerRoute = {
  readonly appendBytesMax: number;
  /** Maximum total size of unacknowledged appends. */
  readonly inflightBytesMax: number;
  /**
   * Send time of the oldest message that the transport is still trying to deliver, or `noDeadline`
   * if it knows of no such message.
   */
  readonly pendingSince: Millis;
};

export type EntrySource = Pick<Log, "entryAt" | "entriesFrom">;

/**
 * The committed entries up to `log.base` that are still on disk. The replica reads them between
 * steps, so none of these functions performs I/O.
 */
export type CompactedLog = {
  /** Returns false if the follower must get a snapshot instead of the entries after `index`. */
  canSendAfter(follower: NodeId, index: LogIndex): boolean;
  /** Returns the term at an index that `canSendAfter` has accepted. */
  termAt(index: LogIndex): Term;
  /** Continues a search for which `Log.findConflictByTerm` has returned null. */
  findConflictByTerm(index: LogIndex, term: Term): LogIndex | null;
  /** Returns the entries that start at `from`, or null if they have yet to be read. */
  entriesFor(follower: NodeId, from: LogIndex): EntrySource | null;
};

export type RaftSettings = {
  /** This server's node ID. */
  readonly me: NodeId;
  readonly timing: RaftTiming;
  /** Maximum size of an append. Used until the transport reports a `FollowerRoute`. */
  readonly appendBytesMax: number;
  /** Whether to run a pre-vote before starting an election (dissertation 9.6). */
  readonly preVote: boolean;
  /** Replaces `replicationLimits.spareIntervalMs`. With 0, every follower gets its entries at once. */
  readonly spareIntervalMs?: number;
  /** Whether to send heartbeats less often while the cluster is idle (heartbeat-pace.ts). */
  readonly idles?: boolean;
  /** How old log entries are packed in memory. Default: `defaultPacking`. */
  readonly packing?: PackingOptions;
};

/** An append that has been sent but not yet acknowledged. */
export type InflightAppend = {
  readonly lastIndex: LogIndex;
  readonly bytes: number;
  readonly sentAt: Millis;
};

/** The leader's view of one follower. */
export type Progress = {
  /**
   * Highest index up to which the follower's log is on disk and matches our log. The leader resets
   * this index to 0 if a heartbeat response shows that the follower has restarted and may have lost
   * entries.
   */
  matchIndex: LogIndex;
  /** Index of the next entry to send. Always greater than `matchIndex`. */
  nextIndex: LogIndex;
  /**
   * The replication mode for this follower:
   *
   * - "probing": the leader sends one append at a time to find where the logs match.
   * - "replicating": the leader sends entries without waiting for acknowledgments, within the
   *   limits of `route`.
   * - "snapshot": the next entry is no longer available, so the leader sends no appends until the
   *   follower has installed a snapshot.
   */
  mode: "probing" | "replicating" | "snapshot";
  /** The network path to the follower, as of the last "flush" input. */
  route: FollowerRoute;
  /** Unacknowledged appends, oldest first. */
  inflight: InflightAppend[];
  inflightBytes: number;
  /**
   * Timeout after which an unacknowledged append is resent. It doubles with every retry, up to
   * `electionMsMin`.
   */
  resendMs: number;
  /**
   * The most recent time at which the transport was still delivering an append to this follower.
   * The `resendMs` timeout is measured from this time.
   */
  deliveringAt: Millis;
  /**
   * True if this follower was not needed for the last commit. Faster followers had already formed a
   * quorum by the time this follower acknowledged the entries.
   */
  isSpare: boolean;
  lastAppendAt: Millis;
  /** The commit index that the follower was last told, in an append or a heartbeat. */
  sentCommitIndex: LogIndex;
  /** When the follower last asked for a read index, which it does on behalf of reads and watches. */
  readRequestedAt: Millis;
  /** Time of the follower's last response in this term. */
  lastContactAt: Millis;
  /** The latest heartbeat round that the follower has acknowledged. */
  acknowledgedRound: number;
  /**
   * The value of `matchIndex` when the current heartbeat round began. If the response to that round
   * reports a lower index, the follower has restarted.
   */
  matchIndexAtRound: LogIndex;
  /** Catch-up state if the follower is a learner, or null if it is a voter. */
  catchUp: CatchUp | null;
};

/**
 * Tracks a learner's catch-up rounds (dissertation 4.2.1). A round ends when the learner has all
 * the entries that were in the leader's log when the round began. If the last round was short, the
 * learner can be promoted without delaying commits.
 */
export type CatchUp = { targetIndex: LogIndex; roundStartedAt: Millis; lastRoundMs: number };

/**
 * Identifies one of this server's read index requests. All linearizable reads that arrive in the
 * same replica turn share one ID.
 */
export type ReadId = number;

/**
 * A read index request, either from this server itself or from a follower that is serving a read.
 */
export type ReadRequest =
  | { readonly kind: "local"; readonly readId: ReadId }
  | { readonly kind: "follower"; readonly follower: NodeId; readonly id: number };

/** The read index requests that the leader is processing (dissertation 6.4). */
export type LeaderReads = {
  /** Requests waiting for the next heartbeat round. */
  pending: ReadRequest[];
  /**
   * The read requests that are waiting for a quorum to acknowledge `round`. `index` is the commit
   * index at the start of that round.
   */
  confirming: {
    readonly round: number;
    readonly index: LogIndex;
    readonly requests: readonly ReadRequest[];
  } | null;
};

export type LeadershipTransfer = {
  readonly target: NodeId;
  /** The time at which the leader abandons the transfer if it has not completed. */
  readonly deadline: Millis;
  /**
   * When `TimeoutNow` was last sent, or null if the leader is still waiting for the target to have
   * the entire log.
   */
  timeoutNowSentAt: Millis | null;
};

/** The leader's state for slowing down heartbeats in an idle cluster (heartbeat-pace.ts). */
export type HeartbeatPace = {
  intervalMs: number;
  /**
   * Extra time that the leader adds to its timeouts for silent followers, to make up for a longer
   * than normal heartbeat interval.
   */
  slackMs: number;
  /** The last time that the leader started a longer-than-normal heartbeat interval. */
  slowedAt: Millis;
  /**
   * When the leader last had work to do. `lastIndex` is the index of its last log entry at that
   * time.
   */
  workedAt: Millis;
  lastIndex: LogIndex;
};

export type Role =
  | { readonly kind: "follower"; readonly leader: NodeId | null }
  /**
   * `votes` holds the responses so far: true if the server granted its vote, false if it rejected
   * the request.
   */
  | { readonly kind: "pre-candidate"; readonly votes: Map<NodeId, boolean> }
  | { readonly kind: "candidate"; readonly votes: Map<NodeId, boolean> }
  | Leader;

export type Leader = {
  readonly kind: "leader";
  /** Replication progress for every member except this server. */
  readonly followers: Map<NodeId, Progress>;
  /** Index of the no-op entry that this leader appended when it was elected. */
  readonly firstIndexOfTerm: LogIndex;
  readonly electedAt: Millis;
  /** Current cluster time (see `Entry` in types.ts). */
  clusterTime: Millis;
  /** Number of the latest heartbeat round of this term. */
  round: number;
  nextHeartbeatAt: Millis;
  readonly pace: HeartbeatPace;
  /**
   * The time at which the next delayed append is due. The leader delays appends to spare followers,
   * which are the followers that were not needed for the last commit.
   */
  nextAppendAt: Millis;
  reads: LeaderReads;
  transfer: LeadershipTransfer | null;
};

/** The output of all steps since the last call to `drainEffects`, in order. */
export type RaftEffects = {
  readonly messages: Message[];
  /** Reads that can be served as soon as all entries up to `index` have been applied. */
  readonly readsReady: { readonly readId: ReadId; readonly index: LogIndex }[];
  /**
   * Reads that failed because there is no leader, the leader changed, or the leader did not respond
   * in time. The client can retry them.
   */
  readonly readsFailed: ReadId[];
  /** Followers that need a snapshot because the entries they are missing have been compacted. */
  readonly needsSnapshot: NodeId[];
  /**
   * Received snapshot chunks and chunk acknowledgments. They are passed on to the replica, which
   * manages the snapshot files.
   */
  readonly snapshotMessages: (SnapshotRequest | SnapshotResponse)[];
  /** Events to report to the operator. */
  readonly events: NodeEvent[];
};

export const createRaftEffects = (): RaftEffects => ({
  messages: [],
  readsReady: [],
  readsFailed: [],
  needsSnapshot: [],
  snapshotMessages: [],
  events: [],
});

/** A follower's in-flight read index requests, and the reads that they cover. */
export type InflightRequests = {
  /**
   * ID of the most recent request. Each retry uses a new ID, because it also covers reads that
   * arrived in the meantime.
   */
  lastId: number;
  readonly leader: NodeId;
  readonly term: Term;
  /**
   * When the follower started waiting for the leader. It is set when the follower sends its first
   * read index request, and reset whenever the leader responds.
   */
  waitingSince: Millis;
  /**
   * The reads that are waiting for a read index, sorted by `requestId`. A read's `requestId` is the
   * ID of the first request sent for it.
   */
  reads: { readonly readId: ReadId; readonly requestId: number }[];
  retryAt: Millis;
  retryMs: number;
};

/** Reads on a follower that are waiting for a read index (follower-reads.ts). */
export type FollowerReads = {
  /** Reads for which the follower has not yet requested a read index. */
  pending: ReadId[];
  inflight: InflightRequests | null;
  /** ID of the most recent read index request, or 0 if none has been sent. */
  lastRequestId: number;
};

const createFollowerReads = (): FollowerReads => ({
  pending: [],
  inflight: null,
  lastRequestId: 0,
});

export type RaftState = {
  readonly settings: RaftSettings;
  readonly random: Random;
  /** The time of the last input. */
  now: Millis;
  term: Term;
  votedFor: NodeId | null;
  role: Role;
  readonly log: Log;
  /** If this is null, every follower that lacks a compacted entry needs a snapshot. */
  compactedLog: CompactedLog | null;
  readonly membership: Membership;
  commitIndex: LogIndex;
  /**
   * Highest index up to which this server's log is known to match the current leader's log, as
   * confirmed by an append from that leader. Later entries may conflict with the leader's log, so a
   * heartbeat must not commit them.
   *
   * This index is not persisted, because a crash can invalidate it. If the server crashes before a
   * truncation reaches the disk, the conflicting entries reappear after the restart.
   */
  confirmedIndex: LogIndex;
  /**
   * The latest cluster time that this server has received from a leader, and that leader's term.
   * When this server becomes leader, it resumes cluster time from `time` if its last log entry is
   * from `term`. Otherwise it resumes from the last entry's timestamp.
   *
   * Without this field, every new leader would resume from the last entry's timestamp. Leases would
   * then never expire in a cluster that has frequent leader changes and no writes.
   */
  lastClusterTime: { readonly term: Term; readonly time: Millis };
  /** Highest log index that has been synced to this server's disk. */
  durableIndex: LogIndex;
  /** Tracks the read index requests that this server makes when it is not the leader. */
  readonly followerReads: FollowerReads;
  /** The time at which the current election timeout expires. */
  electionDeadline: Millis;
  /** When the last append, heartbeat or snapshot chunk arrived from the current term's leader. */
  lastLeaderContactAt: Millis;
  /**
   * Extra time to wait for a message from the leader, because an idle leader sends heartbeats less
   * often.
   */
  leaderSlackMs: number;
  /**
   * Set when the leader's port has been reported as closed. The hint is valid only in `term`, and
   * expires at `until` (closed-port.ts).
   */
  closedPort: { readonly term: Term; readonly until: Millis } | null;
  /**
   * The most recent leader of any term, and when this server last heard from it. Used only in the
   * events that explain an election to the operator.
   */
  readonly lastLeader: { id: NodeId | null; heardAt: Millis };
  effects: RaftEffects;
};

/** The state that a server reads back from disk when it restarts. */
export type RecoveredState = {
  readonly hardState: HardState;
  /**
   * The entry before the first one in `entries`, or `zeroEntryId` if the log has never been
   * compacted.
   */
  readonly base: EntryId;
  /**
   * Cluster time of the snapshot's last entry, if there is a snapshot. Used only while the log has
   * no entries.
   */
  readonly baseTime?: Millis;
  readonly entries: readonly Entry[];
  /** The configuration that was active at `base`. */
  readonly configuration: Configuration;
  /** A lower bound for the commit index. */
  readonly commitIndex: LogIndex;
};

export function createRaftState(
  settings: RaftSettings,
  recovered: RecoveredState,
  random: Random,
): RaftState {
  const { heartbeatMs, electionMsMin, electionMsMax } = settings.timing;
  assert(
    electionMsMin >= 2 * heartbeatMs,
    "an election timeout is at least two heartbeat intervals",
  );
  assert(electionMsMin <= electionMsMax, "electionMsMin is at most electionMsMax");
  const log = new Log(recovered.base, recovered.entries, recovered.baseTime, settings.packing);
  const base = { index: recovered.base.index, configuration: recovered.configuration };
  const state: RaftState = {
    settings,
    random,
    now: millis(0),
    term: recovered.hardState.term,
    votedFor: recovered.hardState.votedFor,
    role: { kind: "follower", leader: null },
    log,
    compactedLog: null,
    membership: new Membership(base, recovered.entries),
    commitIndex: recovered.commitIndex,
    confirmedIndex: noIndex,
    lastClusterTime: { term: noTerm, time: millis(0) },
    durableIndex: log.lastIndex,
    followerReads: createFollowerReads(),
    electionDeadline: noDeadline,
    lastLeaderContactAt: distantPast,
    leaderSlackMs: 0,
    closedPort: null,
    lastLeader: { id: null, heardAt: distantPast },
    effects: createRaftEffects(),
  };
  assert(log.lastTerm <= state.term, "no log entry has a term higher than the current term");
  return state;
}

/** Message kinds that only the current term's leader may send. */
const leaderMessages: ReadonlySet<Message["kind"]> = new Set([
  ...(["append-request", "heartbeat", "timeout-now", "read-index-response"] as const),
]);

export function send(state: RaftState, message: Message): void {
  const { kind } = message;
  assert(state.role.kind === "leader" || !leaderMessages.has(kind), "a leader sends this message");
  state.effects.messages.push(message);
}

export const reportEvent = (
  state: RaftState,
  code: NodeEventCode,
  text: string,
  details: NodeEventDetails = {},
): void => {
  state.effects.events.push({ code, text, ...details });
};

/**
 * Restarts the election timer. The timeout is randomized so that servers rarely start elections at
 * the same time (§5.2).
 */
export function resetElectionTimer(state: RaftState): void {
  const { electionMsMin, electionMsMax } = state.settings.timing;
  const timeoutMs = between(state.random, { min: electionMsMin, max: electionMsMax });
  state.electionDeadline = addMs(state.now, timeoutMs);
}

/** Returns the leader of the current term, or null if it is unknown. */
export function knownLeader(state: RaftState): NodeId | null {
  if (state.role.kind === "leader") return state.settings.me;
  return state.role.kind === "follower" ? state.role.leader : null;
}

/**
 * Returns the initial replication state for a follower. `nextIndex` starts just past the leader's
 * last entry, and the leader then finds the correct value by probing (paper Fig. 2).
 */
export const initialProgress = (state: RaftState): Progress => ({
  matchIndex: noIndex,
  nextIndex: indexAfter(state.log.lastIndex),
  mode: "probing",
  route: {
    appendBytesMax: state.settings.appendBytesMax,
    inflightBytesMax: 1 << 20,
    pendingSince: noDeadline,
  },
  inflight: [],
  inflightBytes: 0,
  resendMs: replicationLimits.resendHeartbeats * state.settings.timing.heartbeatMs,
  deliveringAt: distantPast,
  isSpare: false,
  lastAppendAt: distantPast,
  sentCommitIndex: noIndex,
  readRequestedAt: distantPast,
  lastContactAt: state.now,
  acknowledgedRound: 0,
  matchIndexAtRound: noIndex,
  catchUp: null,
});
