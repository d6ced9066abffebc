/** Tests `keepCompletedCount`, and `discard` for one completed job. */
import { expect, spyOn, test } from "bun:test";
import { Boat } from "../../../../src/library/boat.ts";
import { QueueAdmin } from "../../../../src/library/queue/queue-admin.ts";
import { errorOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
const hourMs = 3_600_000;
const queue = () => t.boat.queue("q");
const work = (keepCompletedCount?: unknown, { boat = t.boat, ...options } = {}) =>
  boat.queue("q").work(({ data }) => data, { keepCompletedCount, ...options });
const kept = async () =>
  (await queue().list({ state: "completed" }))
    .map(({ data }) => data)
    .sort()
    .join("");
const bookkeeping = async () =>
  (await t.boat.list()).filter(({ key }) => /:(id|done|recent)\//.test(key));

/** Completes the jobs in order. Those without options share one key under `recent/`. */
async function complete(jobs: object[]): Promise<string[]> {
  const added = await queue().addMany(jobs);
  await using _worker = await work(undefined, { concurrency: 50 });
  for (const { id } of added) await queue().result(id);
  return added.map(({ id }) => id);
}
const named = (letters: string, keepIdMs = hourMs) =>
  [...letters].map((id) => ({ data: id, id, keepIdMs }));
const unnamed = (letters: string) => [...letters].map((data) => ({ data }));

/** Runs `interfere` before the next call of a client method. */
function beforeNext(method: "txnEach" | "count" | "readTime", interfere: () => Promise<unknown>) {
  const spy = spyOn(Boat.prototype, method).mockImplementation(async function (...args) {
    spy.mockRestore();
    await interfere();
    return this[method](...args);
  });
}

test("jobs are deleted in the order of their completion, whatever their `keepIdMs`", async () => {
  for (const jobs of [named("a", 9 * hourMs), unnamed("bcd"), named("e"), named("f", 60_000)])
    await complete(jobs);
  for (const count of [7, 6, 5, 4, 2, 1, 0]) {
    await using _worker = await work(count);
    await t.cluster.advance(500);
    expect(await kept()).toBe("abcdef".slice(Math.max(0, 6 - count)));
  }
  expect(await bookkeeping()).toEqual([]);
});

test("one round deletes the oldest jobs even if their keys are far apart", async () => {
  await complete([...named("a"), ...named("b", 9 * hourMs), ...named("cde")]);
  await work(3);
  await t.cluster.advance(500);
  expect(await kept()).toBe("cde");
});

test("a worker follows jobs that come and go after its first scan", async () => {
  await complete(named("abcde"));
  await work(4);
  await t.cluster.advance(500);
  await queue().discard("c");
  await queue().addMany(named("fgh", 60_000));
  await t.cluster.advance("3s");
  expect(await kept()).toBe("efgh");
  await queue().addMany(named("ij"));
  await t.cluster.advance("3s");
  expect(await kept()).toBe("ghij");
});

test("only completed jobs count, and a deleted job's ID is free", async () => {
  await queue().add(0, { id: "late", delayMs: hourMs });
  await queue().add(0, { id: "failed", failedWith: new Error("broken") });
  await complete(named("ab"));
  await work(1);
  await t.cluster.advance(500);
  expect(await queue().summary()).toMatchObject({ delayed: 1, failed: 1, completed: 1 });
  expect((await errorOf(queue().result("a"))).code).toBe("job-unknown");
  expect((await queue().add(0, { id: "a" })).added).toBe(true);
});

test("with a count, only a job with an `id` or a `keepIdMs` is deleted after a time", async () => {
  const worker = await work(9, { concurrency: 9 });
  const limited = [
    { data: "c", id: "c" },
    { data: "d", keepIdMs: 60_000 },
  ];
  await queue().addMany([...unnamed("ab"), ...limited]);
  await t.cluster.advance("1s");
  await worker.stop();
  expect(await kept()).toBe("abcd");
  await t.cluster.advance(hourMs);
  expect(await kept()).toBe("ab");
  await work(1);
  await t.cluster.advance(500);
  expect(await kept()).toBe("b");
});

test("the size limit deletes the oldest jobs first, with or without a count [slow]", async () => {
  const text = "x".repeat(250_000);
  async function run(letters: string, keepCompletedCount?: number): Promise<void> {
    await using _worker = await queue().work(() => text, { keepCompletedCount });
    for (const data of letters) await queue().result((await queue().add(data)).id);
    await t.cluster.advance(500);
  }
  // Seventeen such jobs fit, and a worker checks the size after every third one.
  await run("abcdefghijklmnopqr", 1000);
  expect(await kept()).toBe("bcdefghijklmnopqr");
  await run("stu");
  expect(await kept()).toBe("efghijklmnopqrstu");
});

test("a waiting `result` gets the result of a job that is not kept", async () => {
  await queue().add(7, { id: "a", delayMs: 1000 });
  const result = queue().result("a");
  await work(0);
  expect(await result).toBe(7);
});

test.each([1, 3])(
  "%d fast workers stay close to the count, and end at it [slow]",
  async (count) => {
    await queue().addMany(times(3000, (data) => ({ data, ...(data % 2 && { keepIdMs: hourMs }) })));
    const boats = await Promise.all(times(count, () => t.cluster.connect()));
    await Promise.all(boats.map((boat) => work(20, { boat, concurrency: 8 })));
    let most = 0;
    for (let isBusy = true; isBusy;) {
      const { completed, waiting, running } = await queue().summary();
      expect(completed).toBeGreaterThanOrEqual(Math.min(most, 20));
      most = Math.max(most, completed);
      isBusy = waiting + running > 0;
    }
    expect(most - 20).toBeLessThanOrEqual(250 * count);
    await t.cluster.advance("3s");
    expect((await queue().summary()).completed).toBe(20);
  },
);

test("a worker waits for a slow round, but not for one that has failed", async () => {
  const round = Promise.withResolvers();
  const errors: unknown[] = [];
  await queue().addMany(times(600, (data) => ({ data })));
  beforeNext("count", () => round.promise);
  await work(1, { onError: (error) => void errors.push(error) });
  await t.cluster.advance("5s");
  expect((await queue().summary()).completed).toBeWithin(100, 250);
  round.reject(new Error("broken"));
  await t.cluster.advance("1s");
  expect([(await queue().counts()).waiting, errors]).toEqual([0, [new Error("broken")]]);
});

test("a backlog of several commits is deleted without a pause [slow]", async () => {
  await complete(times(1200, (data) => ({ data, keepIdMs: hourMs })));
  await work(5);
  await t.cluster.advance("1s");
  expect((await queue().summary()).completed).toBe(5);
});

test.each(["count", "txnEach"] as const)(
  "no job is deleted in place of one that goes before `%s`",
  async (method) => {
    const [first] = await complete(unnamed("abcd"));
    beforeNext(method, () => t.other.queue("q").discard(first));
    await work(2);
    await t.cluster.advance(500);
    expect(await kept()).toBe("cd");
  },
);

test.each([-1, 1.5, "5", null])("a count of %p is rejected", async (count) => {
  expect((await errorOf(work(count))).message).toStartWith(
    "work: `keepCompletedCount` must be an integer of at least 0",
  );
});

test.each([named, unnamed])("`discard` deletes one completed job: %p", async (jobsOf) => {
  const [, id] = await complete(jobsOf("abc"));
  expect([await queue().retry(id), await queue().discard(id)]).toEqual([0, 1]);
  expect([await queue().discard(id), await kept()]).toEqual([0, "ac"]);
  // The other jobs still expire without a worker, and nothing of them affects the ID's next job.
  await queue().add(0, { id });
  expect(await queue().discard(id)).toBe(0);
  await t.cluster.advance(hourMs + 1000);
  expect((await bookkeeping()).map(({ key }) => key)).toEqual([`queue/q/:id/${id}`]);
});

test("concurrent calls discard each job of a shared commit once", async () => {
  const ids = await complete(unnamed("abcd"));
  const counts = await Promise.all([...ids, ids[0]].map((id) => queue().discard(id)));
  expect([counts.sort(), await bookkeeping()]).toEqual([[0, 1, 1, 1, 1], []]);
});

test("`discard` spares a later job with the same ID", async () => {
  await complete(named("a"));
  beforeNext("readTime", async () => {
    await t.other.queue("q").discard("a");
    await t.cluster.advance(10);
    await complete(named("a"));
  });
  expect([await queue().discard("a"), await kept()]).toEqual([0, "a"]);
});

test("`discard` reads only the neighbors of a job", async () => {
  await complete(named("abc"));
  await t.cluster.advance("1s");
  await complete(named("d"));
  const pages = spyOn(Boat.prototype, "pages");
  await queue().discard("d");
  const ranges = pages.mock.calls.map(([range]) => range);
  pages.mockRestore();
  expect(ranges).toEqual([expect.objectContaining({ from: expect.any(String) })]);
});

test("`discard` finds a job that has no TTL", async () => {
  await complete(named("ab"));
  for (const { key, bytes } of await bookkeeping()) await t.boat.put(key, bytes);
  expect([await queue().discard("b"), await kept()]).toEqual([1, "a"]);
});

test("`get` and `list` show a job's own limit on attempts in every state", async () => {
  await queue().add(0, { id: "own", attempts: 7 });
  await queue().add(0, { id: "other" });
  expect(await queue().get("own")).toMatchObject({ attempts: 0, maxAttempts: 7 });
  await work();
  await queue().result("other");
  const jobs = await queue().list({ state: "completed" });
  expect(jobs.map(({ maxAttempts }) => maxAttempts).sort()).toEqual([7, undefined]);
});

test("the web UI discards only the completed job that it showed", async () => {
  await complete(named("a"));
  const admin = new QueueAdmin(t.boat, "q");
  const shown = await queue().get("a");
  expect(await admin.resolveShown("discard", shown)).toBe(true);
  await t.cluster.advance(10);
  await complete(named("a"));
  expect([await admin.resolveShown("discard", shown), await kept()]).toEqual([false, "a"]);
});
