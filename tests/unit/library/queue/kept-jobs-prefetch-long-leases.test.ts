/** The parts of a worker that need no cluster. */
import { expect, test } from "bun:test";
import { keysOfQueue, parseJob } from "../../../../src/library/recipes/queue/jobs.ts";
import {
  encodeBare,
  encodeCompleted,
  joinCompletions,
  keepSteps,
} from "../../../../src/library/recipes/queue/worker/kept-jobs.ts";
import { LongLeases } from "../../../../src/library/recipes/queue/worker/long-leases.ts";
import { Prefetch } from "../../../../src/library/recipes/queue/worker/prefetch.ts";
import { times } from "../recipe-support.ts";

const keys = keysOfQueue("q");
const record = { id: "a", failures: 1, expiries: 2, data: "d" };
const decode = (bytes: Uint8Array) => JSON.parse(new TextDecoder().decode(bytes));
const end = { finishedAt: 5 };
const completed = (fields, result?, storedBytes = 20_000) =>
  decode(encodeCompleted({ ...record, ...fields }, { result, end, storedBytes }));

test("a completed job keeps what `get` shows, and 16 KiB of data", () => {
  const shown = { addedAt: 1, priority: 2, group: "g", schedule: "s", errors: [], progress: 3 };
  expect(completed({ ...shown, attempts: 4 })).toEqual({ ...record, ...shown, expiries: 0, end });
  expect(completed({ data: "é".repeat(8191) }).data).toHaveLength(8191);
  expect(completed({ data: `${"é".repeat(8191)}a` }).data).toBeUndefined();
  for (const result of [null, false, 0, { a: [1] }])
    expect(completed({}, result).result).toEqual(result);
  expect(completed({}, "r".repeat(262_142)).result).toHaveLength(262_142);
  expect(completed({}, "r".repeat(262_143)).lostResult).toBe(
    "`result` must be at most 262144 characters of JSON",
  );
  const throwing = {
    toJSON() {
      throw new Error("e".repeat(9000));
    },
  };
  expect(completed({}, throwing).lostResult.length).toBeLessThanOrEqual(500);
  expect(decode(encodeBare(record))).toEqual({
    id: "a",
    failures: 1,
    expiries: 0,
    lostResult: "the store was full",
  });
});

test("the steps that keep a job, or only its id", () => {
  const value = new Uint8Array(1);
  const steps = (fields, kept) =>
    keepSteps(keys, { ...record, ...fields }, kept).map((step) =>
      Object.fromEntries(Object.entries(step)),
    );
  const put = { put: "queue/q/:id/a", value };
  const note = { clock: keys.clock, time: "real" };
  const done = { ...note, schedule: keys.done, value: "a", delayMs: 9 };
  const recent = { ...note, schedule: keys.recent, value: ["a"], delayMs: 300_000 };
  expect(steps({}, value)).toEqual([]);
  expect(steps({ keepIdMs: 0 }, value)).toMatchObject([{ delete: put.put }]);
  expect(steps({ keepIdMs: 9 }, value)).toMatchObject([put, done]);
  expect(steps({ keepIdMs: 9 }, null)).toMatchObject([done]);
  expect(steps({ keepIdMs: 0, isRecent: true }, value)).toMatchObject([put, recent]);
  expect(steps({ keepIdMs: 0, isRecent: true }, null)).toMatchObject([{ delete: put.put }]);
  expect(joinCompletions(keys, [[put, recent], [done], [{ ...recent, value: ["b"] }]])).toEqual({
    steps: [put, done, { ...recent, value: ["a", "b"] }],
    at: [0, 1, 2],
  });
  expect(joinCompletions(keys, [[put]])).toStrictEqual({ steps: [put], at: [0] });
});

test("a value with a wrong field is no job", () => {
  const parse = (fields) => parseJob({ json: () => ({ ...record, ...fields }) });
  for (const fields of [
    { id: "" },
    { id: 5 },
    { id: undefined },
    { failures: undefined },
    { keepIdMs: -1 },
    { priority: 2 ** 31 },
    { failures: -1 },
    { expiries: 0.5 },
    { keepIdMs: "1" },
    { priority: 0.5 },
    { priority: -(2 ** 31) },
    { errors: {} },
    { group: "" },
    { group: 5 },
    { group: "\ud800" },
    { group: "g".repeat(257) },
  ])
    expect([fields, parse(fields)]).toEqual([fields, null]);
  expect(parseJob({ json: () => null })).toBeNull();
  for (const fields of [
    { failures: 0, keepIdMs: 0, errors: [] },
    { priority: 2 ** 31 - 1 },
    { group: "g".repeat(256) },
  ])
    expect(parse(fields)).toEqual({ ...record, ...fields });
});

test("the jobs taken ahead double up to those of one request, and halve behind completions", () => {
  const prefetch = new Prefetch({ concurrency: 2, prefetch: 50 });
  const take = (requestMs = 10, unsent = 0) => {
    prefetch.onTaken({ requestMs, unsent });
    return prefetch.count;
  };
  expect(take()).toBe(0);
  prefetch.onJobEnded(1);
  expect(times(6, () => take())).toEqual([1, 3, 7, 15, 20, 20]);
  expect([take(10, 22), take(10, 23), take(1000), take(1000)]).toEqual([20, 10, 21, 40]);
  prefetch.onJobEnded(9);
  expect(take()).toBe(10);
  prefetch.reset();
  expect([prefetch.count, take()]).toEqual([0, 0]);
  prefetch.onJobEnded(0);
  expect(times(7, () => take())).toEqual([1, 3, 7, 15, 31, 50, 50]);
});

test("the last thousand blocked jobs get a lease of twice their block and lease", () => {
  const leases = new LongLeases();
  const block = (addedAt) => leases.onBlocked({ id: "a", addedAt }, { blockedMs: 30, ttlMs: 100 });
  const ttlOf = (addedAt, id = "a") => leases.ttlMsOf({ id, addedAt });
  times(1000, block);
  expect([ttlOf(0), ttlOf(0, "b"), ttlOf(1000)]).toEqual([260, undefined, undefined]);
  block(1000);
  expect([ttlOf(0), ttlOf(1), ttlOf(1000)]).toEqual([undefined, 260, 260]);
  leases.clear();
  expect(ttlOf(1)).toBeUndefined();
});
