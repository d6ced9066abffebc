/** Seeded bugs of src/client: reported outcomes, retries, sessions. */
import type { Mutant } from "./mutant.ts";

export const clientMutants: readonly Mutant[] = [
  {
    name: "client-sends-requests-to-any-cluster",
    why: "A store that runs at the same addresses later gets the writes for the first one.",
    file: "client/transport.ts",
    before: "const cluster = kindsForAnyCluster.includes(kind) ? 0 : this.#cluster;",
    after: "const cluster = 0;",
  },
  {
    name: "client-repeats-refused-reads-at-once",
    why: "While no process listens, a read that any node may serve keeps a core busy.",
    file: "client/client-core.ts",
    before: "return this.#hasPassed(resumeAt) ? this.#readNode : null;",
    after: "return this.#readNode;",
  },
  {
    name: "client-does-not-learn-members",
    why: "A client loses the cluster when the nodes that it was given have left.",
    file: "client/transport.ts",
    before: "this.#requestMembersIfDue(node, now);",
    after: "",
  },
  {
    name: "members-not-asked-after-a-redirect",
    why: "A client loses the cluster when all nodes that it knows are replaced within a second.",
    file: "client/client-core.ts",
    before:
      "if (hint !== null && this.#nodes.all.length > knownCount) this.#transport.requestMembers(hint);",
    after: "if (knownCount < 0) return;",
  },
  {
    name: "silent-followers-disprove-a-quorum",
    why: "`status` calls a healthy cluster dead if only the leader can be reached.",
    file: "client/cluster-status.ts",
    before: 'const quorum = isRefuted ? "no" : leader === null ? "unknown" : "yes";',
    after:
      'const quorum = isRefuted || statuses.length * 2 <= voters.length ? "no" : leader === null ? "unknown" : "yes";',
  },
  {
    name: "unknown-outcome-reported-as-rejected",
    why: "A write that may still be committed is reported as rejected (I21, I19).",
    file: "client/client-core.ts",
    before: `else if (isWrite(spec) && hasUnknownOutcome(pending))`,
    after: `else if (isWrite(spec) && pending.attemptCount < 0)`,
  },
  {
    name: "open-attempts-ignored",
    why: "A write with an unanswered attempt is reported as rejected (I21).",
    file: "client/pending-requests.ts",
    before: `pending.mayHaveApplied || pending.openAttempts.length > 0;`,
    after: `pending.mayHaveApplied;`,
  },
  {
    name: "dropped-attempts-ignored",
    why: "An attempt is dropped because it is too old, and its write is reported as rejected (I21).",
    file: "client/pending-requests.ts",
    before: `      pending.mayHaveApplied = true;
`,
    after: "",
  },
  {
    name: "overflow-of-sequential-map-lost",
    why: "A request that is still pending after a thousand others never completes (liveness).",
    file: "base/sequential-map.ts",
    before: `    if (previous !== null) this.#overflow.set(this.#keys[slot]!, previous);
`,
    after: "",
  },
  {
    name: "retransmitted-chunks-ignored",
    why: "A chunk of a large write that a follower refused is retransmitted and reaches a leader (I21).",
    file: "client/client-core.ts",
    before: `const isChunked = this.#transport.needsChunks(commandBytes(pending));`,
    after: `const isChunked = this.#transport.needsChunks(commandBytes(pending)) && this.#now < 0;`,
  },
  {
    name: "refusal-of-a-retry-reported-as-rejected",
    why: "A write that an earlier leader applied is reported as rejected, because a later one refuses the retry (I21).",
    file: "client/client-core.ts",
    before: `if (!isWrite(spec) || !hasUnknownOutcome(pending))`,
    after: `if (!isWrite(spec) || hasUnknownOutcome(pending) || this.#now >= 0)`,
  },
  {
    name: "refusal-counts-as-unknown-outcome",
    why: "A write that a node refuses at the first attempt is not reported at once, because a copy of it may exist.",
    file: "client/client-core.ts",
    before: `!isAlwaysRefused && isChunked`,
    after: `isChunked`,
  },
  {
    name: "cancelled-refusal-reported-as-committed",
    why: "The no-op that replaced a refused write is applied, and the write is reported as committed (I21).",
    file: "client/client-core.ts",
    before: `reply.kind === "done" && pending.refusal !== null`,
    after: `reply.kind === "done" && pending.refusal !== null && this.#now < 0`,
  },
  {
    name: "read-completed-by-the-reply-to-its-old-id",
    why: "A read was sent again with a new request id, and a late reply to its old id completes it (I21).",
    file: "client/client-core.ts",
    before: `    if (requestId !== pending.requestId) return;
`,
    after: "",
  },
  {
    name: "new-request-id-for-each-attempt",
    why: "Each attempt of a write gets a new request id, so the write is applied several times (I18).",
    file: "client/pending-requests.ts",
    before: `pending.state = "queued";`,
    after: `pending.state = "queued";
    if (pending.session !== null) {
      pending.requestId = null;
      pending.body = null;
    }`,
  },
  {
    name: "write-retried-in-a-new-session",
    why: "A write whose session has expired is sent again in the next session and may be applied twice (I18).",
    file: "client/client-core.ts",
    before: `    if (isWrite(pending.spec)) return this.#completeUnknown(pending, reason);
`,
    after: "",
  },
  {
    name: "acknowledges-pending-writes",
    why: "The cluster deletes a cached reply that the client still needs (I18).",
    file: "client/session.ts",
    before: "while (this.#completed.delete(this.acknowledged)) this.acknowledged++;",
    after: "this.acknowledged = Math.max(this.acknowledged, sequence + 1);",
  },
  {
    name: "acknowledges-unknown-outcomes",
    why: "A write with an unknown outcome cannot be retried with the same id (I18).",
    file: "client/session.ts",
    before: "this.#unknown.add(sequence);",
    after: "this.acknowledge(sequence);",
  },
  {
    name: "session-window-ignored",
    why: "More writes are in flight than the cluster caches replies for (I24).",
    file: "client/session.ts",
    before: `if (this.#next < this.acknowledged + this.#window) return "open";`,
    after: `if (this.#next > 0) return "open";`,
  },
  {
    name: "window-blocked-by-unknown-outcome",
    why: "A write with an unknown outcome blocks all later writes of the client (liveness).",
    file: "client/session.ts",
    before: `return this.#unknown.has(this.acknowledged) ? "exhausted" : "full";`,
    after: `return "full";`,
  },
  {
    name: "writes-sent-to-an-unconfirmed-leader",
    why: "During an outage, writes end with an unknown outcome that need not have been sent.",
    file: "client/client-core.ts",
    before: `    if (!this.#leaderFinder.isConfirmed) return this.#waitForInternal("probe", pending);
`,
    after: "",
  },
  {
    name: "late-redirect-followed",
    why: "A redirect from an earlier epoch makes the client leave the leader that it has found.",
    file: "client/nodes.ts",
    before: `  onRedirect(epoch: number, hint: Node | null, now: Millis): void {
    if (epoch !== this.epoch) return;`,
    after: "  onRedirect(_epoch: number, hint: Node | null, now: Millis): void {",
  },
  {
    name: "replaced-write-not-retried-at-once",
    why: "A write whose log entry was replaced is retried only after its response timeout.",
    file: "client/client-core.ts",
    before: `case "replaced":
        if (isLastAttempt) this.#requests.enqueue(pending);
        return;`,
    after: `case "replaced":
        return;`,
  },
  {
    name: "silent-leader-never-suspected",
    why: "The client never leaves a leader that has crashed (liveness).",
    file: "client/nodes.ts",
    before:
      "if (node.timeouts > 1 || node.lastResponseAt === distantPast) this.markSuspect(node, now);",
    after:
      "if (node.timeouts > 1 && node.lastResponseAt === distantPast) this.markSuspect(node, now);",
  },
  {
    name: "leases-read-from-followers",
    why: "A list of leases that is not sent to the leader first never gets an answer.",
    file: "client/pending-requests.ts",
    before: `if (operation.kind !== "leases") {`,
    after: "if (operation !== null) {",
  },
  {
    name: "read-for-any-node-repeated-at-once",
    why: "If a node without a leader refuses a read, the client asks it again without a pause.",
    file: "client/client-core.ts",
    before: `case "not-leader":
        if (isLastAttempt && !isForLeader) return this.#tryAnotherNode(node, pending);`,
    after: `case "not-leader":`,
  },
  {
    name: "chunks-count-as-silence",
    why: "On a slow link, a large write is sent again from the beginning although its chunks arrive.",
    file: "client/client-core.ts",
    before: `        node.lastChunkAt = this.#now;
`,
    after: "",
  },
  {
    name: "idle-session-with-an-unknown-outcome-used",
    why: "After a day without writes, a client uses a session that has expired, and the outcome of its next write is unknown.",
    file: "client/session.ts",
    before: "this.#completed.size - this.#unknown.size;",
    after: "this.#completed.size;",
  },
  {
    name: "node-of-another-cluster-counts-as-responding",
    why: "A client stays at a node that belongs to another cluster now.",
    file: "client/transport.ts",
    before: `    if (cluster !== this.#cluster) {
      node.otherCluster = cluster;
      return null;
    }
    this.#nodes.onDatagram(node, id, now);`,
    after: `    this.#nodes.onDatagram(node, id, now);
    if (cluster !== this.#cluster) {
      node.otherCluster = cluster;
      return null;
    }`,
  },
  {
    name: "backoff-of-a-request-never-ends",
    why: "A request that was redirected after timeouts waits longer and longer for each response.",
    file: "client/pending-requests.ts",
    before: `    pending.timeouts = 0;
`,
    after: "",
  },
  {
    name: "large-requests-of-a-batch-not-counted",
    why: "Hundreds of large writes are sent at once, and time out together.",
    file: "client/client-core.ts",
    before: `    batch.largeBytes += bytes;
`,
    after: "",
  },
  {
    name: "immediate-refusal-reported-as-silence",
    why: "If no process listens on this machine, the error says that the node is silent.",
    file: "client/nodes.ts",
    before: "node.refusedAt >= node.waitingSince",
    after: "node.refusedAt > node.waitingSince",
  },
  {
    name: "members-requested-from-one-node",
    why: "A client can ask only removed nodes for the members, and never finds the leader.",
    file: "client/transport.ts",
    before: "node.membersRequestedAt = now;",
    after: "this.#firstResponseAt = now;",
  },
];
