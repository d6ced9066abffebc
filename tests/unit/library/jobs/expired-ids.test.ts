/** Tests that a completed job is gone for every caller after `keepIdMs`, without a worker. */
import { expect, test } from "bun:test";
import type { JobOptions, Queue } from "../../../../src/index.ts";
import { unlessFull } from "../../../../src/library/queue/jobs.ts";
import { queueCommands } from "../../cli/queue-support.ts";
import { times, useBench } from "../recipe-support.ts";
import { atLevel } from "./support.ts";

const t = useBench();

/** Completes a job, and returns its ID once the worker has stopped. */
async function complete(q: Queue, options: JobOptions): Promise<string> {
  const { id } = await q.add("old", options);
  const worker = await q.work(({ data }) => data);
  await q.result(id);
  await worker.stop();
  return id;
}

/** Each function returns true if it finds no job with the ID. */
const isFreeFor: Record<string, (q: Queue, id: string) => Promise<boolean>> = {
  add: async (q, id) => (await q.add("new", { id })).added,
  addMany: async (q, id) => (await q.addMany([{ data: "new", id }]))[0].added,
  failedWith: async (q, id) => (await q.add("new", { id, failedWith: { message: "" } })).added,
  async "tx.add"(q, id) {
    let isFree = true;
    await t.boat.transact((tx) => tx.add(q, "new", { id, onDuplicate: () => (isFree = false) }));
    return isFree;
  },
  get: async (q, id) => (await q.get(id)) === null,
  result: async (q, id) => (await q.result(id).catch(({ code }) => code)) === "job-unknown",
  list: async (q) => (await q.list({ state: "completed" })).length === 0,
  summary: async (q) => (await q.summary()).completed === 0,
};

test.each(Object.keys(isFreeFor))("`%s` sees an ID until `keepIdMs` has passed", async (call) => {
  const q = t.boat.queue("q");
  for (const options of [{ id: "ü/7" }, {}]) {
    const id = await complete(q, options);
    await t.cluster.skip(299_000);
    expect(await isFreeFor[call](q, id)).toBe(false);
    await t.cluster.skip(1000);
    expect(await isFreeFor[call](q, id)).toBe(true);
    await q.remove();
  }
});

test("the command line does not show an expired job [slow]", async () => {
  await complete(t.boat.queue("q"), { id: "a", keepIdMs: 1 });
  await t.cluster.advance(100);
  const run = await queueCommands(t);
  expect((await run("show q a")).stdout).not.toContain("completed");
});

test("each job of a shared commit has its own `keepIdMs`", async () => {
  const q = t.boat.queue("q");
  const jobs = [1000, 5000, 1000].map((keepIdMs, at) => ({ data: 0, id: `${at}`, keepIdMs }));
  await q.addMany(jobs);
  const worker = await q.work(({ id }, { tx }) => tx.put(id, "", { ttlMs: 1000 }), {
    concurrency: 3,
  });
  await q.result("2");
  await worker.stop();
  await t.cluster.advance("2s");
  expect((await q.addMany(jobs)).map(({ added }) => added)).toEqual([true, false, true]);
});

test("a later worker does not take the ID away from the new job", async () => {
  const q = t.boat.queue("q");
  await complete(q, { id: "a", keepIdMs: 1000 });
  await t.cluster.advance("2s");
  await q.add("new", { id: "a", delayMs: 60_000 });
  await q.work(() => undefined);
  await t.cluster.advance("15s");
  expect(await q.add("again", { id: "a" })).toEqual({ id: "a", added: false });
});

test("nothing is left of a shared commit after some of its jobs were discarded", async () => {
  const q = t.boat.queue("q");
  await q.addMany(times(8, (at) => ({ data: 0, group: `${at % 4}` })));
  const worker = await q.work(() => undefined, { concurrency: 8 });
  await t.cluster.advance("1s");
  await worker.stop();
  expect(await q.discard({ state: "completed", group: "0" })).toBe(2);
  const notes = async () => (await t.boat.list()).filter(({ key }) => /:(recent|done)\//.test(key));
  expect(await notes()).not.toEqual([]);
  await t.cluster.skip("6m");
  expect(await notes()).toEqual([]);
});

test("a job that completes in a full store frees its ID too", async () => {
  const capacity = { memoryBytes: 200_000, diskBytes: 200_000, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => (server.capacity = capacity) });
  const q = t.boat.queue("q");
  await q.addMany(times(100, (at) => ({ data: 0, id: `${at}`, keepIdMs: 60_000 })));
  await t.cluster.advance("4s");
  for (const size of [7000, 400, 1])
    for (let at = 0; await unlessFull(t.boat.put(`${size}-${at}`, "x".repeat(size)));) at += 1;
  const worker = await q.work(() => "r".repeat(2000));
  await t.cluster.advance("5s");
  await worker.stop();
  expect((await q.summary()).completed).toBe(100);
  await t.cluster.skip("1m");
  expect(await t.boat.count({ prefix: "queue/q/:id/" })).toBe(0);
});

test("at feature level 9, only a worker frees an ID", async () => {
  await t.restart(atLevel(9));
  const q = t.boat.queue("q");
  await complete(q, { id: "a", keepIdMs: 1000 });
  await t.cluster.advance("2s");
  expect(await isFreeFor.get(q, "a")).toBe(false);
  await q.work(() => undefined);
  await t.cluster.advance("1s");
  expect(await isFreeFor.get(q, "a")).toBe(true);
});
