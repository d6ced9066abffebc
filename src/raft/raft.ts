/**
 * The Raft algorithm for a single server. `step` processes one input, updates the state and
 * collects effects, such as messages to send and reads that are ready. It performs no I/O and never
 * reads a clock.
 *
 * `RaftInput` lists everything that can happen to a server, and `onMessage` lists every message
 * that it can receive. `onMessage` also adopts a higher term (§5.1) before any handler runs.
 * Invariants are checked around every step.
 */
import { unreachable } from "../base/assert.ts";
import type { FeatureLevel, LogIndex, Millis, NodeId } from "../base/ids.ts";
import { addMs, millis, minTime } from "../base/ids.ts";
import { onLeaderPortClosed } from "./closed-port.ts";
import {
  onElectionTimeout,
  onPreVoteRequest,
  onPreVoteResponse,
  onTimeoutNow,
  onVoteRequest,
  onVoteResponse,
  shouldIgnoreVoteRequest,
} from "./election.ts";
import { forwardReadsToLeader, onReadIndexResponse, readIndexRetryAt } from "./follower-reads.ts";
import { noteWork } from "./heartbeat-pace.ts";
import { captureBeforeStep, checkState, checkStep } from "./invariants.ts";
import { continueTransfer, startTransfer } from "./leadership-transfer.ts";
import { continueMembershipChange, startMembershipChange } from "./membership-change.ts";
import type { Message } from "./message.ts";
import {
  attachReadsToRound,
  needsHeartbeatRound,
  onReadIndexRequest,
  requestRead,
} from "./reads.ts";
import {
  announceCommit,
  checkQuorum,
  onAppendRequest,
  onAppendResponse,
  onDurable,
  onHeartbeat,
  onHeartbeatResponse,
  replicate,
  resendOverdue,
  sendHeartbeats,
} from "./replication.ts";
import { adoptTerm, advanceClusterTime, appendAsLeader, becomeFollower } from "./roles.ts";
import { compactLog, installSnapshot, onSnapshotRequest, onSnapshotResponse } from "./snapshot.ts";
import type { FollowerRoute, RaftEffects, RaftState, ReadId } from "./state.ts";
import { createRaftEffects, reportEvent, resetElectionTimer } from "./state.ts";
import type { Configuration, EntryId, MemberInfo, SnapshotMetadata } from "./types.ts";

export type RaftInput =
  /** The server has started. */
  | { readonly kind: "start" }
  | { readonly kind: "message"; readonly message: Message }
  /** Time has passed. */
  | { readonly kind: "tick" }
  /**
   * The leader has been idle since its last input and no leases exist, or it has been waiting for a
   * blocking sync. Cluster time normally advances by at most two heartbeat intervals per input, but
   * this input advances it by the full elapsed time.
   */
  | { readonly kind: "idled" }
  /**
   * The leader is silent and no process seems to be listening at its address. This is only a hint
   * and may be wrong.
   */
  | { readonly kind: "leader-port-closed" }
  /** Proposes client commands. Ignored if `proposalRefusal` returns a reason. */
  | { readonly kind: "propose"; readonly commands: readonly Uint8Array[] }
  /** Like "propose", but for an entry that raises the feature level. */
  | { readonly kind: "propose-level"; readonly level: FeatureLevel }
  /**
   * Requests a read index for linearizable reads. The result is reported in the `readsReady` or
   * `readsFailed` effect.
   */
  | { readonly kind: "read"; readonly readId: ReadId }
  /** All log entries up to `last` have been synced to this server's disk. */
  | { readonly kind: "durable"; readonly last: EntryId }
  | { readonly kind: "transfer-leadership"; readonly target: NodeId }
  /** Starts a membership change. Ignored if `membershipChangeRefusal` returns a reason. */
  | {
      readonly kind: "change-membership";
      readonly target: Configuration;
      /**
       * Addresses of the members being removed. These members still vote in the joint
       * configuration, so the remaining members must be able to reach them.
       */
      readonly leaving: readonly MemberInfo[];
    }
  /**
   * A snapshot received from the leader is now on disk. The caller must also replace its state
   * machine, unless `decideSnapshotInstall` returns "ignore".
   */
  | { readonly kind: "install-snapshot"; readonly metadata: SnapshotMetadata }
  /**
   * A snapshot on disk covers all entries up to `compactIndex`, so they can be removed from the
   * log.
   */
  | { readonly kind: "compact-log"; readonly compactIndex: LogIndex }
  /** This server's disk is not responding. If the server is the leader, it steps down. */
  | { readonly kind: "disk-stalled" }
  /** This server's link cannot carry the writes. If the server is the leader, it steps down. */
  | { readonly kind: "link-saturated" }
  /**
   * Replaces the tick while this server cannot participate, for example because its disk is full.
   */
  | { readonly kind: "withdraw" }
  /**
   * Runs once per replica turn, after all messages and proposals. A leader sends new entries and
   * any heartbeats that are due, and a follower sends its read index requests.
   */
  | Flush;

