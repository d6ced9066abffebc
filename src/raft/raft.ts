/**
 * The Raft algorithm of one server. `step` takes one input, changes the state and collects effects (messages to send,
 * reads that are ready). It does no I/O and reads no clock.
 *
 * `RaftInput` lists everything that can happen to a server, `onMessage` everything that it can receive. The rule that a
 * server adopts a higher term (§5.1) is applied in `onMessage`, before any handler runs. Invariants are checked around
 * every step.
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
  /** The leader had nothing to do since its last input, and no lease exists. All that time counts as cluster time. */
  | { readonly kind: "idled" }
  /** The leader is silent, and no process seems to listen at its address. This can be wrong. */
  | { readonly kind: "leader-port-closed" }
  /** Commands of clients. Ignored if `proposalRefusal` returns a reason. */
  | { readonly kind: "propose"; readonly commands: readonly Uint8Array[] }
  /** Like "propose", for an entry that raises the feature level. */
  | { readonly kind: "propose-level"; readonly level: FeatureLevel }
  /** Requests a read index for linearizable reads. The result appears in `readsReady` or `readsFailed` of the effects. */
  | { readonly kind: "read"; readonly readId: ReadId }
  /** This server's disk has all log entries up to `last`. */
  | { readonly kind: "durable"; readonly last: EntryId }
  | { readonly kind: "transfer-leadership"; readonly target: NodeId }
  /** Ignored if `membershipChangeRefusal` returns a reason. */
  | {
      readonly kind: "change-membership";
      readonly target: Configuration;
      /** Addresses of the removed members: they still vote in the joint configuration, so others must reach them. */
      readonly leaving: readonly MemberInfo[];
    }
  /**
   * A received snapshot is on disk. Unless `decideSnapshotInstall` returns "ignore", the caller also replaces its state
   * machine.
   */
  | { readonly kind: "install-snapshot"; readonly metadata: SnapshotMetadata }
  /** A snapshot on disk contains all entries up to `compactIndex`, so the log does not need them. */
  | { readonly kind: "compact-log"; readonly compactIndex: LogIndex }
  /** This server's disk does not respond. A leader steps down. */
  | { readonly kind: "disk-stalled" }
  /** The server takes no part until its disk has room again. */
  | { readonly kind: "disk-full" }
  /**
   * Once per turn, after all messages and proposals. The leader sends new entries and due heartbeats; a follower sends
   * its read index requests.
   */
  | Flush;

type Flush = {
  readonly kind: "flush";
  readonly routeTo?: (follower: NodeId) => FollowerRoute;
  /** Whether the leader may send fewer heartbeats while it has no work. */
  readonly mayIdle?: boolean;
};

/** Why this server accepts no commands now. */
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

/** Returns the effects of all steps since the last call. */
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
    case "disk-full":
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

function flush(state: RaftState, { routeTo, mayIdle = false }: Flush): void {
  const { role } = state;
  forwardReadsToLeader(state);
  if (role.kind !== "leader") return;
  const isStillLeader = continueMembershipChange(state, role);
  if (!isStillLeader) return;
  if (routeTo !== undefined)
    for (const [id, progress] of role.followers) progress.route = routeTo(id);
  // Check on every flush, not at `nextHeartbeatAt`: each heartbeat round for reads postpones that time, so under a
  // constant load of reads it is never reached.
  resendOverdue(state, role);
  noteWork(state, role, mayIdle);
  if (state.now >= role.nextHeartbeatAt) sendHeartbeats(state, role);
  replicate(state, role);
  if (needsHeartbeatRound(state, role)) {
    sendHeartbeats(state, role);
    attachReadsToRound(state, role);
  }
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
 * Whether the higher term of a message is adopted. There are two exceptions. A pre-vote request, and the response that
 * grants it, carry a term that has not begun yet. A server with a live leader ignores vote requests.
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

/** When the next "tick" and "flush" inputs are due. */
export const nextDeadline = (state: RaftState): Millis =>
  state.role.kind === "leader"
    ? minTime(state.role.nextHeartbeatAt, state.role.nextAppendAt)
    : minTime(state.electionDeadline, readIndexRetryAt(state));
