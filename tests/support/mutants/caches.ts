/** Seeded bugs in the eviction of cache entries. */
import type { Mutant } from "./mutant.ts";

export const cacheMutants: readonly Mutant[] = [
  {
    name: "cache-order-lost-in-snapshot",
    why: "A replica that has loaded a snapshot does not know its entries, and evicts other ones.",
    file: "store/keys/key-table.ts",
    before: "if (this.isEntry(key)) this.#countEntry(record, 1);",
    after:
      "if (this.isEntry(key)) this.caches.count({ key, revision: this.#revisionOf(record), valueLength: this.#valueLength(record) }, 1), this.caches.byAge.remove(key, this.#revisionOf(record));",
  },
  {
    name: "cache-value-missing-from-snapshot",
    why: "An entry that is evicted while a snapshot is written has no value in that snapshot.",
    file: "store/keys/key-table.ts",
    before: "scan.entryValues.get(record) ?? record",
    after: "record",
  },
  {
    name: "cache-causes-refusal",
    why: "The quota counts entries when it judges another write.",
    file: "store/space/quota.ts",
    before: "usedBytes(store) + growthBytes - quotaBytesOf(quota)",
    after: "store.keys.caches.valueLengths + usedBytes(store) + growthBytes - quotaBytesOf(quota)",
  },
  {
    name: "cache-ignores-lower-quota",
    why: "Only a write makes space, so the caches stay beyond a quota that has fallen.",
    file: "store/store.ts",
    before: "trimCaches(store, usage, context.revision);",
    after: 'if (command.kind === "request") trimCaches(store, usage, context.revision);',
  },
  {
    name: "cache-of-another-key-evicted",
    why: "A named key at its quota evicts the entries of other applications.",
    file: "store/space/eviction.ts",
    before: "byAge.oldest(owner?.intervals)",
    after: "byAge.oldest()",
  },
  {
    name: "cache-keeps-older-value",
    why: "A value that cannot be stored leaves the older one in place.",
    file: "store/space/admit-write.ts",
    before: "if (full !== null) deleteKey(store, key, revision);",
    after: "",
  },
  {
    name: "cache-watch-gets-empty-value",
    why: "A watch delivers an entry's old version with an empty value (I25).",
    file: "store/watches/change-log.ts",
    before: "kept === null && table.isStubAt(at)",
    after: "false",
  },
  {
    name: "cache-takes-existing-keys",
    why: "The level is raised although the caches' prefix holds keys (I28).",
    file: "store/caches/reserved-prefix.ts",
    before: "countReservedKeys(store) > 0",
    after: "false",
  },
];
