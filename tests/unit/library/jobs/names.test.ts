/** Tests job names and the other additions that applications written for BullMQ rely on. */

import { expect, onTestFinished, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { SnoozeError } from "../../../../src/index.ts";
import { errorOf, useBench } from "../recipe-support.ts";
import { none } from "./support.ts";

const t = useBench();
const silent = { onError: () => undefined };
const fail = () => Promise.reject(new Error("down"));

test("every way to add a job can name it, and the name stays in every state", async () => {
  const queue = t.boat.queue("q");
  await queue.add(0, { id: "add", name: "a", delayMs: 1000 });
  await queue.addMany([{ data: 0, id: "addMany", name: "b" }]);
  await t.boat.transact((tx) => tx.add(queue, 0, { id: "tx", name: "c", attempts: 2 }));
  await queue.add(0, { id: "imported", name: "d", failedWith: { message: "old" } });
  await queue.add(0, { id: "unnamed" });
  await queue.repeat("hourly", 0, { name: "e", everyMs: 3_600_000 });
  const namesIn = async (state) => (await queue.list({ state })).map(({ name }) => name).sort();
  expect([await namesIn("delayed"), await namesIn("waiting")]).toEqual([
    ["a"],
    ["b", "c", undefined],
  ]);
  expect(await queue.get("unnamed")).not.toHaveProperty("name");
  expect(await queue.schedules()).toMatchObject([{ name: "hourly", jobName: "e" }]);

  const seen = [];
  const handler = async (job) => {
    seen.push(job.name);
    expect((await queue.get(job.id)).name).toBe(job.name);
    if (job.name === "c") await fail();
  };
  await queue.work(handler, silent);
  await t.cluster.advance("5s");
  expect(await namesIn("completed")).toEqual(["a", "b", undefined]);
  expect((await queue.failed()).map(({ name }) => name)).toEqual(["d", "c"]);
  await queue.retry("imported");
  await t.cluster.skip("1h");
  await t.cluster.advance("2s");
  expect(seen.toSorted()).toEqual(["a", "b", "c", "c", "d", "e", undefined]);
});

test("`repeat` with another job name changes the schedule, but not its next run", async () => {
  const queue = t.boat.queue("q");
  const repeat = (name) => queue.repeat("s", 0, { name, everyMs: 60_000 });
  const { nextAt } = await repeat("a");
  expect([await repeat("a"), await repeat("b")]).toEqual([
    { changed: false, nextAt },
    { changed: true, nextAt },
  ]);
});

test("a name is a non-empty string of at most 256 bytes", async () => {
  const queue = t.boat.queue("q");
  const codeOf = async (name) => (await errorOf(queue.add(0, { name }))).code;
  for (const name of ["", 7, null, "\ud800"]) expect(await codeOf(name)).toBe("invalid-argument");
  expect(await codeOf("ü".repeat(129))).toBe("value-too-long");
  expect((await queue.add(0, { name: "ü".repeat(128) })).added).toBe(true);
});

test("the traces of adding and running a job contain its name", async () => {
  const names = [];
  const subscribers = { start: ({ attributes }) => names.push(attributes["rusty_boat.job.name"]) };
  for (const channel of ["add", "run"].map((name) => tracingChannel(`rusty-boat:${name}`))) {
    channel.subscribe(subscribers);
    onTestFinished(() => channel.unsubscribe(subscribers));
  }
  const queue = t.boat.queue("q");
  await queue.add(0, { name: "a" });
  await t.boat.transact((tx) => tx.add(queue, 0, { name: "b" }));
  await queue.repeat("s", 0, { name: "c", everyMs: 60_000 });
  await queue.work(() => undefined);
  await t.cluster.advance("1s");
  expect(names).toEqual(["a", "b", "c", "a", "b"]);
});

test("a handler sees when its job was added and how often it was snoozed, even in a copy", async () => {
  const queue = t.boat.queue("q");
  await queue.add(0, { id: "a" });
  const { addedAt } = (await queue.get("a")).times;
  const seen = [];
  const handler = async (job) => {
    const { attempt, snoozes, addedAt, isLastAttempt } = JSON.parse(JSON.stringify({ ...job }));
    seen.push([attempt, snoozes, addedAt, isLastAttempt]);
    if (seen.length === 2) await fail();
    throw new SnoozeError({ delayMs: seen.length < 4 ? 100 : 60_000 });
  };
  await queue.work(handler, silent);
  await t.cluster.advance("5s");
  const counts = ["1 0", "1 1", "2 1", "2 2"].map((pair) => pair.split(" ").map(Number));
  expect(seen).toEqual(counts.map((pair) => [...pair, addedAt, false]));
  expect(await queue.get("a")).toMatchObject({ attempts: 1, snoozes: 3 });
});

test("`backoffFor` chooses each job's delay, and leaves the others to `backoffMs`", async () => {
  const queue = t.boat.queue("q");
  const delays = { own: 60_000, never: -1, other: undefined, invalid: "soon" };
  await queue.addMany(Object.keys(delays).map((name) => ({ data: 0, id: name, name })));
  const [asked, passed, errors] = [new Set(), [], []];
  await queue.work(fail, {
    backoffFor: (job, error) => {
      asked.add(`${job.attempt} ${job.isLastAttempt} ${error.message}`);
      return delays[job.name];
    },
    backoffMs: (...given) => passed.push(given.length) && 600_000,
    onError: (error, job) => job ?? errors.push(error.message),
  });
  await t.cluster.advance("1s");
  const minutesOf = async (id) => {
    const { state, times } = await queue.get(id);
    return state === "failed" ? state : Math.round((times.runAt - times.addedAt) / 60_000);
  };
  expect(await Promise.all(Object.keys(delays).map(minutesOf))).toEqual([1, "failed", 10, 10]);
  expect([[...asked], passed]).toEqual([["1 false down"], [2, 2]]);
  expect(errors).toEqual([expect.stringContaining("`backoffFor()` must be a duration")]);
});

test.each([
  ["job", { keepFailedMs: 0 }, {}],
  ["worker", {}, { keepFailedMs: 0 }],
])("with `keepFailedMs: 0` on the %s, a failed job frees its ID", async (_, own, ofWorker) => {
  const queue = t.boat.queue("q");
  await queue.add(0, { id: "a", ...own });
  const result = errorOf(queue.result("a"));
  const worker = await queue.work(fail, { attempts: 1, ...ofWorker, ...silent });
  expect((await result).code).toBe("job-failed");
  await worker.stop();
  await t.cluster.advance("200ms");
  expect(await queue.counts()).toEqual(none);
  expect((await queue.add(0, { id: "a" })).added).toBe(true);
});

test.each([
  ["add: `jobId` is unknown; use `id`", (queue) => queue.add(0, { jobId: "a" })],
  ["`delay` is unknown; use `delayMs`", (queue) => queue.addMany([{ data: 0, delay: 1 }])],
  ["`backoffFor` option", (queue) => t.boat.transact((tx) => tx.add(queue, 0, { backoff: 1 }))],
  ["use the `cron` option", (queue) => queue.repeat("s", 0, { pattern: "* * * * *" })],
  [
    "use the `keepIdMs` option",
    async () => t.boat.queue("q", { defaults: { removeOnComplete: true } }),
  ],
  [
    "work: `limiter` is unknown; use `limit: { jobs: max",
    (queue) => queue.work(fail, { limiter: {} }),
  ],
  [
    "`keepFailedCount` option of `work` for a count",
    (queue) => queue.add(0, { removeOnFail: 500 }),
  ],
  ["`keepFailedMs: age * 1000`", (queue) => queue.work(fail, { removeOnFail: { age: 600 } })],
  [
    "also pass `keepCompletedCount` to `work`",
    (queue) => queue.work(fail, { removeOnComplete: { count: 500 } }),
  ],
  ["`maxCrashes: maxStalledCount + 1`", (queue) => queue.work(fail, { maxStalledCount: 1 })],
  ["`backoffMs: () => delay` for a fixed one", (queue) => queue.work(fail, { backoff: 500 })],
  ["`toString` is unknown; the options must be", (queue) => queue.add(0, { toString: 1 })],
])("the error for a BullMQ option names ours: %s", async (text, call) => {
  expect((await errorOf(call(t.boat.queue("q")))).message).toContain(text);
});
