/** Seeded bugs of src/raft: terms, votes, pre-vote, timers, transfer. */
import type { Mutant } from "./mutant.ts";

export const raftElectionMutants: readonly Mutant[] = [
  {
    name: "vote-without-comparing-logs",
    why: "A server without all committed entries becomes leader (I13, I4).",
    file: "raft/election.ts",
    before: `return "already-voted";
  return isLessUpToDate(m.lastEntry, state.log.last) ? "log-behind" : "granted";`,
    after: `return "already-voted";
  return "granted";`,
  },
  {
    name: "logs-compared-by-length",
    why: "A longer log of old entries wins against a shorter one with newer committed entries (I13, I4).",
    file: "raft/log.ts",
    before: "last.term !== other.term ? last.term < other.term : last.index < other.index;",
    after: "last.index < other.index;",
  },
  {
    name: "logs-compared-by-term",
    why: "Of two logs with equal last terms, the shorter one can win, which lacks committed entries (I13, I4).",
    file: "raft/log.ts",
    before: "last.term !== other.term ? last.term < other.term : last.index < other.index;",
    after: "last.term < other.term;",
  },
  {
    name: "second-vote-in-a-term",
    why: "Two candidates win the same term (I11, I1).",
    file: "raft/election.ts",
    before: "if (state.votedFor !== null && state.votedFor !== m.from) return",
    after: "if (state.votedFor === state.settings.me) return",
  },
  {
    name: "stepping-down-resets-the-vote",
    why: "A server that steps down within a term votes again in it (I11, I1).",
    file: "raft/roles.ts",
    before: `state.role = { kind: "follower", leader };`,
    after: `state.role = { kind: "follower", leader };
  state.votedFor = null;`,
  },
  {
    name: "new-term-keeps-the-old-vote",
    why: "The vote of an older term counts in the new term: the server votes for no other candidate.",
    file: "raft/roles.ts",
    before: `state.votedFor = null;
`,
    after: "",
  },
  {
    name: "older-votes-count",
    why: "A vote of an older term elects a leader in the current term (I1).",
    file: "raft/election.ts",
    before: `if (state.role.kind !== "candidate" || m.term < state.term) return;`,
    after: `if (state.role.kind !== "candidate") return;`,
  },
  {
    name: "rejection-counts-as-vote",
    why: "A candidate counts rejections as votes (I1).",
    file: "raft/election.ts",
    before: `m.term < state.term) return;
  state.role.votes.set(m.from, m.answer === "granted");`,
    after: `m.term < state.term) return;
  state.role.votes.set(m.from, true);`,
  },
  {
    name: "half-counts-as-majority",
    why: "Of four servers, two groups of two elect a leader each (I1, I6).",
    file: "raft/quorum.ts",
    before: "Math.floor(count / 2) + 1",
    after: "Math.ceil(count / 2)",
  },
  {
    name: "joint-election-needs-one-majority",
    why: "In a joint configuration, the old and the new voters elect a leader each (I16, I1).",
    file: "raft/quorum.ts",
    before: `return first === "won" && second === "won" ? "won" : "pending";`,
    after: `return first === "won" ? "won" : "pending";`,
  },
  {
    name: "pre-vote-granted-despite-a-live-leader",
    why: "A server that cannot hear the leader gets pre-votes and deposes the leader.",
    file: "raft/election.ts",
    before: `  if (hasRecentLeader(state)) return "leader-alive";
`,
    after: "",
  },
  {
    name: "pre-vote-of-another-term-counts",
    why: "Pre-votes for an earlier attempt start an election.",
    file: "raft/election.ts",
    before: `  if (m.answer === "granted" && m.term !== nextTerm(state.term)) return;
`,
    after: "",
  },
  {
    name: "pre-vote-changes-the-term",
    why: "Servers adopt the term of a pre-vote request, which is what pre-vote must prevent.",
    file: "raft/raft.ts",
    before: `case "pre-vote-request":
      return false;`,
    after: `case "pre-vote-request":
      return true;`,
  },
  {
    name: "vote-request-deposes-a-live-leader",
    why: "A follower of a live leader adopts the term of a disruptive candidate (dissertation 4.2.3).",
    file: "raft/election.ts",
    before: `m.reason === "timeout" && hasRecentLeader(state);`,
    after: `m.reason === "timeout" && state.role.kind === "leader";`,
  },
  {
    name: "vote-request-of-a-transfer-ignored",
    why: "The vote request of a transfer target is ignored, so no leadership transfer succeeds.",
    file: "raft/election.ts",
    before: `m.reason === "timeout" && hasRecentLeader(state);`,
    after: "hasRecentLeader(state);",
  },
  {
    name: "transfer-target-considers-old-leader-alive",
    why: "A transfer target that loses the election still considers its old leader alive (see the changelog).",
    file: "raft/election.ts",
    before: `  state.lastLeaderContactAt = distantPast;
`,
    after: "",
  },
  {
    name: "stale-leader-resets-election-timers",
    why: "Appends of a deposed leader delay the necessary election (liveness).",
    file: "raft/replication.ts",
    before: `if (!isStale) onLeaderContact(state, m.from);
  const answer`,
    after: `if (isStale) resetElectionTimer(state);
  else onLeaderContact(state, m.from);
  const answer`,
  },
  {
    name: "rejected-vote-resets-the-timer",
    why: "A candidate that cannot win delays the elections of other servers (liveness).",
    file: "raft/election.ts",
    before: `    state.votedFor = m.from;
    resetElectionTimer(state);
  }`,
    after: `    state.votedFor = m.from;
  }
  resetElectionTimer(state);`,
  },
  {
    name: "granted-vote-does-not-reset-the-timer",
    why: "A voter campaigns against the candidate that it has just voted for (liveness).",
    file: "raft/election.ts",
    before: `    state.votedFor = m.from;
    resetElectionTimer(state);`,
    after: "    state.votedFor = m.from;",
  },
  {
    name: "losers-draw-a-new-timeout",
    why: "The losers of a split vote start the next election at the same time (see the changelog; liveness).",
    file: "raft/roles.ts",
    before: `if (role.kind === "leader") resetElectionTimer(state);`,
    after: "resetElectionTimer(state);",
  },
  {
    name: "equal-election-timeouts",
    why: "All servers campaign at the same time and split the vote again and again (Fig. 16).",
    file: "raft/state.ts",
    before: "between(state.random, { min: electionMsMin, max: electionMsMax });",
    after: "between(state.random, { min: electionMsMin, max: electionMsMin });",
  },
  {
    name: "leader-stays-without-a-quorum",
    why: "A leader without contact to a quorum never steps down, and its reads never fail.",
    file: "raft/replication.ts",
    before: "if (state.now < addMs(lastContactAt, state.settings.timing.electionMsMin)) return;",
    after: "if (lastContactAt >= role.electedAt) return;",
  },
  {
    name: "leader-stays-without-a-disk",
    why: "A leader whose disk does not respond accepts writes that it can lose.",
    file: "replica/persister.ts",
    before:
      "return now >= addMs(this.#pendingSync.startedAt, this.#state.settings.timing.electionMsMax);",
    after: "return false;",
  },
  {
    name: "timeout-now-sent-before-the-log-is-complete",
    why: "A transfer target that lacks entries campaigns and loses: an outage instead of a transfer.",
    file: "raft/leadership-transfer.ts",
    before: `  if (role.followers.get(transfer.target)?.matchIndex !== state.log.lastIndex) return;
`,
    after: "",
  },
  {
    name: "leadership-transferred-to-a-silent-server",
    why: "A leader that stops transfers its leadership to a server that is down.",
    file: "raft/leadership-transfer.ts",
    before: `    if (now > addMs(progress.lastContactAt, responsiveHeartbeats * settings.timing.heartbeatMs)) continue;
`,
    after: "",
  },
  {
    name: "transfer-without-a-deadline",
    why: "If the transfer target is down, the leader never accepts commands again.",
    file: "raft/leadership-transfer.ts",
    before: "if (state.now >= transfer.deadline) {",
    after: "if (transfer.deadline < transfer.deadline) {",
  },
  {
    name: "commands-accepted-during-a-transfer",
    why: "Proposed commands are dropped, and their clients get the reply to another entry (I21).",
    file: "raft/raft.ts",
    before: `return state.role.transfer === null ? null : "transferring-leadership";`,
    after: "return null;",
  },
  {
    name: "learners-campaign",
    why: "A server without a vote starts elections (I16).",
    file: "raft/election.ts",
    before: `  if (!canCampaign(state)) return resetElectionTimer(state);
`,
    after: "",
  },
  {
    name: "timeout-now-of-an-older-term-accepted",
    why: "A delayed duplicate of a transfer message deposes a healthy leader.",
    file: "raft/election.ts",
    before: `if (m.term < state.term || state.role.kind === "leader") return;`,
    after: `if (state.role.kind === "leader") return;`,
  },
  {
    name: "timeout-now-sent-only-once",
    why: "If the message to the transfer target is lost, all writes wait until the deadline, and the transfer fails.",
    file: "raft/leadership-transfer.ts",
    before:
      "transfer.timeoutNowSentAt !== null && state.now < addMs(transfer.timeoutNowSentAt, timing.heartbeatMs)",
    after: "transfer.timeoutNowSentAt !== null",
  },
  {
    name: "leadership-transferred-to-a-learner",
    why: "A transfer to a learner is accepted, blocks all writes and never succeeds.",
    file: "raft/leadership-transfer.ts",
    before: `if (!membership.current.voters.includes(target)) return "not-a-voter";`,
    after: `if (!membership.current.learners.includes(target) && !membership.current.voters.includes(target)) return "not-a-voter";`,
  },
  {
    name: "leadership-transferred-to-the-last-voter",
    why: "A leader that stops transfers its leadership to a server that lags far behind, and all writes wait for it.",
    file: "raft/leadership-transfer.ts",
    before: `    best = id;
    bestMatch = progress.matchIndex;`,
    after: "    best = id;",
  },
  {
    name: "cluster-time-of-a-slower-successor-ignored",
    why: "If leadership is transferred again and again, leases do not expire.",
    file: "raft/replication.ts",
    before: "(term !== known.term || m.clusterTime > known.time)",
    after: "m.clusterTime > known.time",
  },
  {
    name: "removed-server-campaigns-when-told-to",
    why: "A delayed TimeoutNow lets a server campaign that is not a voter any more.",
    file: "raft/election.ts",
    before: `  if (!canCampaign(state)) return;
`,
    after: "",
  },
  {
    name: "repeated-transfer-request-starts-again",
    why: "While a client repeats its request for a transfer, the deadline moves on and all writes wait.",
    file: "raft/leadership-transfer.ts",
    before: 'return role.transfer === null ? null : "transferring-leadership";',
    after: "return null;",
  },
  {
    name: "transfer-cancelled-after-one-heartbeat",
    why: "A transfer to a follower that lags by a few entries is cancelled before the follower has them.",
    file: "raft/leadership-transfer.ts",
    before: "deadline: addMs(state.now, settings.timing.electionMsMin),",
    after: "deadline: addMs(state.now, settings.timing.heartbeatMs),",
  },
  {
    name: "timeout-now-not-repeated",
    why: "If TimeoutNow is lost, the leadership transfer fails.",
    file: "raft/leadership-transfer.ts",
    before: "addMs(transfer.timeoutNowSentAt, timing.heartbeatMs)",
    after: "addMs(transfer.timeoutNowSentAt, timing.electionMsMax)",
  },
  {
    name: "learner-chosen-as-successor",
    why: "A leader that stops hands over to a learner, so the cluster waits for an election timeout.",
    file: "raft/leadership-transfer.ts",
    before:
      "if (!state.membership.current.voters.includes(id) || progress.matchIndex <= bestMatch) continue;",
    after: "if (progress.matchIndex <= bestMatch) continue;",
  },
  {
    name: "timeout-now-time-is-deadline",
    why: "A lost TimeoutNow is never repeated, so the transfer fails.",
    file: "raft/leadership-transfer.ts",
    before: "transfer.timeoutNowSentAt = state.now;",
    after: "transfer.timeoutNowSentAt = transfer.deadline;",
  },
  {
    name: "transfer-waits-for-reads",
    why: "Under continuous reads a transfer neither completes nor times out, and writes stay refused.",
    file: "raft/raft.ts",
    before: "continueTransfer(state, role);",
    after: "if (role.reads.confirming === null) continueTransfer(state, role);",
  },
];
