/** Tests that a rate limit counts exactly the number of handler calls. */
import { expect, test } from "bun:test";
import { gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { atLevel, collect, useWarnings } from "./support.ts";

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

test("prefetched jobs that a stopping worker releases do not count against the rate limit", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate: { jobs: 1000, windowMs: hourMs } });
  await queue.addMany(times(100, (data) => ({ data })));
  const slowJob = gate();
  const worker = await queue.work(
    ({ data }) => data === 20 && (slowJob.open() ?? t.cluster.advance(30)),
  );
  await slowJob.opened;
  expect((await queue.counts()).running).toBeGreaterThan(5);
  await worker.stop();
  await queue.setLimits({ rate: { jobs: 23, windowMs: hourMs } });
  const seen = await collect(queue);
  await t.cluster.advance("1s");
  expect(seen).toEqual([21, 22]);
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

/** Runs 200 quick jobs. Returns the number of transactions, and the milliseconds that they took. */
async function runQuickJobs(limits: object, options = {}, boat = t.boat) {
  const queue = boat.queue("q");
  await queue.setLimits(limits, { merge: false });
  await queue.addMany(times(200, (data) => ({ data })));
  const [startedAt, done] = [t.cluster.now, gate()];
  let left = 200;
  const requests = await requestsOf(async () => {
    const onCompleted = () => --left || done.open();
    await using _worker = await queue.work(() => {}, { onCompleted, ...options });
    await done.opened;
  });
  const transactions = requests.filter((name) => name === "txn").length;
  return { transactions, ms: t.cluster.now - startedAt };
}

const ample = { jobs: 1e6, windowMs: 1000 };

test.each([
  ["the queue", { rate: ample }, {}],
  ["the worker", {}, { limit: ample }],
])("jobs share commits under a rate of %s that is never reached", async (_, limits, options) => {
  const secret = await t.boat.createKey("app", { write: "app/" });
  const boat = (await t.cluster.connect({ secret })).namespace("app/");
  expect((await runQuickJobs(limits, options, boat)).transactions).toBeLessThanOrEqual(30);
});

test.each([
  ["at level 11", atLevel(11)],
  ["on a slow disk", { prepare: (server) => (server.nextSyncMs = () => 60) }],
])("%s, a job under a rate takes only its claim and its completion [slow]", async (_, setup) => {
  await t.restart(setup);
  expect((await runQuickJobs({ rate: ample })).transactions).toBeWithin(400, 415);
});

test("prefetching delays a queue that needs its whole rate only once [slow]", async () => {
  const rate = { jobs: 20, windowMs: 200 };
  const { ms } = await runQuickJobs({ rate }, { concurrency: 2 });
  expect(ms).toBeWithin(9 * rate.windowMs, 9 * rate.windowMs + 250);
});

test("a worker that is refused prefetching does not keep asking for it", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate: { jobs: 50, windowMs: hourMs } });
  await queue.addMany(times(49, (data) => ({ data })));
  const requests = await requestsOf(async () => {
    await queue.work(({ data }) => data === 40 && t.cluster.advance(300));
    await t.cluster.advance("1s");
  });
  expect((await queue.summary()).completed).toBe(49);
  expect(requests.filter((name) => name === "txn").length).toBeLessThanOrEqual(72);
});
