/** Seeded Raft bugs, covering elections, membership, replication and reads. */
import type { Mutant } from "./mutant.ts";

export const raftMutants: readonly Mutant[] = [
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
    name: "stepping-down-resets-the-vote",
    why: "A server that steps down within a term votes again in it (I11, I1).",
    file: "raft/roles.ts",
    before: `state.role = { kind: "follower", leader };`,
    after: `state.role = { kind: "follower", leader };
  state.votedFor = null;`,
  },
  {
    name: "older-votes-count",
    why: "A vote of an older term elects a leader in the current term (I1).",
    file: "raft/election.ts",
    before: `if (state.role.kind !== "candidate" || m.term < state.term) return;`,
    after: `if (state.role.kind !== "candidate") return;`,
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
    name: "leader-stays-without-a-quorum",
    why: "A leader without contact to a quorum never steps down, and its reads never fail.",
    file: "raft/replication.ts",
    before: "if (state.now < addMs(lastContactAt, silentMsMax)) return;",
    after: "if (lastContactAt >= role.electedAt) return;",
  },
  {
    name: "leader-stays-without-a-disk",
    why: "A leader whose disk does not respond accepts writes that it can lose.",
    file: "replica/persister.ts",
    before: "if (runningMs < settings.timing.electionMsMax) return false;",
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
    name: "learners-campaign",
    why: "A server without a vote starts elections (I16).",
    file: "raft/election.ts",
    before: `  if (!canCampaign(state)) return resetElectionTimer(state);
`,
    after: "",
  },
  {
    name: "configuration-in-force-when-committed",
    why: "Quorums use the previous configuration until the new one is committed (I16, I6).",
    file: "raft/replication.ts",
    before: `  const index = quorumMatchIndex(
    state.membership.current,`,
    after: `  const { membership } = state;
  const index = quorumMatchIndex(
    membership.configurationIndex > state.commitIndex ? (membership.previous ?? membership.current) : membership.current,`,
  },
  {
    name: "votes-counted-by-the-previous-configuration",
    why: "An election is decided by the previous configuration (I1, I16).",
    file: "raft/election.ts",
    before: `function countVotes(state: RaftState): void {
  if (state.role.kind !== "candidate") return;
  const { votes } = state.role;
  const result = tallyVotes(state.membership.current,`,
    after: `function countVotes(state: RaftState): void {
  if (state.role.kind !== "candidate") return;
  const { votes } = state.role;
  const result = tallyVotes(state.membership.previous ?? state.membership.current,`,
  },
  {
    name: "membership-change-before-a-commit-in-the-term",
    why: "A membership change starts while it is unknown whether the predecessor's change is committed (I16, P19).",
    file: "raft/membership-change.ts",
    before: `  if (state.commitIndex < role.firstIndexOfTerm) return "no-commit-in-term";
`,
    after: "",
  },
  {
    name: "second-change-in-flight",
    why: "A membership change starts while another one is not committed (I16).",
    file: "raft/membership-change.ts",
    before: "if (membership.configurationIndex > state.commitIndex || isJoint(membership.current))",
    after: "if (isJoint(membership.current))",
  },
  {
    name: "change-without-joint-configuration",
    why: "Voters change without a joint configuration, so two disjoint majorities exist (I16, I1).",
    file: "raft/membership-change.ts",
    before: "haveSameVoters(current, target) ? target : enterJoint(current, target, leaving)",
    after: "target",
  },
  {
    name: "joint-configuration-left-too-early",
    why: "The new voters decide alone before the old ones have agreed (I16).",
    file: "raft/membership-change.ts",
    before: `if (configurationIndex > commitIndex || commitIndex < role.firstIndexOfTerm) return true;`,
    after: `if (commitIndex < role.firstIndexOfTerm) return true;`,
  },
  {
    name: "learner-counts-for-commits",
    why: "A learner counts for commits (I6).",
    file: "raft/quorum.ts",
    before: "const first = majorityValue(configuration.voters, valueFor);",
    after: `const first = majorityValue([...configuration.voters, ...configuration.learners], valueFor);`,
  },
  {
    name: "learner-vote-counted",
    why: "The vote of a learner counts (I1).",
    file: "raft/quorum.ts",
    before: "const first = tallyGroupVotes(configuration.voters, voteOf);",
    after:
      "const first = tallyGroupVotes([...configuration.voters, ...configuration.learners], voteOf);",
  },
  {
    name: "removed-leader-counts-itself",
    why: "A leader that is not a voter counts itself for commits (I6, P20).",
    file: "raft/replication.ts",
    before: `  const index = quorumMatchIndex(
    state.membership.current,`,
    after: `  const { current } = state.membership;
  const index = quorumMatchIndex(
    { ...current, voters: [...new Set([...current.voters, state.settings.me])] },`,
  },
  {
    name: "removed-server-never-campaigns",
    why: "The only server with the newest entry does not campaign, and no other server can win (P20).",
    file: "raft/election.ts",
    before: `return isVoter(previous, settings.me);`,
    after: `return false;`,
  },
  {
    name: "truncated-configuration-remains-in-force",
    why: "A truncated configuration remains in force (I16, P17).",
    file: "raft/replication.ts",
    before: `  state.membership.onTruncated(from);
`,
    after: "",
  },
  {
    name: "wiped-server-accepted-as-old-member",
    why: "A server that lost its votes is accepted as the old member (P16).",
    file: "raft/configuration-change.ts",
    before: `    return known === undefined || incarnationsDiffer(known.incarnation, member.incarnation)
      ? "other-incarnation"
      : "unchanged";`,
    after: `    return "unchanged";`,
  },
  {
    name: "compaction-drops-the-configuration-in-force",
    why: "A snapshot between two configuration entries contains the later configuration, which may not be committed.",
    file: "raft/membership.ts",
    before:
      "while (this.#history[1] !== undefined && this.#history[1].index <= to) this.#history.shift();",
    after:
      "while (this.#history.length > 1 && this.#history[0]!.index < to) this.#history.shift();",
  },
  {
    name: "commit-by-counting-older-entries",
    why: "An entry of an older term is committed by counting its copies, and overwritten later (Fig. 8; I7, I8).",
    file: "raft/replication.ts",
    before:
      "if (index > state.commitIndex && state.log.termAt(index) === state.term) state.commitIndex",
    after: "if (index > state.commitIndex) state.commitIndex",
  },
  {
    name: "truncated-without-a-conflict",
    why: "A delayed append truncates acknowledged entries (P7; I6, I8).",
    file: "raft/replication.ts",
    before:
      "  state.commitIndex = maxIndex(state.commitIndex, minIndex(m.commitIndex, lastNewIndex));",
    after: `  if (lastNewIndex < log.lastIndex) truncateConflict(state, indexAfter(lastNewIndex), m);
  state.commitIndex = maxIndex(state.commitIndex, minIndex(m.commitIndex, lastNewIndex));`,
  },
  {
    name: "previous-entry-not-compared",
    why: "Entries are appended to a log that differs from the leader's (I3).",
    file: "raft/replication.ts",
    before: "log.termAt(m.previous.index) !== m.previous.term) {",
    after: "log.termAt(m.previous.index) === null) {",
  },
  {
    name: "follower-commits-unverified-entries",
    why: "A follower commits entries that were not compared with the leader's (P8; I5, I14).",
    file: "raft/replication.ts",
    before: "minIndex(m.commitIndex, lastNewIndex)",
    after: "minIndex(m.commitIndex, log.lastIndex)",
  },
  {
    name: "heartbeat-commits-unverified-entries",
    why: "A heartbeat lets a follower commit entries that can differ from the leader's (P8; I5).",
    file: "raft/replication.ts",
    before: "const commitIndex = minIndex(progress.matchIndex, state.commitIndex);",
    after: "const { commitIndex } = state;",
  },
  {
    name: "follower-acknowledges-unverified-entries",
    why: "A follower acknowledges entries after those of the message (I6, I14).",
    file: "raft/replication.ts",
    before: `return { kind: "accepted", index: lastNewIndex };`,
    after: `return { kind: "accepted", index: log.lastIndex };`,
  },
  {
    name: "acknowledgement-of-an-older-term-counts",
    why: "The leader uses an acknowledgement of an older term, although the follower's log may have changed (P9; I6, I14).",
    file: "raft/replication.ts",
    before: `export function onAppendResponse(state: RaftState, m: AppendResponse): void {
  const progress = m.term === state.term ? followerProgress(state, m.from) : null;`,
    after: `export function onAppendResponse(state: RaftState, m: AppendResponse): void {
  const progress = followerProgress(state, m.from);`,
  },
  {
    name: "leader-counts-itself-before-its-disk",
    why: "An entry is committed although only a minority has it on disk (I6).",
    file: "raft/replication.ts",
    before: "id === state.settings.me ? state.durableIndex : (role",
    after: "id === state.settings.me ? state.log.lastIndex : (role",
  },
  {
    name: "late-write-makes-replaced-entries-durable",
    why: "The completed write of a replaced entry makes its successor durable (P12; I6).",
    file: "raft/replication.ts",
    before: `  if (state.log.termAt(last.index) !== last.term) return;
`,
    after: "",
  },
  {
    name: "truncated-entries-stay-durable",
    why: "An entry that replaces a durable one counts as durable before it is written (I6, I12).",
    file: "raft/replication.ts",
    before: `  state.durableIndex = minIndex(state.durableIndex, indexBefore(from));
`,
    after: "",
  },
  {
    name: "joint-commit-needs-one-majority",
    why: "In a joint configuration, the new voters commit alone (I16, I6).",
    file: "raft/quorum.ts",
    before: "return Math.min(first, second);",
    after: "return Math.min(first, first);",
  },
  {
    name: "reads-before-the-first-commit",
    why: "A leader answers reads before its no-op is committed, when it does not know the commit index (P2; I20, I19).",
    file: "raft/reads.ts",
    before: `return state.commitIndex >= role.firstIndexOfTerm;`,
    after: `return state.commitIndex >= 0;`,
  },
  {
    name: "reads-confirmed-by-an-earlier-round",
    why: "Responses from before the read confirm it, although there may be a newer leader (P27; I20).",
    file: "raft/reads.ts",
    before: "{ round: role.round, index",
    after: "{ round: role.round - 1, index",
  },
  {
    name: "reads-without-a-quorum",
    why: "A deposed leader answers reads with old data (I20, I19).",
    file: "raft/reads.ts",
    before: `  if (quorumValue(state.membership.current, acknowledgedRound) < confirming.round) return;
`,
    after: "",
  },
  {
    name: "heartbeat-response-of-an-older-term-counts",
    why: "A follower of an older term counts as follower of the current term (I20).",
    file: "raft/replication.ts",
    before: `HeartbeatResponse): void {
  const progress = m.term === state.term ? followerProgress(state, m.from) : null;`,
    after: `HeartbeatResponse): void {
  const progress = followerProgress(state, m.from);`,
  },
  {
    name: "heartbeat-commits-unconfirmed-entries",
    why: "A follower that has lost its last write commits the old entries that it had replaced (I5).",
    file: "raft/replication.ts",
    before: "minIndex(m.commitIndex, state.confirmedIndex)",
    after: "minIndex(m.commitIndex, state.log.lastIndex)",
  },
  {
    name: "lost-tail-still-counts",
    why: "Lost entries of a follower count for commits (I6).",
    file: "raft/replication.ts",
    before: `  progress.matchIndex = noIndex;
`,
    after: "",
  },
  {
    name: "cluster-time-reset-by-an-election",
    why: "A new leader stamps entries with an earlier time than its predecessor (I18).",
    file: "raft/roles.ts",
    before: "clusterTime: initialClusterTime(state),",
    after: "clusterTime: millis(0),",
  },
  {
    name: "read-index-response-of-an-earlier-request",
    why: "The response to a request that was retried confirms reads that arrived after it (P27, I19).",
    file: "raft/follower-reads.ts",
    before: "=> requestId <= m.id;",
    after: "=> requestId > 0;",
  },
  {
    name: "read-index-used-for-later-reads",
    why: "Reads that arrived while the request was in flight are answered with its read index (P27, I19, I20).",
    file: "raft/follower-reads.ts",
    before: "  const covered = inflight.reads.filter(isCovered);",
    after: `  for (const readId of state.followerReads.pending) inflight.reads.push({ readId, requestId: 0 });
  state.followerReads.pending = [];
  const covered = inflight.reads.filter(isCovered);`,
  },
  {
    name: "read-index-returned-without-confirmation",
    why: "A leader that was deposed, or has not committed in its term yet, returns its commit index (P2, P27; I20, I19).",
    file: "raft/reads.ts",
    before: `  role.reads.pending.push({ kind: "follower", follower: m.from, id: m.id });`,
    after: `  completeRead(state, { kind: "follower", follower: m.from, id: m.id }, state.commitIndex);`,
  },
  {
    name: "read-index-request-joins-the-current-round",
    why: "A heartbeat round that began before the request confirms it (P27; I20).",
    file: "raft/reads.ts",
    before: `  role.reads.pending.push({ kind: "follower", follower: m.from, id: m.id });`,
    after: `  const requests = (role.reads.confirming?.requests ?? role.reads.pending) as ReadRequest[];
  requests.push({ kind: "follower", follower: m.from, id: m.id });`,
  },
  {
    name: "read-answered-before-its-index-is-applied",
    why: "A follower answers from a store that is older than the read index (I19).",
    file: "replica/client-service.ts",
    before: `index > this.#applier.applied) continue;`,
    after: `(this.#state.role.kind === "leader" && index > this.#applier.applied)) continue;`,
  },
  {
    name: "read-index-ids-repeat-after-a-restart",
    why: "A delayed response from before a restart confirms a new read with an old index.",
    file: "raft/follower-reads.ts",
    before: "followerReads.lastRequestId = state.random.below(initialRequestIdMax);",
    after: "followerReads.lastRequestId = initialRequestIdMax;",
  },
];
