/** Tests that progress and retries share commits, and that one job cannot harm the others in them. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { Client } from "../../../../src/connection/client.ts";
import { SnoozeError } from "../../../../src/index.ts";
import { fillStore, restartWithQuota } from "../../patterns/support.ts";
import { gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
afterEach(() => mock.restore());

const hourMs = 3_600_000;
const ids = [..."abcdefgh"];
const fail = () => Promise.reject(new Error("broken"));
const failOnce = ({ attempt }) => attempt === 1 && fail();

/** Runs 300 jobs to completion, and returns the number of transactions. */
async function countTransactions(handler, options = {}): Promise<number> {
  const queue = t.boat.queue("q");
  await queue.addMany(times(300, (data) => ({ data })));
  const done = gate();
  let left = 300;
  const onCompleted = () => --left || done.open();
  const requests = await requestsOf(async () => {
    await using _worker = await queue.work(handler, { backoffMs: 0, onCompleted, ...options });
    await done.opened;
  });
  return requests.filter((name) => name === "txn").length;
}

/** Starts a job for each of `ids`. Their handlers all continue with `rest` when `open` is called. */
async function startTogether(rest, { boat = t.boat, data = 0 as unknown, ...options } = {}) {
  const queue = boat.queue("app/q");
  await queue.addMany(ids.map((id) => ({ id, data })));
  const { opened, open } = gate();
  const handler = (job, context) => opened.then(() => rest(job, context));
  const worker = await queue.work(handler, { concurrency: 8, backoffMs: hourMs, ...options });
  await t.cluster.advance(100);
  return { queue, worker, open };
}

const reportAndHang = ({ id }, { progress }) => progress(id).then(() => gate().opened);
const fieldOf = (queue, name: string) =>
  Promise.all(ids.map(async (id) => (await queue.get(id))?.[name]));

test("progress that a completion replaces costs no request, and is kept with the job [slow]", async () => {
  const plain = await countTransactions(() => {});
  expect(await countTransactions((_, { progress }) => void progress(50))).toBe(plain);
  const [newest] = await t.boat.queue("q").list({ state: "completed", limit: 1 });
  expect(newest.progress).toBe(50);
});

test.each([
  ["awaited progress", (_, { progress }) => progress(50), 50, 60],
  ["a retry", failOnce, 1, 70],
  ["a retry", failOnce, 8, 50],
  [
    "a snooze",
    ({ snoozes }) => snoozes === 0 && Promise.reject(new SnoozeError({ delayMs: 0 })),
    8,
    50,
  ],
])(
  "300 jobs with %s share their commits (case %#) [slow]",
  async (_, handler, concurrency, countMax) => {
    expect(await countTransactions(handler, { concurrency })).toBeLessThanOrEqual(countMax);
  },
);

test("progress is stored if the completion that was to replace it has a conflict", async () => {
  const queue = t.boat.queue("q");
  await queue.add(0, { id: "a" });
  let runs = 0;
  const handler = async (_, { tx, progress }) => {
    if (++runs > 1) return await gate().opened;
    await tx.get("busy");
    await t.other.increment("busy");
    tx.put("done", "");
    void progress(1);
  };
  await queue.work(handler, { onError() {} });
  await t.cluster.advance(200);
  expect(await queue.get("a")).toMatchObject({ state: "running", progress: 1 });
});

test.each([
  ["progress", reportAndHang, "progress", (id: string) => id],
  ["retry", fail, "state", () => "delayed"],
])(
  "a job that has just been canceled or lost does not affect the shared %s of the others",
  async (_, rest, field, expectedOf) => {
    const { queue, open } = await startTogether(rest, { onError() {} });
    // Deleting the keys directly sends no signal, so the worker learns of it from the commit.
    const running = await t.other.list({ prefix: "queue/app/q/:running/" });
    await t.other.delete(running[2].key);
    await t.other.put(running[5].key, running[5].bytes);
    open();
    await t.cluster.advance(200);
    const isUpdated = (await fieldOf(queue, field)).map((one, at) => one === expectedOf(ids[at]));
    expect(ids.filter((_, at) => !isUpdated[at])).toEqual(["c", "f"]);
  },
);

