/** Seeded bugs of snapshots: taking, sending, installing, and compaction. */
import type { Mutant } from "./mutant.ts";

export const snapshotMutants: readonly Mutant[] = [
  {
    name: "conflicting-log-kept-after-a-snapshot",
    why: "Entries that conflict with a snapshot remain after it (P25; I3, I5).",
    file: "raft/snapshot.ts",
    before: `return state.log.termAt(last.index) === last.term ? "keep-log" : "discard-log";`,
    after: `return state.log.termAt(last.index) !== null ? "keep-log" : "discard-log";`,
  },
  {
    name: "snapshot-of-an-older-leader-accepted",
    why: "A snapshot chunk of an older term is accepted.",
    file: "raft/snapshot.ts",
    before: "  if (m.term < state.term) {",
    after: "  if (m.term < 0) {",
  },
  {
    name: "unneeded-snapshot-accepted",
    why: "A snapshot that contains only known entries is received again and again.",
    file: "raft/snapshot.ts",
    before: "  if (m.snapshot.last.index > state.commitIndex) {",
    after: "  if (m.snapshot.last.index > 0) {",
  },
  {
    name: "discarded-entries-counted-as-durable",
    why: "Entries that a snapshot discarded still count as durable (I14).",
    file: "raft/snapshot.ts",
    before: "    state.durableIndex = minIndex(state.durableIndex, state.commitIndex);\n",
    after: "",
  },
  {
    name: "cluster-time-reset-by-a-snapshot",
    why: "When a snapshot replaces the log, cluster time starts again at zero, and leases do not expire (I5).",
    file: "raft/log.ts",
    before: `    this.#baseTime = time;
    this.#firstUnrecorded = indexAfter(base.index);`,
    after: "    this.#firstUnrecorded = indexAfter(base.index);",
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
    name: "log-compacted-while-a-snapshot-is-sent",
    why: "A follower that has just installed a snapshot always needs the next one.",
    file: "replica/snapshots/manager.ts",
    before: "return minIndex(kept, this.senders.oldestNeededIndex(last));",
    after: "return kept;",
  },
  {
    name: "snapshot-removed-while-it-is-sent",
    why: "The file from which the next chunk is read does not exist any more.",
    file: "replica/snapshots/manager.ts",
    before: `if (this.senders.isInUse(file)) return false;`,
    after: "",
  },
  {
    name: "no-entries-kept-before-a-snapshot",
    why: "A follower that lags by one entry is sent the whole store.",
    file: "replica/snapshots/manager.ts",
    before: "const kept = state.log.compactionPoint(last, retained);",
    after: "const kept = retained.entries < 0 ? state.log.base.index : last;",
  },
  {
    name: "writes-pending-after-a-snapshot",
    why: "Writes whose entries were skipped by a snapshot stay pending indefinitely.",
    file: "replica/snapshots/manager.ts",
    before: "    this.#options.onInstalled(upTo);\n",
    after: "",
  },
  {
    name: "store-not-replaced-by-a-snapshot",
    why: "A snapshot is installed into the log, but the store is not replaced (I5).",
    file: "replica/applier.ts",
    before: 'newer than the state"); this.#machine = machine;',
    after: 'newer than the state");',
  },
  {
    name: "duplicate-snapshot-chunk-accepted",
    why: "A repeated chunk is written again.",
    file: "replica/snapshots/receiver.ts",
    before: `offset !== this.receivedBytes || this.content !== null`,
    after: `this.content !== null`,
  },
  {
    name: "snapshot-of-another-cluster-installed",
    why: "A server installs the store of a different cluster.",
    file: "replica/snapshots/receiver.ts",
    before: `loaded.header.cluster !== this.#cluster`,
    after: `loaded.header.cluster < 0`,
  },
  {
    name: "snapshot-published-before-it-is-durable",
    why: "After a power cut, a file with its final name is incomplete (I12, I22).",
    file: "replica/snapshots/snapshot-file.ts",
    before: `this.state === "complete" && this.#sync.state === "complete"`,
    after: `this.state === "complete"`,
  },
  {
    name: "snapshot-chunk-sent-only-once",
    why: "A lost chunk stops the transfer (liveness).",
    file: "replica/snapshots/sender.ts",
    before: "for (const chunk of this.#chunks) chunk.sentAt = null;",
    after: "",
  },
  {
    name: "stalled-snapshot-transfer-never-restarts",
    why: "A follower that makes no progress prevents the compaction of the log.",
    file: "replica/snapshots/sender.ts",
    before: "return now >= addMs(lastProgressAt, stalledMs);",
    after: "return now < 0 && now >= addMs(lastProgressAt, stalledMs);",
  },
  {
    name: "snapshot-record-before-the-entries-that-it-keeps",
    why: "The journal refers to entries that it does not contain yet, so the node cannot start.",
    file: "replica/persister.ts",
    before: `    if (snapshot?.log === "discarded") this.#recordSnapshot(snapshot);`,
    after: "    if (snapshot !== null) this.#recordSnapshot(snapshot);",
  },
  {
    name: "joining-server-waits-for-initial-members",
    why: "A server that joined and received a snapshot with the initial members waits for one that is lost.",
    file: "replica/peers.ts",
    before: "filter(({ id }) => this.#configured.has(id));",
    after: "filter(({ id }) => id > 0);",
  },
  {
    name: "obsolete-partial-snapshot-never-removed",
    why: "The leader fails while it sends a snapshot, entries arrive instead, and the server never takes a snapshot again.",
    file: "replica/snapshots/manager.ts",
    before: "    this.#cancelObsoleteReceiver();\n",
    after: "",
  },
  {
    name: "restarted-transfer-counts-as-progress",
    why: "A corrupted file is sent indefinitely, and the log is not compacted.",
    file: "replica/snapshots/sender.ts",
    before: "    if (receivedBytes > this.#highestOffset) {",
    after: "    if (receivedBytes >= 0) {",
  },
  {
    name: "snapshot-lacks-its-last-configuration",
    why: "A snapshot that ends with a configuration entry contains the previous members, so the server that installs it has wrong voters (I17, I16).",
    file: "raft/membership.ts",
    before: "this.#history.findLast((item) => item.index <= index)",
    after: "this.#history.findLast((item) => item.index < index)",
  },
  {
    name: "chunk-sent-with-the-offset-of-another-one",
    why: "If the follower restarts while a chunk is read, it receives the wrong bytes and rejects the snapshot.",
    file: "replica/snapshots/sender.ts",
    before: "chunk.bytes = bytes;",
    after: "(this.#chunks.find((one) => one.bytes === null) ?? chunk).bytes = bytes;",
  },
  {
    name: "packed-entries-remain-after-an-installed-snapshot",
    why: "A snapshot replaces the log, but its packed entries remain in front of the new ones (I3).",
    file: "raft/log.ts",
    before: `    this.#packed.dropOldest(this.#packed.count);
`,
    after: "",
  },
  {
    name: "one-obsolete-file-removed-per-snapshot",
    why: "Each snapshot removes only one of the files that it replaces, and the disk fills up.",
    file: "replica/snapshots/manager.ts",
    before: `    this.#removalSync = null;
    this.#isCleanupDue = true;`,
    after: "    this.#removalSync = null;",
  },
  {
    name: "snapshot-taken-before-a-discarded-one-is-removed",
    why: "Both files get the same name, and the node stops with a disk error.",
    file: "replica/snapshots/manager.ts",
    before: "this.#writer === null && this.#discarded.length === 0 &&",
    after: "this.#writer === null &&",
  },
  {
    name: "write-at-the-end-of-a-snapshot-stays-pending",
    why: "The write at the last entry of an installed snapshot stays pending indefinitely.",
    file: "replica/pending-writes.ts",
    before: "if (index <= upTo) this.removeWrite(index);",
    after: "if (index < upTo) this.removeWrite(index);",
  },
  {
    name: "snapshots-taken-without-a-pause",
    why: "Once the journal has reached the size for a snapshot, the server writes one snapshot after the other.",
    file: "replica/snapshots/manager.ts",
    before: `    this.#journalBytesAtSnapshot = journal.bytesWritten;
`,
    after: "",
  },
  {
    name: "snapshot-synced-after-every-slice",
    why: "After the first 4 MiB, a snapshot is synced after every slice, which delays the journal.",
    file: "replica/snapshots/snapshot-file.ts",
    before: `      this.#unsyncedBytes = 0;
`,
    after: "",
  },
  {
    name: "snapshot-received-beside-a-discarded-one",
    why: "The file of a received snapshot is removed, because the discarded one before it has the same name. The node fails.",
    file: "replica/snapshots/manager.ts",
    before: `      if (this.#discarded.length > 0) return none;
`,
    after: "",
  },
  {
    name: "snapshot-without-members",
    why: "A new server takes a snapshot before it has read the configuration. A server that installs it has no voters.",
    file: "replica/snapshots/manager.ts",
    before: "return memberIds(state.membership.configurationAt(applier.applied)).length > 0;",
    after: "return true;",
  },
  {
    name: "large-store-rewritten-after-few-changes",
    why: "A server with a store of several gigabytes writes it again for every 64 MiB of changes.",
    file: "replica/snapshots/manager.ts",
    before: `    if (before > settings.everyBytes && bytes < before) return false;
`,
    after: "",
  },
  {
    name: "snapshot-retries-stay-slow",
    why: "After a follower was down for some seconds, each lost chunk of its snapshot is sent again only after 5 s.",
    file: "replica/snapshots/sender.ts",
    before:
      "if (since !== null) this.#resendMs = Math.max(this.#initialResendMs, 3 * (now - since));",
    after: "",
  },
  {
    name: "bytes-before-a-restart-not-counted",
    why: "A server that restarts often never takes a snapshot, and its journal grows without end.",
    file: "replica/snapshots/manager.ts",
    before: "journal.bytesWritten - options.bytesAfterSnapshot;",
    after: "journal.bytesWritten;",
  },
  {
    name: "corrupted-snapshot-continued",
    why: "After one corrupted chunk, a follower rejects all further chunks of the same snapshot.",
    file: "replica/snapshots/manager.ts",
    before: `    this.#options.counters.add("snapshots-invalid");
    this.#cancelReceiver();
`,
    after: `    this.#options.counters.add("snapshots-invalid");
`,
  },
  {
    name: "two-snapshots-activated-at-once",
    why: "A received snapshot replaces one whose record is not durable yet. The file of the first one is never removed.",
    file: "replica/snapshots/manager.ts",
    before: "if (this.#activation !== null || (this.#writer",
    after: "if ((this.#writer",
  },
  {
    name: "snapshot-of-a-replaced-store-continued",
    why: "After a snapshot was installed, a server writes the store that it replaced to its end.",
    file: "replica/snapshots/manager.ts",
    before: `    this.#incoming = null;
    this.#cancelWriter();
`,
    after: `    this.#incoming = null;
`,
  },
  {
    name: "no-cleanup-after-a-start",
    why: "After a restart, the log entries and segments that a snapshot replaces remain until the next snapshot.",
    file: "replica/snapshots/manager.ts",
    before: `#isCleanupDue = true;
  /** When`,
    after: `#isCleanupDue = false;
  /** When`,
  },
  {
    name: "no-cleanup-after-a-transfer",
    why: "The snapshot that a follower has received is not removed when a newer one has replaced it.",
    file: "replica/snapshots/sender.ts",
    before: `        this.#senders.delete(to);
        hasEnded = true;`,
    after: "        this.#senders.delete(to);",
  },
  {
    name: "finished-snapshot-is-never-followed-by-another",
    why: "A server takes one snapshot after its start, and its log grows without end.",
    file: "replica/snapshots/manager.ts",
    before: `log: "kept", recordPosition: null };
    this.#writer = null;`,
    after: `log: "kept", recordPosition: null };`,
  },
  {
    name: "snapshot-receiver-restart-ignored",
    why: "A follower that restarts while it receives a snapshot never gets the rest.",
    file: "replica/snapshots/sender.ts",
    before: "receivedBytes === offset) return",
    after: "receivedBytes <= offset) return",
  },
  {
    name: "corrupt-snapshot-sent-again-and-again",
    why: "If the leader's snapshot file is damaged, the follower gets it again and again, and never the next snapshot.",
    file: "replica/snapshots/sender.ts",
    before: "if (receivedBytes > this.#highestOffset) {",
    after: "if (receivedBytes !== this.#highestOffset) {",
  },
  {
    name: "snapshot-sent-after-its-installation",
    why: "The leader keeps sending the last chunk and never compacts its log again.",
    file: "replica/snapshots/sender.ts",
    before: 'role.kind !== "leader" || role.followers.get(to)?.mode !== "snapshot"',
    after: 'role.kind !== "leader" || !role.followers.has(to)',
  },
  {
    name: "install-keeps-own-configuration",
    why: "A follower that installs a snapshot keeps its old members.",
    file: "raft/snapshot.ts",
    before: "const { last, time, configuration } = metadata;",
    after:
      "const { last, time } = metadata;\n  const configuration = state.membership.configurationAt(last.index);",
  },
  {
    name: "snapshot-sender-never-rewinds",
    why: "A snapshot sender does not go back when the follower has lost its chunks.",
    file: "replica/snapshots/sender.ts",
    before: "this.#offset = receivedBytes;",
    after: "this.#offset = Math.max(offset, receivedBytes);",
  },
  {
    name: "new-leader-snapshot-fed-to-old-receiver",
    why: "Chunks of another snapshot go to the receiver of an abandoned one.",
    file: "replica/snapshots/manager.ts",
    before: "this.#incoming === null || !snapshotIdsEqual(this.#incoming.receiver.id, snapshot)",
    after: "this.#incoming === null",
  },
  {
    name: "removed-file-freed-in-event-loop",
    why: "The node stops while the system frees an obsolete snapshot.",
    file: "platform/disk.ts",
    before: "tryOpen(this.#path(name))",
    after: "null",
  },
  {
    name: "block-size-without-large-entries",
    why: "The log keeps more bytes after a snapshot than its limit.",
    file: "raft/log.ts",
    before: "bytes += estimatedEntryBytes(entry) - entryOverheadBytes;",
    after: "void entry;",
  },
  {
    name: "segments-removed-before-received-snapshot-is-durable",
    why: "After a power cut, a follower has neither the received snapshot nor the entries before it.",
    file: "replica/snapshots/manager.ts",
    before: "journal.takeObsoleteSegment(obsoleteIndex)",
    after: "journal.takeObsoleteSegment(state.log.base.index)",
  },
  {
    name: "kept-log-install-resets-membership",
    why: "A follower that keeps its log when it installs a snapshot forgets the configurations after the snapshot and uses outdated voters.",
    file: "raft/snapshot.ts",
    before: "state.commitIndex = last.index;",
    after:
      "state.commitIndex = last.index;\n  state.membership.onReset({ index: last.index, configuration });",
  },
  {
    name: "snapshot-metadata-takes-newest-members",
    why: "A snapshot contains an uncommitted configuration, which its receivers keep even if the change is rolled back.",
    file: "replica/snapshots/manager.ts",
    before: "{ last: { index, term }, time, configuration }",
    after: "{ last: { index, term }, time, configuration: state.membership.current }",
  },
  {
    name: "membership-compacted-to-log-end",
    why: "After a compaction, an uncommitted configuration cannot be rolled back.",
    file: "raft/snapshot.ts",
    before: "onCompacted(to)",
    after: "onCompacted(state.log.lastIndex)",
  },
];
