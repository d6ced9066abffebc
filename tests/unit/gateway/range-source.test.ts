/**
 * Tests ranges that are read from a copy, because their revision is compacted before they can be
 * listed.
 */
import { afterEach, expect, test } from "bun:test";
import { BackupSource } from "../../../src/backup/source.ts";
import { copiedSource } from "../../../src/gateway/etcd/keys/range-source.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

test.each([
  [Infinity, "abcdefgh"],
  [7, "abcdefg"],
  [3, "abc"],
])(
  "a three-page copy with the limit %d yields %s, and still counts all keys",
  async (keysMax, keys) => {
    const pages = () => ["abc", "def", "gh"].map((page) => [...page]);
    stub(BackupSource.prototype, "copy", async () => ({ pages, revision: 5 }));
    const source = await copiedSource({}, { range: {}, keysMax, caller: { cancelReason: null } });
    expect((await Array.fromAsync(source.pages())).flat().join("")).toBe(keys);
    expect(await source.count()).toEqual({ keys: 8, revision: 5 });
  },
);
