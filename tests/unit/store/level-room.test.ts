/** Tests the prediction of whether a store has room at a higher feature level. */
import { expect, test } from "bun:test";
import { freeIndexBytes } from "../../../src/operations/sizes/index-charges.ts";
import { fillsUpAt as predict } from "../../../src/store/keys/level-room.ts";
import { storedBytes, usedBytes } from "../../../src/store/keys/quota.ts";
import { setLevel } from "../../../src/store/store.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { jobs, putOf } from "./job-keys.ts";
import { Queue, times } from "./queue-store.ts";

const fillsUpAt = (store, level, capacityAt, isAlone = true) =>
  predict(store, { level, isAlone }, capacityAt);
const quotaOf = (bytes) => () => ({ memoryBytes: bytes, diskBytes: bytes, historyBytes: 1 << 20 });

/** Returns a store with many jobs, each in its own group unless it is plain. */
function storeWith(job, level = 5) {
  const bench = new Queue(5);
  for (let first = 0; first < 5000; first += 500)
    bench.run(...times(500, (at) => putOf(job(first + at, "q", `g${first + at}`, 1))));
  setLevel(bench.store, level);
  return bench.store;
}

test("a store fills up if its groups would take it beyond 80% of the quota [slow]", () => {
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

test("the data of completed jobs and its index do not count, because a write can drop them [slow]", () => {
  // Long names make the store count more at the new level.
  const completed = (at, queue, group) => jobs.completed(at, queue, group.padEnd(250));
  const raised = storeWith(completed, 6);
  const { droppable, droppableIndexBytes, indexBytes } = raised.queues;
  const keptIndexBytes = Math.max(0, indexBytes - droppableIndexBytes - freeIndexBytes);
  const bytes = storedBytes(raised) - droppable.bytes + keptIndexBytes;
  const store = storeWith(completed);
  const fillsUp = (share) =>
    fillsUpAt(store, 6, (level) => quotaOf(level < 6 ? 1e9 : bytes / share)());
  expect([fillsUp(0.81), fillsUp(0.79)]).toEqual([true, false]);
});

const inOwnQueue = (at, _, group, rank) => jobs.grouped(at, `q${at}`, group, rank);

test.each(
  sampled(
    [
      [5, true],
      [6, false],
    ],
    2,
  ),
)("a full store of small queues at level %d fills up at level 7: %p", (level, expected) => {
  const store = storeWith(inOwnQueue, level);
  expect(fillsUpAt(store, 7, quotaOf(usedBytes(store)))).toBe(expected);
});

test("a store that counts less does not fill up, even if its quota is smaller at the new level", () => {
  const store = storeWith(jobs.plain);
  expect(fillsUpAt(store, 7, (level) => quotaOf(level < 7 ? 1e9 : 1)())).toBe(false);
});

test("a leader with much memory predicts with the quota that a smaller member sets [slow]", () => {
  const store = storeWith(inOwnQueue);
  store.quota = quotaOf(usedBytes(store))();
  const outcomes = [false, true].map((isAlone) => fillsUpAt(store, 7, quotaOf(1e9), isAlone));
  expect(outcomes).toEqual([true, false]);
  // If the members have the same memory, their quota grows with the leader's.
  const growing = (level) => (level < 7 ? store.quota : quotaOf(1e9)());
  expect(fillsUpAt(store, 7, growing, false)).toBe(false);
});
