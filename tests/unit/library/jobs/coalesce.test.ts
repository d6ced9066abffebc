/** Tests `coalesce` and `restartDelay`. tests/support/model/coalescing.ts does so under faults. */
import { expect, test } from "bun:test";
import { type Queue, SnoozeError } from "../../../../src/index.ts";
import { unlessFull } from "../../../../src/library/queue/jobs.ts";
import { errorOf, gate, times, useBench } from "../recipe-support.ts";
import { atLevel, collect, none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const coalesce = "page/7";
const debounced = { coalesce, delayMs: 5000, restartDelay: true };

test("a waiting job gets the new data and name, and keeps its ID, place, due time and options", async () => {
  const q = t.boat.queue("q");
  const { id } = await q.add("old", { coalesce, name: "first", priority: 2, delayMs: 1000 });
  await q.add("other", { coalesce: "x", priority: 2, delayMs: 1000 });
  const before = await q.get(id);
  const data = { text: 'ü"},', id: 1, overlap: "wait" };
  expect(await q.add(data, { coalesce, name: "second", priority: 9 })).toEqual({
    id,
    added: false,
  });
  expect(await q.get(id)).toEqual({
    ...before,
    data,
    name: "second",
    coalesce,
    schedule: undefined,
  });
  const seen = await collect(q);
  await t.cluster.advance("2s");
  expect(seen).toEqual([data, "other"]);
  expect(await q.get(id)).toMatchObject({ state: "completed", coalesce });
  expect((await q.add("again", { coalesce })).added).toBe(true);
});

test("`restartDelay` changes only the due time, and every caller gets the result", async () => {
  const q = t.boat.queue("q");
  await q.work(({ data }) => data);
  const { id } = await q.add(0, { coalesce, priority: 3, delayMs: 5000 });
  const results = [];
  for (const data of [1, 2, 3]) {
    await t.cluster.advance("3s");
    expect(await q.add(data, debounced)).toEqual({ id, added: false });
    results.push(q.result(id, { timeoutMs: 60_000 }));
  }
  await q.add("urgent", { coalesce: "x", priority: 1, delayMs: 9000 });
  await t.cluster.advance(4800);
  const { key } = (await t.boat.list({ prefix: "queue/q/:waiting_grouped/" }))[0];
  expect(key).toContain("-80000003~");
  await t.cluster.advance(400);
  expect(await Promise.all(results)).toEqual([3, 3, 3]);
});

test("`restartDelay` replaces a job's `runAt`, so a clock correction cannot bring it back", async () => {
  const q = t.boat.queue("q");
  const stored = async () => (await t.boat.list({ prefix: "queue/q/:waiting_grouped/" }))[0].json();
  await q.add(0, { coalesce, runAt: 4e12 });
  await q.add(1, { coalesce, runAt: 5e12, restartDelay: true });
  expect((await stored()).runAt).toBe(5e12);
  await q.add(2, debounced);
  expect(await stored()).not.toHaveProperty("runAt");
});

test("concurrent callers share one successor, which is listed, counted and can be canceled", async () => {
  const q = t.boat.queue("q");
  const held = gate();
  await q.work(() => held.opened, { concurrency: 4 });
  await q.add("first", { coalesce });
  await t.cluster.advance(100);
  const add = (at) => [t.boat, t.other][at % 2].queue("q").add(at, { coalesce });
  const results = await Promise.all(times(40, add));
  const [{ id }] = results;
  expect(results.filter((one) => one.added || one.id !== id)).toEqual([{ id, added: true }]);
  expect(await q.counts()).toEqual({ ...none, running: 1, waiting: 1 });
  expect([...(await q.list({ state: "waiting" }))]).toMatchObject([{ id, coalesce }]);
  expect(await q.groups()).toEqual([]);
  expect(await q.cancel({ state: "waiting" })).toBe(1);
  expect((await add(0)).added).toBe(true);
});

test("`cancel` succeeds while its job keeps getting new data", async () => {
  const q = t.boat.queue("q");
  const { id } = await q.add(0, { coalesce });
  const keepAdding = async () => {
    while ((await t.other.queue("q").add(1, { coalesce })).id === id);
  };
  expect((await Promise.all([q.cancel(id), ...times(3, keepAdding)]))[0]).toBe(true);
});

test.each([0, 50])(
  "canceling a snoozed job starts its successor with a delay of %d ms",
  async (delayMs) => {
    const q = t.boat.queue("q");
    await q.work(({ data }) => data || Promise.reject(new SnoozeError({ delayMs: 1e6 })));
    const first = await q.add(0, { coalesce });
    await t.cluster.advance(100);
    const { id } = await q.add(1, { coalesce, delayMs, priority: -1 });
    await t.cluster.advance("1s");
    expect((await q.get(id)).state).toBe("waiting");
    await q.cancel(first.id);
    await t.cluster.advance(100);
    expect((await q.get(id)).state).toBe("completed");
  },
);

test.each(["ID", "selector"])(
  "a failed job that is retried by %s runs its own data first",
  async (by) => {
    const q = t.boat.queue("q");
    const worker = await q.work(() => Promise.reject(new Error()), { attempts: 1, onError() {} });
    const failed = await q.add("failed", { coalesce });
    await t.cluster.advance(100);
    await worker.stop();
    const { id } = await q.add("new", { coalesce });
    await q.retry(by === "ID" ? failed.id : { all: true });
    expect(await q.add("newest", { coalesce })).toEqual({ id, added: false });
    const seen = await collect(q);
    await t.cluster.advance("1s");
    expect(seen).toEqual(["failed", "newest"]);
  },
);

test.each([{ coalesce }, debounced])("the last call sets or removes the name (%j)", async (how) => {
  const [q, other] = [t.boat.queue("q"), t.other.queue("q")];
  const { id } = await q.add(0, how);
  const nameAfter = async (add: Promise<unknown>) => add.then(async () => (await q.get(id)).name);
  expect(await nameAfter(other.add(1, { ...how, name: 'a"ü' }))).toBe('a"ü');
  expect(await nameAfter(q.addMany(["b", "c"].map((name) => ({ ...how, name, data: 2 }))))).toBe(
    "c",
  );
  expect(await nameAfter(t.other.transact((tx) => tx.add(other, 3, how)))).toBeUndefined();
  await q.add({ name: "inner" }, { ...how, name: "last" });
  await q.work(({ name, data }) => [name, data]);
  expect(await q.result(id)).toEqual(["last", { name: "inner" }]);
});

/** Lets one job fail for each of the given coalescing keys, and returns the last one's ID. */
async function failJobs(q: Queue, keys: readonly string[]): Promise<string> {
  const worker = await q.work(() => Promise.reject(new Error()), { attempts: 1, onError() {} });
  let id = "";
  for (const [data, key] of keys.entries()) {
    ({ id } = await q.add(data, { coalesce: key }));
    await errorOf(q.result(id));
  }
  await worker.stop();
  return id;
}

test("a key keeps only its newest failed job, and other keys and queues keep theirs", async () => {
  const [q, other] = [t.boat.queue("q"), t.boat.queue("r")];
  await failJobs(other, ["a"]);
  await failJobs(q, ["a", "ab", "a", "a"]);
  expect((await q.list({ state: "failed" })).map(({ data }) => data)).toEqual([3, 1]);
  expect((await other.counts()).failed).toBe(1);
  for (const part of ["failed", "failure", "id"])
    expect(await t.boat.count({ prefix: `queue/q/:${part}/` })).toBe(2);
});

test("a failed job stays while a newer one waits, and cannot be retried once that has started", async () => {
  const q = t.boat.queue("q");
  const id = await failJobs(q, [coalesce]);
  await q.add("new", { coalesce, delayMs: 1000 });
  await q.work(() => gate().opened);
  expect(await q.counts()).toEqual({ ...none, delayed: 1, failed: 1 });
  await t.cluster.advance("2s");
  expect([await q.retry(id), await q.retry({ all: true }), await q.get(id)]).toEqual([0, 0, null]);
  expect(await q.counts()).toEqual({ ...none, running: 1 });
});

test("a schedule's failed runs stay when its next run starts", async () => {
  const q = t.boat.queue("q");
  await q.repeat(`:coalesce:${coalesce}`, 0, { everyMs: 1000, overlap: "wait" });
  await q.work(() => Promise.reject(new Error()), { attempts: 1, onError() {} });
  await t.cluster.advance(2500);
  await q.removeSchedule(`:coalesce:${coalesce}`);
  const { failed } = await q.counts();
  await errorOf(q.result((await q.add(0, { coalesce })).id));
  expect([failed > 1, (await q.counts()).failed]).toEqual([true, failed + 1]);
});

test("at feature level 9, a job keeps its name, and a key keeps all its failed jobs", async () => {
  await t.restart(atLevel(9));
  const q = t.boat.queue("q");
  await failJobs(q, ["a", "a"]);
  const { id } = await q.add(0, { coalesce, name: "first" });
  await q.add(1, { coalesce, name: "second" });
  expect([(await q.get(id)).name, (await q.counts()).failed]).toEqual(["first", 2]);
});

test("a handler can add its own successor, and nothing warns", async () => {
  const [q, seen, reported] = [t.boat.queue("q"), [], []];
  await q.add(0, { coalesce });
  await q.work(({ id, data }, { tx }) => {
    seen.push([id, data]);
    if (data !== 0) return;
    tx.add(q, 1, { coalesce });
    tx.add(t.boat.queue("other"), 1, { coalesce });
    tx.add(q, 2, { coalesce });
    tx.add(q, 3, { coalesce, onDuplicate: (survivor) => reported.push(survivor) });
  });
  await t.cluster.advance("1s");
  expect([seen.slice(1), warnings]).toEqual([[[reported[0], 3]], []]);
  expect((await t.boat.queue("other").counts()).waiting).toBe(1);
});

test.each([false, true])(
  "`tx.cancel` keeps the data of an earlier `tx.add` (restartDelay: %p)",
  async (restartDelay) => {
    const q = t.boat.queue("q");
    const old = await q.add("old", debounced);
    const id = await t.boat.transact(async (tx) => {
      const added = tx.add(q, "new", { ...debounced, restartDelay });
      await tx.cancel(q, old.id);
      tx.add(q, "plain");
      return added;
    });
    expect([await q.get(old.id), (await q.get(id)).data]).toEqual([null, "new"]);
    expect(await q.counts()).toEqual({ ...none, delayed: 1, waiting: 1 });
  },
);

test("a named key that may write only the queue can coalesce with the longest key", async () => {
  const secret = await t.boat.createKey("app", { write: "queue/q/" });
  const q = (await t.cluster.connect({ secret })).queue("q", { defaults: { delayMs: 50 } });
  const options = { coalesce: "k".repeat(236), restartDelay: true };
  const [{ id }, second] = await q.addMany([1, 2].map((data) => ({ data, ...options })));
  expect(second).toEqual({ id, added: false });
  const seen = await collect(q);
  await t.cluster.advance("1s");
  expect(seen).toEqual([2]);
});

const withCapacity = (bytes) => ({
  prepare: (server) =>
    (server.capacity = { memoryBytes: bytes, diskBytes: bytes, historyBytes: 1 << 20 }),
});

test.each([false, true])(
  "a full store accepts new data unless it is larger (restartDelay: %p)",
  async (restartDelay) => {
    await t.restart(withCapacity(50_000));
    const q = t.boat.queue("q");
    const options = { ...debounced, restartDelay };
    const { id } = await q.add("a", options);
    await t.cluster.advance("4s");
    for (const size of [7000, 400, 1])
      for (let at = 0; await unlessFull(t.boat.put(`${size}-${at}`, "x".repeat(size)));) at += 1;
    await q.add("b", options);
    expect((await errorOf(q.add("c".repeat(500), options))).code).toBe("store-full");
    expect((await q.get(id)).data).toBe("b");
  },
);

test("an `AddManyError` has the IDs of the jobs that received the data", async () => {
  await t.restart(withCapacity(500_000));
  await t.cluster.advance("4s");
  const q = t.boat.queue("q");
  const { id } = await q.add(0, { coalesce });
  const error = await errorOf(
    q.addMany([
      { data: "x".repeat(1e5), coalesce },
      { data: "x".repeat(99e4), id: "b" },
    ]),
  );
  expect([error.doneCount, error.ids]).toEqual([1, [id, "b"]]);
});

test("a schedule is never mistaken for a coalescing key", async () => {
  const q = t.boat.queue("q");
  await q.repeat(":coalesce:x", 0, { everyMs: 1000, overlap: "wait" });
  await collect(q);
  await t.cluster.advance(1500);
  const [job] = await q.list({ state: "completed" });
  expect([job.schedule, job.coalesce]).toEqual([":coalesce:x", undefined]);
});

test("bad options get a clear error, and write nothing", async () => {
  const q = t.boat.queue("q");
  const cases = [
    ...["", 7, null, true].map((key) => [
      { coalesce: key },
      "`coalesce` must be a non-empty string",
    ]),
    [{ coalesce: "\ud800" }, "lone surrogates"],
    [{ coalesce: "k".repeat(237) }, "at most 236 bytes"],
    [{ coalesce, id: "a" }, "cannot have an `id`"],
    [{ coalesce, group: "a" }, "cannot have a `group`"],
    [{ coalesce, failedWith: { message: "" } }, "failedWith"],
    [{ ...debounced, restartDelay: 1 }, "`restartDelay` must be true or false"],
    [{ delayMs: 1, restartDelay: true }, "requires `coalesce`"],
    [{ coalesce, restartDelay: true }, "requires `delayMs` or `runAt`"],
    [{ deduplication: { id: "a" } }, "`coalesce` to run once more"],
    [{ debounce: { id: "a" } }, "`restartDelay` to debounce"],
  ];
  for (const [options, text] of cases)
    for (const call of [
      () => q.add(1, options),
      () => q.addMany([{ data: 0 }, { data: 1, ...options }]),
      () => t.boat.transact((tx) => tx.add(q, 1, options)),
    ])
      expect((await errorOf(call)).message).toContain(text);
  for (const call of [
    () => t.boat.queue("q", { defaults: { group: "g" } }).add(1, { coalesce }),
    () => t.boat.queue("q", { defaults: { coalesce } }),
    () => q.repeat("r", 1, { everyMs: 1000, coalesce }),
  ])
    expect((await errorOf(call)).message).toContain("coalesce");
  expect(await t.boat.count({ prefix: "" })).toBe(0);
});
