/**
 * Tests that a bulk retry runs the failed jobs of a coalescing key in the order of adding. Several
 * jobs of one key can fail only below feature level 10.
 */
import { beforeEach, expect, onTestFinished, test } from "bun:test";
import type { JobOptions, Queue } from "../../../../src/index.ts";
import { unlessFull } from "../../../../src/library/queue/jobs.ts";
import { orderedRetryLimits } from "../../../../src/library/queue/ordered-retry.ts";
import { queueCommands } from "../../cli/queue-support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { atLevel, none } from "./support.ts";

const t = useBench();
beforeEach(() => t.restart(atLevel(9)));
const failedPrefix = "queue/q/:failed/";
const fail = (q: Queue) =>
  q.work(() => Promise.reject(new Error("down")), { attempts: 1, concurrency: 50, onError() {} });

type Outage = {
  readonly q?: Queue;
  readonly keys?: number;
  readonly versions?: number;
  readonly padding?: string;
  readonly optionsOf?: (version: number) => JobOptions;
};

/** Lets `versions` jobs fail for each key, one second apart. */
async function outage({
  q = t.boat.queue("q"),
  keys = 6,
  versions = 3,
  padding,
  optionsOf = () => ({}),
}: Outage = {}): Promise<Queue> {
  const worker = await fail(q);
  for (let version = 0; version < versions; version++) {
    const options = optionsOf(version);
    await q.addMany(
      times(keys, (key) => ({ data: { key, version, padding }, coalesce: `${key}`, ...options })),
    );
    await t.cluster.advance("1s");
  }
  await worker.stop();
  expect((await q.counts()).failed).toBe(keys * versions);
  return q;
}

/** Starts a worker, and returns a function that returns each distinct order in which a key ran. */
async function recordOrders(q: Queue): Promise<() => Promise<string[]>> {
  const orders = new Map<number, string>();
  const handler = ({ data: { key, version } }) =>
    void orders.set(key, (orders.get(key) ?? "") + version);
  await q.work(handler, { concurrency: 50 });
  return async () => {
    await t.cluster.advance("5s");
    return [...new Set(orders.values())];
  };
}

const ordersOf = async (q: Queue): Promise<string[]> => (await recordOrders(q))();

function limitRounds(roundJobs: number): void {
  const before = orderedRetryLimits.roundJobs;
  orderedRetryLimits.roundJobs = roundJobs;
  onTestFinished(() => {
    orderedRetryLimits.roundJobs = before;
  });
}

/** Rewrites the failed jobs in the order of their IDs, as an import does. */
async function rewrite(change: (record) => object): Promise<void> {
  for (const entry of await t.boat.list({ prefix: failedPrefix }))
    await t.boat.put(entry.key, change(entry.json()));
}

test.each([{ all: true }, { state: "failed" }, { olderThanMs: 0 }] as const)(
  "`retry(%j)` keeps the order beside a running worker, and retries other jobs too",
  async (selector) => {
    const q = await outage();
    for (const key of [-1, -2])
      await q.add({ key, version: "012" }, { failedWith: { message: "" } });
    await t.cluster.advance("1s");
    const orders = await recordOrders(q);
    expect(await q.retry(selector)).toBe(20);
    expect([await orders(), await q.counts()]).toEqual([["012"], none]);
    expect(await t.boat.count({ prefix: "queue/q/:failure/" })).toBe(0);
  },
);

test("`client queue retry --all` keeps the order [slow]", async () => {
  const q = await outage();
  expect((await (await queueCommands(t))("retry q --all")).stdout).toBe("ok  18 jobs retried\n");
  expect(await ordersOf(q)).toEqual(["012"]);
});

test("a selector leaves the coalescing jobs that it does not match", async () => {
  const q = await outage();
  expect(await q.retry({ group: "g" })).toBe(0);
  expect(await q.retry({ olderThanMs: 1500 })).toBe(12);
  expect(await ordersOf(q)).toEqual(["01"]);
});

test("jobs that become old enough during the call are left for the next call", async () => {
  const q = await outage({ versions: 4 });
  await q.add({ key: -1, version: 0 }, { failedWith: { message: "" } });
  limitRounds(1);
  const [{ times: failed }] = await q.list({ state: "failed", limit: 1 });
  const [, { times: newest }] = await q.list({ state: "failed", limit: 2 });
  const olderThanMs = failed.finishedAt - newest.finishedAt + 60;
  expect(await q.retry({ olderThanMs })).toBe(18);
  expect(await q.retry({ olderThanMs })).toBe(6);
});

