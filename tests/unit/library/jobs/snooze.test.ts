/** Tests snoozing at its limits. The public suite covers the ordinary cases. */
import { expect, test } from "bun:test";
import { SnoozeError } from "../../../../src/index.ts";
import { errorOf, useBench } from "../recipe-support.ts";
import { none } from "./support.ts";

const t = useBench();

test("a job that is snoozed beyond the longest delay is delayed, and does not count as crashed", async () => {
  const queue = t.boat.queue("q");
  await queue.add(0, { id: "a" });
  const errors = [];
  const snooze = () => Promise.reject(new SnoozeError({ runAt: new Date("2999-12-31") }));
  await queue.work(snooze, { onError: (error) => errors.push(error.message) });
  await t.cluster.advance("15s");
  expect([errors, await queue.counts()]).toEqual([[], { ...none, delayed: 1 }]);
  expect((await queue.get("a")).crashes).toBeUndefined();
});

test("a handler can pause its group and snooze its job under a full quota", async () => {
  const secret = await t.boat.createKey("app", { write: "queue/q/", quotaBytes: 20_000 });
  const queue = (await t.cluster.connect({ secret })).queue("q");
  await queue.add(0, { id: "a", group: "g" });
  await t.boat.put("queue/q/:filler", "x".repeat(30_000));
  expect((await errorOf(queue.add(0))).code).toBe("store-full");
  let runs = 0;
  await queue.work(async () => {
    if (++runs > 1) return "done";
    await queue.pause({ group: "g", forMs: 5000 });
    throw new SnoozeError({ delayMs: 1000 });
  });
  await t.cluster.advance("4s");
  expect(runs).toBe(1);
  await t.cluster.advance("2s");
  expect(await queue.get("a")).toMatchObject({ state: "completed", attempts: 0 });
});
