/** Seeded bugs in what keeps memory and files proportional to the store. */
import type { Mutant } from "./mutant.ts";

export const memoryMutants: readonly Mutant[] = [
  {
    name: "large-slots-waste-a-fifth",
    why: "Values of 4 KiB need a third more memory than their size.",
    file: "store/slab-allocator.ts",
    before: "(bytes < 512 ? 29 : 27)",
    after: "29",
  },
  {
    name: "sparse-slabs-stay",
    why: "After scattered keys are deleted, their memory is not released.",
    file: "store/slab-allocator.ts",
    before: "sparse.push(partial.slice(0, partial.length - slabsNeeded));",
    after: "",
  },
  {
    name: "moved-version-keeps-its-change",
    why: "A watcher reads freed memory.",
    file: "store/key-table.ts",
    before: "this.#changes.set(this.#changeOf(record), columns.written, moved);",
    after: "{}",
  },
  {
    name: "moved-version-keeps-its-milestone",
    why: "A read of an earlier revision follows a link into freed memory.",
    file: "store/key-table.ts",
    before: "this.#setWord(version, atMilestone, moved + 1);",
    after: "{}",
  },
  {
    name: "hash-index-never-shrinks",
    why: "The index keeps the memory for deleted keys.",
    file: "store/hash-index.ts",
    before: "resized(buckets, buckets.length / 2)",
    after: "buckets",
  },
  {
    name: "snapshot-ignores-write-rate",
    why: "Under a heavy load, a snapshot takes so long that the versions held for it double the memory.",
    file: "replica/snapshots/manager.ts",
    before: "this.#writer.advance(now, this.#dueSnapshotBytes)",
    after: "this.#writer.advance(now)",
  },
  {
    name: "garbage-collected-only-by-time",
    why: "Garbage doubles the memory of a large store.",
    file: "platform/garbage-collector.ts",
    before: "bytes <= bytesMax && sinceMs < intervalMs",
    after: "sinceMs < intervalMs",
  },
  {
    name: "inspect-copies-values-of-snapshot",
    why: "`inspect` needs as much memory as the store.",
    file: "cli/commands/inspect/log-reader.ts",
    before: "values?.setOrigin(source, offset, bytes)",
    after: "undefined",
  },
  {
    name: "long-list-held-back",
    why: "`ls --json` holds its whole output in memory.",
    file: "cli/commands/client/list-printer.ts",
    before: "this.hasPrinted || this.#held.length > heldLengthMax",
    after: "this.hasPrinted",
  },
];
