/** Tests the prediction of whether a store has room at a higher feature level. */
import { expect, test } from "bun:test";
import { fillsUpAt } from "../../../src/store/keys/level-room.ts";
import { storedBytes, usedBytes } from "../../../src/store/keys/quota.ts";
import { freeIndexBytes } from "../../../src/store/operations/index-charges.ts";
import { setLevel } from "../../../src/store/store.ts";
import { jobs, putOf } from "./job-keys.ts";
import { Queue, times } from "./queue-store.ts";

const quotaOf = (bytes) => () => ({ memoryBytes: bytes, diskBytes: bytes, historyBytes: 1 << 20 });

/** Returns a store with many jobs, each in its own group unless it is plain. */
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

test("a full store that would have no less room at the new level does not fill up", () => {
  const store = storeWith(jobs.plain);
  const quota = quotaOf(usedBytes(store))();
  // The surcharge takes back all that the keys save, so the store is equally full at both levels.
  const withSurcharge = (level) => (level < 6 ? quota : { ...quota, surchargeBytes: 8 << 20 });
  expect([fillsUpAt(store, 6, () => quota), fillsUpAt(store, 6, withSurcharge)]).toEqual([
    false,
    false,
  ]);
});

test("the data of completed jobs and its index do not count, because a write can drop them", () => {
  const raised = storeWith(jobs.completed, 6);
  const { droppable, droppableIndexBytes, indexBytes } = raised.queues;
  const keptIndexBytes = Math.max(0, indexBytes - droppableIndexBytes - freeIndexBytes);
  const bytes = storedBytes(raised) - droppable.bytes + keptIndexBytes;
  const store = storeWith(jobs.completed);
  const fillsUp = (share) =>
    fillsUpAt(store, 6, (level) => quotaOf(level < 6 ? 1e9 : bytes / share)());
  expect([fillsUp(0.81), fillsUp(0.79)]).toEqual([true, false]);
});
