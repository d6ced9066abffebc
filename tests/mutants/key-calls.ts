/** Seeded bugs in counts, TTLs of increments and transactions, and deletions in parts. */
import type { Mutant } from "./mutant.ts";

export const keyCallMutants: readonly Mutant[] = [
  {
    name: "increment-extends-the-ttl",
    why: "A counter that is used all the time never expires, and a rate limiter blocks its user permanently.",
    file: "store/store.ts",
    before: "stored === undefined ? leaseForPut(",
    after: "stored === undefined || expiry !== null ? leaseForPut(",
  },
  {
    name: "ttl-in-a-transaction-at-level-1",
    why: "The leader proposes a transaction that the old members cannot decode (I28).",
    file: "store/operations/levels.ts",
    before: "ttlOf(inner) === undefined ? levelOfParts(inner) : 2",
    after: "levelOfParts(inner)",
  },
  {
    name: "key-between-two-pages-counted-twice",
    why: "A count of more than one page is too high.",
    file: "store/keys/count.ts",
    before: 'after !== "" && after >= from',
    after: 'after !== "" && after < from',
  },
  {
    name: "last-part-deletes-beyond-the-range",
    why: "A deletion in parts deletes the keys after the end of its range.",
    file: "connection/pages.ts",
    before: "next.items[0]?.key) ?? range.to;",
    after: 'next.items[0]?.key) ?? "";',
  },
];