type Flush = {
  readonly kind: "flush";
  readonly routeTo?: (follower: NodeId) => FollowerRoute;
  /** Whether the leader may reduce its heartbeat rate while it is idle. */
  readonly mayIdle?: boolean;
};

/** The reason why this server cannot accept commands right now. */
export type ProposalRefusal = "not-leader" | "transferring-leadership";

export function proposalRefusal(state: RaftState): ProposalRefusal | null {
  if (state.role.kind !== "leader") return "not-leader";
  return state.role.transfer === null ? null : "transferring-leadership";
}

export function step(state: RaftState, now: Millis, input: RaftInput): void {
  const before = captureBeforeStep(state);
  const elapsedMs = Math.max(0, now - state.now);
  state.now = millis(Math.max(now, state.now));
  const { role } = state;
  if (role.kind === "leader" && input.kind === "idled")
    role.clusterTime = addMs(role.clusterTime, elapsedMs);
  else if (role.kind === "leader") advanceClusterTime(state, role, elapsedMs);
  handleInput(state, input);
  checkState(state);
  checkStep(before, state);
}

/** Returns and clears the effects that have accumulated since the last call. */
export function drainEffects(state: RaftState): RaftEffects {
  const { effects } = state;
  state.effects = createRaftEffects();
  return effects;
}

function handleInput(state: RaftState, input: RaftInput): void {
  switch (input.kind) {
    case "start":
      return resetElectionTimer(state);
    case "message":
      return onMessage(state, input.message);
    case "tick":
      return onTick(state);
    case "idled":
      return;
    case "leader-port-closed":
      return onLeaderPortClosed(state);
    case "propose":
      return propose(state, input.commands);
    case "propose-level":
      return proposeLevel(state, input.level);
    case "read":
      return requestRead(state, input.readId);
    case "durable":
      return onDurable(state, input.last);
    case "transfer-leadership":
      startTransfer(state, input.target);
      return;
    case "change-membership":
      return startMembershipChange(state, input);
    case "install-snapshot":
      return installSnapshot(state, input.metadata);
    case "compact-log":
      return compactLog(state, input.compactIndex);
    case "disk-stalled":
      return onDiskStalled(state);
    case "link-saturated":
      return onLinkSaturated(state);
    case "withdraw":
      return becomeFollower(state, null);
    case "flush":
      return flush(state, input);
    default:
      return unreachable(input);
  }
}

function propose(state: RaftState, commands: readonly Uint8Array[]): void {
  const { role } = state;
  if (role.kind !== "leader" || role.transfer !== null) return;
  for (const body of commands) appendAsLeader(state, role, { kind: "command", body });
}

function proposeLevel(state: RaftState, level: FeatureLevel): void {
  const { role } = state;
  if (role.kind === "leader" && proposalRefusal(state) === null)
    appendAsLeader(state, role, { kind: "level", body: level });
}

