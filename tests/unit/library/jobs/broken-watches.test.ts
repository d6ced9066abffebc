/** Tests workers, mirrors and `result` calls whose watches stay silent or keep failing. */
import { afterEach, describe, expect, mock, spyOn, test } from "bun:test";
import { Boat, BoatError } from "../../../../src/index.ts";
import { gate, requestsOf, useBench } from "../recipe-support.ts";
import { collect, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
afterEach(() => mock.restore());

/** Makes every watch wait for `next` instead of delivering changes. Returns the spy. */
function replaceWatches(next: () => Promise<unknown>) {
  const changes = () => ({ [Symbol.asyncIterator]: () => ({ next }) });
  const watch = { ready: Promise.resolve(), batches: changes, ...changes() };
  return spyOn(Boat.prototype, "watch").mockImplementation(() => watch);
}

const silenceWatches = () => replaceWatches(() => gate().opened);
const failWatches = (code: string) =>
  replaceWatches(() => Promise.reject(new BoatError(code, { code, applied: "no" })));

describe("a worker whose watches are silent", () => {
  async function startIdleWorker(): Promise<unknown[]> {
    silenceWatches();
    const seen = await collect(t.boat.queue("q"));
    await t.cluster.advance("15s");
    return seen;
  }

  test.each([
    ["a plain job", (queue) => queue.add("x")],
    ["a job with a priority", (queue) => queue.add("x", { priority: 1 })],
    ["a delayed job in a group", (queue) => queue.add("x", { group: "g", delayMs: 1000 })],
  ])("finds %s within a minute", async (_, add) => {
    const seen = await startIdleWorker();
    await add(t.other.queue("q"));
    await t.cluster.advance("40s");
    expect(seen).toEqual([]);
    await t.cluster.advance("6s");
    expect(seen).toEqual(["x"]);
  });

  test("finds a new schedule", async () => {
    const seen = await startIdleWorker();
    await t.other.queue("q").repeat("s", "x", { everyMs: 100_000 });
    await t.cluster.advance("110s");
    expect(seen).toEqual(["x"]);
  });

  test("finds the job of a worker that has died", async () => {
    const seen = await startIdleWorker();
    await t.other.queue("q").add("x");
    await t.other.queue("q").work(() => gate().opened);
    await t.cluster.advance(100);
    t.other.close();
    await t.cluster.advance("2m");
    expect(seen).toEqual(["x"]);
  });

  test("sends only one read a minute while the queue is paused, and notices when it is resumed", async () => {
    const queue = t.other.queue("q");
    await queue.pause();
    await queue.add("x");
    const seen = await startIdleWorker();
    expect(await requestsOf(() => t.cluster.advance("2m"))).toEqual(["get", "get"]);
    await queue.resume();
    await t.cluster.advance("1m");
    expect(seen).toEqual(["x"]);
  });
});

test("an idle worker sends one read a minute, which never makes simulated time pass", async () => {
  const errors = [];
  await collect(t.boat.queue("q"), { onError: ({ code }) => errors.push(code) });
  await t.cluster.advance("17s");
  expect(await requestsOf(() => t.cluster.advance("2m"))).toEqual(["list", "list"]);
  // Stop in the middle of a read that gets no reply.
  t.cluster.kill(1);
  await t.cluster.advance("44s");
  const { now } = t.cluster;
  for (let turn = 0; turn < 50; turn++) await new Promise(setImmediate);
  expect(t.cluster.now).toBe(now);
  await t.cluster.advance("10s");
  expect(errors).toEqual([]);
  await t.cluster.advance("1m");
  expect(errors).toHaveLength(1);
});

describe("if every watch fails", () => {
  test.each(["compacted", "busy"])(
    "with %s, a worker backs off, reports it and runs jobs",
    async (code) => {
      const watch = failWatches(code);
      const errors = new Set();
      const seen = await collect(t.boat.queue("q"), { onError: (error) => errors.add(error.code) });
      await t.cluster.advance("3m");
      expect([...errors]).toEqual([code]);
      expect(watch.mock.calls.length).toBeLessThan(50);
      await t.other.queue("q").add("x");
      await t.cluster.advance("31s");
      expect(seen).toEqual(["x"]);
    },
  );

  test("a mirror backs off, warns once, and still follows the store", async () => {
    const watch = failWatches("compacted");
    const mirror = await t.boat.mirror({ prefix: "a/" });
    await t.cluster.advance("1m");
    await t.other.put("a/b", "c");
    await t.cluster.advance("20s");
    expect([mirror.size, warnings.map(({ code }) => code)]).toEqual([1, ["mirror-failing"]]);
    expect(watch.mock.calls.length).toBeLessThan(20);
  });

  test("`result` backs off, warns, and still returns the result", async () => {
    const queue = t.boat.queue("q");
    await queue.add(0, { id: "a", delayMs: 30_000 });
    await queue.work(() => "done", { onError() {} });
    await t.cluster.advance(100);
    const watch = failWatches("compacted");
    expect([await queue.result("a"), warnings[0].code]).toEqual(["done", "result-failing"]);
    expect(watch.mock.calls.length).toBeLessThan(60);
  });
});

test("a worker that has lost its permissions retries each of its tasks less and less often [slow]", async () => {
  const queue = t.boat.queue("q");
  await queue.repeat("s", 0, { everyMs: 1000 });
  let errors = 0;
  await collect(queue, { onError: () => errors++ });
  const denied = new BoatError("denied", { code: "not-permitted", applied: "no" });
  await t.other.queue("q").add(0, { delayMs: 500 });
  spyOn(Boat.prototype, "txn").mockImplementation(() => Promise.reject(denied));
  await t.cluster.advance("2m");
  errors = 0;
  await t.cluster.advance("1m");
  // The requests for jobs, the lease checks and the schedule each fail twice a minute.
  expect(errors).toBe(6);
});
