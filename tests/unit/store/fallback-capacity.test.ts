/** Tests when a node announces the capacity that it would have without its parent cgroup's limit. */

import { expect, mock, test } from "bun:test";
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";
import { fallbackCapacityFact } from "../../../src/store/facts/fallback-capacity.ts";
import { put, SessionStore } from "./session-store.ts";

const capacity = (bytes) => ({ memoryBytes: bytes, diskBytes: bytes, historyBytes: 5000 });
const [usual, larger, largest] = [1_000_000, 4_000_000, 16_000_000];
const parts = 20;

function nodeWithQuota(quotaBytes, key = "k") {
  const bench = new SessionStore();
  const { store } = bench.machine;
  store.quota = capacity(quotaBytes);
  const onOutgrown = mock();
  const atLevel = (bytes) => (level) => capacity(level === 1 ? bytes / 2 : bytes);
  const fact = fallbackCapacityFact({ machine: () => bench.machine }, atLevel(usual), {
    capacities: [larger, largest].map(atLevel),
    onOutgrown,
  });
  /** Sets the total size of the store's values, and returns the capacity and the number of warnings. */
  const announceAt = (bytes) => {
    for (let part = 0; part < parts; part++)
      expect(bench.write(put(key + part, bytes / parts)).kind).not.toBe("store-full");
    fact.describe(new Map());
    return [fact.announcement(false).capacity.memoryBytes, onOutgrown.mock.calls.length];
  };
  return Object.assign(announceAt, { store });
}

test("a store keeps its larger quota while it needs it, with one warning each time it grows", () => {
  const announceAt = nodeWithQuota(larger);
  expect([100, 900_000, 950_000, 100, 900_000].map(announceAt)).toEqual([
    [usual, 0],
    [larger, 1],
    [larger, 1],
    [usual, 1],
    [larger, 2],
  ]);
});

test("a store that fills the usual quota does not get the larger one", () => {
  expect(nodeWithQuota(usual)(900_000)).toEqual([usual, 0]);
});

test.each([
  ["fills the first fallback does not get the second", larger, 3_900_000, larger],
  ["needs the second fallback keeps it", largest, 3_900_000, largest],
  ["fills the second fallback keeps it", largest, 15_000_000, largest],
  ["no longer needs the second fallback gets the first", largest, 2_000_000, larger],
])("a store that %s", (_, quotaBytes, usedBytes, expected) => {
  expect(nodeWithQuota(quotaBytes)(usedBytes)).toEqual([expected, 1]);
});

test.each([
  [950_000, usual],
  [1_010_000, larger],
  [3_900_000, larger],
  [4_100_000, largest],
])("a restored store of %d bytes gets the first quota that it fits", (usedBytes, expected) => {
  const announceAt = nodeWithQuota(largest);
  const { identity } = announceAt.store;
  identity.restoreMark = {};
  expect(announceAt(100)[0]).toBe(largest);
  identity.restoreMark = null;
  expect([announceAt(usedBytes)[0], announceAt(usedBytes)[0]]).toEqual([expected, expected]);

  // From then on, it keeps that quota as any other store does.
  announceAt.store.quota = capacity(expected);
  announceAt(usedBytes);
  expect(announceAt(900_000)[0]).toBe(Math.min(expected, larger));
});

test("a cache is no reason to keep the larger quota", () => {
  expect(nodeWithQuota(larger, `${cachePrefixOf("pages")}k`)(1_500_000)).toEqual([usual, 0]);
});
