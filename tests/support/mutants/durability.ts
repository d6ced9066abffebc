/**
 * Seeded durability bugs: the wrong order of writes, fsyncs and messages, and trusting the wrong
 * data after corruption.
 */
import type { Mutant } from "./mutant.ts";

export const durabilityMutants: readonly Mutant[] = [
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
    before: `if (input.outcome.kind === "durable") return this.#onSynced(input);`,
    after: `this.#onSynced(input);
        if (input.outcome.kind === "durable") return;
        this.counters.add("failed-syncs");
        if (this.counters.get("failed-syncs") > 0) return;`,
  },
  {
    name: "write-acknowledged-when-appended",
    why: "A client gets a reply for a write that no quorum has stored (I21, I5).",
    file: "replica/replica.ts",
    before: "shouldApply && !applier.applyCommitted(state, clientService)",
    after:
      "!isDeferred && !applier.applyCommitted({ log: state.log, commitIndex: state.log.lastIndex }, clientService)",
  },
  {
    name: "reply-for-another-entry",
    why: "A client gets the reply of the entry that replaced its write (I21, I5).",
    file: "replica/write-service.ts",
    before: "if (write.term !== term) {",
    after: "if (false as boolean) {",
  },
  {
    name: "linearizable-read-without-confirmation",
    why: "A linearizable read is answered from the current store without confirming the leader (I19).",
    file: "replica/client-service.ts",
    before: `this.#admitRead(read)) this.#confirm(read);`,
    after: `this.#admitRead(read)) this.#enqueue(now, read);`,
  },
  {
    name: "messages-of-a-wiped-peer-accepted",
    why: "A server that has forgotten its votes can vote again (P16; I11, I1).",
    file: "replica/peers.ts",
    before: "if (expected != null && expected !== incarnation) return refused;",
    after: "if (expected != null && expected < 0) return refused;",
  },
  {
    name: "votes-and-acknowledgements-while-unconfirmed",
    why: "A wiped server and one that never saw its old incarnation lose an acknowledged write (P16; I8, I21).",
    file: "replica/identity-handshake.ts",
    before: `if (this.#unconfirmedPeers.length === 0) return true;`,
    after: `if (this.#unconfirmedPeers.length >= 0) return true;`,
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
    name: "conflicting-log-kept-after-a-snapshot",
    why: "Entries that conflict with a snapshot remain after it (P25; I3, I5).",
    file: "raft/snapshot.ts",
    before: `return state.log.termAt(last.index) === last.term ? "keep-log" : "discard-log";`,
    after: `return state.log.termAt(last.index) !== null ? "keep-log" : "discard-log";`,
  },
  {
    name: "discarded-entries-counted-as-durable",
    why: "Entries that a snapshot discarded still count as durable (I14).",
    file: "raft/snapshot.ts",
    before: "    state.durableIndex = minIndex(state.durableIndex, state.commitIndex);\n",
    after: "",
  },
  {
    name: "snapshot-does-not-change-the-configuration",
    why: "After installing a snapshot, the server still uses its old configuration (dissertation 4.1).",
    file: "raft/snapshot.ts",
    before: "    state.membership.onReset({ index: last.index, configuration });\n",
    after: "",
  },
  {
    name: "uncommitted-configuration-in-a-snapshot",
    why: "A membership change that is not committed gets into a snapshot, and remains there when it is rolled back (I17).",
    file: "replica/snapshots/manager.ts",
    before: "const configuration = state.membership.configurationAt(index);",
    after: "const configuration = state.membership.current;",
  },
  {
    name: "log-compacted-before-the-snapshot-is-active",
    why: "Entries are removed before the journal record of the snapshot that contains them is durable (I14, I12).",
    file: "replica/snapshots/manager.ts",
    before: `    if (activation === null || activation.recordPosition === null) return;
    if (position < activation.recordPosition) return;
`,
    after: "    if (activation === null) return;\n",
  },
  {
    name: "snapshot-published-before-it-is-durable",
    why: "After a power cut, a file with its final name is incomplete (I12, I22).",
    file: "replica/snapshots/snapshot-file.ts",
    before: `this.state === "complete" && this.#sync.state === "complete"`,
    after: `this.state === "complete"`,
  },
  {
    name: "segments-removed-before-received-snapshot-is-durable",
    why: "After a power cut, a follower has neither the received snapshot nor the entries before it.",
    file: "replica/snapshots/manager.ts",
    before: "journal.takeObsoleteSegment(obsoleteIndex)",
    after: "journal.takeObsoleteSegment(this.#options.state.log.base.index)",
  },
  {
    name: "damage-treated-as-torn-write",
    why: "An invalid byte in the middle truncates all acknowledged records after it (PAR; I8, I4).",
    file: "storage/segment-reader.ts",
    before: `return batchHeader === null ? null : { kind: "batch-header", batchHeader };`,
    after: "return batchHeader === null ? null : null;",
  },
  {
    name: "torn-write-treated-as-damage",
    why: "The node refuses to start after a power cut.",
    file: "storage/record-reader.ts",
    before: "if (header.durableOffset > bad.offset) return header;",
    after: "if (header.offset >= bad.offset) return header;",
  },
  {
    name: "durable-offset-covers-unsynced-trailer",
    why: "A trailer that was lost in a power cut is treated as damage, and the node refuses to start.",
    file: "storage/journal.ts",
    before: "durableOffset: this.#durableOffset, headerChecksum",
    after: "durableOffset: end, headerChecksum",
  },
  {
    name: "sync-covers-later-records",
    why: "Records that were added during a sync count as durable when it completes (I12).",
    file: "storage/journal.ts",
    before: "this.#durablePosition = sync.position;",
    after: "this.#durablePosition = this.position;",
  },
  {
    name: "names-not-synced-at-start",
    why: "A power cut during the start after a process exit keeps the last rename of a rotation and loses the first, and with it a segment (P13).",
    file: "storage/open-journal.ts",
    before: `    disk.syncFolder();
    if (files.some(`,
    after: "    if (files.some(",
  },
  {
    name: "recovered-bytes-not-synced",
    why: "A restarted node records bytes as durable that are only in the page cache, and loses them in the next power cut.",
    file: "storage/open-journal.ts",
    before: `  disk.sync(file);
  assert(disk.size(file) === position.offset`,
    after: "  assert(disk.size(file) === position.offset",
  },
  {
    name: "failed-sync-not-rewritten",
    why: "Bytes that a failed sync lost are readable until the next power cut, but are recorded as durable (P13; I8).",
    file: "storage/open-journal.ts",
    before: `  disk.rewriteTail(file, unprovenFrom, readConfirmed(disk, file, unprovenFrom));
`,
    after: "",
  },
  {
    name: "segment-closed-before-sync",
    why: "A power cut removes the end of a closed segment, and the node refuses to start.",
    file: "storage/disk.ts",
    before: `  disk.sync(active);
`,
    after: "",
  },
  {
    name: "header-not-synced-before-rename",
    why: "A power cut leaves a file with its final name but without its header.",
    file: "storage/disk.ts",
    before: `  disk.sync(file.temporary);
`,
    after: "",
  },
  {
    name: "renames-not-ordered",
    why: "A power cut can keep the second rename of a rotation and lose the first.",
    file: "storage/disk.ts",
    before: `  disk.rename(active, closed);
  disk.syncFolder();`,
    after: "  disk.rename(active, closed);",
  },
  {
    name: "recovery-from-longest-log",
    why: "A cluster is recovered from a long but outdated log, and acknowledged writes are lost.",
    file: "storage/disaster-recovery.ts",
    before: "isLessUpToDate(best.last, candidate.last)",
    after: "best.last.index < candidate.last.index",
  },
  {
    name: "recovery-counts-wiped-nodes",
    why: "`cluster recover` takes the empty journals of wiped nodes for a majority, and says that no write is lost.",
    file: "storage/disaster-recovery.ts",
    before: "(peers.get(node) ?? incarnation) === incarnation",
    after: "peers.has(node) || incarnation > 0",
  },
  {
    name: "recovered-node-has-voted",
    why: "A node of a recovered cluster starts with a vote.",
    file: "storage/disaster-recovery.ts",
    before: "as Term, votedFor: null },",
    after: "as Term, votedFor: state.hardState.votedFor },",
  },
  {
    name: "snapshot-name-not-synced",
    why: "A power cut can keep the snapshot record and lose the name of its file, so the start of the log is missing (I8).",
    file: "replica/snapshots/snapshot-file.ts",
    before: `this.state = "renamed";`,
    after: `this.state = "durable";`,
  },
  {
    name: "removals-not-ordered",
    why: "A power cut can keep an old segment and lose the next one, and the node refuses to start.",
    file: "replica/snapshots/manager.ts",
    before: "if (this.#removalSync !== null) return noEffects;",
    after: "",
  },
  {
    name: "segment-removed-too-early",
    why: "A segment is removed that also contains entries after the snapshot (I8).",
    file: "storage/journal.ts",
    before: "oldest.lastIndex > base) return null;",
    after: "oldest.lastIndex > base + 1) return null;",
  },
  {
    name: "snapshot-removed-before-record-is-durable",
    why: "A power cut during the start after a process exit removes the older snapshot and loses the record of the newer one.",
    file: "storage/open-journal.ts",
    before: `  const activeSegment = confirmDurable(disk, { node, scan, openCount, files: found.files });
  removeUnusedSnapshots(disk, node, state.snapshot);`,
    after: `  removeUnusedSnapshots(disk, node, state.snapshot);
  const activeSegment = confirmDurable(disk, { node, scan, openCount, files: found.files });`,
  },
  {
    name: "replies-missing-in-snapshot",
    why: "After a restart from a snapshot, a retried request is applied twice (I18).",
    file: "machine/session-blocks.ts",
    before: "[sequence, reply] of replies)",
    after: "[sequence, reply] of replies.slice(1))",
  },
  {
    name: "vote-in-the-gap-forgotten",
    why: "A vote that was recorded in the damaged range can be given again to another candidate (I11, I1).",
    file: "storage/scan.ts",
    before: `new JournalState({ ...before, ...known, previous: last });`,
    after: `new JournalState({ ...known, ...before, previous: last });`,
  },
  {
    name: "entries-before-the-gap-trusted",
    why: "Entries that were replaced within the damaged range reappear, and acknowledged ones are lost (I3, I8).",
    file: "storage/partial-log.ts",
    before: "const isUnchanged = containsLast || !bounds.mayHaveReplaced || hasSingleLeader;",
    after: "const isUnchanged = true;",
  },
  {
    name: "gap-filled-from-a-different-log",
    why: "The peer's log has a different entry after the gap, so its earlier entries may differ too (I3).",
    file: "replica/repair/server.ts",
    before: 'if (ownTerm === term) return { kind: "same" };',
    after: 'if (ownTerm !== null) return { kind: "same" };',
  },
  {
    name: "refuted-by-an-uncommitted-entry",
    why: "Acknowledged entries are truncated because a lagging server has different ones (I8).",
    file: "replica/repair/server.ts",
    before: "if (index <= source.commitIndex) return",
    after: "if (index <= source.last.index) return",
  },
  {
    name: "repaired-journal-renamed-before-it-is-durable",
    why: "After a power cut, half a journal replaces the damaged one (I8).",
    file: "storage/install-repaired.ts",
    before: "  disk.sync(file);\n}",
    after: "}",
  },
  {
    name: "vote-forgotten-by-a-repair",
    why: "A repaired server forgets its vote in the current term and votes again (I11, I1).",
    file: "storage/salvage.ts",
    before: "const hardState = last.term > term ?",
    after: "const hardState = last.term >= term ?",
  },
  {
    name: "repair-source-treats-log-as-committed",
    why: "A peer reports an uncommitted entry as a committed conflict, so the repairing node discards acknowledged entries.",
    file: "replica/components.ts",
    before: "repairSourceOf(state.log, state.commitIndex)",
    after: "repairSourceOf(state.log, state.log.lastIndex)",
  },
  {
    name: "copied-journal-accepted",
    why: "A node starts from a backup without the votes and entries that it has acknowledged since (P16; I11, I8).",
    file: "storage/copy-detection.ts",
    before: `    if (location?.isOriginal !== true) throw`,
    after: "    if (location === null) throw",
  },
  {
    name: "rolled-back-journal-accepted",
    why: "An older copy that overwrites a node's files is accepted (P16; I11, I8).",
    file: "storage/copy-detection.ts",
    before: `    checkNotRolledBack(disk, node, location.end);
`,
    after: "",
  },
  {
    name: "originals-not-synced",
    why: "A power cut during the conversion loses the original files.",
    file: "upgrade/replace-journal.ts",
    before: "  to.syncFolder();",
    after: "",
  },
  {
    name: "converted-journal-before-snapshot",
    why: "After a power cut, the new journal refers to a snapshot that does not exist.",
    file: "upgrade/replace-journal.ts",
    before: `writeSynced(disk, incomplete, [header]);
  disk.syncFolder();`,
    after: "writeSynced(disk, incomplete, [header]);",
  },
];
