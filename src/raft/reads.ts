/**
 * Linearizable reads on the leader using ReadIndex (dissertation 6.4), which needs no log entry.
 *
 * The leader records its commit index and starts a heartbeat round. A response from a quorum proves
 * that no newer leader existed when the round began. The read can then be served as soon as the
 * recorded index has been applied. Reads that arrive during a round share the next round.
 */
import { assert } from "../base/assert.ts";
import type { LogIndex, NodeId } from "../base/ids.ts";
import type { ReadIndexRequest } from "./message.ts";
import { quorumValue } from "./quorum.ts";
import type { Leader, RaftState, ReadId, ReadRequest } from "./state.ts";
import { knownLeader, send } from "./state.ts";

export function requestRead(state: RaftState, readId: ReadId): void {
  if (state.role.kind === "leader") state.role.reads.pending.push({ kind: "local", readId });
  else if (knownLeader(state) !== null) state.followerReads.pending.push(readId);
  else state.effects.readsFailed.push(readId);
}

/**
 * Handles a follower's request for a read index. A new request replaces any pending request from
 * the same follower.
 */
export function onReadIndexRequest(state: RaftState, m: ReadIndexRequest): void {
  const { role } = state;
  if (role.kind !== "leader" || m.term !== state.term || !role.followers.has(m.from)) return;
  role.followers.get(m.from)!.readRequestedAt = state.now;
  const { pending } = role.reads;
  role.reads.pending = pending.filter((r) => r.kind === "local" || r.follower !== m.from);
  role.reads.pending.push({ kind: "follower", follower: m.from, id: m.id });
}

/**
 * Returns whether the leader should start a heartbeat round immediately to confirm pending reads,
 * instead of waiting for the next regular round.
 */
export function needsHeartbeatRound(state: RaftState, role: Leader): boolean {
  if (role.reads.pending.length === 0 || role.reads.confirming !== null) return false;
  // A new leader does not know the cluster's commit index until its no-op entry is committed (§8).
  return state.commitIndex >= role.firstIndexOfTerm;
}

/** Attaches all pending reads to the heartbeat round that has just started. */
export function attachReadsToRound(state: RaftState, role: Leader): void {
  assert(
    state.commitIndex >= role.firstIndexOfTerm,
    "the leader has committed an entry of its term",
  );
  role.reads.confirming = {
    round: role.round,
    index: state.commitIndex,
    requests: role.reads.pending,
  };
  role.reads.pending = [];
  confirmReadsOnQuorum(state, role);
}

/** Completes the reads attached to a heartbeat round, if a quorum has acknowledged that round. */
export function confirmReadsOnQuorum(state: RaftState, role: Leader): void {
  const { confirming } = role.reads;
  if (confirming === null) return;
  const acknowledgedRound = (id: NodeId): number =>
    id === state.settings.me ? role.round : (role.followers.get(id)?.acknowledgedRound ?? 0);
  if (quorumValue(state.membership.current, acknowledgedRound) < confirming.round) return;
  for (const request of confirming.requests) completeRead(state, request, confirming.index);
  role.reads.confirming = null;
}

function completeRead(state: RaftState, request: ReadRequest, index: LogIndex): void {
  if (request.kind === "local") {
    state.effects.readsReady.push({ readId: request.readId, index });
    return;
  }
  const { follower: to, id } = request;
  const from = state.settings.me;
  send(state, { kind: "read-index-response", from, to, term: state.term, id, index });
}
