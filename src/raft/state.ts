/**
 * The Raft state of one server (paper Fig. 2, "State"), its settings, and the effects of its steps.
 *
 * Handlers change the state in place, for speed. In each turn, the replica records the term and the vote if they have
 * changed, and the entries that the log marks as unrecorded. So no handler can forget to persist something.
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
  /** Each election timeout is a random time between `electionMsMin` and `electionMsMax`. */
  readonly electionMsMin: number;
  readonly electionMsMax: number;
};

export const defaultRaftTiming: RaftTiming = {
  heartbeatMs: 60,
  electionMsMin: 600,
  electionMsMax: 1200,
};

export const replicationLimits = {
  /** Unacknowledged appends per follower. */
  inflightMessagesMax: 64,
  /** A follower that the last commit did not need gets at most one append in this time, if its route keeps the order. */
  spareIntervalMs: 4,
  /** If an append is not acknowledged within this many heartbeat intervals, the leader sends it again. */
  resendHeartbeats: 2,
} as const;

/** What the transport reports about the way to one follower. */
export type FollowerRoute = {
  readonly appendBytesMax: number;
  /** If larger: the size of an append whose first entry exceeds `appendBytesMax`. The transport has to split it anyway. */
  readonly splitBytesMax: number;
  /** Of all unacknowledged appends. */
  readonly inflightBytesMax: number;
  /** If not, appends can be lost or overtake each other. */
  readonly keepsOrder: boolean;
  /** When the oldest message was sent that is known not to have arrived yet. */
  readonly pendingSince: Millis;
};

export type RaftSettings = {
  /** The id of this server. */
  readonly me: NodeId;
  readonly timing: RaftTiming;
  /** Size limit of an append, until the transport reports a `FollowerRoute`. */
  readonly appendBytesMax: number;
  /** Whether a server runs a pre-vote before it campaigns (dissertation 9.6). */
  readonly preVote: boolean;
  /** Whether heartbeats become rarer in an idle cluster (heartbeat-pace.ts). */
  readonly idles?: boolean;
  /** How old log entries are packed in memory. Default: `defaultPacking`. */
  readonly packing?: PackingOptions;
};

/** An append that was sent and not yet acknowledged. */
export type InflightAppend = {
  readonly lastIndex: LogIndex;
  readonly bytes: number;
  readonly sentAt: Millis;
};

/** The leader's view of one follower. */
export type Progress = {
  /**
   * Highest log index that the follower has on disk and that matches our log. It is reset to 0 if a heartbeat response
   * shows that the follower has restarted and may have lost entries.
   */
  matchIndex: LogIndex;
  /** Index of the next entry to send. Always greater than `matchIndex`. */
  nextIndex: LogIndex;
  /**
   * "probing": the leader sends one append at a time to find where the logs match.
   * "replicating": the leader sends entries without waiting for acknowledgements, within the limits of `route`.
   * "snapshot": the next entry was compacted; the leader sends no appends until the follower has a snapshot.
   */
  mode: "probing" | "replicating" | "snapshot";
  /** As of the last "flush". */
  route: FollowerRoute;
  /** Oldest first. */
  inflight: InflightAppend[];
  inflightBytes: number;
  /** Time until an unacknowledged append is sent again. Doubles with every retry, up to `electionMsMin`. */
  resendMs: number;
  /** When the transport was last seen to be still delivering an append. `resendMs` counts from then. */
  deliveringAt: Millis;
  /** Whether its last acknowledgement was for entries that were committed already, because other followers were faster. */
  isSpare: boolean;
  lastAppendAt: Millis;
  /** Time of the last response from the follower in this term. */
  lastContactAt: Millis;
  /** The latest heartbeat round that the follower has answered. */
  acknowledgedRound: number;
  /**
   * `matchIndex` at the beginning of the current heartbeat round. A response to that round with a lower index reveals a
   * restart.
   */
  matchIndexAtRound: LogIndex;
  /** Catch-up state of a learner; null for voters. */
  catchUp: CatchUp | null;
};

/**
 * Catch-up rounds of a learner (dissertation 4.2.1). A round ends when the learner has all entries that the leader's
 * log had when the round began. If the last round was short, the learner can be promoted without delaying commits.
 */
export type CatchUp = { targetIndex: LogIndex; roundStartedAt: Millis; lastRoundMs: number };

/** Identifies a read index request of this server. All linearizable reads that its clients send in one turn share one. */
export type ReadId = number;

/** Source of a read index request: this server, or a follower that serves a read. */
export type ReadRequest =
  | { readonly kind: "local"; readonly readId: ReadId }
  | { readonly kind: "follower"; readonly follower: NodeId; readonly id: number };

/** Read index requests at the leader (dissertation 6.4). */
export type LeaderReads = {
  /** Requests that wait for the next heartbeat round. */
  pending: ReadRequest[];
  /** Requests that wait until a quorum has answered `round`. `index` was the commit index when the round began. */
  confirming: {
    readonly round: number;
    readonly index: LogIndex;
    readonly requests: readonly ReadRequest[];
  } | null;
};

export type LeadershipTransfer = {
  readonly target: NodeId;
  /** If this server is still the leader at this time, it abandons the transfer. */
  readonly deadline: Millis;
  /** When the last `TimeoutNow` was sent; null before the first one, which waits until the target has the whole log. */
  timeoutNowSentAt: Millis | null;
};

