/** Seeded bugs in the detection of copied journals. */
import type { Mutant } from "./mutant.ts";

export const copyDetectionMutants: readonly Mutant[] = [
  {
    name: "copied-journal-accepted",
    why: "A node starts from a backup without the votes and entries that it has acknowledged since (P16; I11, I8).",
    file: "storage/copy-detection.ts",
    before: `    if (location?.isOriginal !== true) throw`,
    after: "    if (location === null) throw",
  },
  {
    name: "missing-location-file-accepted",
    why: "A backup without its location file is accepted as the original (P16).",
    file: "storage/copy-detection.ts",
    before: `    if (location?.isOriginal !== true) throw copiedJournalError({ folder: disk.folder, node }, location);
    checkNotRolledBack(disk, node, location.end);`,
    after: `    if (location?.isOriginal === false) throw copiedJournalError({ folder: disk.folder, node }, location);
    if (location !== null) checkNotRolledBack(disk, node, location.end);`,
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
    name: "birth-time-not-compared",
    why: "A copy is accepted if its location file has the same inode number as the original (P16).",
    file: "storage/copy-detection.ts",
    before:
      "a.inode === b.inode && (a.birthTime === b.birthTime || a.birthTime === 0n || b.birthTime === 0n);",
    after: "a.inode === b.inode;",
  },
  {
    name: "location-file-created-too-late",
    why: "After a power cut during its first start, a node treats its own journal as a copy.",
    file: "storage/copy-detection.ts",
    before:
      "    if (!hasJournal(disk, node)) return writeLocation(disk, node, startOfJournal, format);",
    after: "    if (!hasJournal(disk, node)) return;",
  },
  {
    name: "location-file-covers-unsynced-bytes",
    why: "After a power cut, a node refuses to start because unsynced bytes are missing.",
    file: "storage/journal.ts",
    before: "    return this.#durableJournalEnd;",
    after: "    return { segment: this.#activeSegment.segment, bytes: this.#activeSegment.end };",
  },
  {
    name: "old-location-file-removed-too-early",
    why: "A power cut removes both location files, and the node treats its own journal as a copy.",
    file: "storage/copy-detection.ts",
    before: `  disk.syncFolder();
  for (const number of older)`,
    after: "  for (const number of older)",
  },
];
