/**
 * Tests a worker's queue maintenance: requeuing jobs with expired leases and deleting old completed
 * jobs.
 */

import { expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { takeJobs } from "../../../../src/library/queue/worker/job-source.ts";
import { Upkeep } from "../../../../src/library/queue/worker/upkeep.ts";
import { itemBytes } from "../../../../src/operations/sizes/size-rules.ts";
import {
  committed,
  entry,
  epoch,
  failure,
  job,
  keys,
  runningKey,
  settle,
  stamp,
  untilAnswered,
  useScriptedHost,
  whole,
} from "./scripted-host.ts";

const s = useScriptedHost();
const parts = ["running", "groupedRunning", "done", "recent"];
const answerTake = (due = {}) =>
  s.answer("txn", committed(...parts.map((part) => ({ entries: [], nextMs: null, ...due[part] }))));

function start(awaitLateJobs = async () => undefined) {
  s.replies.readTime ??= () => ({});
  const reports = { onError: s.onError, onFailed: (error) => s.onError(whole(error)) };
  const upkeep = new Upkeep(s.host, keys, {
    ttlMs: 900,
    keepFailedMs: 700,
    maxCrashes: 10,
    signal: s.signal,
    reports,
    awaitLateJobs,
  });
  void upkeep.run();
  return upkeep;
}

test("a worker checks for expired leases only after renewing its own overdue jobs", async () => {
  const late = Promise.withResolvers();
  start(() => late.promise);
  await settle();
  expect(s.open()).toEqual([]);
  late.resolve();
  expect((await answerTake())[1]).toEqual(untilAnswered);
  expect([s.timers(), s.open(), s.errors]).toEqual([[], [], []]);
});

const queue = () => new Queue(s.host, "q", undefined);

/** Adds jobs, claims them, and lets their leases expire. */
async function abandonJobs(count: number, options = {}) {
  await queue().addMany(Array.from({ length: count }, (_, data) => ({ data, ...options })));
  await takeJobs({ host: s.host, keys, count, ttlMs: 100 });
  s.block(100);
}

test("all jobs with expired leases are requeued in order, even if that takes several requests", async () => {
  const store = s.useStore();
  await abandonJobs(260);
  await abandonJobs(1, { group: "g" });
  start();
  await s.advance(0);
  expect(await queue().counts()).toMatchObject({ waiting: 261, running: 0 });
  expect((await store.values(keys.waiting)).map(({ data, expiries }) => [data, expiries])).toEqual(
    Array.from({ length: 260 }, (_, data) => [data, 1]),
  );
  expect(s.errors).toEqual([]);
});

test("if a worker dies while requeuing a job, the job is delayed by one lease period", async () => {
  const store = s.useStore();
  await abandonJobs(1);
  s.replies.txn = (change) => {
    s.replies.txn = undefined;
    return store.calls.txn(change);
  };
  start();
  await settle();
  s.replies.txn = store.calls.txn;
  start();
  await s.advance(899);
  expect(await queue().counts()).toMatchObject({ waiting: 0, running: 1 });
  await s.advance(1);
  expect(await queue().counts()).toMatchObject({ waiting: 1, running: 0 });
});

test.each([
  [{ running: { nextMs: 50 }, groupedRunning: { nextMs: 70 } }, [50]],
  [{ running: { nextMs: 70 }, groupedRunning: { nextMs: 50 } }, [50]],
  [{ done: { nextMs: 50 } }, [1050]],
  [{ recent: { nextMs: 1e9 } }, [3_600_000]],
  [{ recent: { nextMs: 0 } }, ["txn"]],
])("after the reply %j, the next maintenance check is scheduled as %j", async (due, next) => {
  start();
  await answerTake(due);
  expect([...s.timers(), ...s.open()]).toEqual(next);
});

test("maintenance runs one lease period after each take, and reads the time every 30 s or when woken", async () => {
  const upkeep = start();
  await answerTake();
  for (const [idleMs, reads] of [
    [28_200, 1],
    [0, 2],
    [0, 2],
  ]) {
    await s.advance(idleMs);
    upkeep.onTake();
    await s.advance(900);
    await answerTake();
    expect(s.sent("readTime")).toHaveLength(reads);
  }
  upkeep.wake();
  await answerTake();
  expect(s.sent("readTime")).toHaveLength(3);
});

test("a maintenance error is reported, and the check is retried after one second", async () => {
  start();
  await answerTake({ groupedRunning: { entries: [entry(runningKey(), { ...job, expiries: 8 })] } });
  const [change] = await s.answer("txn", failure("forbidden"));
  expect(change.do[1]).toEqual({ put: keys.waiting + stamp(7), value: { ...job, expiries: 9 } });
  expect([s.errors, s.timers()]).toEqual([[failure("forbidden")], [1000]]);
});

test.each([true, false])(
  "the tenth lease expiry fails a job, which is reported only if the commit succeeds: %p",
  async (succeeded) => {
    start();
    await answerTake({ running: { entries: [entry(runningKey(), { ...job, expiries: 9 })] } });
    const [change] = await s.answer("txn", { succeeded, results: [] });
    const message =
      "its worker died or lost the lease 10 times: the handler may crash its process, or block the event loop for longer than `ttlMs`";
    const { put, ttlMs, value } = change.do[1];
    expect([put, ttlMs, value.errors]).toEqual([
      `${keys.failed}a`,
      700,
      [{ attempt: 0, at: epoch, name: "BoatError", code: "job-lost", message }],
    ]);
    expect(s.errors).toEqual(succeeded ? [[message, "job-lost", "no"]] : []);
  },
);

/**
 * Stores completed jobs. Each item of `counts` creates one completion record under `prefix` with
 * that many job IDs.
 */
async function keepCompleted(store, prefix: string, counts: number[], delayMs = 0) {
  for (const [at, count] of counts.entries()) {
    const ids = Array.from({ length: count }, (_, one) => `${prefix.at(-2)}${at}-${one}`);
    const value = prefix === keys.done ? ids[0] : ids;
    const puts = ids.map((id) => ({ put: keys.id + id, value: "" }));
    await store.calls.txn({
      do: [{ schedule: prefix, clock: keys.clock, value, delayMs }, ...puts],
    });
  }
}

test("completed jobs are deleted when their retention ends, about 1,000 keys per transaction", async () => {
  const store = s.useStore();
  await keepCompleted(store, keys.done, [1]);
  await keepCompleted(store, keys.recent, [997, 999, 1]);
  start();
  await s.advance(0);
  for (const prefix of [keys.id, keys.done, keys.recent])
    expect(await store.names(prefix)).toEqual([]);
  expect(Math.max(...s.sent("txn").map(([change]) => change.do.length))).toBe(1000);
  expect(s.errors).toEqual([]);
});

test("a worker stops deleting completed jobs if another worker got there first", async () => {
  const store = s.useStore();
  await keepCompleted(store, keys.recent, [999, 1]);
  let count = 0;
  const rewrite = async () => {
    if (++count === 2) await store.put(keys.recent + (await store.names(keys.recent))[0], []);
  };
  s.beforeTxn(rewrite, 2);
  start();
  await s.advance(0);
  expect([(await store.names(keys.id)).length, s.errors]).toEqual([1000, []]);
});

/** Two jobs of this size use an eighth of the 4 MiB budget for recent jobs, so 16 of them fit. */
const largeJobBytes = (256 << 10) - itemBytes(keys.recent.length + 32, 0);

test.each([
  ["fit", [16], 16],
  ["exceed the limit by three", [1, 2, 1, 15], 16],
  ["exceed the limit by three but the oldest record has four", [4, 15], 19],
  ["do not fit in one read", [...Array(102).fill(1), 16], 16],
])(
  "if the recent jobs %s, trimming the oldest of the records %j leaves %d jobs",
  async (_, counts, left) => {
    const store = s.useStore();
    const upkeep = start();
    await keepCompleted(store, keys.done, Array(5).fill(1), 1e6);
    await keepCompleted(store, keys.recent, counts, 1e6);
    const recentJobs = async () => (await store.values(keys.recent)).flat();
    const all = await recentJobs();
    upkeep.onKeptRecent(largeJobBytes);
    await settle();
    expect(await recentJobs()).toEqual(all);
    upkeep.onKeptRecent(largeJobBytes);
    await settle();
    expect(await recentJobs()).toEqual(all.slice(-left));
    expect([(await store.names(keys.id)).length, s.errors]).toEqual([left + 5, []]);
    for (const [, { limit }] of s.sent("list")) expect(limit).toBeLessThanOrEqual(100);
  },
);

test("the size of the recent jobs is rechecked each time another eighth of the budget is used", async () => {
  const store = s.useStore();
  const upkeep = start();
  for (const _ of ["first check", "second check"]) {
    const before = s.sent("count").length;
    upkeep.onKeptRecent(largeJobBytes);
    await settle();
    expect(s.sent("count")).toHaveLength(before);
    upkeep.onKeptRecent(largeJobBytes);
    await settle();
    expect(s.sent("count").length).toBeGreaterThan(before);
  }
  const { revision } = await store.calls.list({});
  for (const [, { at }] of s.sent("count")) expect(at).toBe(revision);
});

test("a worker stops trimming recent jobs if another worker got there first", async () => {
  const store = s.useStore();
  const upkeep = start();
  await keepCompleted(store, keys.recent, [...Array(102).fill(1), 16], 1e6);
  s.beforeTxn(async () => store.put(keys.recent + (await store.names(keys.recent))[0], ["x"]));
  upkeep.onKeptRecent(4 << 20);
  await settle();
  expect([(await store.names(keys.id)).length, s.errors]).toEqual([118, []]);
});
