/** Tests looking up jobs, changing them and waiting for their results. */
import { expect, test } from "bun:test";
import { PermanentError } from "../../../../src/index.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { collect, earlierRelease, none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const idsOf = async (queue, state) => (await queue.list({ state })).map(({ id }) => id);

test.each([{}, { priority: 3 }])(
  "`get` and `list` track a job with options %j through its states",
  async (options) => {
    const [queue, done] = [t.boat.namespace("app/").queue("q"), gate()];
    const runAt = t.cluster.timeOfDay + 500;
    const { id } = await queue.add({ to: "ann" }, { runAt: new Date(runAt), ...options });
    const look = async () => {
      const job = (await queue.get(id))!;
      expect(await queue.list({ state: job.state })).toEqual([job]);
      return job;
    };
    expect(await look()).toMatchObject({
      id,
      state: "delayed",
      data: { to: "ann" },
      times: { runAt },
      ...options,
    });
    await t.cluster.advance(600);
    expect([(await look()).state, (await queue.summary()).oldestWaitingMs >= 100]).toEqual([
      "waiting",
      true,
    ]);
    await queue.work(
      async ({ attempt }, { progress }) => {
        if (attempt === 1) throw new Error("not yet");
        for (const percent of [10, 20, 30]) void progress({ percent });
        await done.opened;
        return { pages: 3 };
      },
      { backoffMs: 200, ttlMs: 300 },
    );
    await t.cluster.advance(50);
    expect(await look()).toMatchObject({
      state: "delayed",
      attempts: 1,
      errors: [{ attempt: 1, message: "not yet" }],
    });
    // This is long enough for the lease to be renewed several times.
    await t.cluster.advance(600);
    const {
      worker,
      times: { startedAt },
    } = await look();
    expect(await look()).toMatchObject({
      state: "running",
      progress: { percent: 30 },
      worker: expect.stringMatching(/\/1$/),
    });
    done.open();
    expect(await queue.result(id)).toEqual({ pages: 3 });
    const completed = await look();
    expect(completed).toMatchObject({
      state: "completed",
      data: { to: "ann" },
      result: { pages: 3 },
      worker,
      times: { startedAt },
    });
    expect(completed.times.finishedAt! - startedAt!).toBeGreaterThan(400);
    await t.cluster.skip("6m");
    expect([await queue.get(id), await t.boat.count()]).toEqual([null, ["clock", "totals"].length]);
  },
);

test("due jobs start in order of ascending priority value, and `list` uses the same order", async () => {
  const queue = t.boat.queue("q");
  const priorities = [5, 0, -1, 5, 0, 2 ** 31 - 1, -7];
  for (const [at, priority] of priorities.entries()) await queue.add(at, { id: `${at}`, priority });
  await queue.add(7, { id: "7", attempts: 1 });
  await queue.add(8, { id: "8" });
  await queue.add(9, { id: "9", priority: -9, delayMs: 5000 });
  const pages = [await queue.list({ state: "waiting", limit: 2 })];
  while (pages.at(-1)!.next)
    pages.push(await queue.list({ state: "waiting", limit: 2, after: pages.at(-1)!.next }));
  const order = [6, 2, 1, 4, 7, 8, 0, 3, 5];
  expect([pages.flat().map(({ data }) => data), await queue.counts()]).toEqual([
    order,
    { ...none, waiting: 9, delayed: 1 },
  ]);
  const seen = await collect(queue);
  await t.cluster.advance(200);
  expect(seen).toEqual(order);
  await t.cluster.skip("5s");
  expect(seen.at(-1)).toBe(9);
});

test("the most urgent job starts first, even if more delayed jobs are due than one request can sort [slow]", async () => {
  const queue = t.boat.queue("q");
  await t.boat.transact((tx) =>
    times(1100, (at) => tx.add(queue, at, { priority: 2000 - at, delayMs: 50 })),
  );
  await t.cluster.advance(50);
  const first = Promise.withResolvers();
  await queue.work(({ data }) => void first.resolve(data) ?? gate().opened);
  expect(await first.promise).toBe(1099);
});

