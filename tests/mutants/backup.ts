/** Seeded bugs of exports, backups and restores. */
import type { Mutant } from "./mutant.ts";

export const backupMutants: readonly Mutant[] = [
  {
    name: "backup-truncation-unnoticed",
    why: "A file that ends between two blocks is restored, without its last keys.",
    file: "backup/backup-file.ts",
    before: 'if (!isEnded) throw damaged("the file ends before its last block");',
    after: "",
  },
  {
    name: "backup-page-splits-a-revision",
    why: "A page of changes has a part of the next revision.",
    file: "store/watches/change-pages.ts",
    before: "while (!isPart && items.at(-1)?.revision === change.revision) items.pop();",
    after: "",
  },
  {
    name: "backup-skips-compacted-changes",
    why: "A backup that has fallen behind goes on as if nothing were missing.",
    file: "store/watches/change-pages.ts",
    before: 'if (query.from < keys.firstKnownRevision) return { kind: "gone" };',
    after: "",
  },
  {
    name: "backup-keeps-too-little",
    why: "--keep removes the changes that lead from the oldest full copy into the period.",
    file: "backup/catalog.ts",
    before: "this.changes.filter(({ to }) => to <= base)",
    after: "this.changes.filter(({ from }) => from <= base)",
  },
  {
    name: "backup-copy-keeps-replaced-key",
    why: "A restore has a key twice, or one that was deleted after the full copy.",
    file: "backup/key-copy.ts",
    before: "if (keys[at] !== version.key) yield version;",
    after: "yield version;",
  },
  {
    name: "backup-missing-file-unnoticed",
    why: "A restore of the latest moment ends at a missing file, with only a warning.",
    file: "backup/restore.ts",
    before: "if (next !== undefined) await checkPrevious(target, catalog, next);",
    after: "",
  },
  {
    name: "backup-import-batches-overtake",
    why: "If a key stands twice in an import, the earlier value can win.",
    file: "cli/commands/client/batch-writer.ts",
    before: " || this.#inFlight.some(overlaps)",
    after: "",
  },
  {
    name: "backup-import-without-jump",
    why: "After an import into a new cluster, fencing tokens are lower than before.",
    file: "cli/commands/client/export-import.ts",
    before: "await writer.jumpOver(knownRevision);",
    after: "",
  },
  {
    name: "backup-restore-reverts-new-keys",
    why: "A restore without --overwrite replaces keys that clients write meanwhile.",
    file: "cli/commands/client/batch-writer.ts",
    before: "this.#onlyAdds ? ifAbsent(joined, rest) : joined",
    after: "joined",
  },
  {
    name: "backup-restore-grows-first",
    why: "A restore stops at the quota, although its result fits.",
    file: "cli/commands/cluster/restore.ts",
    before: "const passes = hasKeys",
    after: "const passes = false",
  },
  {
    name: "backup-import-trusts-damaged-revision",
    why: "A damaged first line of an export uses up the revisions of a cluster.",
    file: "cli/commands/client/export-import.ts",
    before: 'isPlausible || this.checksum === "matches"',
    after: "true",
  },
];
