/**
 * Tests that the content hash, which is updated with every change, equals the hash computed from
 * scratch.
 */
import { describe, expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { formatHash, revision as toRevision } from "../../../src/base/ids.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import {
  createKeyspace,
  deleteKey,
  type Keyspace,
  putValue,
} from "../../../src/store/keys/keyspace.ts";
import { computeContentHash } from "../../support/harness/content-hash.ts";
import { fc } from "../../support/harness/properties.ts";

type Change = { readonly key: string; readonly value: string | null; readonly revision: number };

const change: fc.Arbitrary<Change> = fc.record({
  key: fc.constantFrom("a", "b", "é", "a-longer-key"),
  value: fc.option(fc.string({ maxLength: 12 }), { nil: null }),
  revision: fc.integer({ min: 2, max: 2 ** 40 }),
});

function storeOf(changes: readonly Change[]): Keyspace {
  const store = createKeyspace(storeLimits);
  for (const { key, value, revision } of changes) {
    const name = toBinaryString(encodeUtf8(key));
    if (value === null) deleteKey(store, name, toRevision(revision));
    else putValue(store, name, encodeUtf8(value), { revision: toRevision(revision), lease: 0 });
  }
  return store;
}

test("the content hash depends only on the contents, not on their history", async () => {
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 40 }), (changes) => {
      const store = storeOf(changes);
      expect(store.keys.contentHash).toBe(computeContentHash(store));
      const again = createKeyspace(storeLimits);
      for (const [key, { value, revision }] of [...store.keys].reverse()) {
        putValue(again, key, value, { revision, lease: 0 });
      }
      expect(again.keys.contentHash).toBe(store.keys.contentHash);
    }),
  );
});

test("the content hash is 0 after all keys have been deleted", () => {
  const emptied = storeOf([
    { key: "a", value: "1", revision: 2 },
    { key: "a", value: "2", revision: 3 },
    { key: "a", value: null, revision: 4 },
  ]);
  expect(emptied.keys.contentHash).toBe(0);
  expect(formatHash(emptied.keys.contentHash)).toBe("00000000");
});

describe("the content hash changes with", () => {
  const base: Change = { key: "key", value: "value", revision: 7 };
  const others: readonly [string, readonly Change[]][] = [
    ["a different value", [{ ...base, value: "valuf" }]],
    ["a different key", [{ ...base, key: "kez" }]],
    ["a different revision", [{ ...base, revision: 8 }]],
    ["a revision 2^32 later", [{ ...base, revision: 7 + 2 ** 32 }]],
    ["a different boundary between key and value", [{ ...base, key: "keyv", value: "alue" }]],
    ["one more key", [base, { ...base, key: "other" }]],
  ];
  for (const [what, changes] of others) {
    test(what, () => {
      expect(storeOf(changes).keys.contentHash).not.toBe(storeOf([base]).keys.contentHash);
    });
  }

  test("values that are swapped between two keys", () => {
    const one = storeOf([base, { key: "other", value: "x", revision: 7 }]);
    const other = storeOf([
      { ...base, value: "x" },
      { key: "other", value: "value", revision: 7 },
    ]);
    expect(one.keys.contentHash).not.toBe(other.keys.contentHash);
  });
});