test("cancelling removes a job; a running job has its signal aborted and commits nothing", async () => {
  const [queue, done] = [t.boat.queue("q"), gate()];
  let signal!: AbortSignal;
  await t.other.queue("q").work(async (_, context) => {
    signal = context.signal;
    context.tx.put("written", "");
    await done.opened;
  });
  for (const [id, delayMs] of [
    ["running", 0],
    ["waiting", 0],
    ["delayed", 500],
  ] as const)
    await queue.add(0, { id, delayMs });
  const result = errorOf(queue.result("running"));
  for (const id of ["waiting", "delayed", "running"])
    expect([await queue.cancel(id), await queue.cancel(id), await queue.get(id)]).toEqual([
      true,
      false,
      null,
    ]);
  await t.cluster.advance(20);
  expect([signal.reason.code, (await result).code]).toEqual(["job-cancelled", "job-cancelled"]);
  done.open();
  await t.cluster.advance(600);
  expect([await t.boat.get("written"), await queue.counts(), warnings]).toEqual([null, none, []]);
  expect((await queue.add(0, { id: "running" })).added).toBe(true);
  await queue.result("running");
  expect(await queue.cancel("running")).toBe(false);
});

test("tx.add and tx.cancel apply in call order, and not at all if the transaction fails", async () => {
  const boat = t.boat.namespace("app/");
  const queue = boat.queue("q");
  for (const id of ["replaced", "kept"]) await queue.add(1, { id, delayMs: 9000 });
  await errorOf(
    boat.transact(async (tx) => (await tx.cancel(queue, "kept")) && Promise.reject(new Error())),
  );
  const duplicates: string[] = [];
  const results = await boat.transact(async (tx) => {
    void tx.cancel(queue, "replaced");
    tx.add(queue, 2, { id: "replaced" });
    tx.add(queue, 2, { id: "kept", onDuplicate: (id) => duplicates.push(id) });
    return [await tx.cancel(queue, tx.add(queue, 3)), await tx.cancel(queue, "unknown")];
  });
  expect([results, duplicates, warnings]).toEqual([[true, false], ["kept"], []]);
  expect([
    await queue.list({ state: "waiting" }),
    await queue.list({ state: "delayed" }),
  ]).toMatchObject([[{ id: "replaced", data: 2 }], [{ id: "kept", data: 1 }]]);
  await boat.transact((tx) => tx.add(queue, 2, { id: "kept" }));
  expect(warnings).toMatchObject([{ code: "job-not-added" }]);
});

test("no worker claims jobs from a paused queue, including workers from an earlier release", async () => {
  const queue = t.boat.queue("q");
  const seen = await collect(t.other.queue("q"));
  await queue.pause();
  await queue.add(1);
  await queue.add(2, { priority: -1 });
  await t.cluster.advance(100);
  expect([seen, await earlierRelease(t.boat).take(), await t.boat.queues()]).toEqual([
    [],
    { entries: [], nextMs: 1000 },
    ["q"],
  ]);
  expect([await queue.summary(), (await idsOf(queue, "waiting")).length]).toMatchObject([
    { waiting: 2, isPaused: true },
    2,
  ]);
  await queue.resume();
  await t.cluster.advance(50);
  expect(seen).toEqual([2, 1]);
});

test("`result` waits without polling, and reports every way a job can finish", async () => {
  const queue = t.boat.queue<string>("q");
  const circular = {};
  circular.self = circular;
  const results = {
    text: "ok",
    nothing: undefined,
    circular,
    map: new Map(),
    large: "x".repeat(300_000),
  };
  for (const id of [...Object.keys(results), "throws"]) await queue.add(id, { id });
  const first = queue.result("text");
  expect((await errorOf(queue.result("text", { timeoutMs: 50 }))).code).toBe("job-pending");
  expect(await requestsOf(() => t.cluster.advance("2s"))).toEqual([]);
  const failure = errorOf(queue.result("throws"));
  await queue.work(({ id }) =>
    id in results ? results[id] : Promise.reject(new PermanentError("no such user")),
  );
  expect([await first, await queue.result("nothing")]).toEqual(["ok", undefined]);
  for (const id of ["circular", "map", "large"])
    expect([(await errorOf(queue.result(id))).code, (await queue.get(id))?.state]).toEqual([
      "result-not-kept",
      "completed",
    ]);
  for (const error of [await failure, await errorOf(queue.result("throws"))])
    expect([error.code, error.cause.name, error.cause.message]).toEqual([
      "job-failed",
      "PermanentError",
      "no such user",
    ]);
  expect([
    (await errorOf(queue.result("other"))).code,
    (await queue.get("throws"))?.attempts,
  ]).toEqual(["job-unknown", 1]);
});