test("a named key's worker in a namespace shares its progress and retries", async () => {
  const secret = await t.boat.createKey("app", { write: "team/" });
  const boat = (await t.cluster.connect({ secret })).namespace("team/");
  const rest = (_, { progress }) => progress(1).then(fail);
  const { queue, open } = await startTogether(rest, { boat });
  const requests = await requestsOf(async () => open() ?? t.cluster.advance(200));
  expect(requests.filter((name) => name === "txn").length).toBeLessThan(ids.length);
  expect([await queue.counts(), warnings]).toEqual([{ ...none, delayed: 8 }, []]);
});

test.each([
  ["progress", reportAndHang],
  ["retry", fail],
])("jobs with large data do not share their %s", async (_, rest) => {
  const { open } = await startTogether(rest, { data: "x".repeat(140_000) });
  const send = spyOn(Client.prototype, "send");
  open();
  await t.cluster.advance(500);
  const stepsOfChanges = send.mock.calls
    .map(([{ operation }]) => operation.success ?? [])
    .filter(([first]) => first?.kind === "delete");
  const valueCounts = stepsOfChanges.map((steps) => steps.filter(({ value }) => value).length);
  expect([valueCounts, warnings]).toEqual([times(8, () => 1), []]);
});

test("in a full store, progress that does not fit is reported, and every retry is counted", async () => {
  await restartWithQuota(t);
  const text = "x".repeat(9000);
  const rest = (_, { progress }) => progress(text).then(fail);
  const codes: unknown[] = [];
  const onError = (error, job) => job === undefined && codes.push(error.code);
  const { queue, open } = await startTogether(rest, { onError });
  await fillStore(t.boat);
  open();
  await t.cluster.advance("1s");
  expect(new Set(codes)).toEqual(new Set(["store-full"]));
  expect(await fieldOf(queue, "attempts")).toEqual(times(8, () => 1));
  expect(await queue.counts()).toEqual({ ...none, delayed: 8 });
});

test("`dispose` waits for the retries whose slots are already free", async () => {
  const boat = await t.cluster.connect();
  const { open } = await startTogether(fail, { boat });
  open();
  await t.cluster.advance(0);
  await boat.dispose();
  expect([await t.boat.queue("app/q").counts(), warnings]).toEqual([{ ...none, delayed: 8 }, []]);
});

test("a failover during shared progress and retries counts each attempt once", async () => {
  await t.restart({ nodes: 3 });
  const rest = (_, { progress }) => progress(1).then(fail);
  const { queue, open } = await startTogether(rest);
  open();
  await t.cluster.advance(1);
  await t.cluster.killLeader();
  await t.cluster.advance("5s");
  expect(await fieldOf(queue, "attempts")).toEqual(times(8, () => 1));
  expect(await queue.counts()).toEqual({ ...none, delayed: 8 });
});

test("on a slow disk, jobs that keep reporting progress keep their leases", async () => {
  let syncMs = 0;
  await t.restart({ prepare: (server) => (server.nextSyncMs = () => syncMs) });
  const rest = async ({ id }, { progress }) => {
    await t.cluster.advance(37 * ids.indexOf(id));
    for (let step = 0; step < 10; step++) await progress(step);
  };
  const { queue, open } = await startTogether(rest, { ttlMs: 2000 });
  syncMs = 200;
  open();
  await t.cluster.advance("12s");
  expect([(await queue.summary()).completed, warnings]).toEqual([8, []]);
});

test("without prefetching, a retry that is due precedes jobs with a lower priority", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany([{ data: "urgent", priority: -1 }, { data: "plain" }]);
  const seen: unknown[] = [];
  const handler = ({ data, attempt }) =>
    seen.push(data) && data === "urgent" && attempt < 3 && fail();
  await queue.work(handler, { backoffMs: 0, prefetch: 0 });
  await t.cluster.advance(200);
  expect(seen).toEqual(["urgent", "urgent", "urgent", "plain"]);
});
