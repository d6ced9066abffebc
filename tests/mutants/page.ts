/** Seeded bugs of the console, and of the report of a backup that it shows. */
import type { Mutant } from "./mutant.ts";

export const pageMutants: readonly Mutant[] = [
  {
    name: "folder-is-scanned",
    why: "A page of a folder reads the keys below its subfolders.",
    file: "page/model/folders.ts",
    before: "folder !== null && continueAfter.startsWith(folder)",
    after: "folder !== null && continueAfter === folder",
  },
  {
    name: "folder-downloads-all-values",
    why: "One page of a folder downloads 75 MiB.",
    file: "page/model/folders.ts",
    before: " || bytes >= folderLimits.valueBytesMax",
    after: " || bytes < 0",
  },
  {
    name: "search-skips-the-rest-of-a-list",
    why: "A search that has stopped at its last match misses the names behind it.",
    file: "page/model/name-search.ts",
    before: "after = item.key;",
    after: "",
  },
  {
    name: "list-ends-with-the-first-right",
    why: "A named key does not see the keys of its second prefix.",
    file: "page/model/visible-keys.ts",
    before: "at === parts.length - 1",
    after: "at === 0",
  },
  {
    name: "holder-from-a-part-of-the-queue",
    why: "The console names a waiter as the holder of a lock.",
    file: "page/model/lock-list.ts",
    before: " && !continueAfter?.startsWith(prefix)",
    after: "",
  },
  {
    name: "editor-drops-carriage-returns",
    why: "Saving a value changes line ends that the user has not touched.",
    file: "page/model/value-text.ts",
    before: 'if (!text.includes("\\r")) return',
    after: "if (text !== null) return",
  },
  {
    name: "disk-after-its-commit",
    why: "A node that counted for a commit has the entry on its disk only afterwards.",
    file: "page/model/journey.ts",
    before: "within(steps.durable, sentAt, latest)",
    after: "within(steps.durable, sentAt)",
  },
  {
    name: "older-backup-replaces-newer",
    why: "A backup that lags hides one that is current.",
    file: "replica/backup-server.ts",
    before: "now - query.ageMs >= this.#stored.at",
    after: "now >= this.#stored.at",
  },
];
