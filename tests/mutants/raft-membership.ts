/** Seeded bugs in changes of membership. */
import type { Mutant } from "./mutant.ts";

export const raftMembershipMutants: readonly Mutant[] = [
  {
    name: "heartbeat-round-waits-for-a-removed-member",
    why: "If the last other voter is removed during a heartbeat round, no read is answered (liveness).",
    file: "raft/roles.ts",
    before: "  confirmReadsOnQuorum(state, role);\n",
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
    name: "joint-configuration-never-left",
    why: "A membership change never ends, and no other one can start (L3).",
    file: "raft/membership-change.ts",
    before: `  if (isJoint(current)) {
    appendConfiguration(state, role, leaveJoint(current));
    return true;
  }
`,
    after: `  if (isJoint(current)) return true;
`,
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
    name: "removed-leader-stays",
    why: "A removed leader does not step down.",
    file: "raft/membership-change.ts",
    before: `  stepDownRemovedLeader(state);
  return false;`,
    after: `  return true;`,
  },
  {
    name: "removed-leader-does-not-transfer-leadership",
    why: "After the removal of the leader, the cluster waits for an election timeout.",
    file: "raft/membership-change.ts",
    before: `    send(state, { kind: "timeout-now", from: me, to: successor, term: state.term });
`,
    after: "",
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
    name: "entries-sent-to-removed-members",
    why: "The leader continues to replicate to removed members.",
    file: "raft/roles.ts",
    before: `  for (const id of role.followers.keys()) if (!members.includes(id)) role.followers.delete(id);
`,
    after: "",
  },
  {
    name: "learner-promoted-before-it-has-caught-up",
    why: "A voter without entries delays every commit (4.2.1).",
    file: "raft/membership-change.ts",
    before: `    if (progress?.catchUp && !isCaughtUp(state, progress)) return "not-caught-up";
`,
    after: "",
  },
  {
    name: "change-without-a-new-quorum-accepted",
    why: "A membership change starts although the new voters have no quorum, so nothing is committed any more.",
    file: "raft/membership-change.ts",
    before: `return hasReachableQuorum(state, role, target) ? null : "would-lose-quorum";`,
    after: "return null;",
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
    name: "removed-member-without-address",
    why: "A new server cannot reach a removed voter, because it does not know its address.",
    file: "replica/admin-handler.ts",
    before: "leaving: current.memberInfo ?? []",
    after: "leaving: []",
  },
  {
    name: "address-of-a-removed-member-stays",
    why: "No other server can get the address of a removed one.",
    file: "raft/configuration-change.ts",
    before: ".map((info) => ({ ...info, address: null }))",
    after: "",
  },
  {
    name: "compaction-forgets-the-committed-configuration",
    why: "After a compaction, a configuration that is not committed stays in force when its entry is truncated (P17; I16).",
    file: "raft/membership.ts",
    before:
      "while (this.#history[1] !== undefined && this.#history[1].index <= to) this.#history.shift();",
    after:
      "while (this.#history[1] !== undefined && this.#history[0]!.index <= to) this.#history.shift();",
  },
  {
    name: "members-of-a-truncated-entry-stay",
    why: "If exactly the entry of a configuration is truncated, its members stay in force.",
    file: "raft/membership.ts",
    before: "this.configurationIndex >= from",
    after: "this.configurationIndex > from",
  },
  {
    name: "reachability-of-the-old-voters-checked",
    why: "A change to unreachable voters is accepted, and the cluster loses its quorum.",
    file: "raft/membership-change.ts",
    before: "quorumValue(target, lastContactAt)",
    after: "quorumValue(state.membership.current, lastContactAt)",
  },
  {
    name: "silent-learner-counts-as-caught-up",
    why: "A learner that has stopped becomes a voter, because it had the whole log before.",
    file: "raft/membership-change.ts",
    before: "catchUp === null || state.now >= addMs(lastContactAt, electionMsMin)",
    after: "catchUp === null",
  },
  {
    name: "learner-stuck-in-a-catch-up-round-promoted",
    why: "A learner that was fast once and lags now becomes a voter, and commits wait for it.",
    file: "raft/membership-change.ts",
    before: "Math.max(catchUp.lastRoundMs, state.now - catchUp.roundStartedAt) < electionMsMin",
    after: "catchUp.lastRoundMs < electionMsMin",
  },
  {
    name: "incarnation-heard-after-the-first-change-not-recorded",
    why: "A member that was silent during the first change stays without an incarnation in the log. If it is wiped later, new servers accept its votes.",
    file: "raft/configuration-change.ts",
    before: "incarnation: member.incarnation ?? memberInfoOf(member.id)?.incarnation ?? null,",
    after: "incarnation: member.incarnation,",
  },
  {
    name: "removed-leader-continues-its-turn",
    why: "After it has stepped down, a removed leader sends another round of heartbeats.",
    file: "raft/membership-change.ts",
    before: `  stepDownRemovedLeader(state);
  return false;`,
    after: `  stepDownRemovedLeader(state);
  return true;`,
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
    name: "kept-log-loses-its-configurations",
    why: "A follower that keeps its log when it installs a snapshot forgets the later configuration entries.",
    file: "raft/snapshot.ts",
    before: `state.membership.onReset({ index: last.index, configuration });
  }`,
    after: `}
  state.membership.onReset({ index: last.index, configuration });`,
  },
  {
    name: "silent-learner-promoted",
    why: "A learner that is down becomes a voter, so the cluster tolerates one failure less.",
    file: "raft/membership-change.ts",
    before:
      "if (catchUp === null || state.now >= addMs(lastContactAt, electionMsMin)) return false;",
    after:
      "if (catchUp === null || state.now >= addMs(lastContactAt, 10 * electionMsMin)) return false;",
  },
  {
    name: "snapshot-takes-oldest-configuration",
    why: "A snapshot stores the oldest configuration of the log instead of the one in force.",
    file: "raft/membership.ts",
    before: "this.#history.findLast(",
    after: "this.#history.find(",
  },
  {
    name: "empty-base-configuration-only-at-index-zero",
    why: "A joined node cannot restart if its oldest segment after compaction begins before its first configuration entry.",
    file: "raft/membership.ts",
    before: "memberIds(base.configuration).length === 0",
    after: "base.index === 0",
  },
  {
    name: "transfer-to-self-checked-after-term",
    why: "A retry that reaches the new leader reports a conflict although the transfer succeeded.",
    file: "replica/admin-handler.ts",
    before: 'if (command.target === state.settings.me) return { kind: "done" };',
    after: "",
  },
  {
    name: "removed-leader-picks-first-voter",
    why: "A removed leader hands over to the first voter even if it is down, so the cluster waits for an election timeout.",
    file: "raft/membership-change.ts",
    before: "const successor = bestTransferTarget(state);",
    after: "const successor = state.membership.current.voters[0] ?? null;",
  },
];
