/** Seeded bugs in snapshots: their files, their journal record, and the copies of values that change during serialization. */
import type { Mutant } from "./mutant.ts";

export const storageSnapshotMutants: readonly Mutant[] = [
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
    name: "discarded-log-restored",
    why: "After a restart, discarded entries follow a snapshot that they do not continue (I3).",
    file: "storage/scan.ts",
    before: `        this.#log?.resetTo(record.id.last);
`,
    after: ``,
  },
  {
    name: "discarded-log-marked-committed",
    why: "The batch header before the snapshot record covers discarded entries with its commit index (I8).",
    file: "storage/journal.ts",
    before: 'if (options.log === "discarded") this.#lowestIndex = 1;',
    after: "",
  },
  {
    name: "replaced-base-treated-as-known",
    why: "The term before the first entry is that of a replaced entry (I3).",
    file: "storage/scan.ts",
    before: `    if (entry.index <= log.base.index) this.#baseConfiguration = null;
`,
    after: ``,
  },
  {
    name: "snapshot-missing-in-segment-header",
    why: "After the segment with the snapshot record was removed, the active snapshot is unknown.",
    file: "storage/record.ts",
    before: "if (snapshot !== null) writeSnapshotId(payload, snapshotAt, snapshot);",
    after: "",
  },
  {
    name: "replaced-members-return-after-restart",
    why: "The members of a replaced entry become the voters again after a snapshot, a rotation and two restarts (P17).",
    file: "storage/open-journal.ts",
    before: "if (snapshot !== null) state.setSnapshotConfiguration(snapshot.metadata);",
    after: "",
  },
  {
    name: "members-of-received-snapshot-lost",
    why: "The next segment header contains the members before a received snapshot, so a restarted node has wrong voters (P17).",
    file: "storage/journal-state.ts",
    before: "      this.#configurations = [{ index, configuration }];\n",
    after: "",
  },
  {
    name: "replaced-members-in-segment-header",
    why: "The next segment header contains the members of a replaced entry (P17).",
    file: "storage/journal-state.ts",
    before: "({ index }, at) => at === 0 || index < entry.index,",
    after: "({ index }, at) => at === 0 || index <= entry.index,",
  },
  {
    name: "loss-estimated-with-replaced-members",
    why: "Disaster recovery reports a majority of the members of a replaced entry.",
    file: "storage/salvage.ts",
    before: "    state.setSnapshotConfiguration(snapshot.metadata);\n",
    after: "",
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
    name: "snapshot-id-not-verified",
    why: "Another snapshot file with the expected name is accepted (I22).",
    file: "storage/snapshot.ts",
    before: "if (id !== null && !snapshotIdsEqual(id, this.#id)) {",
    after: "if (id !== null && id.last.index !== this.#id.last.index) {",
  },
  {
    name: "snapshot-checksum-not-verified",
    why: "A flipped bit in a snapshot becomes a part of the state (I22, I17).",
    file: "storage/snapshot.ts",
    before: 'return this.#fail("checksum");',
    after: 'checksum < 0 ? this.#fail("checksum") : null;',
  },
  {
    name: "incomplete-snapshots-not-removed",
    why: "An incomplete snapshot file remains after a crash and can block the next snapshot.",
    file: "storage/open-journal.ts",
    before: "if (others.length === 0) return;",
    after: "if (others.length >= 0) return;",
  },
  {
    name: "replies-missing-in-snapshot",
    why: "After a restart from a snapshot, a retried request is applied twice (I18).",
    file: "machine/session-blocks.ts",
    before: "[sequence, reply] of replies)",
    after: "[sequence, reply] of replies.slice(1))",
  },
  {
    name: "sessions-sorted-by-id",
    why: "After a restart from a snapshot, a server removes sessions in a different order than others (I18).",
    file: "machine/session-blocks.ts",
    before: "sessionItems(copies, encoding)",
    after: "sessionItems(copies.sort((a, b) => a.id - b.id), encoding)",
  },
  {
    name: "members-of-the-first-segment-after-a-snapshot",
    why: "If the entries before the first segment were replaced, a restarted node has the voters of a replaced entry (P17).",
    file: "storage/open-journal.ts",
    before: `entries: known, configuration: metadata.configuration };`,
    after: `entries: known, configuration: scan.headers[0]!.configuration };`,
  },
  {
    name: "members-after-a-snapshot-forgotten",
    why: "The next segment header lacks the members that changed after the snapshot, so a node has wrong voters after a compaction and a restart (P17).",
    file: "storage/journal-state.ts",
    before: "this.#configurations = [{ index: last.index, configuration }, ...later];",
    after: "this.#configurations = [{ index: last.index, configuration }];",
  },
  {
    name: "incomplete-block-not-copied",
    why: "If the buffer of a chunk is reused, the block that continues in the next chunk is corrupted.",
    file: "storage/snapshot.ts",
    before: "this.#remainder = data.slice(at);",
    after: "this.#remainder = data.subarray(at);",
  },
  {
    name: "segment-with-later-entries-removed-after-a-restart",
    why: "After a restart, the end of a closed segment is taken for its beginning, so entries after the snapshot are removed (I8).",
    file: "storage/open-journal.ts",
    before: `const next = must(scan.headers[at + 1], "a closed file is followed by another file");`,
    after: `const next = must(scan.headers[at], "a closed file is followed by another file");`,
  },
  {
    name: "members-of-an-installed-snapshot-ignored-at-the-start",
    why: "After a restart, a server whose log begins with a received snapshot uses the members before it.",
    file: "storage/scan.ts",
    before: `        this.#baseConfiguration = record.configuration;
`,
    after: "",
  },
  {
    name: "grown-buffer-loses-its-beginning",
    why: "If a block of a snapshot is larger than expected, its first keys are zeros (I17).",
    file: "store/snapshot-sections.ts",
    before: "concat([buffer, new Uint8Array(end)])",
    after: "new Uint8Array(2 * end)",
  },
  {
    name: "encoded-snapshot-loses-its-beginning",
    why: "A snapshot with a value of more than 128 KiB cannot be loaded, and the server does not start (I17).",
    file: "storage/snapshot.ts",
    before: `      larger.set(this.#buffer.subarray(0, at));
`,
    after: "",
  },
  {
    name: "record-of-a-snapshot-before-its-entries",
    why: "A server that installs a snapshot in the turn in which its last entries arrive ends with an exception.",
    file: "replica/persister.ts",
    before: `    if (snapshot?.log === "discarded") this.#recordSnapshot(snapshot);
    for (const entry of this.#state.log.drainUnrecorded()) this.#journal.recordEntry(entry);
    if (snapshot?.log === "kept")`,
    after: `    if (snapshot?.log === "kept") this.#recordSnapshot(snapshot);
    for (const entry of this.#state.log.drainUnrecorded()) this.#journal.recordEntry(entry);
    if (snapshot?.log === "discarded")`,
  },
  {
    name: "segment-header-has-oldest-members",
    why: "Segment headers repeat the oldest known configuration instead of the current one.",
    file: "storage/journal-state.ts",
    before: "this.#configurations[this.#configurations.length - 1]!",
    after: "this.#configurations[0]!",
  },
];