test("many jobs take several pages and few commits, and report their progress [slow]", async () => {
  const q = await outage({ keys: 380 });
  const progress = [];
  const orders = await recordOrders(q);
  await q.retry({ all: true }, { onProgress: (jobs) => progress.push(jobs) });
  expect([await orders(), progress]).toEqual([["012"], [250, 500, 750, 1000, 1140, 1140]]);
});

test("large jobs are spread over commits that the store accepts [slow]", async () => {
  const q = await outage({ keys: 1, padding: "x".repeat(900_000) });
  const progress = [];
  await q.retry({ all: true }, { onProgress: (jobs) => progress.push(jobs) });
  expect([await ordersOf(q), progress]).toEqual([["012"], [1, 2, 3, 3]]);
});

test("a long queue name counts toward the size of a commit", async () => {
  const q = await outage({ q: t.boat.queue("q".repeat(800)), keys: 40 });
  const progress = [];
  expect(await q.retry({ all: true }, { onProgress: (jobs) => progress.push(jobs) })).toBe(120);
  expect(progress[0]).toBeLessThan(100);
});

test.each([2, 9])("the order and priorities hold across rounds of %d jobs", async (roundJobs) => {
  const q = await outage({ optionsOf: (version) => ({ priority: [0, 5, -5][version] }) });
  limitRounds(roundJobs);
  const progress = [];
  expect(await q.retry({ all: true }, { onProgress: (jobs) => progress.push(jobs) })).toBe(18);
  expect(progress[0]).toBe(roundJobs);
  await t.cluster.advance(10);
  for (const { data, priority } of await q.list({ state: "waiting" }))
    expect(priority).toBe([0, 5, 5][data.version]);
  expect(await ordersOf(q)).toEqual(["012"]);
});

test("the order holds after the oldest jobs have failed a second time", async () => {
  const q = await outage();
  const worker = await fail(q);
  expect(await q.retry({ olderThanMs: 2500 })).toBe(6);
  await t.cluster.advance("1s");
  await worker.stop();
  await q.retry({ all: true });
  expect(await ordersOf(q)).toEqual(["012"]);
});

test.each([
  ["an import", (record) => record],
  ["an import of jobs without errors", (record) => ({ ...record, errors: undefined })],
  ["an import of jobs with one `addedAt`", (record) => ({ ...record, addedAt: 1 })],
])("the order holds after %s", async (_, change) => {
  const q = await outage();
  await rewrite(change);
  await q.retry({ all: true });
  expect(await ordersOf(q)).toEqual(["012"]);
});

test.each([
  ["producers", (record) => ({ addedAt: -record.data.version })],
  ["workers", (record) => ({ errors: [{ ...record.errors[0], at: -record.data.version }] })],
])("the order holds if the clocks of the %s disagree", async (_, change) => {
  const q = await outage();
  const entries = await t.boat.list({ prefix: failedPrefix });
  for (const entry of entries.sort((a, b) => a.revision - b.revision))
    await t.boat.put(entry.key, { ...entry.json(), ...change(entry.json()) });
  await q.retry({ all: true });
  expect(await ordersOf(q)).toEqual(["012"]);
});

test("jobs that fail again during the call are retried only once", async () => {
  const q = await outage();
  limitRounds(2);
  await fail(q);
  expect(await q.retry({ all: true })).toBe(18);
});

test("two concurrent calls retry each job once, in order", async () => {
  const q = await outage();
  limitRounds(4);
  const [a, b] = await Promise.all([q, t.other.queue("q")].map((one) => one.retry({ all: true })));
  expect([a + b, await ordersOf(q)]).toEqual([18, ["012"]]);
});

test("a call that is aborted and repeated keeps the order", async () => {
  const q = await outage();
  limitRounds(4);
  const controller = new AbortController();
  const options = { signal: controller.signal, onProgress: () => controller.abort() };
  await errorOf(q.retry({ all: true }, options));
  expect([await q.retry({ all: true }), await ordersOf(q)]).toEqual([14, ["012"]]);
});