/** See heartbeat-pace.ts. */
export type HeartbeatPace = {
  intervalMs: number;
  /** By how much followers may be silent for longer than usual. */
  slackMs: number;
  /** When the last interval began that was longer than usual. */
  slowedAt: Millis;
  /** When the leader was last seen to have work, and the end of its log then. */
  workedAt: Millis;
  lastIndex: LogIndex;
};

export type Role =
  | { readonly kind: "follower"; readonly leader: NodeId | null }
  /** `votes` contains the answers so far: true if the server granted its vote. */
  | { readonly kind: "pre-candidate"; readonly votes: Map<NodeId, boolean> }
  | { readonly kind: "candidate"; readonly votes: Map<NodeId, boolean> }
  | Leader;

export type Leader = {
  readonly kind: "leader";
  /** All members except this server. */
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
  /** When a spare follower gets the entries that were held back. */
  nextAppendAt: Millis;
  reads: LeaderReads;
  transfer: LeadershipTransfer | null;
};

/** Output of the steps since the last call of `drainEffects`, in order. */
export type RaftEffects = {
  readonly messages: Message[];
  /** Reads that can be answered as soon as all entries up to `index` are applied. */
  readonly readsReady: { readonly readId: ReadId; readonly index: LogIndex }[];
  /** Reads that failed because there is no leader, or the leader changed. The client can retry. */
  readonly readsFailed: ReadId[];
  /** Followers that now need a snapshot, because the entries that they need were compacted. */
  readonly needsSnapshot: NodeId[];
  /** Received snapshot chunks and their acknowledgements. The replica handles them, because it has the files. */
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

/** The read index requests of a follower that are in flight, and the reads that they cover. */
export type InflightRequests = {
  /** Id of the last request. A retry has a new id, because it also covers the reads that arrived in the meantime. */
  lastId: number;
  readonly leader: NodeId;
  readonly term: Term;
  /** When the first request was sent, or the leader last responded. */
  waitsSince: Millis;
  /** In the order of `requestId`, the first request that covers the read. */
  reads: { readonly readId: ReadId; readonly requestId: number }[];
  retryAt: Millis;
  retryMs: number;
};

/** Reads at a follower that wait for a read index (follower-reads.ts). */
export type FollowerReads = {
  /** Reads that no request covers yet. */
  pending: ReadId[];
  inflight: InflightRequests | null;
  /** 0 before the first request. */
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
  readonly membership: Membership;
  commitIndex: LogIndex;
  /**
   * Highest index up to which an append of this term's leader has matched our log since this process started. Entries
   * after it can conflict with the leader's log, so a heartbeat does not commit them. It is not persisted: a crash can
   * undo a truncation that was not on disk yet, and the log then contains the conflicting entries again.
   */
  confirmedIndex: LogIndex;
  /**
   * The latest cluster time that this server has heard from a leader, and that leader's term. If this server becomes
   * leader and its log ends in that term, its cluster time starts at this value. Otherwise it starts at the time of the
   * last entry. Without this field, a lease would never expire while the leader changes often and nothing is written.
   */
  lastClusterTime: { readonly term: Term; readonly time: Millis };
  /** Highest index up to which this server's log is on its own disk. */
  durableIndex: LogIndex;
  /** Read index requests of this server while it is not the leader. */
  readonly followerReads: FollowerReads;
  /** When the next election timeout ends. */
  electionDeadline: Millis;
  /** When the last append, heartbeat or snapshot chunk from the leader of the current term arrived. */
  lastLeaderContactAt: Millis;
  /** By how much the leader may be silent for longer than usual, because it is idle. */
  leaderSlackMs: number;
  /** Set when the port of the leader of `term` was reported as closed (closed-port.ts). */
  closedPort: { readonly term: Term; readonly until: Millis } | null;
  /**
   * The last leader of any term, and when this server heard from it. Used only in the events that explain an election
   * to the operator.
   */
  readonly lastLeader: { id: NodeId | null; heardAt: Millis };
  effects: RaftEffects;
};

/** What a restarted server has read from its disk. */
export type RecoveredState = {
  readonly hardState: HardState;
  /** The entry before the first one in `entries`; `zeroEntryId` if the log was never compacted. */
  readonly base: EntryId;
  /** Cluster time at the end of the snapshot, if there is one. Used only while the log has no entries. */
  readonly baseTime?: Millis;
  readonly entries: readonly Entry[];
  /** The configuration in force at `base`. */
  readonly configuration: Configuration;
  /** At least these entries are committed. */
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

/** Only the leader of the current term sends these. */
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

/** Starts a new election timeout. It is random, so that few servers campaign at the same time (§5.2). */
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
 * A new leader starts with `nextIndex` = last index + 1 for every follower and corrects it by probing (paper Fig. 2).
 */
export const initialProgress = (state: RaftState): Progress => ({
  matchIndex: noIndex,
  nextIndex: indexAfter(state.log.lastIndex),
  mode: "probing",
  route: {
    appendBytesMax: state.settings.appendBytesMax,
    splitBytesMax: 0,
    inflightBytesMax: 1 << 20,
    keepsOrder: false,
    pendingSince: noDeadline,
  },
  inflight: [],
  inflightBytes: 0,
  resendMs: replicationLimits.resendHeartbeats * state.settings.timing.heartbeatMs,
  deliveringAt: distantPast,
  isSpare: false,
  lastAppendAt: distantPast,
  lastContactAt: state.now,
  acknowledgedRound: 0,
  matchIndexAtRound: noIndex,
  catchUp: null,
});
