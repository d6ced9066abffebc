/**
 * Tests the store's clock, the timestamps of its revisions, and scheduled keys in both cluster time
 * and real time.
 */
import { expect, test } from "bun:test";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { realTime, setClock, unsetClock, useClock } from "../../../src/store/time/clock.ts";
import {
  createRevisionTimes,
  markLimits,
  markTime,
  timeOfRevision,
} from "../../../src/store/time/revision-times.ts";
import { put, SessionStore } from "./session-store.ts";

const start = Date.UTC(2030, 0);
const hourMs = 3_600_000;
const time = (unixMs: number, doubtMs = 0) => ({ kind: "time", unixMs, doubtMs }) as const;

/**
 * Each step is either a wall-clock reading with an optional uncertainty ("doubt"), both in hours,
 * or "use", which stands for a request. Readings are relative to `start`. The last column is the
 * expected real time.
 */
test.each([
  ["a step forward counts as elapsed time", [[5]], 5],
  ["a step back changes nothing", [[-5]], 0],
  ["correcting a step back changes nothing", [[-5], [0]], 0],
  ["partially correcting a step back changes nothing", [[-5], [-1]], 0],
  ["time beyond the correction counts as elapsed", [[-5], [2]], 2],
  ["a short downtime after a step back counts as elapsed", [[-5], [-4]], 1],
  ["an uncertainty that no request has seen does not hide downtime", [[0, 5], [5]], 5],
  [
    "after a request has seen the uncertainty, the same step counts as a correction",
    [[0, 5], "use", [5]],
    0,
  ],
  [
    "the step counts as a correction even if a new uncertainty follows",
    [[0, 5], "use", [5, 1000]],
    0,
  ],
  [
    "downtime counts as elapsed even while one clock is far ahead",
    [[0, 1000], "use", [5, 1000]],
    5,
  ],
  ["a slow clock that catches up a little adds no time", [[0, 10], "use", [1, 9]], 0],
  ["only the downtime counts if a slow clock catches up during it", [[0, 10], "use", [3, 9]], 2],
  ["downtime counts if a fast clock is set back during it", [[0, 1000], "use", [5]], 5],
  ["downtime counts if the uncertainty grows during it", [[0, 10], "use", [3, 11]], 3],
  ["the uncertainty ends when the clocks agree", [[0, 5], "use", [0], "use", [5]], 5],
] as const)("real time after a change of the wall clock: %s", (_, steps, hours) => {
  let clock = setClock(unsetClock, 0, time(start), 12);
  for (const step of steps)
    clock =
      step === "use"
        ? useClock(clock)
        : setClock(clock, 0, time(start + step[0] * hourMs, (step[1] ?? 0) * hourMs), 12);
  expect(realTime(clock, 0)).toBe(start + hours * hourMs);
});

test.each([
  [11, 3],
  [12, 2],
])("at level %d, a store counts %d hours for downtime with a small correction", (level, hours) => {
  const one = new SessionStore();
  one.store.level = level;
  one.apply(time(start, 10 * hourMs));
  one.store.clock = useClock(one.store.clock);
  const before = realTime(one.store.clock, one.store.time);
  one.apply(time(start + 3 * hourMs, 9 * hourMs));
  const elapsedMs = realTime(one.store.clock, one.store.time) - before;
  expect(Math.round(elapsedMs / hourMs)).toBe(hours);
});

test("a client cannot set the time", () => {
  expect(new SessionStore().machine.validate(encodeCommand(time(start)))).toBeNull();
});

test("a snapshot preserves the clock and each revision's timestamp", () => {
  const one = new SessionStore();
  one.write(put("before", 1));
  one.apply(time(start));
  one.write(put("a", 1));
  one.apply(time(start - hourMs, 7));
  one.write(put("b", 1, { condition: { kind: "absent" } }));
  const { clock } = one.store;
  one.restart();
  expect(one.store.clock).toEqual(clock);
  const times = [2, 3, 4].map((revision) => timeOfRevision(one.store, revision));
  expect(times).toEqual([undefined, start + 1, start - hourMs + 1]);
});

test("the table of revision timestamps stays bounded, with recent times exact and older times rounded down", () => {
  const store = {
    ...{ time: 0, clock: setClock(unsetClock, 0, time(start), 12) },
    ...{ keys: { revision: 0 }, revisionTimes: createRevisionTimes() },
  };
  const [count, stepMs] = [100_000, 701];
  for (let revision = 1; revision <= count; revision++) {
    store.time = revision * stepMs;
    markTime(store);
    store.keys.revision = revision;
  }
  for (const { times } of store.revisionTimes)
    expect(times.length).toBeLessThan(markLimits.kept + markLimits.moved);
  for (const [revision, unitMs] of [
    [count, 1],
    [count - markLimits.kept + 1, 1],
    [count - 2 * markLimits.kept, 1000],
    [1234, 60_000],
    [1, 60_000],
  ])
    expect(timeOfRevision(store, revision)).toBe(
      start + Math.floor((revision * stepMs) / unitMs) * unitMs,
    );
});

const schedule = (value: number, delayMs: number, fields = {}) =>
  ({
    ...{ kind: "schedule", prefix: "w/", clock: "clock", unique: "", delayMs },
    ...{ value: Uint8Array.of(value), ...fields },
  }) as const;

function take(one: SessionStore, fields = {}) {
  const step = { kind: "take", prefix: "w/", clock: "clock", into: "r/", delayMs: 9000, limit: 10 };
  const [{ items, nextMs }] = one.write({ ...step, ...fields }).replies;
  return { values: items.map(({ value }) => value[0]), nextMs };
}

test("keys scheduled at level 2 keep their remaining delay when the store first learns the wall-clock time", () => {
  const one = new SessionStore();
  one.write(schedule(1, 1000));
  one.apply(time(start));
  expect(take(one, { time: "cluster" })).toEqual({ values: [], nextMs: 998 });
});

test("a take from either level returns cluster-time and real-time keys in the order in which they became due", () => {
  for (const fields of [{}, { time: "cluster" }]) {
    const one = new SessionStore();
    one.apply(time(start));
    for (const value of [1, 2, 3, 4])
      one.write(schedule(value, 0, value % 2 ? { time: "real" } : {}));
    one.write(schedule(5, hourMs));
    one.write(schedule(6, 500, { time: "real" }));
    expect(take(one, fields)).toEqual({ values: [1, 2, 3, 4], nextMs: 499 });
  }
});

test("downtime counts toward a key's delay but not toward a running key's lease, and no clock key is needed", () => {
  const one = new SessionStore();
  one.apply(time(start));
  one.write(schedule(1, 0, { time: "real" }));
  one.write(schedule(2, hourMs, { time: "real" }));
  expect(take(one, { time: "cluster" }).values).toEqual([1]);
  one.apply(time(start + 2 * hourMs));
  expect(take(one, { prefix: "r/", time: "cluster" })).toEqual({ values: [], nextMs: 8998 });
  expect(take(one, { time: "cluster" }).values).toEqual([2]);
  expect(one.store.keys.has("clock")).toBe(false);
});

test("`runAt` refers to wall-clock time, even after the clock has been set back", () => {
  const one = new SessionStore();
  one.apply(time(start + hourMs));
  one.apply(time(start));
  one.write(schedule(1, 0, { time: "real", runAt: start + 1000 }));
  expect(take(one).nextMs).toBe(998);
});
