/** Tests workers on a queue that has limits and groups. */
import { expect, test } from "bun:test";
import { sampled } from "../../../support/harness/sweep.ts";
import { gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { collect, none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

const takesOf = async (work: () => Promise<unknown>): Promise<number> =>
  (await requestsOf(work)).filter((name) => name === "txn").length;

test("a job in a group keeps its slot across lease renewals, and can be retried and completed", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ runningPerGroup: 1 });
  for (const id of ["a", "b"]) await queue.add(0, { id, group: "g~%" });
  const first = gate();
  const runs: string[] = [];
  const handler = async ({ id, attempt, group }) => {
    runs.push(`${id} ${attempt} ${group}`);
    if (runs.length === 1) await first.opened.then(() => Promise.reject(new Error("once")));
  };
  await queue.work(handler, { concurrency: 2, ttlMs: 300, backoffMs: 0 });
  await t.cluster.advance(1000);
  expect([runs, await queue.counts()]).toEqual([["a 1 g~%"], { ...none, waiting: 1, running: 1 }]);
  first.open();
  await t.cluster.advance(300);
  expect([runs.toSorted(), warnings]).toEqual([["a 1 g~%", "a 2 g~%", "b 1 g~%"], []]);
  expect(await queue.get("a")).toMatchObject({ state: "completed", group: "g~%" });
});

test.each(["stops", "dies"])("a job stays first in its group if its worker %s", async (end) => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ runningPerGroup: 1 });
  for (const data of [1, 2]) await queue.add(data, { group: "g" });
  const worker = await t.other.queue("q").work(() => gate().opened, { ttlMs: 500 });
  await t.cluster.advance(100);
  const seen = await collect(queue, { ttlMs: 500 });
  await t.cluster.advance(100);
  expect(seen).toEqual([]);
  if (end === "stops") await worker.stop({ timeoutMs: 0 });
  else t.other.close();
  await t.cluster.advance(1000);
  expect(seen).toEqual([1, 2]);
});

test("a suspect job is not starved by a large group", async () => {
  const queue = t.boat.queue("q");
  await queue.add("suspect", { group: "small" });
  for (let crashes = 0; crashes < 2; crashes++) {
    const boat = await t.cluster.connect();
    await boat.queue("q").work(() => gate().opened, { ttlMs: 300 });
    await t.cluster.advance(100);
    boat.close();
    await t.cluster.advance(400);
  }
  // While the queue is paused, the worker requeues the expired job but does not claim it.
  await queue.pause();
  const seen = await collect(queue, { concurrency: 4 });
  await t.boat.transact((tx) => times(60, (at) => tx.add(queue, at, { group: "large" })));
  await t.cluster.advance(100);
  await queue.resume();
  await t.cluster.advance(1000);
  expect(seen.slice(0, 4)).toContain("suspect");
});

test.each(sampled([{ running: 1 }, { runningPerGroup: 1 }], 2))(
  "a worker held back by %j sends no requests until a slot frees up, except for its check once a minute",
  async (limits) => {
    const queue = t.boat.queue("q");
    await queue.setLimits(limits);
    for (const data of [1, 2]) await queue.add(data, { group: "g" });
    const first = gate();
    const worker = await t.other.queue("q").work(() => first.opened, { ttlMs: 600_000 });
    await t.cluster.advance(100);
    const seen = await collect(queue, { ttlMs: 600_000 });
    await t.cluster.advance(100);
    expect(await requestsOf(() => t.cluster.advance("50s"))).toEqual([]);
    // The check finds the waiting job, and cannot know that a limit still holds it back.
    expect(await requestsOf(() => t.cluster.advance("50s"))).toEqual(["list", "txn", "txn"]);
    expect(seen).toEqual([]);
    first.open();
    await worker.stop();
    await t.cluster.advance(50);
    expect(seen).toEqual([2]);
  },
);

test("a rate-limited worker is woken by new limits, but not by new jobs [slow]", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate: { jobs: 1, windowMs: 30_000 } });
  for (const data of [0, 1]) await queue.add(data);
  const seen = await collect(t.other.queue("q"));
  await t.cluster.advance(100);
  const addAll = async () => {
    for (let part = 0; part < 3; part++)
      await t.boat.transact((tx) => times(150, () => tx.add(queue, 2)));
    await t.cluster.advance(100);
  };
  expect([await takesOf(addAll), seen]).toEqual([3, [0]]);
  await queue.setLimits({}, { merge: false });
  await t.cluster.advance(100);
  expect(seen.length).toBeGreaterThan(1);
});

test("a worker does not prefetch under a rate limit, so released jobs never waste the allowance", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate: { jobs: 40, windowMs: 30_000 } });
  await t.boat.transact((tx) => times(60, (at) => tx.add(queue, at)));
  const slow = gate();
  let starts = 0;
  await queue.work(() => (++starts === 20 ? slow.opened : undefined));
  await t.cluster.advance(1000);
  slow.open();
  await t.cluster.advance(1000);
  expect(starts).toBe(40);
});

test("a prefetched job can be rescheduled, but a job that has started cannot", async () => {
  const queue = t.boat.queue("q");
  await t.boat.transact((tx) => times(60, (at) => tx.add(queue, at, { id: `${at}` })));
  let last = -1;
  await t.other.queue("q").work(({ data }) => {
    last = data as number;
    return last === 20 ? gate().opened : undefined;
  });
  while (last < 20) await t.cluster.advance(1);
  expect((await queue.get("21"))?.state).toBe("running");
  expect(await queue.reschedule("21", { delayMs: 60_000 })).toBe(true);
  expect([(await queue.get("21"))?.state, last]).toEqual(["delayed", 20]);
  expect(await queue.reschedule("20", { delayMs: 60_000 })).toBe(false);
});

test("a job is not claimed while its worker's `limit` is used up", async () => {
  const queue = t.boat.queue("q");
  for (const id of ["a", "b"]) await queue.add(id, { id });
  const stored = () => t.boat.list({ prefix: "queue/q/:waiting/" });
  const before = await stored();
  await collect(queue, { concurrency: 2, limit: { jobs: 1, windowMs: 30_000 } });
  await t.cluster.advance(200);
  expect((await stored()).map(({ revision }) => revision)).toEqual([before[1]!.revision]);
});

test("a worker runs schedules with every `overlap` setting", async () => {
  const queue = t.boat.queue("q");
  for (const overlap of ["allow", "skip", "wait"] as const)
    await queue.repeat(overlap, overlap, { everyMs: 10_000, overlap });
  const seen = await collect(queue);
  await t.cluster.advance("11s");
  expect(new Set(seen)).toEqual(new Set(["allow", "skip", "wait"]));
});
