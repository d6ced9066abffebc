/**
 * Leader election (§5.2, §5.4.1) and pre-vote (dissertation 9.6). Servers that have a live leader
 * reject candidates, so a server that has merely lost contact cannot depose the leader
 * (dissertation 4.2.3).
 */
import { assert } from "../base/assert.ts";
import type { NodeId } from "../base/ids.ts";
import { addMs, distantPast, nextTerm, noIndex } from "../base/ids.ts";
import { afterPreVoteAnswer, isLeaderPortClosed, repeatEarlyPreVote } from "./closed-port.ts";
import { isLessUpToDate } from "./log.ts";
import { isVoter, memberIds } from "./membership.ts";
import type {
  CampaignReason,
  PreVoteRequest,
  PreVoteResponse,
  TimeoutNow,
  VoteAnswer,
  VoteRequest,
  VoteResponse,
} from "./message.ts";
import { tallyVotes } from "./quorum.ts";
import { becomeFollower, becomeLeader } from "./roles.ts";
import type { RaftState } from "./state.ts";
import { reportEvent, resetElectionTimer, send } from "./state.ts";

/** Called when the election timeout elapses without a message from the leader. */
export function onElectionTimeout(state: RaftState): void {
  assert(state.role.kind !== "leader", "a leader has no election timeout");
  if (!canCampaign(state)) return resetElectionTimer(state);
  if (!state.settings.preVote) return campaign(state, "timeout");
  startPreVote(state);
}

/**
 * Returns whether this server may start an election. A voter may always do so.
 *
 * A removed voter may also start an election until its removal is committed. The removed voter
 * might be the only server that has the latest log entry, in which case no other server could win
 * (dissertation 4.2.2). However, its own vote does not count in that election.
 */
function canCampaign(state: RaftState): boolean {
  const { membership, settings, commitIndex } = state;
  if (isVoter(membership.current, settings.me)) return true;
  const { previous } = membership;
  if (membership.configurationIndex <= commitIndex || previous === null) return false;
  return isVoter(previous, settings.me);
}

/**
 * Asks the other voters whether this server would win an election, without changing any server's
 * term.
 */
function startPreVote(state: RaftState): void {
  const { me } = state.settings;
  state.role = { kind: "pre-candidate", votes: new Map([[me, true]]) };
  resetElectionTimer(state);
  repeatEarlyPreVote(state);
  for (const to of otherVoters(state)) {
    const lastEntry = state.log.last;
    send(state, { kind: "pre-vote-request", from: me, to, term: nextTerm(state.term), lastEntry });
  }
  countPreVotes(state);
}

/** Starts an election in a new term, in which this server votes for itself. */
export function campaign(state: RaftState, reason: CampaignReason): void {
  const { me } = state.settings;
  reportEvent(
    state,
    reason === "transfer" ? "transfer-campaign-started" : "campaign-started",
    `n${me} campaigns in term ${nextTerm(state.term)}: ${campaignReasonText(state, reason)}`,
    reason === "transfer" || state.lastLeader.id === null
      ? {}
      : { silentMs: leaderSilentMs(state) },
  );
  state.term = nextTerm(state.term);
  state.votedFor = me;
  state.confirmedIndex = noIndex;
  state.lastLeaderContactAt = distantPast;
  state.role = { kind: "candidate", votes: new Map([[me, true]]) };
  resetElectionTimer(state);
  for (const to of otherVoters(state)) {
    const lastEntry = state.log.last;
    send(state, { kind: "vote-request", from: me, to, term: state.term, lastEntry, reason });
  }
  countVotes(state);
}

function campaignReasonText(state: RaftState, reason: CampaignReason): string {
  if (reason === "transfer") return "the leader transfers its leadership";
  const silence = leaderSilenceText(state);
  return state.role.kind === "pre-candidate" ? `${silence}, confirmed by a quorum` : silence;
}

const leaderSilentMs = ({ lastLeader, now }: RaftState): number =>
  Math.round(now - lastLeader.heardAt);

function leaderSilenceText(state: RaftState): string {
  const { id } = state.lastLeader;
  if (id === null) return "no message from a leader since the start";
  const silentMs = leaderSilentMs(state);
  if (isLeaderPortClosed(state))
    return `no message from n${id} for ${silentMs} ms, and its port is closed`;
  return id === state.settings.me
    ? `no leader since it stepped down ${silentMs} ms ago`
    : `no message from n${id} for ${silentMs} ms`;
}

const otherVoters = (state: RaftState): readonly NodeId[] =>
  memberIds(state.membership.current).filter(
    (id) => id !== state.settings.me && isVoter(state.membership.current, id),
  );

/**
 * Returns whether this server is the leader or has heard from the leader within the minimum
 * election timeout.
 */
