/** Tests that the memory of queues and groups counts toward the store's quota from level 6 on. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { freeIndexBytes, sixthLevelCharges } from "../../../src/operations/sizes/index-charges.ts";
import { storedBytes, usedBytes } from "../../../src/store/space/usage.ts";
import { setLevel } from "../../../src/store/store.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { jobs, putOf } from "./job-keys.ts";
import { keys, plainRank, Queue, times } from "./queue-store.ts";
import { createKey, put } from "./session-store.ts";

const txn = (...success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const setQuota = (bench, memoryBytes, diskBytes = memoryBytes) =>
  bench.apply({ kind: "quota", quota: { memoryBytes, diskBytes, historyBytes: 1 << 20 } });

test("the charges follow from the keys: writes announce them, snapshots keep them, and deletions return them", () => {
  const random = seededRandom(1);
  const pick = (list) => list[random.below(list.length)];
  const bench = new Queue();
  for (let step = 0; step < 150; step++) {
    const { queues } = bench.store;
    const added = new Map(
      times(1 + random.below(4), (at) =>
        pick(Object.values(jobs))(
          4 * step + at,
          pick(["a", "bb"]),
          pick(["g", "hh"]),
          pick([1, 2]),
        ),
      ),
    );
    const puts = [...added].map(putOf);
    const before = queues.indexBytes;
    const growth = queues.indexGrowth(puts.map((one) => [one.key, one]));
    bench.run(...puts);
    expect(queues.indexBytes - before).toBe(growth);
    if (step % 20 === 0) bench.restart();
    expect(bench.store.queues.indexBytes).toBe(before + growth);
    const deleted = bench.keysBelow("queue/").filter(() => random.below(2) === 0);
    for (const key of deleted) bench.write({ kind: "delete", key });
  }
  bench.write({ kind: "delete-range", prefix: "queue/", from: "", to: "" });
  for (const key of bench.keysBelow("queue/")) bench.write({ kind: "delete", key });
  expect([bench.store.queues.indexBytes, bench.store.queues.droppable.bytes]).toEqual([0, 0]);
});

test.each([
  ["plain", 257, 257],
  ["delayed", 825, 745],
  ["grouped", 1607, 925],
  ["running", 1443, 822],
  ["failed", 1467, 846],
  ["paused", 1366, 774],
  ["completed", 691, 691],
])("a queue with one %s job counts %d bytes at level 6 and %d at level 7", (kind, ...bytes) => {
  const bench = new Queue(5);
  bench.write(putOf(jobs[kind](1, "q", "group", 1)));
  const bytesAt = (level) => {
    setLevel(bench.store, level);
    return bench.store.queues.indexBytes;
  };
  expect([6, 7].map(bytesAt)).toEqual(bytes);
});

/** Adds jobs with a group each until the store refuses one, and returns their number. */
function fillWithGroups(write) {
  let count = 0;
  for (const batch of [500, 1]) {
    const add = (at) => putOf(jobs.grouped(count + at, "q/a", `g${count + at}`, 1));
    while (write(batch === 1 ? add(0) : txn(...times(batch, add))).kind !== "store-full")
      count += batch;
  }
  return count;
}

test("the groups of a full store fit in its quota, beyond the part that is free [slow]", () => {
  const bench = new Queue();
  setQuota(bench, 2 << 20);
  fillWithGroups((operation) => bench.write(operation));
  const { store } = bench;
  expect(storedBytes(store) + store.queues.indexBytes - freeIndexBytes).toBe(usedBytes(store));
  expect((2 << 20) - usedBytes(store)).toBeWithin(0, 1100);
});

test.each([
  ["below level 6", 5, (bench) => setQuota(bench, 1 << 20) && ((one) => bench.write(one))],
  [
    "if the disk sets the quota",
    6,
    (bench) => setQuota(bench, 1e9, 1 << 20) && ((one) => bench.write(one)),
  ],
  ["under a named key's quota", 6, (bench) => createKey(bench, "app", ["q/"], 1 << 20)],
])("groups take no space from the keys %s [slow]", (_, level, limit) => {
  const bench = new Queue(level);
  fillWithGroups(limit(bench));
  expect(bench.store.queues.indexBytesBy(sixthLevelCharges)).toBeGreaterThan(1.2 * freeIndexBytes);
  expect((1 << 20) - storedBytes(bench.store)).toBeWithin(0, 400);
});

