/** A rate limit counts the calls of the handler, no more and no fewer. */
import { expect, test } from "bun:test";
import { times, useBench } from "../recipe-support.ts";
import { collect, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const hourMs = 3_600_000;

test("all permitted jobs start, although some are slow", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate: { jobs: 1100, windowMs: hourMs } });
  await queue.addMany(times(60, (data) => ({ data })));
  await queue.work(({ data }) => data % 20 === 19 && t.cluster.advance(200));
  await t.cluster.advance("3s");
  // The window has counted 60, so exactly one more fits under this limit.
  await queue.setLimits({ rate: { jobs: 61, windowMs: hourMs } });
  await queue.addMany(times(2, (data) => ({ data })));
  await t.cluster.advance("1s");
  expect(await queue.summary()).toMatchObject({ completed: 61, waiting: 1, blockedBy: "rate" });
});

test("a rate that is set while a worker prefetches counts exactly the later calls", async () => {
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
  // The signal needs a moment to reach the worker.
  expect(calls - before).toBeWithin(30, 34);
});

test.each([
  ["the queue", { rate: { jobs: 3, windowMs: hourMs } }, {}],
  ["its workers", {}, { limit: { jobs: 3, windowMs: hourMs } }],
])(
  "jobs that a stopping worker returns unstarted do not use the rate of %s",
  async (_, limits, options) => {
    const queue = t.boat.queue("q");
    await queue.setLimits(limits);
    await queue.addMany(times(4, (data) => ({ data })));
    // Its first request for jobs is on its way.
    await (await queue.work(() => expect.unreachable(), { concurrency: 3, ...options })).stop();
    const seen = await collect(queue, options);
    await t.cluster.advance("1s");
    expect(seen).toEqual([0, 1, 2]);
  },
);

test("a call after a conflict counts too, and waits for the window", async () => {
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
