/** Seeded bugs of reads at followers and of the reported staleness. */
import type { Mutant } from "./mutant.ts";

export const readMutants: readonly Mutant[] = [
  {
    name: "read-index-response-of-an-earlier-request",
    why: "The response to a request that was retried confirms reads that arrived after it (P27, I19).",
    file: "raft/follower-reads.ts",
    before: "=> requestId <= m.id;",
    after: "=> requestId > 0;",
  },
  {
    name: "read-index-response-only-to-the-last-request",
    why: "If the leader's response takes longer than the retry interval, no read at a follower succeeds (L2).",
    file: "raft/follower-reads.ts",
    before: "if (inflight === null || m.id > inflight.lastId || m.term",
    after: "if (inflight === null || m.id !== inflight.lastId || m.term",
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
    name: "read-index-retry-with-the-same-id",
    why: "A retried request cannot be distinguished from the first one.",
    file: "raft/follower-reads.ts",
    before: "  followerReads.lastRequestId += 1;\n",
    after: "  if (inflight.lastId === 0) followerReads.lastRequestId += 1;\n",
  },
  {
    name: "read-index-ids-start-at-one",
    why: "A response to a request from before a restart confirms reads that arrived after it (P27).",
    file: "raft/follower-reads.ts",
    before: "followerReads.lastRequestId = state.random.below(initialRequestIdMax);",
    after: "followerReads.lastRequestId = 0;",
  },
  {
    name: "reads-wait-for-the-next-leader",
    why: "If its leader is silent, a follower does not answer its clients (liveness).",
    file: "raft/follower-reads.ts",
    before: "if (leader === null || isObsolete || hasTimedOut(state, inflight)) {",
    after: "if (leader === null) {",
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
    name: "staleness-is-always-zero",
    why: "A stale reply claims to be current (I19).",
    file: "replica/client-service.ts",
    before: `    this.#readBatches.set(readId, { reads: this.#newReads, startedAt: now, index: null });`,
    after: `    this.#readBatches.set(readId, { reads: this.#newReads, startedAt: now, index: null }); this.#upToDateAt = now;`,
  },
  {
    name: "learner-gets-no-read-index",
    why: "A learner answers no linearizable reads (liveness).",
    file: "raft/reads.ts",
    before: "!role.followers.has(m.from)",
    after: "!state.membership.current.voters.includes(m.from)",
  },
  {
    name: "read-index-request-replaces-those-of-other-followers",
    why: "If several followers serve reads, only one of them gets its read index in each round (liveness).",
    file: "raft/reads.ts",
    before: `role.reads.pending = pending.filter((r) => r.kind === "local" || r.follower !== m.from);`,
    after: `role.reads.pending = pending.filter((r) => r.kind === "local");`,
  },
  {
    name: "read-index-request-of-an-older-term-continues",
    why: "If the same leader is elected again, reads at a learner wait for a response that is never accepted (liveness).",
    file: "raft/follower-reads.ts",
    before: "inflight !== null && (inflight.leader !== leader || inflight.term !== state.term);",
    after: "inflight !== null && inflight.leader !== leader;",
  },
  {
    name: "failed-refresh-of-the-staleness-stays-in-flight",
    why: "After one failed read index request, the staleness of a server grows without end, and watchers leave it.",
    file: "replica/client-service.ts",
    before: `      this.#readBatches.delete(readId);
      this.#readCount -= reads.length;
      for (const { origin }`,
    after: `      this.#readCount -= reads.length;
      for (const { origin }`,
  },
  {
    name: "response-of-the-leader-does-not-extend-the-wait",
    why: "Reads at a follower fail under a constant load, although the leader responds.",
    file: "raft/follower-reads.ts",
    before: `  if (covered.length > 0) inflight.waitsSince = state.now;
`,
    after: "",
  },
  {
    name: "linearizable-read-from-a-store-of-the-same-millisecond",
    why: "A follower answers a read without the leader, and misses a write that was acknowledged just before.",
    file: "replica/client-service.ts",
    before: "ageMsMax > 0 && ageMs !== null",
    after: "ageMs !== null",
  },
  {
    name: "reads-of-a-later-request-forgotten",
    why: "The response to the first read index request ends the wait for the second one, and its reads are never answered.",
    file: "raft/follower-reads.ts",
    before: "if (inflight.reads.length === 0) state.followerReads.inflight = null;",
    after: "if (covered.length > 0) state.followerReads.inflight = null;",
  },
  {
    name: "reads-replaced-by-those-of-the-next-round",
    why: "A read that arrives during a heartbeat round removes the reads that wait for that round.",
    file: "raft/reads.ts",
    before: "role.reads.pending.length === 0 || role.reads.confirming !== null",
    after: "role.reads.pending.length === 0",
  },
  {
    name: "reads-of-a-deposed-leader-forgotten",
    why: "Reads that wait when the leadership moves get no response, and the client waits for its timeout.",
    file: "raft/roles.ts",
    before: `    failReads(state, role);
`,
    after: "",
  },
  {
    name: "reads-attached-to-the-previous-round",
    why: "A read is confirmed by a heartbeat round that began before it (P2; I19).",
    file: "raft/raft.ts",
    before: `    sendHeartbeats(state, role);
    attachReadsToRound(state, role);`,
    after: `    attachReadsToRound(state, role);
    sendHeartbeats(state, role);`,
  },
  {
    name: "new-leader-forgets-reads-of-the-same-batch",
    why: "Reads that arrive together with the vote that elects the server get no response.",
    file: "raft/follower-reads.ts",
    before: `    role.reads.pending.push(
      ...drainReads(reads).map((readId) => ({ kind: "local", readId }) as const),
    );`,
    after: `    role.reads.pending = drainReads(reads).map((readId) => ({ kind: "local", readId }) as const);`,
  },
  {
    name: "lost-read-index-request-repeated-late",
    why: "One lost datagram delays the reads at a follower by an election timeout.",
    file: "raft/follower-reads.ts",
    before:
      "const retryMs = replicationLimits.resendHeartbeats * state.settings.timing.heartbeatMs;",
    after: "const retryMs = state.settings.timing.electionMsMin;",
  },
  {
    name: "failed-reads-stay-counted",
    why: 'After enough failed reads, a node answers every read with "busy".',
    file: "replica/client-service.ts",
    before: `this.#readCount -= reads.length;
      for (const { origin } of reads)`,
    after: "for (const { origin } of reads)",
  },
  {
    name: "read-index-ids-repeat-after-a-restart",
    why: "A delayed response from before a restart confirms a new read with an old index.",
    file: "raft/follower-reads.ts",
    before: "followerReads.lastRequestId = state.random.below(initialRequestIdMax);",
    after: "followerReads.lastRequestId = initialRequestIdMax;",
  },
  {
    name: "read-index-request-repeated-in-every-turn",
    why: "While the leader is silent, a follower with a read sends requests without a pause.",
    file: "raft/follower-reads.ts",
    before: "inflight.retryAt = addMs(state.now, inflight.retryMs);",
    after: "",
  },
  {
    name: "waiting-reads-forgotten-with-the-leader",
    why: "Reads that no request covers yet are never answered if the leader changes.",
    file: "raft/follower-reads.ts",
    before: "?? []), ...reads.pending]",
    after: "?? [])]",
  },
  {
    name: "confirming-reads-forgotten-by-a-leader-that-steps-down",
    why: "Reads in a heartbeat round are never answered if the leader steps down.",
    file: "raft/roles.ts",
    before: `const { pending, confirming } = leader.reads;
  for (const request of [...pending, ...(confirming?.requests ?? [])]) {`,
    after: "for (const request of leader.reads.pending) {",
  },
  {
    name: "follower-retry-leaves-later-id-unknown",
    why: "A follower ignores the responses to its repeated read index requests.",
    file: "raft/follower-reads.ts",
    before: "inflight.lastId = id;",
    after: "inflight.lastId ||= id;",
  },
  {
    name: "follower-read-index-capped-at-own-commit",
    why: "A follower lowers the read index to its own commit index.",
    file: "raft/follower-reads.ts",
    before: "index: m.index }",
    after: "index: m.index < state.commitIndex ? m.index : state.commitIndex }",
  },
  {
    name: "late-read-index-drops-uncovered-reads",
    why: "A response to an earlier request drops the reads that only the retry covers, which are never answered.",
    file: "raft/follower-reads.ts",
    before: "inflight.reads = inflight.reads.slice(covered.length);",
    after: "inflight.reads = [];",
  },
  {
    name: "confirmed-read-capped-at-own-commit",
    why: "A lagging follower answers a confirmed read before it has the entries up to the read index.",
    file: "replica/client-service.ts",
    before: "batch.index = index;",
    after: "batch.index = Math.min(index, this.#state.commitIndex) as LogIndex;",
  },
  {
    name: "bounded-read-redirected-by-followers",
    why: "Followers and learners redirect reads that need a read index instead of serving them.",
    file: "replica/client-service.ts",
    before: "if (knownLeader(this.#state) === null) return",
    after: 'if (this.#state.role.kind !== "leader") return',
  },
  {
    name: "staleness-refresh-flag-stays",
    why: "After one stale read a follower requests read indexes without end.",
    file: "replica/client-service.ts",
    before: "this.#refreshRequested = false;",
    after: "",
  },
];
