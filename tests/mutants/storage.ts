/** Seeded bugs in src/storage: writing, reading, truncating and copying the journal. */
import type { Mutant } from "./mutant.ts";

export const storageMutants: readonly Mutant[] = [
  {
    name: "checksum-not-verified",
    why: "A torn or corrupt record is accepted (I22, I3).",
    file: "storage/record-reader.ts",
    before:
      "if (previousChecksum === null || checksum !== computeChecksum(window, at, at + length, previousChecksum))",
    after: "if (previousChecksum === null)",
  },
  {
    name: "damage-treated-as-torn-write",
    why: "An invalid byte in the middle truncates all acknowledged records after it (PAR; I8, I4).",
    file: "storage/scan.ts",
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
    name: "damaged-closed-segment-truncated",
    why: "Damage in a closed segment is treated as a torn write (I8).",
    file: "storage/scan.ts",
    before: `  if (file.role === "closed") return { kind: "closed" };
`,
    after: "",
  },
  {
    name: "segment-chain-not-verified",
    why: "A segment that was truncated or belongs to another node is not detected in the middle of the log (I22).",
    file: "storage/scan.ts",
    before: `    if (header.previousChecksum !== this.#previousChecksum) return "chain-broken";
`,
    after: ``,
  },
  {
    name: "missing-first-segment-accepted",
    why: "The first segment of a node can be lost without an error (I8).",
    file: "storage/scan.ts",
    before: "(state?.snapshot?.last.index ?? 0) >= first.previous.index",
    after: "(state?.snapshot?.last.index ?? 0) >= 0",
  },
  {
    name: "replaced-entries-kept",
    why: "After a restart, replaced entries follow the entries that replaced them (I3, I8).",
    file: "storage/partial-log.ts",
    before: `    this.#slots.length = entry.index - this.base.index - 1;
    this.#slots.push(entry);`,
    after: `    this.#slots[entry.index - this.base.index - 1] = entry;`,
  },
  {
    name: "vote-not-read",
    why: "A restarted server votes twice in its term (I11, I1).",
    file: "storage/record.ts",
    before: "votedFor: voted === 0 ? null : nodeId(voted)",
    after: "votedFor: voted >= 0 ? null : nodeId(voted)",
  },
  {
    name: "committed-entry-replaced",
    why: "A journal that replaces a committed entry is accepted (I8).",
    file: "storage/journal-state.ts",
    before: `    if (entry.index <= this.commitIndex) return "committed-entry-replaced";
`,
    after: "",
  },
  {
    name: "second-vote-accepted",
    why: "A journal with two votes in one term is accepted (I11).",
    file: "storage/journal-state.ts",
    before: "if (state.term === term && votedFor !== null && state.votedFor !== votedFor) {",
    after: "if (state.term === term && votedFor !== null && state.votedFor === null) {",
  },
  {
    name: "commit-index-covers-replaced-entries",
    why: "The commit index of a batch header covers an entry that the same batch replaces (I8).",
    file: "storage/journal.ts",
    before: "Math.min(commitIndex, written.last.index, this.#lowestIndex - 1);",
    after: "Math.min(commitIndex, written.last.index);",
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
    name: "concurrent-syncs",
    why: "A batch is written before the previous one is durable, so damage cannot be distinguished from a torn write (I22).",
    file: "storage/journal.ts",
    before: "if (this.#batch.isEmpty || this.#sync !== null) return noEffects;",
    after: "if (this.#batch.isEmpty) return noEffects;",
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
    before: `  disk.rewriteTail(file, Math.min(scan.durableOffset, position.offset));
`,
    after: "",
  },
  {
    name: "truncated-bytes-not-backed-up",
    why: "The bytes of a torn write are lost and cannot be inspected.",
    file: "storage/open-journal.ts",
    before: "if (!names.includes(name)) writeBackup(disk, name, tail.bytes);",
    after: "if (!names.includes(name)) writeBackup(disk, name, tail.bytes.subarray(0, 0));",
  },
  {
    name: "torn-write-not-truncated",
    why: "The next write is appended after an incomplete record and cannot be read (I22).",
    file: "storage/open-journal.ts",
    before: `  disk.truncate(file, offset);
`,
    after: "",
  },
  {
    name: "wrong-cluster-accepted",
    why: "A node starts with the data folder of another cluster and votes with its terms (P33).",
    file: "storage/open-journal.ts",
    before: "identity.cluster !== 0 && identity.cluster !== cluster;",
    after: "identity.cluster === 0;",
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
    name: "old-header-checksum-in-new-segment",
    why: "Batch headers of a new segment are computed with the header checksum of the previous one and cannot be found.",
    file: "storage/journal.ts",
    before: "headerChecksum: readChecksum(header, 0),",
    after: "headerChecksum: this.#activeSegment.headerChecksum,",
  },
  {
    name: "batch-header-offset-not-verified",
    why: "A value that contains the bytes of a batch header is accepted as one (I22).",
    file: "storage/record.ts",
    before: `  if (readU48(bytes, payload + 8) !== position.offset) return null;
`,
    after: "",
  },
  {
    name: "peers-missing-in-segment-header",
    why: "The header of the next segment does not contain the incarnations of the peers.",
    file: "storage/record.ts",
    before: "writeU16(payload, 66, header.peers.size);",
    after: "writeU16(payload, 66, 0);",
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
    name: "recovery-counts-outdated-voters",
    why: "`cluster recover` says that no write is lost, although the only voter is lost.",
    file: "storage/disaster-recovery.ts",
    before: "const { configuration } = mostUpToDate(candidates) ?? selected;",
    after: "const { configuration } = selected;",
  },
  {
    name: "recovered-node-has-voted",
    why: "A node of a recovered cluster starts with a vote.",
    file: "storage/disaster-recovery.ts",
    before: "as Term, votedFor: null },",
    after: "as Term, votedFor: state.hardState.votedFor },",
  },
  {
    name: "recovered-term-below-its-snapshot",
    why: "`cluster recover` fails an assertion if the node had received a snapshot of a term that it had not recorded.",
    file: "storage/disaster-recovery.ts",
    before: "Math.max(term, state.hardState.term) as Term",
    after: "state.hardState.term",
  },
  {
    name: "recovered-cluster-keeps-old-members",
    why: "A recovered cluster waits for votes of lost nodes.",
    file: "storage/disaster-recovery.ts",
    before: "    entries: [...entries, members],",
    after: "    entries,",
  },
  {
    name: "lost-committed-entries-not-reported",
    why: "Committed entries that only a damaged log shows are not reported as lost.",
    file: "storage/disaster-recovery.ts",
    before: "    commitIndex: maxIndex(state.commitIndex, log.base.index),",
    after: "    commitIndex: log.base.index,",
  },
  {
    name: "batch-header-at-the-end-not-found",
    why: "The last batch header of a file is not found, so damage before it counts as a torn write, and acknowledged records are truncated (I8).",
    file: "storage/record-reader.ts",
    before: "within + batchHeaderRecordBytes <= chunk.length;",
    after: "within + batchHeaderRecordBytes < chunk.length;",
  },
  {
    name: "batch-header-in-the-last-chunk-not-found",
    why: "If a file ends with a batch header that fills the last chunk, damage counts as a torn write, and acknowledged records are truncated (I8).",
    file: "storage/record-reader.ts",
    before: "at + batchHeaderRecordBytes <= source.size;",
    after: "at + batchHeaderRecordBytes < source.size;",
  },
  {
    name: "torn-batch-header-treated-as-damage",
    why: "If a power cut loses the first sector of a write but not the second, the node refuses to start.",
    file: "storage/record-reader.ts",
    before: "if (header.durableOffset > bad.offset) return header;",
    after: "if (header.durableOffset >= bad.offset) return header;",
  },
  {
    name: "segment-after-its-snapshot-refused",
    why: "A journal whose first segment begins directly after the snapshot is reported as incomplete, and the node refuses to start.",
    file: "storage/scan.ts",
    before: "(state?.snapshot?.last.index ?? 0) >= first.previous.index",
    after: "(state?.snapshot?.last.index ?? 0) > first.previous.index",
  },
  {
    name: "durable-offset-of-the-previous-segment",
    why: "After a rotation, a torn write counts as damage, and the node refuses to start.",
    file: "storage/journal.ts",
    before: `    this.#durableOffset = header.length;
`,
    after: "",
  },
  {
    name: "batch-header-across-two-blocks-not-found",
    why: "Damage counts as a torn write if the next batch header lies on a block boundary of the search.",
    file: "storage/record-reader.ts",
    before: "chunkBytes - batchHeaderRecordBytes + recordAlignment",
    after: "chunkBytes - recordAlignment",
  },
  {
    name: "closed-segment-overwrites-an-earlier-one",
    why: "After entries were replaced, two closed segments get the same name.",
    file: "storage/journal.ts",
    before: "const number = Math.max(firstIndex, lastClosedNumber + 1);",
    after: "const number = firstIndex;",
  },
  {
    name: "replacements-before-a-rotation-forgotten",
    why: "If a batch that replaces entries is written after a rotation, the journal is unreadable.",
    file: "storage/journal.ts",
    before: `    this.#recorded.overwrittenCount -= this.#written.overwrittenCount;
`,
    after: `    this.#recorded.overwrittenCount = 0;
`,
  },
  {
    name: "salvage-without-the-members-of-the-snapshot",
    why: "A damaged server does not ask the members that only its snapshot contains.",
    file: "storage/salvage.ts",
    before: `    state.setSnapshotConfiguration(snapshot.metadata);
`,
    after: "",
  },
  {
    name: "entries-of-a-snapshot-not-committed",
    why: "After a restart, the commit index is lower than the last entry of the snapshot.",
    file: "storage/journal-state.ts",
    before: `    this.commitIndex = maxIndex(this.commitIndex, index);
    this.snapshot = id;`,
    after: "    this.snapshot = id;",
  },
  {
    name: "missing-segment-ignored-before-a-torn-write",
    why: "A journal without its first segments is opened if its last write is incomplete, and acknowledged entries are lost (I8).",
    file: "storage/scan.ts",
    before: `  if (problem !== null && problem.kind !== "torn-write") return result;
  return {`,
    after: `  if (problem !== null) return result;
  return {`,
  },
  {
    name: "backup-of-a-torn-write-not-synced",
    why: "After a power cut during the start, the truncated bytes are in no file.",
    file: "storage/open-journal.ts",
    before: `  disk.sync(name);
  disk.syncFolder();
  return name;`,
    after: `  disk.syncFolder();
  return name;`,
  },
  {
    name: "torn-write-saved-at-every-start",
    why: "A node that cannot start fills its disk with copies of the same bytes.",
    file: "storage/open-journal.ts",
    before: "names.includes(name) && !hasSameBytes(disk, name, tail.bytes)",
    after: "names.includes(name)",
  },
  {
    name: "batch-header-across-two-blocks-missed",
    why: "Damage before such a header looks like an interrupted write, and acknowledged entries are truncated.",
    file: "storage/record-reader.ts",
    before: "const step = chunkBytes - batchHeaderRecordBytes + recordAlignment;",
    after: "const step = chunkBytes;",
  },
  {
    name: "damaged-end-of-a-segment-continues-the-checksum",
    why: "The file after a damaged end counts as damaged, too.",
    file: "storage/scan.ts",
    before: `this.#previousChecksum = null;
    return null;`,
    after: "return null;",
  },
  {
    name: "damage-search-offset-of-first-block",
    why: "Batch headers after the first block of the search are rejected.",
    file: "storage/record-reader.ts",
    before: "offset: at + within",
    after: "offset: bad.offset + within",
  },
  {
    name: "damage-search-reads-without-overlap",
    why: "The blocks of the search do not overlap, so a batch header across their boundary is missed.",
    file: "storage/record-reader.ts",
    before: "Math.min(chunkBytes, source.size - at)",
    after: "Math.min(step, source.size - at)",
  },
  {
    name: "record-across-block-end-looks-damaged",
    why: "A record that reaches over the end of the loaded block is taken for damage.",
    file: "storage/record-reader.ts",
    before: "offset + length <= windowAt + window.length",
    after: "offset + frameBytes <= windowAt + window.length",
  },
  {
    name: "last-record-in-new-block-looks-torn",
    why: "The last record of a file is taken for truncated if it needs a new block.",
    file: "storage/record-reader.ts",
    before: "return this.#window.length >= length;",
    after: "return this.#window.length > length || offset === 0;",
  },
  {
    name: "header-search-skips-first-slot-of-block",
    why: "A batch header at the start of a search block is missed, so damage before it can be truncated as a torn write.",
    file: "storage/record-reader.ts",
    before: "let within = 0;",
    after: "let within = recordAlignment;",
  },
  {
    name: "last-record-across-window-looks-truncated",
    why: "An intact last record that crosses the end of a read block is reported as torn or damaged.",
    file: "storage/record-reader.ts",
    before: "offset + length > this.#source.size",
    after: "offset + length >= this.#source.size",
  },
  {
    name: "header-magic-read-relative-to-first-block",
    why: "No batch header beyond the first search block is found, so a long damaged range is truncated as a torn write.",
    file: "storage/record-reader.ts",
    before: "readU32(chunk, within + batchHeaderMagicAt)",
    after: "readU32(chunk, at - bad.offset + within + batchHeaderMagicAt)",
  },
  {
    name: "read-window-start-advanced-by-length",
    why: "A record across two read blocks is read at the wrong position and reported as damaged.",
    file: "storage/record-reader.ts",
    before: "this.#windowAt = offset;",
    after: "this.#windowAt = window.length === 0 ? offset : windowAt + window.length;",
  },
];
