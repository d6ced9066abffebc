/** Tests when a node announces the capacity that it would have without its parent cgroup's limit. */

import { expect, mock, test } from "bun:test";
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";
import { fallbackCapacityFact } from "../../../src/store/facts/fallback-capacity.ts";
import { put, SessionStore } from "./session-store.ts";

const capacity = (bytes) => ({ memoryBytes: bytes, diskBytes: bytes, historyBytes: 5000 });
const [usual, larger] = [1_000_000, 4_000_000];

function nodeWithQuota(quotaBytes, key = "k") {
  const bench = new SessionStore();
  bench.machine.store.quota = capacity(quotaBytes);
  const onOutgrown = mock();
  const fact = fallbackCapacityFact({ machine: () => bench.machine }, () => capacity(usual), {
    capacity: () => capacity(larger),
    onOutgrown,
  });
  /** Sets the size of the store's only key, and returns the capacity and the number of warnings. */
  return (bytes) => {
    expect(bench.write(put(key, bytes)).kind).not.toBe("store-full");
    return [fact.announcement(false).capacity.memoryBytes, onOutgrown.mock.calls.length];
  };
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

test("a cache is no reason to keep the larger quota", () => {
  expect(nodeWithQuota(larger, `${cachePrefixOf("pages")}k`)(1_500_000)).toEqual([usual, 0]);
});
