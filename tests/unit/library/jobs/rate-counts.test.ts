/** Tests that a rate limit counts exactly the number of handler calls. */
import { expect, test } from "bun:test";
import { times, useBench } from "../recipe-support.ts";
import { collect, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const hourMs = 3_600_000;

test("every job that the rate limit allows starts, even if some jobs are slow", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate: { jobs: 1100, windowMs: hourMs } });
  await queue.addMany(times(60, (data) => ({ data })));
  await queue.work(({ data }) => data % 20 === 19 && t.cluster.advance(200));
  await t.cluster.advance("3s");
  // The window has counted 60 starts, so this limit allows exactly one more.
  await queue.setLimits({ rate: { jobs: 61, windowMs: hourMs } });
  await queue.addMany(times(2, (data) => ({ data })));
  await t.cluster.advance("1s");
  expect(await queue.summary()).toMatchObject({ completed: 61, waiting: 1, blockedBy: "rate" });
});

test("a rate limit set while a worker is prefetching counts only the handler calls made after it", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany(times(400, (data) => ({ data })));
  let calls = 0;
  await queue.work(async () => {
    calls += 1;
    await t.cluster.advance(1);
  });
  await t.cluster.advance(100);
  await queue.setLimits({ rate: { jobs: 30, windowMs: hourMs } });
  const before = calls;
  await t.cluster.advance("2s");
  // A few extra jobs can start before the signal about the new limit reaches the worker.
  expect(calls - before).toBeWithin(30, 34);
});

test.each([
  ["the queue", { rate: { jobs: 3, windowMs: hourMs } }, {}],
  ["its workers", {}, { limit: { jobs: 3, windowMs: hourMs } }],
])(
  "jobs that a stopping worker releases unstarted do not count against the rate limit of %s",
  async (_, limits, options) => {
    const queue = t.boat.queue("q");
    await queue.setLimits(limits, { merge: false });
    await queue.addMany(times(4, (data) => ({ data })));
    // The worker is stopped while its first request for jobs is still in flight.
    await (await queue.work(() => expect.unreachable(), { concurrency: 3, ...options })).stop();
    const seen = await collect(queue, options);
    await t.cluster.advance("1s");
    expect(seen).toEqual([0, 1, 2]);
  },
);

test("a handler rerun after a conflict counts against the rate limit and waits for the next window", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate: { jobs: 2, windowMs: 5000 } });
  await queue.add(0);
  const calledAt: number[] = [];
  const handler = async (_, { tx }) => {
    await tx.get("busy");
    tx.put("done", "");
    if (calledAt.push(t.cluster.now) < 3) await t.other.increment("busy");
  };
  await queue.work(handler, { onError() {} });
  await t.cluster.advance("6s");
  expect(calledAt.map((at) => Math.round((at - calledAt[0]) / 1000))).toEqual([0, 0, 5]);
});
