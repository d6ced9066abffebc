/** A worker's maintenance of its queue: expired leases and old completed jobs. */

import { expect, test } from "bun:test";
import { Queue } from "../../../../src/library/recipes/queue/queue.ts";
import { takeJobs } from "../../../../src/library/recipes/queue/worker/job-source.ts";
import { Upkeep } from "../../../../src/library/recipes/queue/worker/upkeep.ts";
import { itemBytes } from "../../../../src/store/operations/limits.ts";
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

test("expired leases are looked for only after the worker has renewed its own late jobs", async () => {
  const late = Promise.withResolvers();
  start(() => late.promise);
  await settle();
  expect(s.open()).toEqual([]);
  late.resolve();
  expect((await answerTake())[1]).toEqual(untilAnswered);
  expect([s.timers(), s.open(), s.errors]).toEqual([[], [], []]);
});

const queue = () => new Queue(s.host, "q", undefined);

/** Adds jobs, and takes them with a lease that has expired afterwards. */
async function abandonJobs(count: number, options = {}) {
  await queue().addMany(Array.from({ length: count }, (_, data) => ({ data, ...options })));
  await takeJobs({ host: s.host, keys, count, ttlMs: 100 });
  s.block(100);
}

test("all jobs with expired leases are returned in their order, also more than one request takes", async () => {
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

test("a worker that dies while it returns a job delays that job by one lease", async () => {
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
])("after %j, the next look is %j", async (due, next) => {
  start();
  await answerTake(due);
  expect([...s.timers(), ...s.open()]).toEqual(next);
});

test("a look follows a lease after each take, and reads the time every 30 s or when woken", async () => {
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

test("an error is reported, and the look is repeated after a second", async () => {
  start();
  await answerTake({ groupedRunning: { entries: [entry(runningKey(), { ...job, expiries: 8 })] } });
  const [change] = await s.answer("txn", failure("forbidden"));
  expect(change.do[1]).toEqual({ put: keys.waiting + stamp(7), value: { ...job, expiries: 9 } });
  expect([s.errors, s.timers()]).toEqual([[failure("forbidden")], [1000]]);
});

test.each([true, false])(
  "the tenth expiry fails a job, and is reported if that is committed: %p",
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

/** Stores completed jobs: one note below `prefix` for each count, with that many ids. */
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

test("completed jobs are deleted after their time, about 1,000 keys in each transaction", async () => {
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

test("a worker stops deleting completed jobs if another worker was first", async () => {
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

/** Two jobs of this size take an eighth of the 4 MiB for recent jobs, so 16 of them fit. */
const largeJobBytes = (256 << 10) - itemBytes(keys.recent.length + 32, 0);

test.each([
  ["fit", [16], 16],
  ["are three too many", [1, 2, 1, 15], 16],
  ["are three too many, but the oldest note has four", [4, 15], 19],
  ["are more than one read returns", [...Array(102).fill(1), 16], 16],
])("if the recent jobs %s, the oldest are deleted and %j leave %d", async (_, counts, left) => {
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
});

test("the size of the recent jobs is checked again after each further eighth", async () => {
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

test("trimming the recent jobs ends if another worker was first", async () => {
  const store = s.useStore();
  const upkeep = start();
  await keepCompleted(store, keys.recent, [...Array(102).fill(1), 16], 1e6);
  s.beforeTxn(async () => store.put(keys.recent + (await store.names(keys.recent))[0], ["x"]));
  upkeep.onKeptRecent(4 << 20);
  await settle();
  expect([(await store.names(keys.id)).length, s.errors]).toEqual([118, []]);
});
