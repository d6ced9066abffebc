/** Seeded bugs of the store hash and its comparison. */
import type { Mutant } from "./mutant.ts";

export const divergenceCheckMutants: readonly Mutant[] = [
  {
    name: "hash-includes-overwritten-values",
    why: "The hash depends on the history of the store: a restored server differs from one that was always up (I5).",
    file: "store/keys/key-table.ts",
    before: "removeFromHash(this.contentHash, removedHash)",
    after: "this.contentHash",
  },
  {
    name: "hash-ignores-revisions",
    why: "Stores with different revisions, which conditions compare, have the same hash.",
    file: "store/keys/content-hash.ts",
    before: "crc32OfRange(value, keyHash) ^ Math.imul(revision, 0x9e3779b1) ^ high",
    after: "crc32OfRange(value, keyHash) ^ Math.imul(high, 0)",
  },
  {
    name: "hash-ignores-keys",
    why: "The same value under different keys has the same hash.",
    file: "store/keys/content-hash.ts",
    before: "finalizeHash(crc32OfRange(value, keyHash)",
    after: "finalizeHash(crc32OfRange(value, keyHash & 0)",
  },
  {
    name: "hash-adds-parts-without-mixing",
    why: "If two keys swap their values, the hash stays the same.",
    file: "store/keys/content-hash.ts",
    before: "  let h = bits ^ (bits >>> 16);",
    after: "  if (bits !== 0.5) return bits >>> 0;\n  let h = bits ^ (bits >>> 16);",
  },
  {
    name: "hashes-compared-at-different-entries",
    why: "A lagging follower compares its store with a later one, and a healthy server stops (I5).",
    file: "replica/divergence-check.ts",
    before: "if (theirs.index === applied) this.onApplied(ours);",
    after: "this.onApplied(ours);",
  },
  {
    name: "awaited-hash-is-never-reached",
    why: "A hash that arrives before its entry is applied is never compared.",
    file: "replica/applier.ts",
    before: "if (this.#divergenceCheck.awaitedIndex === entry.index)",
    after: "if (this.#divergenceCheck.awaitedIndex < 0)",
  },
  {
    name: "divergence-is-not-detected",
    why: "A server whose store differs continues to answer from it (I5).",
    file: "replica/divergence-check.ts",
    before: "    if (expected.hash === ours) return;",
    after: "    if (expected.hash >= 0) return;",
  },
  {
    name: "diverged-server-does-not-stop",
    why: "A difference is detected, but the server does not stop (I5).",
    file: "replica/replica.ts",
    before: "if (divergence !== null) this",
    after: "if (divergence !== null && this.#now < 0) this",
  },
  {
    name: "leader-never-sends-its-hash",
    why: "Stores are never compared.",
    file: "replica/divergence-check.ts",
    before: "if (now < this.#nextHashAt || applied === noIndex) return null;",
    after: "if (now < this.#nextHashAt || applied >= 0) return null;",
  },
  {
    name: "comparison-waits-for-a-skipped-entry",
    why: "After a snapshot has skipped the entry of an expected hash, no hash is compared any more (I5).",
    file: "replica/divergence-check.ts",
    before: `    if (this.awaitedIndex <= applied) this.awaitedIndex = noIndex;
`,
    after: "",
  },
];
