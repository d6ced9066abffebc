/** Seeded bugs of src/raft: log, commitment, follower's progress, configurations, reads, cluster time. */
import type { Mutant } from "./mutant.ts";

export const raftReplicationMutants: readonly Mutant[] = [
  {
    name: "entry-time-is-a-32-bit-integer",
    why: "After 25 days of cluster time, leases expire at once or never (I15, I26).",
    file: "raft/roles.ts",
    before: "const time = millis(Math.floor(role.clusterTime));",
    after: "const time = millis(role.clusterTime | 0);",
  },
  {
    name: "heartbeat-time-is-a-32-bit-integer",
    why: "After 25 days of cluster time, followers do not know how much time has passed since the last entry (I26).",
    file: "raft/replication.ts",
    before: "const clusterTime = millis(Math.floor(role.clusterTime));",
    after: "const clusterTime = millis(role.clusterTime | 0);",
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
    name: "conflicting-entry-kept",
    why: "A follower keeps an entry that conflicts with the leader's (I3).",
    file: "raft/replication.ts",
    before: "if (existingTerm !== null) truncateConflict(state, entry.index, m);",
    after: "if (existingTerm !== null) continue;",
  },
  {
    name: "previous-entry-not-compared",
    why: "Entries are appended to a log that differs from the leader's (I3).",
    file: "raft/replication.ts",
    before: "log.termAt(m.previous.index) !== m.previous.term) {",
    after: "log.termAt(m.previous.index) === null) {",
  },
  {
    name: "truncation-not-written-to-the-journal",
    why: "Truncated entries reappear after a crash (I3, I8).",
    file: "raft/log.ts",
    before: `    this.#firstUnrecorded = minIndex(this.#firstUnrecorded, from);
`,
    after: "",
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
    name: "delayed-acknowledgement-decreases-match-index",
    why: "A delayed acknowledgement decreases matchIndex (P9; I14).",
    file: "raft/replication.ts",
    before: "const hasAdvanced = index > progress.matchIndex;",
    after: "const hasAdvanced = index !== progress.matchIndex;",
  },
  {
    name: "delayed-rejection-counts",
    why: "A delayed rejection makes the leader probe again (P9).",
    file: "raft/replication.ts",
    before: 'answer.previous <= progress.matchIndex || progress.mode === "snapshot"',
    after: 'progress.mode === "snapshot"',
  },
  {
    name: "packed-entry-has-a-wrong-body",
    why: "A lagging follower receives wrong data (I3).",
    file: "raft/packed-entries.ts",
    before: "const body = bodies.slice(position === 0 ? 0 : ends[position - 1], ends[position]);",
    after: "const body = bodies.slice(position === 0 ? 0 : ends[0], ends[position]);",
  },
  {
    name: "packed-entries-remain-after-compaction",
    why: "After a compaction, each index returns an older entry (I3).",
    file: "raft/log.ts",
    before: "    this.#packed.dropOldest(removedCount);\n",
    after: "",
  },
  {
    name: "hint-skips-one-term-too-many",
    why: "A rejection sends the leader further back than necessary (§5.3, end).",
    file: "raft/log.ts",
    before: "termOf(at) > term) at = indexBefore(at);",
    after: "termOf(at) >= term) at = indexBefore(at);",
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
    name: "indexes-sorted-as-text",
    why: "Indexes are compared as text: 9 is greater than 10 (I6).",
    file: "raft/quorum.ts",
    before: "sortedScratch[at - 1]! < value",
    after: "String(sortedScratch[at - 1]) < String(value)",
  },
  {
    name: "joint-commit-needs-one-majority",
    why: "In a joint configuration, the new voters commit alone (I16, I6).",
    file: "raft/quorum.ts",
    before: "return Math.min(first, second);",
    after: "return Math.min(first, first);",
  },
  {
    name: "configuration-not-in-force-when-appended",
    why: "A follower uses the old configuration while the leader uses the new one (I16, I1).",
    file: "raft/replication.ts",
    before: `    state.membership.onAppended(entry);
`,
    after: "",
  },
  {
    name: "members-of-a-truncated-configuration-vote",
    why: "Members of a truncated configuration continue to vote (P17; I16).",
    file: "raft/replication.ts",
    before: `  state.membership.onTruncated(from);
`,
    after: "",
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
    name: "stale-heartbeat-confirms-its-round",
    why: "A round of an older term confirms the current round with the same number (see the changelog; I20).",
    file: "raft/replication.ts",
    before: "term, round: 0, matchIndex: noIndex",
    after: "term, round: m.round, matchIndex: noIndex",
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
    name: "lost-tail-not-detected",
    why: "A follower whose disk lost entries does not get them again (see the changelog; liveness).",
    file: "raft/replication.ts",
    before: "if (m.round === state.role.round && m.matchIndex < progress.matchIndexAtRound) {",
    after: "if (m.round < 0) {",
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
    name: "delayed-response-treated-as-a-loss",
    why: "A response that was sent before an acknowledgement makes the leader send entries again.",
    file: "raft/replication.ts",
    before: "m.matchIndex < progress.matchIndexAtRound) {",
    after: "m.matchIndex < progress.matchIndex) {",
  },
  {
    name: "lost-append-starved-by-reads",
    why: "Under a constant load of reads, lost appends are not sent again (see the changelog).",
    file: "raft/raft.ts",
    before:
      "resendOverdue(state, role, streams);\n  if (state.now >= role.nextHeartbeatAt) sendHeartbeats(state, role);",
    after:
      "if (state.now >= role.nextHeartbeatAt) {\n    resendOverdue(state, role, streams);\n    sendHeartbeats(state, role);\n  }",
  },
  {
    name: "lost-probe-starts-over",
    why: "After a lost probe, the leader starts again at the beginning of the log (see the changelog).",
    file: "raft/replication.ts",
    before: "keepsIndex ? progress.nextIndex : indexAfter(progress.matchIndex);",
    after: "indexAfter(progress.matchIndex);",
  },
  {
    name: "lost-append-not-resent",
    why: "A lost append is never sent again (P10; liveness).",
    file: "raft/replication.ts",
    before:
      "if (state.now < Math.max(oldest.sentAt, progress.deliveringAt) + progress.resendMs) continue;",
    after: "if (state.now >= 0) continue;",
  },
  {
    name: "window-not-limited",
    why: "The leader sends more and more to a follower that does not respond (I24).",
    file: "raft/replication.ts",
    before: `    if (progress.inflight.length >= inflightMessagesMax) return;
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
    name: "pause-counts-completely",
    why: "After a pause of the leader, sessions expire that no client could use (I18).",
    file: "raft/roles.ts",
    before:
      "const countedMs = Math.min(elapsedMs, countedHeartbeatsMax * state.settings.timing.heartbeatMs);",
    after: "const countedMs = elapsedMs;",
  },
  {
    name: "time-goes-back",
    why: "If the clock goes back, the server's time does, too.",
    file: "raft/raft.ts",
    before: "state.now = millis(Math.max(now, state.now));",
    after: "state.now = now;",
  },
  {
    name: "large-appends-without-a-window",
    why: "Large appends are queued, time out and are sent again: a third of the throughput.",
    file: "raft/replication.ts",
    before: "  return largeCount >= largeAppends.inflightMax;",
    after: "  return largeCount > 1000;",
  },
  {
    name: "lost-appends-stay-in-flight",
    why: "The bytes of lost appends stay counted, until a follower gets no entries any more (liveness).",
    file: "raft/replication.ts",
    before: `  progress.inflightBytes = 0;
`,
    after: "",
  },
  {
    name: "stale-append-answered-in-its-own-term",
    why: "A replaced leader does not learn the newer term from the answers to its appends.",
    file: "raft/replication.ts",
    before: `send(state, { kind: "append-response", from, to: m.from, term: state.term, answer });`,
    after: `send(state, { kind: "append-response", from, to: m.from, term: m.term, answer });`,
  },
  {
    name: "compaction-keeps-entries-of-any-size",
    why: "The log in memory grows to gigabytes if the values are large.",
    file: "raft/log.ts",
    before: `      if (bytes > retain.bytes) break;
`,
    after: "",
  },
];
