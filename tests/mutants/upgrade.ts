/** Seeded bugs in the conversion of data from format 1. */
import type { Mutant } from "./mutant.ts";

export const upgradeMutants: readonly Mutant[] = [
  {
    name: "conversion-uses-first-log",
    why: "The conversion uses the log of a node that lags, and loses acknowledged writes.",
    file: "upgrade/convert.ts",
    before: "const best = mostUpToDate(logs);",
    after: "const best = logs[0] ?? null;",
  },
  {
    name: "conversion-without-majority",
    why: "A node converts its own log, which may lack acknowledged writes.",
    file: "upgrade/convert.ts",
    before: "best !== null && estimateLoss(best, logs).hasMajority",
    after: "best !== null",
  },
  {
    name: "conversion-accepts-older-state",
    why: "A state that was computed from outdated copies replaces acknowledged writes.",
    file: "upgrade/convert.ts",
    before: "? isLessUpToDate(last, candidate.last)",
    after: "? false",
  },
  {
    name: "conversion-keeps-incarnations",
    why: "Nodes that were converted with different states form one cluster.",
    file: "upgrade/convert.ts",
    before: "BigInt(incarnation) + BigInt(index) + (BigInt(term) << 32n)",
    after: "BigInt(incarnation)",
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
  {
    name: "accepted-copy-becomes-format-2",
    why: "After --accept-copied-data, a log of plain puts runs as format 2, and its revisions fall.",
    file: "upgrade/detect-format.ts",
    before: "isFormat1(disk, node) ? format1Location : undefined",
    after: "undefined",
  },
  {
    name: "converted-revision-too-low",
    why: "Revisions and fencing tokens continue below indexes that format 1 has returned.",
    file: "upgrade/convert-store.ts",
    before: "Math.max(index, keys.revision)",
    after: "Math.max(1, ...old.keys.values().map((item) => item.revision))",
  },
];