test("in a store whose reserve is used up, every job can start and back off without raising the charges", () => {
  const bench = new Queue();
  bench.add(times(4500, (id) => ({ id, group: `g${id}` })));
  const charged = bench.store.queues.indexBytes;
  const running = bench.take(100).items;
  setQuota(bench, usedBytes(bench.store));
  for (let at = 0; bench.write(put(`${keys.limit}${at}`, 7000)).kind === "written";) at += 1;
  for (let at = 0; bench.write(put(`${keys.limit}99${at}`, 0)).kind === "written";) at += 1;
  for (const [at, { key, value }] of running.entries()) {
    const retry = { kind: "schedule", prefix: keys.grouped, clock: keys.clock, unique: "", value };
    bench.run({ kind: "delete", key }, { ...retry, delayMs: 1e6, rank: 1, group: `g${at}` });
  }
  expect(bench.store.queues.indexBytes).toBe(charged);
});

test.each(
  sampled(
    [
      ["the level is raised", 5, 2 << 20, (bench) => setLevel(bench.store, 6)],
      ["the memory is reduced to the disk's quota", 6, 1e9, (bench) => setQuota(bench, 2 << 20)],
    ],
    2,
  ),
)(
  "a full store keeps its reserve if its groups begin to count because %s",
  (_, level, memoryBytes, change) => {
    const bench = new Queue(level);
    setQuota(bench, memoryBytes, 2 << 20);
    fillWithGroups((operation) => bench.write(operation));
    const useReserve = (at) => bench.write(put(`${keys.limit}${at}`, 7000)).kind;
    expect(useReserve(0)).toBe("written");
    change(bench);
    expect(usedBytes(bench.store)).toBeGreaterThan(2.5 * 2 ** 20);
    // Jobs may use half of the reserve of 256 KiB, and the first write still counts.
    const kinds = times(30, (at) => useReserve(at + 1));
    expect(kinds.indexOf("store-full")).toBe(17);
  },
);

test("queues do not see each other's groups and jobs", () => {
  const bench = new Queue();
  for (const queue of ["p", "q", "r"])
    for (const [at, kind] of ["grouped", "groupedDelayed", "failed"].entries())
      bench.write(putOf(jobs[kind](at, queue, "g", 1)));
  const query = (topic, group = "") =>
    bench.machine.query(
      { kind: "queue-query", topic, prefix: keys.all, group, after: "", limit: 9 },
      null,
    );
  expect(query("groups")).toMatchObject({
    open: 1,
    items: [{ waiting: 1, delayed: 1, failed: 1 }],
  });
  const listed = [query("waiting"), query("delayed", "g"), query("failed", "g")];
  expect(listed.map(({ items }) => items.map(({ key }) => key.slice(0, 9)))).toEqual(
    times(3, () => [keys.all]),
  );
  expect(bench.take(9).ids).toEqual([1]);
});

test.each([
  [5, "transacted"],
  [6, "txn-refused"],
])("at level %d, a job beyond `bytesPerGroup` is %s", (level, kind) => {
  const bench = new Queue(level);
  bench.setLimits({ bytesPerGroup: 1 });
  const step = {
    kind: "schedule",
    prefix: keys.grouped,
    clock: keys.clock,
    unique: "",
    delayMs: 0,
  };
  expect(bench.write({ ...step, value: new Uint8Array(), rank: 1, group: "g" }).kind).toBe(kind);
});

test("a plain put of a job is refused if its key fits but its new group does not [slow]", () => {
  const bench = new Queue();
  bench.add(times(4500, (id) => ({ id, group: `g${id}` })));
  setQuota(bench, usedBytes(bench.store) + 300);
  const kinds = ["new", "g1"].map(
    (group) => bench.write(putOf(jobs.grouped(1, "q", group, plainRank))).kind,
  );
  expect(kinds).toEqual(["store-full", "written"]);
});
