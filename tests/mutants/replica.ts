/** Seeded bugs of src/replica: durability, responses to clients, and checks of the sender. */
import type { Mutant } from "./mutant.ts";

export const replicaMutants: readonly Mutant[] = [
  {
    name: "postponed-apply-is-never-resumed",
    why: "A follower applies committed entries only when another input arrives, so reads and watches there stall.",
    file: "replica/replica.ts",
    before: "if (applier.applied < this.state.commitIndex && !applier.isLoading) return this.#now;",
    after: "",
  },
  {
    name: "no-trailer-after-a-clean-stop",
    why: "If an fsync is in flight when a server stops, later damage to its last batch looks like a torn write (I22).",
    file: "replica/persister.ts",
    before: "this.#isStopping ? now : addMs(now, idleTrailerMs);",
    after: "addMs(now, idleTrailerMs);",
  },
  {
    name: "apply-postponed-without-limit",
    why: "A busy follower never applies committed entries.",
    file: "replica/replica.ts",
    before: " || this.#deferredTurns >= deferredTurnsMax",
    after: "",
  },
  {
    name: "slow-fsync-does-not-change-the-policy",
    why: "A disk that stalls from time to time blocks the event loop, and with it the heartbeats.",
    file: "platform/disk.ts",
    before:
      "if (ms >= fsyncLimits.slowMs) this.#fastSyncsLeft = fsyncLimits.fastSyncsNeeded.afterSlowSync;",
    after: "if (ms >= fsyncLimits.slowMs) this.#fastSyncsLeft = 0;",
  },
  {
    name: "vote-not-persisted",
    why: "A server that restarts after voting can vote again in the same term (I11, I12, I1).",
    file: "replica/persister.ts",
    before: "if (term !== this.#recorded.term || votedFor !== this.#recorded.votedFor) {",
    after: "if (term !== this.#recorded.term) {",
  },
  {
    name: "vote-sent-before-it-is-durable",
    why: "A power cut undoes a vote that was counted (I12, I1).",
    file: "replica/persister.ts",
    before: `    case "vote-response":
    case "append-response":
      return true;`,
    after: `    case "append-response":
      return true;
    case "vote-response":`,
  },
  {
    name: "acknowledgement-sent-before-it-is-durable",
    why: "A power cut undoes entries that were counted for a commit (I12, I6).",
    file: "replica/persister.ts",
    before: `    case "append-response":
      return true;`,
    after: `      return true;
    case "append-response":`,
  },
  {
    name: "message-sent-before-its-term-is-durable",
    why: "After a power cut, a server does not remember a term in which it sent messages (I12, I9).",
    file: "replica/persister.ts",
    before: "return requiresDurability(message) || message.term > this.#durableTerm;",
    after: "return requiresDurability(message);",
  },
  {
    name: "any-fsync-releases-all-messages",
    why: "Messages that wait for the next fsync are sent after the current one (I12).",
    file: "replica/persister.ts",
    before:
      "while (count < this.#queue.length && this.#queue[count]!.waitsFor <= durable) count += 1;",
    after: "while (count < this.#queue.length) count += 1;",
  },
  {
    name: "delayed-messages-of-an-older-term-are-sent",
    why: "An acknowledgement that waited for the disk is sent although its term has ended.",
    file: "replica/replica.ts",
    before:
      "if (message.term < this.state.term || !this.#identityHandshake.maySend(message)) continue;",
    after: "if (!this.#identityHandshake.maySend(message)) continue;",
  },
  {
    name: "fsync-makes-later-entries-durable",
    why: "The leader counts entries that were appended after the fsync began (I6).",
    file: "replica/persister.ts",
    before: "return { durable, last: pendingSync.last, durationMs };",
    after: "return { durable, last: this.#state.log.last, durationMs };",
  },
  {
    name: "failed-fsync-ignored",
    why: "The kernel has dropped the data, and the server continues as if it were durable (P13; I12).",
    file: "replica/replica.ts",
    before: `if (input.outcome.kind === "durable") return this.#onSynced(input.operationId);`,
    after: `this.#onSynced(input.operationId);
        if (input.outcome.kind === "durable") return;
        this.counters.add("failed-syncs");
        if (this.counters.get("failed-syncs") > 0) return;`,
  },
  {
    name: "failed-write-ignored",
    why: "A full disk leaves half a record, and the next record is written after it (I22).",
    file: "replica/replica.ts",
    before: `      case "disk-failed":
        this.#failure = diskFailedError(input.error);
        return;`,
    after: `      case "disk-failed":
        return;`,
  },
  {
    name: "write-acknowledged-when-appended",
    why: "A client gets a reply for a write that no quorum has stored (I21, I5).",
    file: "replica/replica.ts",
    before: "applier.applyCommitted(state, clientService)",
    after:
      "applier.applyCommitted({ log: state.log, commitIndex: state.log.lastIndex }, clientService)",
  },
  {
    name: "reply-for-another-entry",
    why: "A client gets the reply of the entry that replaced its write (I21, I5).",
    file: "replica/client-service.ts",
    before: "if (write.term !== term) return this.#failWrite(write.origin, replaced);",
    after: "",
  },
  {
    name: "replaced-write-stays-pending",
    why: "A retry is attached to the entry of another request, and its write is reported as successful (I21).",
    file: "replica/pending-writes.ts",
    before: "    this.removeWrite(index);\n    this.#writes.add",
    after: "    this.#writes.add",
  },
  {
    name: "read-responses-without-limit",
    why: "One datagram with small reads of large values causes gigabytes of responses (I24).",
    file: "replica/client-service.ts",
    before: `    if (this.#readBytes >= requestLimits.readBytesMax) return this.answer(origin, busy);
`,
    after: "",
  },
  {
    name: "retry-is-appended-again",
    why: "Every retry of a pending request adds an entry to the log (I24).",
    file: "replica/pending-writes.ts",
    before: `    write.origin = origin;
    return true;`,
    after: "    return false;",
  },
  {
    name: "retry-answered-to-the-first-origin",
    why: "The response goes to an attempt that the client has already abandoned.",
    file: "replica/pending-writes.ts",
    before: `    write.origin = origin;
`,
    after: "",
  },
  {
    name: "linearizable-read-without-confirmation",
    why: "A linearizable read is answered from the current store without confirming the leader (I19).",
    file: "replica/client-service.ts",
    before: `    this.#addRead({ origin, caller, operation: body.operation, withAge: false });`,
    after: `    this.answerRead(now, { origin, caller, operation: body.operation, withAge: false });`,
  },
  {
    name: "undecodable-command-reaches-the-log",
    why: "A command that cannot be applied is replicated and stops every server (I22).",
    file: "replica/client-service.ts",
    before: "if (id === null) return this.answer(origin, malformed);",
    after: "if (id === null) return void this.#commands.push(sent);",
  },
  {
    name: "pending-writes-without-limit",
    why: "Without a quorum, pending writes fill the memory (I24).",
    file: "replica/client-service.ts",
    before: `    if (!pendingWrites.hasRoomForWrite()) return this.#failWrite(origin, busy);
`,
    after: "",
  },
  {
    name: "pending-bytes-never-decrease",
    why: "The bytes of answered writes stay counted: after 64 MiB, the server rejects all writes as busy (liveness).",
    file: "replica/pending-writes.ts",
    before: `    this.#writeBytes -= write.bytes;
`,
    after: "",
  },
  {
    name: "failed-reads-get-no-response",
    why: "When the leader steps down, clients get no response to their pending reads (liveness).",
    file: "replica/replica.ts",
    before: `    clientService.failReads(readsFailed);
`,
    after: "",
  },
  {
    name: "messages-of-a-wiped-peer-accepted",
    why: "A server that has forgotten its votes can vote again (P16; I11, I1).",
    file: "replica/peers.ts",
    before: "if (expected != null && expected !== incarnation) return refused;",
    after: "if (expected != null && expected < 0) return refused;",
  },
  {
    name: "incarnations-of-the-configuration-ignored",
    why: "A server that was added and later wiped is accepted by servers that never communicated with it before (P16).",
    file: "replica/peers.ts",
    before: "configured.get(id)?.incarnation ?? this.#incarnations.get(id) ?? null",
    after: "this.#incarnations.get(id) ?? null",
  },
  {
    name: "addresses-of-the-configuration-ignored",
    why: "A server that was added, or whose address has changed, is never reached.",
    file: "replica/peers.ts",
    before: "configured.get(id)?.address ?? this.#configured.get(id) ?? null",
    after: "this.#configured.get(id) ?? null",
  },
  {
    name: "transport-ignores-configuration-changes",
    why: "Addresses and incarnations are not those of the current configuration.",
    file: "replica/replica.ts",
    before: `    this.#transport.applyConfiguration(current);
`,
    after: "",
  },
  {
    name: "replaced-peer-still-unconfirmed",
    why: "A server waits for the confirmation of a peer that the configuration describes or no longer contains.",
    file: "replica/replica.ts",
    before: `    this.#transport.applyConfiguration(current);
    this.#identityHandshake.refresh(this.#now);
`,
    after: `    this.#transport.applyConfiguration(current);
`,
  },
  {
    name: "non-members-without-limit",
    why: "The addresses of non-members are stored without a limit (I24).",
    file: "replica/peer-addresses.ts",
    before: "this.#sources.size >= limits.serversMax &&",
    after: "this.#sources.size < 0 &&",
  },
  {
    name: "delayed-membership-change-accepted",
    why: "A delayed duplicate of a request changes the members much later (I16).",
    file: "replica/admin-handler.ts",
    before: `    if (expectedVersion !== state.membership.configurationIndex) return versionConflict(state);
`,
    after: "",
  },
  {
    name: "delayed-leadership-transfer-accepted",
    why: "A delayed duplicate of a request transfers the leadership in a later term.",
    file: "replica/admin-handler.ts",
    before: `    if (command.expectedVersion !== state.term) return versionConflict(state);
`,
    after: "",
  },
  {
    name: "seen-incarnation-replaces-that-of-the-configuration",
    why: "A server that replaced a lost one is rejected, and the lost one is accepted (P16).",
    file: "replica/peers.ts",
    before: "configured.get(id)?.incarnation ?? this.#incarnations.get(id) ?? null",
    after: "this.#incarnations.get(id) ?? configured.get(id)?.incarnation ?? null",
  },
  {
    name: "confirmation-of-a-wiped-peer-counts",
    why: "A wiped server and a wiped peer confirm each other, and together they vote again (P16; I11, I1).",
    file: "replica/transport.ts",
    before: `return identity?.kind === "request" ? [{ kind: "identity", from, identity }] : nothing;`,
    after: `return identity !== null ? [{ kind: "identity", from, identity }] : nothing;`,
  },
  {
    name: "peers-met-during-a-repair-forgotten",
    why: "After the repair, a peer that was wiped meanwhile is accepted as a new one (P16; I11).",
    file: "replica/repair/repairing-replica.ts",
    before: "        this.#peers.set(message.peer, message.incarnation);\n",
    after: "",
  },
  {
    name: "peer-incarnations-lost-by-a-restart",
    why: "After a restart, a wiped peer is accepted as a new one (P16; I11).",
    file: "replica/replica.ts",
    before: `        this.#journal.recordPeer(message.peer, message.incarnation);
`,
    after: "",
  },
  {
    name: "votes-and-acknowledgements-while-unconfirmed",
    why: "A wiped server and one that never saw its old incarnation lose an acknowledged write (P16; I8, I21).",
    file: "replica/identity-handshake.ts",
    before: `if (this.#unconfirmedPeers.length === 0) return true;`,
    after: `if (this.#unconfirmedPeers.length >= 0) return true;`,
  },
  {
    name: "votes-while-unconfirmed",
    why: "The vote of an unconfirmed server elects a leader without all committed entries (P16; I4).",
    file: "replica/identity-handshake.ts",
    before: `return message.answer !== "granted";`,
    after: `return message.kind !== "pre-vote-response" || message.answer !== "granted";`,
  },
  {
    name: "identity-requests-are-not-sent",
    why: "Servers that exchange no other messages never confirm each other, and never vote.",
    file: "replica/identity-handshake.ts",
    before: "if (now < this.#nextRequestAt) return;",
    after: "if (now >= 0) return;",
  },
  {
    name: "other-incarnation-counts-as-confirmation",
    why: "Initial members that lost their data form a second cluster beside those that kept theirs (P16; I1, I5).",
    file: "replica/identity-handshake.ts",
    before: "if (identityMessage.incarnation !== this.#incarnation) return this.#onRejected(from);",
    after: "if (identityMessage.incarnation === 0) return this.#onRejected(from);",
  },
  {
    name: "identity-confirmed-before-it-is-durable",
    why: "After a crash, a server does not know a peer that has voted since (P16; I12).",
    file: "replica/identity-handshake.ts",
    before: `      if (after > this.#journal.durable) continue;
`,
    after: "",
  },
  {
    name: "confirmation-is-not-recorded",
    why: "Every restart needs all members, even one that is permanently lost (liveness).",
    file: "replica/identity-handshake.ts",
    before: "      this.#journal.recordPeer(this.#me, this.#incarnation);\n",
    after: "",
  },
  {
    name: "idle-journal-gets-no-trailer",
    why: "If the last write of an idle node is corrupted, it is mistaken for an unfinished one.",
    file: "replica/persister.ts",
    before: "this.#trailerAt = this.#isStopping ? now : addMs(now, idleTrailerMs);",
    after: "if (this.#isStopping) this.#trailerAt = now;",
  },
  {
    name: "addresses-in-the-log-unknown-after-a-restart",
    why: "Members that joined after the snapshot have no address when a server restarts, so a cluster whose founders were replaced elects no leader.",
    file: "replica/replica.ts",
    before: "this.#transportConfiguration = recovered.configuration;",
    after: "this.#transportConfiguration = this.state.membership.current;",
  },
  {
    name: "answered-reads-stay-pending",
    why: "After 65,536 reads, a server rejects all linearizable reads as busy (liveness).",
    file: "replica/client-service.ts",
    before: `      this.#readCount -= reads.length;
      if (this.#upToDateAt`,
    after: "      if (this.#upToDateAt",
  },
  {
    name: "read-budget-never-renewed",
    why: "After replies of 1 MiB, a server rejects all reads as busy (liveness).",
    file: "replica/client-service.ts",
    before: `    this.#readBytes = 0;
`,
    after: "",
  },
  {
    name: "write-registered-during-a-transfer",
    why: "A write that Raft ignores waits for an index that another entry gets.",
    file: "replica/client-service.ts",
    before: `    if (proposalRefusal(state) !== null) return this.#failWrite(origin, busy);
`,
    after: "",
  },
  {
    name: "first-message-of-a-peer-dropped",
    why: "The first message of each peer gets no response until it is repeated.",
    file: "replica/transport.ts",
    before: `return check.kind === "new-peer" ? [check, ...messages] : messages;`,
    after: `return check.kind === "new-peer" ? [check] : messages;`,
  },
  {
    name: "identity-confirmed-in-every-turn",
    why: "A server that was asked for an incarnation once sends it without end.",
    file: "replica/identity-handshake.ts",
    before: `      this.#pendingResponses.delete(to);
`,
    after: "",
  },
  {
    name: "server-woken-while-it-waits-for-its-disk",
    why: "A slow disk keeps a core busy.",
    file: "replica/persister.ts",
    before: `      this.#trailerAt = noDeadline;
      return effects;`,
    after: "      return effects;",
  },
  {
    name: "few-entries-applied-per-turn",
    why: "After a restart, a server needs one turn for every 64 entries of its log.",
    file: "replica/applier.ts",
    before: "while (this.#applied < commitIndex &&",
    after: "if (this.#applied < commitIndex &&",
  },
  {
    name: "snapshot-record-has-previous-members",
    why: "The record of an installed snapshot stores the members of the snapshot before it.",
    file: "replica/persister.ts",
    before: "const { configuration } = snapshot.metadata;",
    after: "const { configuration } = (this.#snapshots.current ?? snapshot).metadata;",
  },
  {
    name: "read-batch-id-reused-while-waiting",
    why: "A new batch of reads can take the id of a batch that still waits.",
    file: "replica/client-service.ts",
    before: "const readId = this.#nextReadId;",
    after: "const readId = this.#readBatches.size + 1;",
  },
  {
    name: "staleness-measured-only-once",
    why: "Stale reads refresh the known staleness only while it is unknown.",
    file: "replica/client-service.ts",
    before: "(ageMs === null || ageMs > ageMsMax)",
    after: "(ageMs === null || ageMs < ageMsMax)",
  },
  {
    name: "second-transfer-reported-done",
    why: "A transfer request is reported as done while a transfer is still in progress.",
    file: "replica/admin-handler.ts",
    before: 'case "transferring-leadership":\n        return pending(refusal);',
    after: 'case "transferring-leadership":\n        return { kind: "done" };',
  },
  {
    name: "transfer-prefers-best-to-named-node",
    why: "A transfer goes to the most up-to-date follower instead of the named one.",
    file: "replica/admin-handler.ts",
    before: "command.target ?? bestTransferTarget(state)",
    after: "bestTransferTarget(state) ?? command.target",
  },
  {
    name: "transfer-to-learner-reported-pending",
    why: "A transfer to a node that is no voter is reported as started.",
    file: "replica/admin-handler.ts",
    before: 'return { kind: "refused", reason: refusal };',
    after: "return started;",
  },
  {
    name: "stopping-leader-waits-one-poll",
    why: "A leader that stops does not wait for its transfer.",
    file: "node/start-node.ts",
    before: "systemClock.now() + transferTiming.waitMs",
    after: "systemClock.now() + transferTiming.pollMs",
  },
  {
    name: "wiped-server-counts-late-votes",
    why: "A vote for its earlier incarnation elects a wiped server (I1).",
    file: "replica/replica.ts",
    before: "!this.#identityHandshake.mayReceive(message)",
    after: "false",
  },
];
