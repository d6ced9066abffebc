/** Tests how a worker claims jobs. */

import { expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { takeJobs } from "../../../../src/library/queue/worker/job-source.ts";
import { epoch, failure, keys, untilAnswered, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const rate = { jobs: 4, windowMs: 100 };
const take = (rate?) =>
  takeJobs({ host: s.host, keys, count: 6, ttlMs: 900, rate, suspects: { crashes: 2, jobs: 1 } });

const queue = () => new Queue(s.host, "q", undefined);
const addJobs = (count: number) =>
  queue().addMany(Array.from({ length: count }, (_, data) => ({ data, id: `${data}` })));
const dataOf = ({ entries }) => entries.map((entry) => entry.json().data);

test("a take leases the oldest jobs, up to the requested count", async () => {
  const store = s.useStore();
  await addJobs(7);
  const taken = await take();
  expect([dataOf(taken), taken.nextMs]).toEqual([[0, 1, 2, 3, 4, 5], 0]);
  expect(taken.revision).toBe(taken.entries[0].revision);
  const expired = { take: keys.running, clock: keys.clock, into: "expired/", limit: 9 };
  for (const [ms, count] of [
    [899, 0],
    [1, 6],
  ]) {
    s.block(ms);
    expect((await store.calls.txn({ do: [expired] })).results[0].entries).toHaveLength(count);
  }
});

test("a take from an empty queue is one request, and asks for no polling", async () => {
  s.useStore();
  expect((await take()).nextMs).toBeNull();
  expect(s.sent("txn").map(([, options]) => options)).toEqual([untilAnswered]);
});

test("a worker claims only as many jobs as its rate limit admits", async () => {
  s.useStore();
  await addJobs(20);
  const counts = [];
  for (const ms of [0, 0, 200]) {
    s.block(ms);
    const { entries, blockedBy } = await take(rate);
    if (entries.length === 0) expect(blockedBy).toBe("rate");
    counts.push(entries.length);
  }
  expect(counts).toEqual([4, 0, 4]);
});

test("a running job records its worker's name in printable ASCII, truncated to fit in the key", async () => {
  s.useStore();
  s.host.holder = `é ~\n${"h".repeat(200)}`;
  await addJobs(1);
  await take();
  const { worker, times } = await queue().get("0");
  expect(worker).toMatch(/^\? ~\?h{150,199}$/);
  expect(times.startedAt).toBe(epoch);
});

test("a take still works in a full store, and does not make it grow", async () => {
  const store = s.useStore();
  await addJobs(1);
  const size = async () =>
    (await store.calls.list({})).reduce(
      (sum, { key, bytes }) => sum + key.length + bytes.length,
      0,
    );
  const before = await size();
  // The label would make this job's key longer.
  s.beforeTxn(() => failure("store-full"));
  expect(dataOf(await take())).toEqual([0]);
  expect(await queue().get("0")).toMatchObject({ state: "running" });
  expect(await size()).toBeLessThanOrEqual(before);
});
