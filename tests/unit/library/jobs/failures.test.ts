/** Tests that job failures are contained and reported. */
import { expect, test } from "bun:test";
import { times, useBench } from "../recipe-support.ts";
import { none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

test("a job that always conflicts backs off, emits warnings, and fails with an error that names the key", async () => {
  const queue = t.boat.queue("q");
  const starts: number[] = [];
  await queue.add(0, { id: "a", attempts: 2 });
  await queue.work(
    async (_, { tx }) => {
      starts.push(t.cluster.now);
      await tx.get("status");
      await t.other.put("status", "50");
      tx.put("status", "100");
    },
    { backoffMs: 0 },
  );
  await t.cluster.advance("6s");
  expect([starts.length, starts[9]! - starts[8]! >= 500, warnings[0]?.code]).toEqual([
    20,
    true,
    "conflict",
  ]);
  expect(await queue.get("a")).toMatchObject({
    state: "failed",
    errors: times(2, () => ({ code: "conflict", message: expect.stringContaining('"status"') })),
  });
  expect(warnings.map(({ code }) => code)).toEqual([...times(10, () => "conflict"), "job-failed"]);
});

test("jobs that increment the same counter each run only once", async () => {
  let runs = 0;
  await t.boat.transact((tx) => times(100, (at) => tx.add(t.boat.queue("q"), at)));
  for (const boat of [t.boat, t.other])
    await boat.queue("q").work((_, { tx }) => ++runs && tx.increment("sent"), { concurrency: 8 });
  await t.cluster.advance(500);
  expect([runs, (await t.boat.get("sent"))?.text()]).toEqual([100, "100"]);
});

test("a read-only handler runs again if a key it read has changed", async () => {
  const seen: unknown[] = [];
  await t.boat.put("page", "old");
  await t.boat.queue("q").work(async (_, { tx }) => {
    if (seen.push((await tx.get("page"))?.text()) === 1) await t.other.put("page", "new");
  });
  await t.boat.queue("q").result((await t.boat.queue("q").add(0)).id);
  expect(seen).toEqual(["old", "new"]);
});

test("a failed job records each attempt's stack and cause, and emits a warning if there is no `onError`", async () => {
  const [queue, delays] = [t.boat.queue("q"), []];
  await queue.add(0, { id: "a" });
  const refused = new AggregateError([new Error("connect ECONNREFUSED")]);
  const backoffMs = (attempt, error) => delays.push([attempt, error.message]) && 10;
  await queue.work(
    ({ attempt }) =>
      Promise.reject(attempt < 3 ? new TypeError(`fetch ${attempt}`, { cause: refused }) : refused),
    { backoffMs },
  );
  await t.cluster.advance(200);
  const [stack, cause] = [
    expect.stringContaining("failures.test.ts"),
    expect.stringContaining("ECONNREFUSED"),
  ];
  expect((await queue.get("a"))?.errors).toMatchObject([
    { attempt: 1, name: "TypeError", message: "fetch 1", stack, cause },
    { attempt: 2, message: "fetch 2", stack, cause },
    { attempt: 3, message: "AggregateError", cause },
  ]);
  expect([delays, warnings]).toMatchObject([
    [
      [1, "fetch 1"],
      [2, "fetch 2"],
    ],
    [{ text: 'job "a" in queue "q" has failed: AggregateError', detail: cause }],
  ]);
});

test.each([{ keepIdMs: 0 }, {}])(
  "a handler can add a follow-up job with its own ID (options %j)",
  async (options) => {
    const queue = t.boat.namespace("app/").queue<number>("q");
    await queue.add(1, { id: "tick", ...options });
    await queue.work(
      ({ data }, { tx }) =>
        void (
          data < 4 &&
          tx.add(queue, data + 1, { id: "tick", delayMs: data === 3 ? 9000 : 0, ...options })
        ),
    );
    await t.cluster.advance(100);
    expect([await queue.get("tick"), warnings]).toMatchObject([{ state: "delayed", data: 4 }, []]);
  },
);

test("a job that keeps crashing its workers is isolated, and is the only job that fails", async () => {
  const queue = t.boat.queue("q");
  for (const id of ["a", "b", "bad", "c"]) await queue.add(0, { id });
  for (let death = 0; death < 11; death++) {
    const boat = await t.cluster.connect();
    const handler = ({ id }) =>
      t.cluster.advance(id === "bad" ? 10 : 30).then(() => id === "bad" && boat.close());
    await boat.queue("q").work(handler, { ttlMs: 200, concurrency: 8 });
    await t.cluster.advance(420);
  }
  expect([await queue.summary(), await queue.failed()]).toMatchObject([
    { completed: 3 },
    [{ id: "bad" }],
  ]);
  expect(warnings.at(-1)?.text).toContain("lost the lease 10 times");
});

test("in a full store, a job that must write waits without rerunning, while other jobs finish or record errors", async () => {
  const capacity = { memoryBytes: 200_000, diskBytes: 1e9, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => (server.capacity = capacity) });
  await t.cluster.advance("4s");
  const [queue, runs] = [t.boat.queue("q"), []];
  for (const id of ["writes", "throws", "reads"]) await queue.add(0, { id });
  await t.boat.put("ballast", "x".repeat(190_000));
  for (let at = 0; await t.boat.put(`fill/${at}`, "x".repeat(300)).catch(() => null); at++);
  await queue.pause();
  await queue.resume();
  await queue.work(
    ({ id }, { tx }) => {
      runs.push(id);
      if (id === "throws") throw new Error("broken");
      if (id === "writes") tx.put("export", "x".repeat(150_000));
    },
    { attempts: 1 },
  );
  await t.cluster.advance("3s");
  expect([await queue.counts(), (await queue.get("throws"))?.errors[0]?.stack]).toEqual([
    { ...none, running: 1, failed: 1 },
    expect.stringContaining("failures.test.ts"),
  ]);
  await t.boat.delete("ballast");
  await queue.result("writes");
  expect([runs, warnings.map(({ code }) => code).sort()]).toEqual([
    ["writes", "throws", "reads"],
    ["job-failed", "store-full"],
  ]);
});

test("prefetched jobs that are released keep their order by due time", async () => {
  const [queue, started] = [t.boat.queue<number>("q"), []];
  await t.boat.transact((tx) => times(30, (at) => tx.add(queue, 30 - at, { delayMs: 30 - at })));
  await t.cluster.advance(40);
  await queue.work(async ({ data }) => started.push(data) === 12 && (await t.cluster.advance(200)));
  await t.cluster.advance(500);
  expect(started).toEqual(times(30, (at) => at + 1));
});

test("`limit` applies across all workers and does not use up attempts", async () => {
  const starts: number[] = [];
  await t.boat.transact((tx) => times(12, (at) => tx.add(t.boat.queue("q"), at)));
  const options = { limit: { jobs: 5, windowMs: 400 }, concurrency: 3, attempts: 1 };
  for (const boat of [t.boat, t.other])
    await boat.queue("q").work(() => void starts.push(t.cluster.now), options);
  await t.cluster.advance(200);
  expect(await t.boat.queue("q").counts()).toEqual({ ...none, waiting: 7 });
  await t.cluster.advance(800);
  // A job starts one reply latency after it is admitted, so the gap can be slightly under 400 ms.
  expect([
    starts.length,
    starts.slice(5).every((at, earlier) => at - starts[earlier]! > 390),
  ]).toEqual([12, true]);
});
