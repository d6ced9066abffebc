/** Tests the prediction of whether a store has room at a higher feature level. */
import { expect, test } from "bun:test";
import { fillsUpAt } from "../../../src/store/keys/level-room.ts";
import { usedBytes } from "../../../src/store/keys/quota.ts";
import { setLevel } from "../../../src/store/store.ts";
import { jobs, putOf } from "./job-keys.ts";
import { Queue, times } from "./queue-store.ts";

const quotaOf = (bytes) => () => ({ memoryBytes: bytes, diskBytes: bytes, historyBytes: 1 << 20 });

/** Returns a store at level 5 with many jobs, each in its own group unless it is plain. */
function storeWith(job, level = 5) {
  const bench = new Queue(5);
  for (let first = 0; first < 5000; first += 500)
    bench.run(...times(500, (at) => putOf(job(first + at, "q", `g${first + at}`, 1))));
  setLevel(bench.store, level);
  return bench.store;
}

test("a store fills up if its groups would take it beyond 80% of the quota", () => {
  const store = storeWith(jobs.grouped);
  const bytes = usedBytes(storeWith(jobs.grouped, 6));
  expect([1, 0.81, 0.79].map((share) => fillsUpAt(store, 6, quotaOf(bytes / share)))).toEqual([
    true,
    true,
    false,
  ]);
  expect(fillsUpAt(store, 6, (level) => quotaOf(level < 6 ? bytes : 2 * bytes)())).toBe(false);
  expect(fillsUpAt(store, 6, () => null)).toBe(false);
});

test("a full store that would have more room at the new level does not fill up", () => {
  const bytes = usedBytes(storeWith(jobs.plain, 6));
  expect(fillsUpAt(storeWith(jobs.plain), 6, quotaOf(bytes))).toBe(false);
});

test("the data of completed jobs does not count, because a write can drop it", () => {
  const raised = storeWith(jobs.completed, 6);
  const { droppable } = raised.queues;
  const capacityAt = (bytes) => (level) => quotaOf(level < 6 ? 1e9 : bytes)();
  const store = storeWith(jobs.completed);
  expect(fillsUpAt(store, 6, capacityAt(usedBytes(raised)))).toBe(false);
  expect(fillsUpAt(store, 6, capacityAt(usedBytes(raised) - droppable.bytes))).toBe(true);
});