export function hasRecentLeader(state: RaftState): boolean {
  if (state.role.kind === "leader") return true;
  const silentMsMax = state.settings.timing.electionMsMin + state.leaderSlackMs;
  return state.now < addMs(state.lastLeaderContactAt, silentMsMax);
}

export function onPreVoteRequest(state: RaftState, m: PreVoteRequest): void {
  const answer = preVoteAnswer(state, m);
  const term = answer === "granted" ? m.term : state.term;
  const from = state.settings.me;
  send(state, { kind: "pre-vote-response", from, to: m.from, term, answer });
  afterPreVoteAnswer(state, m, answer);
}

function preVoteAnswer(state: RaftState, m: PreVoteRequest): VoteAnswer {
  if (m.term <= state.term) return "stale-term";
  if (hasRecentLeader(state)) return "leader-alive";
  return isLessUpToDate(m.lastEntry, state.log.last) ? "log-behind" : "granted";
}

export function onPreVoteResponse(state: RaftState, m: PreVoteResponse): void {
  if (state.role.kind !== "pre-candidate") return;
  if (m.answer === "granted" && m.term !== nextTerm(state.term)) return;
  state.role.votes.set(m.from, m.answer === "granted");
  countPreVotes(state);
}

function countPreVotes(state: RaftState): void {
  if (state.role.kind !== "pre-candidate") return;
  const { votes } = state.role;
  const result = tallyVotes(state.membership.current, (id) => votes.get(id) ?? null);
  if (result === "won") campaign(state, "timeout");
  else if (result === "lost") becomeFollower(state, null);
}

export function onVoteRequest(state: RaftState, m: VoteRequest): void {
  const answer = voteAnswer(state, m);
  if (answer === "granted") {
    state.votedFor = m.from;
    resetElectionTimer(state);
  }
  reportEvent(state, "vote-answered", voteLogLine(state, m, answer));
  const from = state.settings.me;
  send(state, { kind: "vote-response", from, to: m.from, term: state.term, answer });
}

/** Decides whether to grant a vote (paper Fig. 2, RequestVote RPC, receiver rules 1 and 2). */
function voteAnswer(state: RaftState, m: VoteRequest): VoteAnswer {
  // `onMessage` normally adopts a message's higher term before this function runs. It skips that
  // step only if this server has a live leader (`shouldIgnoreVoteRequest`). If the message's term
  // is still higher than ours, the leader must therefore be alive.
  if (m.term > state.term) return "leader-alive";
  if (m.term < state.term) return "stale-term";
  if (state.votedFor !== null && state.votedFor !== m.from) return "already-voted";
  return isLessUpToDate(m.lastEntry, state.log.last) ? "log-behind" : "granted";
}

function voteLogLine(state: RaftState, m: VoteRequest, answer: VoteAnswer): string {
  const { me } = state.settings;
  if (answer === "granted") return `n${me} votes for n${m.from} in term ${m.term}`;
  const reasons: Record<Exclude<VoteAnswer, "granted">, string> = {
    "stale-term": `the current term is ${state.term}`,
    "already-voted": `it has already voted for n${state.votedFor ?? 0}`,
    "log-behind": `the log of n${m.from} is less up to date`,
    "leader-alive": `the leader of term ${state.term} is alive`,
  };
  return `n${me} rejects the vote request of n${m.from} for term ${m.term}: ${reasons[answer]}`;
}

export function onVoteResponse(state: RaftState, m: VoteResponse): void {
  if (state.role.kind !== "candidate" || m.term < state.term) return;
  state.role.votes.set(m.from, m.answer === "granted");
  countVotes(state);
}

/**
 * Tallies the votes and ends the election if it is decided. `votes` has one entry per server, so a
 * duplicated message is not counted twice (P6).
 */
function countVotes(state: RaftState): void {
  if (state.role.kind !== "candidate") return;
  const { votes } = state.role;
  const result = tallyVotes(state.membership.current, (id) => votes.get(id) ?? null);
  if (result === "won") becomeLeader(state);
  else if (result === "lost") becomeFollower(state, null);
}

/**
 * Handles a leadership transfer to this server by starting an election immediately, without a
 * pre-vote (dissertation 3.10).
 */
export function onTimeoutNow(state: RaftState, m: TimeoutNow): void {
  if (m.term < state.term || state.role.kind === "leader") return;
  if (!canCampaign(state)) return;
  campaign(state, "transfer");
}

/**
 * Returns whether a vote request with a higher term should be rejected without adopting that term.
 * The rejection keeps a server that has merely lost contact from deposing the leader (dissertation
 * 4.2.3).
 */
export const shouldIgnoreVoteRequest = (state: RaftState, m: VoteRequest): boolean =>
  m.reason === "timeout" && hasRecentLeader(state);