test("the retried jobs run before a newer job that is in its backoff", async () => {
  const q = await outage({ keys: 1, optionsOf: () => ({ coalesce: "ü~" }) });
  const worker = await q.work(() => Promise.reject(new Error()), { backoffMs: 3000, onError() {} });
  await q.add({ key: 0, version: 3 }, { coalesce: "ü~" });
  await t.cluster.advance(100);
  await worker.stop();
  await q.add({ key: 0, version: 4 }, { coalesce: "ü~", delayMs: 1000 });
  await q.retry({ all: true });
  expect(await ordersOf(q)).toEqual(["01234"]);
});

const retryAll = (q: Queue) => q.retry({ all: true });
async function retryByIds(q: Queue): Promise<void> {
  for (const { id } of (await q.list({ state: "failed" })).reverse()) await q.retry(id);
}

test.each([retryAll, retryByIds])(
  "a job that a worker returns keeps its turn (%p)",
  async (retry) => {
    const q = await outage();
    // A delayed successor must not be mistaken for a job in its backoff.
    await q.addMany(times(6, (key) => ({ data: 0, coalesce: `${key}`, delayMs: 1e6 })));
    await retry(q);
    const worker = await q.work(() => gate().opened, { concurrency: 6 });
    await t.cluster.advance(100);
    await worker.stop({ timeoutMs: 0 });
    await t.cluster.advance("1m");
    expect(await ordersOf(q)).toEqual(["012"]);
  },
);

test("the later jobs wait for a retried job that is in its backoff", async () => {
  const q = await outage({ keys: 1, versions: 4 });
  expect(await q.retry({ olderThanMs: 2500 })).toBe(2);
  const worker = await q.work(() => Promise.reject(new Error()), { backoffMs: 3000, onError() {} });
  await t.cluster.advance(100);
  await worker.stop();
  await retryAll(q);
  expect(await ordersOf(q)).toEqual(["0123"]);
});

test("a named key can retry its queue in a namespace", async () => {
  const secret = await t.boat.createKey("app", { write: "queue/app/" });
  const q = await outage({ q: (await t.cluster.connect({ secret })).namespace("app/").queue("q") });
  expect([await q.retry({ all: true }), await ordersOf(q)]).toEqual([18, ["012"]]);
});

test("a full store accepts the retry", async () => {
  const capacity = { memoryBytes: 200_000, diskBytes: 200_000, historyBytes: 1 << 20 };
  await t.restart(atLevel(9, (server) => (server.capacity = capacity)));
  const q = await outage();
  await t.cluster.advance("4s");
  for (const size of [7000, 400, 1])
    for (let at = 0; await unlessFull(t.boat.put(`${size}-${at}`, "x".repeat(size)));) at += 1;
  expect([await q.retry({ all: true }), await ordersOf(q)]).toEqual([18, ["012"]]);
});

test.each([8])("at feature level %d, other jobs need no reads of their own", async (level) => {
  await t.restart(atLevel(level));
  const q = t.boat.queue("q");
  await q.addMany(times(3, (data) => ({ data })));
  const worker = await fail(q);
  await t.cluster.advance("1s");
  await worker.stop();
  const progress = [];
  const retry = () => q.retry({ all: true }, { onProgress: (jobs) => progress.push(jobs) });
  expect(await requestsOf(retry)).not.toContain("get");
  expect(progress).toEqual([3]);
  expect(await q.counts()).toEqual({ ...none, waiting: 3 });
});

test.each([8, 10])(
  "imported jobs are retried once and in order at feature level %d",
  async (level) => {
    await outage();
    const saved = await t.boat.list({ prefix: failedPrefix });
    await t.restart(atLevel(level));
    await t.boat.txn({ do: saved.map(({ key, bytes }) => ({ put: key, value: bytes })) });
    const q = t.boat.queue("q");
    limitRounds(2);
    const worker = await fail(q);
    expect(await retryAll(q)).toBe(18);
    await t.cluster.advance("1s");
    await worker.stop();
    expect([await retryAll(q), await ordersOf(q)]).toEqual([18, ["012"]]);
  },
);

test("the order holds with a slow disk", async () => {
  let syncMs = 0;
  await t.restart(atLevel(9, (server) => (server.nextSyncMs = () => syncMs)));
  const q = await outage();
  const orders = await recordOrders(q);
  limitRounds(4);
  syncMs = 200;
  expect([await retryAll(q), await orders()]).toEqual([18, ["012"]]);
});
