/**
 * Programs that once found a bug. They are written out in full, because a seed would generate a
 * different program after any change to draw.ts.
 */
import { expect, test } from "bun:test";
import { play } from "../support/model/programs/play.ts";

const work = (worker, options) => ({
  kind: "work",
  worker,
  concurrency: 4,
  attempts: 2,
  backoffMs: 4000,
  ...options,
});
const add = (id, options = {}) => ({ kind: "add", id, data: { mark: 1 }, ...options });

function expectToPass(setup, steps) {
  const { failure, end } = play({ setup: { seed: 1, nodes: 1, syncMs: 4, ...setup }, steps });
  expect({ failure, end }).toEqual({ failure: null, end: "complete" });
}

test("no job overtakes a job whose lease is renewed before its handler starts", () => {
  expectToPass({}, [
    work(1),
    add("blocked"),
    { kind: "pauseWorker", nth: 0 },
    { kind: "pause" },
    { kind: "resumeWorkers" },
    add("later"),
    { kind: "resume" },
  ]);
});

// The restore needs several batches to delete the running jobs.
test("groups take turns after a restore over a later state [slow]", () => {
  const jobs = [add("plain"), add("g", { group: "g" }), add("h", { group: "h" })];
  expectToPass({}, [
    { kind: "transact", steps: jobs, times: 12 },
    { kind: "backup" },
    work(1, { concurrency: 33 }),
    { kind: "restore", isNew: false },
  ]);
});

test("a new interval starts when `repeat` is called, even if the last scheduled run was early", () => {
  const repeat = (seconds) => ({ kind: "repeat", name: "s", data: { mark: 1 }, seconds });
  expectToPass({}, [
    repeat(10),
    work(1),
    { kind: "wrongClocks", ms: 3_600_000 },
    { kind: "wrongClocks", ms: 0 },
    repeat(5),
  ]);
});

test.each([
  ["cancel", {}, {}],
  ["retry", {}, { throws: "permanent" }],
  ["discard", { state: "completed" }, {}],
])("%s by age selects the old job and leaves the recent one", (verb, selector, data) => {
  const job = (id) => add(id, { data: { mark: 1, ...data } });
  expectToPass({}, [
    ...(verb === "cancel" ? [] : [work(1, { isQuick: true })]),
    job("old"),
    { kind: "wait", ms: 6000 },
    job("young"),
    { kind: "selected", verb, selector: { ...selector, olderThanMs: 4000 } },
  ]);
});

test("a paused worker loses its job, even if the store runs out of space during the pause [slow]", () => {
  const setup = { seed: 627238986, nodes: 1, syncMs: 1, quotaBytes: 150_000 };
  const large = add("job", { data: { mark: 1, resultBytes: 20_000 } });
  const steps = [
    work(1, { concurrency: 1, isQuick: true }),
    work(0, { concurrency: 1 }),
    { kind: "transact", steps: [large], times: 12 },
    { kind: "pauseWorker", nth: 1 },
  ];
  expect(play({ setup, steps })).toMatchObject({ failure: null, end: "complete" });
});
