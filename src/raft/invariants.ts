/**
 * Single-server invariants, which are checked around every step, even in production. Each check
 * takes constant time. The simulator checks invariants that span several servers, such as having
 * one leader per term.
 */
import { assert } from "../base/assert.ts";
import { type LogIndex, type NodeId, noIndex, type Term } from "../base/ids.ts";
import type { Leader, RaftState, Role } from "./state.ts";

export type StateBeforeStep = {
  readonly term: Term;
  readonly votedFor: NodeId | null;
  readonly role: Role["kind"];
  readonly commitIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly baseIndex: LogIndex;
  readonly truncationCount: number;
};

export const captureBeforeStep = (state: RaftState): StateBeforeStep => ({
  term: state.term,
  votedFor: state.votedFor,
  role: state.role.kind,
  commitIndex: state.commitIndex,
  lastIndex: state.log.lastIndex,
  baseIndex: state.log.base.index,
  truncationCount: state.log.truncationCount,
});

/** Checks the invariants that must hold in every state. */
export function checkState(state: RaftState): void {
  const { log, role } = state;
  assert(log.lastTerm <= state.term, "no log entry has a term higher than the current term");
  assert(state.commitIndex >= log.base.index, "compacted entries are committed");
  assert(state.commitIndex <= log.lastIndex, "committed entries are in the log");
  assert(state.durableIndex <= log.lastIndex, "durable entries are in the log");
  if (role.kind === "follower") {
    assert(role.leader !== state.settings.me, "a server does not follow itself");
  } else if (role.kind !== "pre-candidate") {
    assert(state.votedFor === state.settings.me, "a candidate or leader has voted for itself");
  }
  // Otherwise it would commit its own conflicting entries on a rival's heartbeat.
  if (role.kind === "candidate")
    assert(state.confirmedIndex === noIndex, "no leader has confirmed a candidate's entries");
  if (role.kind === "leader") checkLeader(state, role);
}

function checkLeader(state: RaftState, role: Leader): void {
  const { lastIndex } = state.log;
  assert(role.firstIndexOfTerm <= lastIndex, "a leader's log contains the first entry of its term");
  for (const progress of role.followers.values()) {
    assert(progress.matchIndex < progress.nextIndex, "matchIndex is less than nextIndex");
    assert(progress.matchIndex <= lastIndex, "matchIndex is at most the leader's last index");
    assert(
      progress.acknowledgedRound <= role.round,
      "a follower answers only heartbeat rounds that have begun",
    );
  }
}

/** Checks the invariants that must hold across a state transition. */
export function checkStep(before: StateBeforeStep, after: RaftState): void {
  assert(after.term >= before.term, "the term never decreases");
  assert(after.commitIndex >= before.commitIndex, "the commit index never decreases");
  assert(after.log.base.index >= before.baseIndex, "compacted entries do not reappear");
  if (after.term !== before.term) return;
  if (before.votedFor !== null) {
    assert(after.votedFor === before.votedFor, "a server votes at most once per term");
  }
  if (before.role !== "leader") return checkNewLeader(before, after);
  assert(after.log.lastIndex >= before.lastIndex, "a leader's log never becomes shorter");
  assert(after.log.truncationCount === before.truncationCount, "a leader never truncates its log");
  if (after.role.kind === "leader") checkLeaderCommit(before, after);
}

function checkNewLeader(before: StateBeforeStep, after: RaftState): void {
  if (after.role.kind !== "leader") return;
  assert(before.role !== "follower", "a follower becomes a candidate before it becomes leader");
}

function checkLeaderCommit(before: StateBeforeStep, after: RaftState): void {
  if (after.commitIndex === before.commitIndex) return;
  assert(
    after.log.termAt(after.commitIndex) === after.term,
    "a leader advances its commit index only to an entry of its own term",
  );
}
