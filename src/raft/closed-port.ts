/**
 * Starts an election early when the leader's port is closed, instead of waiting for the election
 * timeout.
 *
 * If the leader is silent and its port is reported as closed, a follower forgets that leader. The
 * follower then grants pre-votes and soon starts a pre-vote of its own. The report is only a hint
 * that anyone can forge. However, followers that have not received the hint still reject the
 * pre-vote, so a new term starts only if a quorum has lost the leader. Raft's safety does not
 * depend on when an election starts.
 *
 * All followers receive the hint at about the same time, so their pre-votes could collide even with
 * a randomized timeout. The followers therefore start their pre-votes one after another, in order
 * of node ID. If two pre-votes still overlap, a pre-candidate backs off when its rival has a more
 * up-to-date log, or an equally up-to-date log and a lower ID.
 */
import { addMs, distantPast, minTime } from "../base/ids.ts";
import { isLessUpToDate } from "./log.ts";
import type { PreVoteRequest, VoteAnswer } from "./message.ts";
import { becomeFollower } from "./roles.ts";
import type { RaftState } from "./state.ts";

/** The delay between the pre-votes of successive followers, in heartbeat intervals. */
const staggerHeartbeats = 1 / 8;

export function onLeaderPortClosed(state: RaftState): void {
  const { role, settings } = state;
  // Ignore the closed port unless pre-vote is enabled. Without pre-vote, a single forged report
  // would depose the leader.
  if (role.kind !== "follower" || role.leader === null || !settings.preVote) return;
  const earlier = state.membership.current.voters.filter(
    (id) => id < settings.me && id !== role.leader,
  );
  state.closedPort = { term: state.term, until: state.electionDeadline };
  state.lastLeaderContactAt = distantPast;
  becomeFollower(state, null);
  preVoteAfter(state, earlier.length * staggerHeartbeats);
}

/**
 * Returns whether this server is acting on a hint that the leader's port is closed. The hint
 * expires when the original election timeout would have fired.
 */
export const isLeaderPortClosed = ({ closedPort, term, now }: RaftState): boolean =>
  closedPort !== null && closedPort.term === term && now < closedPort.until;

/**
 * Schedules another pre-vote if this server has found the leader's port closed. The first pre-vote
 * may fail, because the other followers reject pre-votes until they too have noticed the closed
 * port. Called when a pre-vote starts.
 */
export function repeatEarlyPreVote(state: RaftState): void {
  preVoteAfter(state, 1);
}

export function afterPreVoteAnswer(state: RaftState, m: PreVoteRequest, answer: VoteAnswer): void {
  if (!isLeaderPortClosed(state)) return;
  // The sender has also lost contact with the leader, and its log is behind ours. It would vote for
  // this server, so start a pre-vote immediately.
  if (answer === "log-behind") return preVoteAfter(state, 0);
  if (answer !== "granted") return;
  preVoteAfter(state, 1);
  const isSenderBetter = m.from < state.settings.me || isLessUpToDate(state.log.last, m.lastEntry);
  if (state.role.kind === "pre-candidate" && isSenderBetter) becomeFollower(state, null);
}

function preVoteAfter(state: RaftState, heartbeats: number): void {
  if (state.closedPort === null || !isLeaderPortClosed(state)) return;
  const at = addMs(state.now, heartbeats * state.settings.timing.heartbeatMs);
  state.electionDeadline = minTime(at, state.closedPort.until);
}
