/** What is stored about a job after it has completed. */
import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/recipes/queue/jobs.ts";
import {
  encodeBare,
  encodeCompleted,
  joinCompletions,
  keepSteps,
} from "../../../../src/library/recipes/queue/worker/kept-jobs.ts";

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
