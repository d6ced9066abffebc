/**
 * An election without the election timeout. A follower whose leader is silent, and whose port is reported as closed, forgets that
 * leader: it grants pre-votes, and soon asks for them. The report is a hint that anyone can forge. A follower without it still
 * rejects the pre-vote, so no term begins unless a quorum has lost the leader. Safety does not depend on when that happens.
 *
 * All followers get the hint at about the same time, so a random timeout does not keep them apart. They start in the order of
 * their ids, and of two pre-candidates the worse one gives way.
 */
import { addMs, distantPast, minTime } from "../base/ids.ts";
import { isLessUpToDate } from "./log.ts";
import type { PreVoteRequest, VoteAnswer } from "./message.ts";
import { becomeFollower } from "./roles.ts";
import type { RaftState } from "./state.ts";

/** The time between the pre-votes of two followers, in heartbeat intervals. */
const staggerHeartbeats = 1 / 8;

export function onLeaderPortClosed(state: RaftState): void {
  const { role, settings } = state;
  // Without a pre-vote, one forged hint would depose the leader.
  if (role.kind !== "follower" || role.leader === null || !settings.preVote) return;
  const earlier = state.membership.current.voters.filter(
    (id) => id < settings.me && id !== role.leader,
  );
  state.closedPort = { term: state.term, until: state.electionDeadline };
  state.lastLeaderContactAt = distantPast;
  becomeFollower(state, null);
  preVoteAfter(state, earlier.length * staggerHeartbeats);
}

/** Whether this server acts on a hint. That ends with the election timeout that would have run without it. */
export const isLeaderPortClosed = ({ closedPort, term, now }: RaftState): boolean =>
  closedPort !== null && closedPort.term === term && now < closedPort.until;

/** Called when a pre-vote has begun. The others may get their hints later, so it is repeated. */
export function repeatEarlyPreVote(state: RaftState): void {
  preVoteAfter(state, 1);
}

export function afterPreVoteAnswer(state: RaftState, m: PreVoteRequest, answer: VoteAnswer): void {
  if (!isLeaderPortClosed(state)) return;
  // The sender has lost the leader too, and would vote for this server.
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