test("failed and completed jobs are listed newest first, and failed jobs expire after `keepFailedMs`", async () => {
  const queue = t.boat.queue<boolean>("q");
  await queue.work(({ data }) => (data ? Promise.reject(new Error("no")) : 0), {
    attempts: 1,
    keepFailedMs: 60_000,
  });
  for (const id of ["b", "c", "a"]) {
    await queue.add(true, { id, ...(id === "c" ? { keepFailedMs: 300 } : {}) });
    await queue.add(false, { id: id + id });
    await t.cluster.advance(20);
  }
  const page = await queue.list({ state: "failed", limit: 2 });
  expect([page, await queue.list({ state: "failed", after: page.next })]).toMatchObject([
    [{ id: "a" }, { id: "c" }],
    [{ id: "b" }],
  ]);
  expect(await idsOf(queue, "completed")).toEqual(["aa", "cc", "bb"]);
  await queue.retry("b");
  await t.cluster.advance(1000);
  expect([
    await idsOf(queue, "failed"),
    await queue.get("c"),
    (await queue.get("b"))?.errors.length,
  ]).toEqual([["b", "a"], null, 2]);
});

test("completed jobs without an explicit ID use a bounded amount of the store [slow]", async () => {
  const queue = t.boat.queue("q");
  await queue.work(() => "r".repeat(200_000));
  let id = "";
  for (let count = 0; count < 30; count++) {
    id = (await queue.add(count)).id;
    await queue.result(id);
  }
  expect([(await queue.summary()).completed <= 24, (await queue.get(id))?.state]).toEqual([
    true,
    "completed",
  ]);
});

test("`get` and `list` find jobs that an earlier release added, retried, failed or completed", async () => {
  const [queue, old] = [t.boat.queue("q"), earlierRelease(t.boat)];
  const random = "0123456789abcdef01234567";
  await old.add(random, 0, 5000);
  expect([
    (await queue.get(random))?.state,
    await queue.cancel(random),
    await queue.get(random),
  ]).toEqual(["delayed", true, null]);
  for (const id of ["retried", "failed", "completed", "cancelled"]) await queue.add(0, { id });
  const { id } = await queue.add(0);
  await queue.add(0, { id: "new", attempts: 1 });
  const { entries } = await old.take();
  expect([entries.length, await queue.cancel("cancelled")]).toEqual([5, true]);
  await Promise.all([
    old.retry(entries[0], 5000),
    old.fail(entries[1]),
    old.complete(entries[2]),
    old.complete(entries[4]),
  ]);
  const jobs = await Promise.all(
    ["retried", "failed", "completed", id, "new"].map((one) => queue.get(one)),
  );
  expect(jobs.map((job) => job?.state)).toEqual([
    "delayed",
    "failed",
    "completed",
    undefined,
    "waiting",
  ]);
  expect([await queue.list({ state: "failed" }), await idsOf(queue, "completed")]).toMatchObject([
    [{ errors: [{ message: "old" }] }],
    ["completed"],
  ]);
});

test("`result` rejects with result-not-kept if a worker from an earlier release completes the job", async () => {
  const [queue, old] = [t.boat.queue("q"), earlierRelease(t.boat)];
  await queue.add(0, { id: "a" });
  const error = errorOf(queue.result("a", { timeoutMs: 1000 }));
  await t.cluster.advance(50);
  await old.complete((await old.take()).entries[0]);
  expect(await error).toMatchObject({
    code: "result-not-kept",
    message: expect.stringContaining("earlier release"),
  });
});

test("jobs completed in the same batch can be listed page by page", async () => {
  const queue = t.boat.queue("q");
  await t.boat.transact((tx) => times(40, (at) => tx.add(queue, at)));
  await collect(queue);
  await t.cluster.advance(200);
  const pages = [await queue.list({ state: "completed", limit: 3 })];
  while (pages.at(-1)!.next)
    pages.push(await queue.list({ state: "completed", limit: 3, after: pages.at(-1)!.next }));
  const notes = await t.boat.count({ prefix: "queue/q/:recent/" });
  expect([
    pages.flat().map(({ data }) => data),
    (await queue.summary()).completed,
    notes < 30,
  ]).toEqual([times(40, (at) => 39 - at), 40, true]);
});

test("completed jobs from a long backlog are retained, even if they are quick and return no result [slow]", async () => {
  const queue = t.boat.queue<number>("q");
  const ids = await t.boat.transact((tx) => times(1500, (at) => tx.add(queue, at)));
  await collect(queue);
  await queue.result(ids.at(-1)!);
  expect([await queue.result(ids[1400]!), (await queue.summary()).completed]).toEqual([
    undefined,
    1500,
  ]);
});
