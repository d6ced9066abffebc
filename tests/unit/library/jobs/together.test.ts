/**
 * Tests queues in combination with the rest of the system: large backlogs, named keys and feature
 * level 2.
 */
import { expect, spyOn, test } from "bun:test";
import { KeyTable } from "../../../../src/store/keys/key-table.ts";
import { gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { collect, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

/**
 * Fills a queue with `jobs` jobs. Returns, for each queue call, how many requests it sends and how
 * many keys the store scans.
 */
async function workOfCalls(name: string, jobs: number): Promise<Record<string, number[]>> {
  const queue = t.boat.queue(name);
  for (let added = 0; added < jobs; added += 1000)
    await t.boat.transact((tx) =>
      times(Math.min(1000, jobs - added), (at) =>
        tx.add(queue, at, { priority: at % 2 && at + added, delayMs: at % 4 < 2 ? 0 : 9e9 }),
      ),
    );
  for (const id of ["a", "b"]) await queue.add(0, { id, delayMs: 8e9 });
  const calls = {
    add: () => queue.add(0, { id: "c", priority: -1 }),
    get: () => queue.get("a"),
    unknown: () => queue.get("0".repeat(24)),
    waiting: () => queue.list({ state: "waiting", limit: 10 }),
    delayed: () => queue.list({ state: "delayed", limit: 10 }),
    summary: () => queue.summary(),
    reschedule: () => queue.reschedule("a", { delayMs: 7e9 }),
    cancel: () => queue.cancel("a"),
    "tx.cancel": () => t.boat.transact((tx) => tx.cancel(queue, "b")),
    pause: () => queue.pause().then(() => queue.resume()),
    repeat: () => queue.repeat("s", 0, { everyMs: 9e9 }).then(() => queue.schedules()),
    async result() {
      const signal = new AbortController();
      await queue.work(({ id }) => id === "c" || gate().opened, {
        prefetch: 0,
        signal: signal.signal,
      });
      await queue.result("c");
      await t.cluster.advance(50);
      signal.abort();
      await t.cluster.advance(50);
    },
  };
  let keys = 0;
  const spies = (["keysFrom", "keysBefore"] as const).map((method) => {
    const original = KeyTable.prototype[method];
    return spyOn(KeyTable.prototype, method).mockImplementation(function* (
      this: KeyTable,
      ...rest
    ) {
      for (const key of original.apply(this, rest)) yield ++keys && key;
    });
  });
  const work = {};
  try {
    for (const [call, run] of Object.entries(calls)) {
      keys = 0;
      work[call] = [(await requestsOf(run)).length, keys];
    }
  } finally {
    for (const spy of spies) spy.mockRestore();
  }
  return work;
}

// To test at scale, run `JOBS=1000000 bun test --timeout 600000`. It takes a few minutes.
const many = Number(process.env.JOBS ?? 2000);

test(`each queue call does the same amount of work with 100 jobs as with ${many} [slow]`, async () => {
  const few = await workOfCalls("q", 100);
  await t.restart({});
  expect([await workOfCalls("q", many), few.waiting[1] > 10]).toEqual([few, true]);
});

test("a named key can use every queue feature in its namespace", async () => {
  const secret = await t.boat.createKey("app", { write: "app/" });
  const boat = (await t.cluster.connect({ secret })).namespace("app/");
  const queue = boat.queue("q");
  await queue.work((_, { progress }) => progress(1).then(() => "done"), {
    limit: { jobs: 5, windowMs: 100 },
  });
  await queue.pause();
  await queue.repeat("beat", 0, { everyMs: 100, priority: 1 });
  for (const id of ["a", "b", "c"]) await queue.add(0, { id, delayMs: 9000 });
  const changes = [
    await queue.reschedule("a", { delayMs: 0 }),
    await queue.cancel("b"),
    await boat.transact((tx) => tx.cancel(queue, "c")),
  ];
  await t.cluster.advance(120);
  await queue.removeSchedule("beat");
  await queue.resume();
  expect([changes, await queue.result("a")]).toEqual([[true, true, true], "done"]);
  await t.cluster.advance(50);
  expect([
    (await queue.list({ state: "completed" })).length,
    (await queue.summary()).completed,
    warnings,
  ]).toEqual([2, 2, []]);
});

test("in a full store, jobs can be read, rescheduled and cancelled, and a worker with a `limit` drains the queue", async () => {
  const capacity = { memoryBytes: 200_000, diskBytes: 1e9, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => (server.capacity = capacity) });
  await t.cluster.advance("4s");
  const queue = t.boat.queue("q");
  for (const id of ["a", "b", "c", "d"]) await queue.add(id, { id, delayMs: 9e6, priority: 1 });
  await queue.repeat("beat", "tick", { everyMs: 60_000 });
  await t.boat.put("ballast", "x".repeat(190_000));
  const fill = async () => {
    for (const size of [300, 0])
      while (await t.boat.put(`${t.cluster.now}`, "x".repeat(size)).catch(() => null));
  };
  const calls = [
    () => queue.reschedule("a", { delayMs: 0 }),
    () => queue.reschedule("b", { delayMs: 0 }),
    () => queue.cancel("c"),
    () => t.boat.transact((tx) => tx.cancel(queue, "d")),
  ];
  for (const call of calls) expect(await fill().then(call)).toBe(true);
  await fill();
  const seen = await collect(queue, { limit: { jobs: 1, windowMs: 300 } });
  await t.cluster.advance(200);
  expect(seen).toEqual(["a"]);
  await t.cluster.advance(300);
  expect([seen, (await queue.get("b"))?.state, warnings]).toEqual([["a", "b"], "completed", []]);
  // A schedule's run may use the reserve.
  await fill();
  await t.cluster.skip("1m");
  await t.cluster.advance("2s");
  expect([seen, warnings]).toEqual([["a", "b", "tick"], []]);
});

test("downtime counts toward delays, schedules and job retention, but a paused queue stays paused", async () => {
  const [queue, paused] = [t.boat.queue("q"), t.boat.queue("paused")];
  const seen: unknown[] = [];
  const handler = ({ data }) => (data === "fails" ? Promise.reject(new Error()) : seen.push(data));
  for (const one of [queue, paused]) await one.work(handler, { attempts: 1, onError: () => 0 });
  await paused.pause();
  await paused.add("paused");
  await queue.add("fails", { id: "fails", keepFailedMs: 86_400_000 });
  await queue.add("reminder", { id: "reminder", delayMs: 86_400_000, priority: -1 });
  await queue.add("later", { id: "later", runAt: t.cluster.timeOfDay + 9 * 86_400_000 });
  await queue.repeat("hourly", "tick", { cron: "0 * * * *" });
  const result = queue.result("reminder");
  await t.cluster.advance(50);
  t.cluster.kill(1);
  await t.cluster.skip("3d");
  await t.cluster.restart();
  await result;
  await t.cluster.advance("3s");
  expect([seen.toSorted(), await queue.get("fails"), await queue.cancel("later")]).toEqual([
    ["reminder", "tick"],
    null,
    true,
  ]);
});
