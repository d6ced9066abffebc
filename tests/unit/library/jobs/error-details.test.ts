/** Tests that the details of jobs' errors give way to other writes. */
import { expect, test } from "bun:test";
import type { Boat, Queue, WorkOptions } from "../../../../src/index.ts";
import { resolveFailedJob } from "../../../../src/library/queue/failed-jobs.ts";
import { keysOfQueue, unlessFull } from "../../../../src/library/queue/jobs.ts";
import { times, useBench } from "../recipe-support.ts";
import { collect, none } from "./support.ts";

const t = useBench();
const jobs = 40;
const quotaBytes = 200_000;
const message = "no answer ".repeat(90);
const fail = () => Promise.reject(Object.assign(new Error(message), { stack: "s".repeat(3000) }));

const clients: Record<string, () => Promise<Boat>> = {
  async "the store's quota"() {
    const capacity = { memoryBytes: quotaBytes, diskBytes: 1e9, historyBytes: 1 << 20 };
    await t.restart({ prepare: (server) => (server.capacity = capacity) });
    await t.cluster.advance("4s");
    return t.boat;
  },
  async "a named key's quota"() {
    const secret = await t.boat.createKey("app", { write: "app/", quotaBytes });
    return (await t.cluster.connect({ secret })).namespace("app/");
  },
};

async function outage(boat: Boat, handler: () => unknown, options: WorkOptions): Promise<Queue> {
  const q = boat.queue("q");
  await q.addMany(times(jobs, (data) => ({ data, id: `${data}`, group: `g${data % 3}` })));
  const worker = await q.work(handler, {
    prefetch: 0,
    backoffMs: () => 1,
    onError() {},
    ...options,
  });
  await t.cluster.advance("5s");
  await worker.stop();
  return q;
}

/** Each function leaves all jobs in one state, with more error details than the quota holds. */
const outages: Record<string, (boat: Boat) => Promise<Queue>> = {
  failed: (boat) => outage(boat, fail, {}),
  delayed: (boat) => outage(boat, fail, { backoffMs: (attempt) => (attempt < 2 ? 1 : 1e6) }),
  async waiting(boat) {
    const q = await outage(boat, fail, {});
    expect(await q.retry({ all: true })).toBe(jobs);
    return q;
  },
  completed: (boat) => outage(boat, ((job) => job.attempt === 3 || fail()) as never, {}),
};

for (const [quota, connect] of Object.entries(clients))
  test.each(Object.keys(outages))(`the errors of %s jobs do not fill ${quota}`, async (state) => {
    const boat = await connect();
    const q = await outages[state](boat);
    for (let at = 0; at < 14; at++) await boat.put(`session/${at}`, "x".repeat(10_000));
    const left = await q.list({ state: state as never });
    expect(left.map(({ data }) => data).sort((a, b) => a - b)).toEqual(times(jobs, (at) => at));
  });

test("the newest failed jobs keep their details, and the others the start of their message", async () => {
  const q = await outages.failed(await clients["the store's quota"]());
  const failed = await q.list({ state: "failed" });
  expect(failed[0].errors.at(-1)).toMatchObject({ message, stack: "s".repeat(3000) });
  const shortened = { attempt: 3, name: "Error", message: `${message.slice(0, 115)}...` };
  expect(failed.at(-1).errors).toEqual([shortened]);
  expect(await q.retry({ all: true })).toBe(jobs);
  const seen = await collect(q);
  await t.cluster.advance("1s");
  expect([seen.length, await q.counts()]).toEqual([jobs, none]);
});

test.each(["retry", "delete"] as const)(
  "a %s succeeds if the details were dropped since its read",
  async (action) => {
    const q = await outages.failed(await clients["the store's quota"]());
    const [keys, [{ id }]] = [keysOfQueue("q"), await q.list({ state: "failed", limit: 1 })];
    const entry = await t.boat.get(keys.failed + id);
    for (let at = 0; await unlessFull(t.boat.put(`${at}`, "x".repeat(3000)));) at += 1;
    expect((await q.get(id)).errors[0].stack).toBeUndefined();
    expect(await resolveFailedJob(t.boat as never, keys, { action, entry }, {})).toBe(true);
    expect((await q.counts()).failed).toBe(jobs - 1);
  },
);

test("a retry does not mistake a later failure without details for the one that it has read", async () => {
  const keys = keysOfQueue("q");
  await t.boat.queue("q").add(0, { id: "a", failedWith: { message } });
  const entry = await t.boat.get(`${keys.failed}a`);
  await t.boat.put(entry.key, { ...entry.json(), errors: undefined, end: { finishedAt: 1 } });
  expect(await resolveFailedJob(t.boat as never, keys, { action: "retry", entry }, {})).toBe(false);
});