function onTick(state: RaftState): void {
  const { role } = state;
  if (role.kind === "leader") checkQuorum(state, role);
  else if (state.now >= state.electionDeadline) onElectionTimeout(state);
}

function onDiskStalled(state: RaftState): void {
  if (state.role.kind !== "leader") return;
  reportEvent(state, "disk-stalled", `n${state.settings.me} steps down: its disk does not respond`);
  becomeFollower(state, null);
}

/**
 * A leader that steps down for its link has the longest log, so it would win again. It therefore
 * gives the others this many election timeouts to elect one of themselves.
 */
const yieldedElectionTimeouts = 5;

function onLinkSaturated(state: RaftState): void {
  if (state.role.kind !== "leader") return;
  const { me, timing } = state.settings;
  const text = `n${me} steps down: its network link is too slow for the writes`;
  reportEvent(state, "stepped-down", text);
  becomeFollower(state, null);
  state.electionDeadline = addMs(state.now, yieldedElectionTimeouts * timing.electionMsMax);
}

function flush(state: RaftState, { routeTo, mayIdle = false }: Flush): void {
  const { role } = state;
  forwardReadsToLeader(state);
  if (role.kind !== "leader") return;
  const isStillLeader = continueMembershipChange(state, role);
  if (!isStillLeader) return;
  if (routeTo !== undefined)
    for (const [id, progress] of role.followers) progress.route = routeTo(id);
  // Check for overdue appends on every flush. Reads start extra heartbeat rounds, and each round
  // postpones `nextHeartbeatAt`. If we checked only at `nextHeartbeatAt`, a constant read load
  // would keep the check from ever running.
  resendOverdue(state, role);
  noteWork(state, role, mayIdle);
  if (state.now >= role.nextHeartbeatAt) sendHeartbeats(state, role);
  replicate(state, role);
  if (needsHeartbeatRound(state, role)) {
    sendHeartbeats(state, role);
    attachReadsToRound(state, role);
  }
  announceCommit(state, role);
  continueTransfer(state, role);
}

function onMessage(state: RaftState, m: Message): void {
  if (m.term > state.term && shouldAdoptTerm(state, m)) adoptTerm(state, m);
  switch (m.kind) {
    case "pre-vote-request":
      return onPreVoteRequest(state, m);
    case "pre-vote-response":
      return onPreVoteResponse(state, m);
    case "vote-request":
      return onVoteRequest(state, m);
    case "vote-response":
      return onVoteResponse(state, m);
    case "append-request":
      return onAppendRequest(state, m);
    case "append-response":
      return onAppendResponse(state, m);
    case "heartbeat":
      return onHeartbeat(state, m);
    case "heartbeat-response":
      return onHeartbeatResponse(state, m);
    case "snapshot-request":
      return onSnapshotRequest(state, m);
    case "snapshot-response":
      return onSnapshotResponse(state, m);
    case "timeout-now":
      return onTimeoutNow(state, m);
    case "read-index-request":
      return onReadIndexRequest(state, m);
    case "read-index-response":
      return onReadIndexResponse(state, m);
    default:
      return unreachable(m);
  }
}

/**
 * Returns whether this server should adopt a message's higher term. There are two cases in which it
 * should not:
 *
 * - The message is a pre-vote request or a granted pre-vote, whose term has not started yet.
 * - The message is a vote request that this server ignores because it has a live leader.
 */
function shouldAdoptTerm(state: RaftState, m: Message): boolean {
  switch (m.kind) {
    case "pre-vote-request":
      return false;
    case "pre-vote-response":
      return m.answer !== "granted";
    case "vote-request":
      return !shouldIgnoreVoteRequest(state, m);
    default:
      return true;
  }
}

/** Returns the time at which the next "tick" and "flush" inputs are due. */
export const nextDeadline = (state: RaftState): Millis =>
  state.role.kind === "leader"
    ? minTime(state.role.nextHeartbeatAt, state.role.nextAppendAt)
    : minTime(state.electionDeadline, readIndexRetryAt(state));
