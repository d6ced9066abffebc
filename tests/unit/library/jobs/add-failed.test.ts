/** Tests the `failedWith` option of `add`, which imports a job that failed in another system. */
import { expect, test } from "bun:test";
import { errorOf, useBench } from "../recipe-support.ts";
import { collect, none } from "./support.ts";

const t = useBench();
const failedWith = { message: "it broke", stack: "at there" };

test("the job is listed as failed, keeps its ID taken, and runs only after a retry", async () => {
  const queue = t.boat.queue("q");
  const seen = await collect(queue);
  const options = { id: "a", group: "g", priority: 2, attempts: 4, failedWith };
  expect(await queue.add(1, options)).toEqual({ id: "a", added: true });
  expect([(await queue.add(2, options)).added, (await queue.add(3, { id: "a" })).added]).toEqual([
    false,
    false,
  ]);
  await t.cluster.advance("1s");
  expect([seen, await queue.counts({ group: "g" })]).toEqual([[], { ...none, failed: 1 }]);
  expect(await queue.list({ state: "failed" })).toMatchObject([
    {
      id: "a",
      data: 1,
      group: "g",
      priority: 2,
      attempts: 4,
      errors: [{ attempt: 4, ...failedWith }],
    },
  ]);
  expect(await queue.retry({ group: "g" })).toBe(1);
  await queue.result("a");
  expect([seen, (await queue.add(4, options)).added]).toEqual([[1], false]);
});

test("the job leaves no keys behind after `keepFailedMs` or `discard`", async () => {
  const queue = t.boat.queue("q");
  await queue.add(1, { failedWith, keepFailedMs: 2000 });
  await queue.add(2, { failedWith: new Error("it broke"), id: "kept" });
  await t.cluster.advance("4s");
  expect(await queue.discard({ olderThanMs: 60_000 })).toBe(0);
  expect(await queue.discard({ olderThanMs: 1000 })).toBe(1);
  const keys = (await t.boat.list({ prefix: "queue/q/:" })).map(({ key }) => key);
  expect(keys.filter((key) => /:(id|fail)/.test(key))).toEqual([]);
});

test("`failedWith` must be an object, and cannot be combined with a start time", async () => {
  const queue = t.boat.queue("q");
  for (const options of [
    { failedWith: "text" },
    { failedWith: null },
    { failedWith, delayMs: 0 },
    { failedWith, runAt: new Date() },
  ])
    expect(await errorOf(queue.add(1, options))).toMatchObject({ code: "invalid-argument" });
  expect(await queue.counts()).toEqual(none);
});

test("a full quota rejects the job, and the error names the queue that fills it", async () => {
  const secret = await t.boat.createKey("app", { write: "queue/q/", quotaBytes: 100_000 });
  const queue = (await t.cluster.connect({ secret })).queue("q");
  const add = () => queue.add("x".repeat(40_000), { failedWith });
  await Promise.all([add(), add()]);
  expect(await errorOf(add())).toMatchObject({
    code: "store-full",
    message: expect.stringContaining('Queue "q" uses'),
  });
  expect(await queue.counts()).toEqual({ ...none, failed: 2 });
});
