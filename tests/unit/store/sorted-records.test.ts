/** Tests the lazily sorted leaves of a key table against a sorted array. */
import { expect, test } from "bun:test";
import { fromBinaryString, rangeOf } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { FirstKeys } from "../../../src/store/keys/first-keys.ts";
import { KeyTable } from "../../../src/store/keys/key-table.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { times } from "./queue-store.ts";

function createTable() {
  const table = new KeyTable({ historyChangesMax: 100, historyBytesMax: 1 << 30 });
  const put = (key: string, bytes = 0) =>
    table.put(key, new Uint8Array(bytes), { revision: table.revision + 1, lease: 0 });
  return { table, put };
}

// Only the first 63 bytes of each leaf's first key are copied.
test.each(sampled([0, 61, 70], 3))(
  "keys that share %d bytes are in order whenever they are read",
  (length) => {
    const random = seededRandom(length);
    const { table, put } = createTable();
    const live = new Set<string>();
    const anyKey = (): string => "p".repeat(length) + random.below(1500).toString(7);
    for (let round = 0; round < 24; round++) {
      // The leaves are split for six rounds, and then merged for six rounds.
      const deletedPercent = round % 12 < 6 ? 10 : 90;
      for (const key of times(500, anyKey)) {
        const isDeletion = random.below(100) < deletedPercent;
        if (isDeletion) table.delete(key, table.revision + 1);
        else put(key, random.below(40));
        live[isDeletion ? "delete" : "add"](key);
        table.limitHistory();
      }
      table.reclaim();
      const sorted = [...live].sort();
      const bound = anyKey();
      const before = sorted.filter((key) => key < bound);
      expect(table.countBetween("", bound)).toBe(before.length);
      // A read sorts the leaves that it visits, so each round reads in at most one direction.
      if (round % 3 === 0) expect([...table.keysFrom(bound)]).toEqual(sorted.slice(before.length));
      if (round % 3 === 1)
        expect([...table.readableKeysBefore(bound, table.revision)]).toEqual(before.reverse());
    }
  },
);

test.each([0, 127, 128, 129, 255, 256])("a key splits a full leaf at position %d", (position) => {
  const { table, put } = createTable();
  const keys = times(257, (at) => `${1000 + at}`);
  for (const key of [...keys.toSpliced(position, 1).reverse(), keys[position]!]) put(key);
  expect(keys.map((key) => table.countBetween("", key))).toEqual([...keys.keys()]);
  expect([...table.keysFrom("")]).toEqual(keys);
});

test.each([0, 127, 128, 255])("keys that follow a split at position %d are sorted", (position) => {
  const { table, put } = createTable();
  const full = times(256, (at) => `${1000 + at}`);
  const keys = [...full, `${full[position]}b`, ...[200, 127, 5].map((at) => `${full[at]}a`)];
  for (const key of keys) put(key);
  expect([...table.keysFrom("")]).toEqual(keys.toSorted());
});

test("a leaf whose first key is deleted starts with its lowest key, even if that was added last", () => {
  const { table, put } = createTable();
  for (const key of [...times(256, (at) => `a${at}`), "b", "f", "d"]) put(key);
  table.delete("b", table.revision + 1);
  for (const key of ["e", "c"]) put(key);
  expect([...table.keysFrom("b")]).toEqual(["c", "d", "e", "f"]);
});

test("the copy of a first key decides a comparison if its 63 bytes show a difference", () => {
  const firstKeys = new FirstKeys();
  const key = (text: string) => rangeOf(fromBinaryString(text));
  for (let leaf = 0; leaf < 9; leaf++) firstKeys.set(leaf, key(`${leaf}`.repeat(70)));
  const sought = ["2", "34", "33", `${"3".repeat(62)}4`, `${"3".repeat(63)}4`];
  expect(sought.map((text) => firstKeys.compare(3, key(text), 0))).toEqual([1, -2, 0, -63, 0]);
});
