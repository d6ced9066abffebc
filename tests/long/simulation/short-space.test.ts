/**
 * Tests that completed jobs drop their data when space runs low, and that errors report what is
 * filling a queue.
 */
import { expect, spyOn, test } from "bun:test";
import { formatMetrics } from "../../../src/diagnostics/metrics.ts";
import { PermanentError } from "../../../src/index.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { useWarnings } from "../../unit/library/jobs/support.ts";
import { errorOf, times, useBench } from "../../unit/library/recipe-support.ts";

const t = useBench();
useWarnings();
const quotaBytes = 600_000;
const data = "x".repeat(2000);

let server: SimServer;

async function underStoreQuota() {
  const capacity = { memoryBytes: quotaBytes, diskBytes: 1e12, historyBytes: 1 << 20 };
  await t.restart({
    prepare(one) {
      server = Object.assign(one, { capacity });
    },
  });
  await t.cluster.advance("4s");
  return t.boat;
}

const underKeyQuota = async () =>
  t.cluster.connect({ secret: await t.boat.createKey("app", { write: "app/", quotaBytes }) });

const quotas = [
  ["the store", underStoreQuota],
  ["a named key", underKeyQuota],
];

test.each(quotas)(
  "near the quota of %s, completed jobs drop their data but keep their IDs and results",
  async (_, connect) => {
    const queue = (await connect()).queue("app/q");
    await queue.work(({ id }) => `result ${id}`, { concurrency: 20 });
    for (let round = 0; round < 15; round++) {
      await queue.addMany(times(20, (at) => ({ data, id: `${round}/${at}` })));
      await t.cluster.advance(100);
      if (round === 0) expect((await queue.get("0/0")).data).toBe(data);
    }
    expect(await queue.get("0/0")).toMatchObject({ state: "completed", result: "result 0/0" });
    expect([(await queue.get("0/0")).data, (await queue.add(0, { id: "0/0" })).added]).toEqual([
      undefined,
      false,
    ]);
    expect((await queue.summary()).completed).toBe(300);
  },
);

test("other keys can reclaim the space used by completed jobs' data while the queue is idle", async () => {
  const boat = await underStoreQuota();
  const worker = await boat.queue("q").work(() => {}, { concurrency: 20 });
  await boat.queue("q").addMany(times(120, (at) => ({ data, id: `${at}` })));
  await t.cluster.advance(500);
  await worker.stop();
  for (let at = 0; at < 20; at++) await boat.put(`${at}`, "x".repeat(20_000));
  expect((await boat.queue("q").summary()).completed).toBe(120);
});

test("data is dropped only for a write that needs the space, with a log line and a counter but no quota warning", async () => {
  const boat = await underStoreQuota();
  const queue = boat.queue("q");
  const worker = await queue.work(() => {});
  for (let at = 0; at < 100; at++) {
    await queue.add(data, { id: `${at}` });
    await t.cluster.advance(10);
  }
  await worker.stop();
  const withoutData = async () =>
    (await Promise.all(times(100, (at) => queue.get(`${at}`))))
      .filter((job) => job.data === undefined)
      .map(({ id }) => Number(id));
  const lines = () =>
    server.events.filter(({ code }) => code === "quota-near" || code === "job-data-dropped");
  const freeBytes = quotaBytes - usedBytes(server.replica.applier.machine.store);
  await boat.put("a", "x".repeat(freeBytes - 1000));
  await t.cluster.advance("10s");
  expect([await withoutData(), lines()]).toEqual([[], []]);

  await boat.put("b", "x".repeat(5000));
  await t.cluster.advance("2s");
  expect(await withoutData()).toEqual([0, 1, 2]);
  await boat.put("c", "x".repeat(2000));
  await t.cluster.advance("50s");
  expect(lines().map(({ text }) => text)).toEqual([
    expect.stringContaining("dropped the data or error details of 3 jobs (5.9 KiB)"),
  ]);
  await t.cluster.advance("15s");
  expect(lines()[1].text).toContain("dropped the data or error details of 1 job (");
  const activity = server.replica.activity({ id: 1, after: 0, entriesAfter: 0 });
  const metrics = formatMetrics([{ at: 0, node: 1, address: "", activity, error: null }], {
    hasNodeLabel: false,
  });
  expect(metrics.split("\n")).toEqual(
    expect.arrayContaining(["rusty_boat_job_data_dropped_total 4", "rusty_boat_quota_warning 0"]),
  );
});

test.each(quotas)(
  "the error for exceeding the quota of %s names the largest queue and its largest group",
  async (_, connect) => {
    const boat = await connect();
    await boat.queue("app/flooded").addMany(times(200, () => ({ data, group: "it's" })));
    const queue = boat.queue(connect === underStoreQuota ? "app/other" : "app/flooded");
    const { code, message } = await errorOf(queue.add("x".repeat(200_000)));
    expect(code).toBe("store-full");
    expect(message).toMatch(
      /Queue "app\/flooded" uses \d+ ?KiB, mostly waiting and delayed jobs, 200 of them/,
    );
    expect(message).toContain(
      "`rusty-boat client queue cancel app/flooded --group 'it'\\''s'` deletes those",
    );
  },
);

test.each(quotas)(
  "jobs that the quota of %s rejects share one search for the largest group each second",
  async (_, connect) => {
    const boat = await connect();
    await boat.queue("app/q").addMany(times(200, () => ({ data, group: "g" })));
    using queries = spyOn(boat, "queryQueue");
    for (const second of [1, 2]) {
      const adds = times(5, () => errorOf(boat.queue("app/q").add("x".repeat(200_000))));
      for (const { message } of await Promise.all(adds)) expect(message).toContain('group "g"');
      const searches = queries.mock.calls.filter(([{ topic }]) => topic === "largest-groups");
      expect(searches).toHaveLength(second);
      await t.cluster.advance("2s");
    }
  },
);

const hourMs = 3_600_000;

const longId = "a long ID".padEnd(900, ".");

test.each([
  ["completed", "a short ID", "order/7"],
  ["completed", "a long ID", longId],
  ["failed", "a short ID", "order/7"],
  ["failed", "a long ID", longId],
])(
  "a job that has just %s in a full store with %s is not discarded as old",
  async (state, _, id) => {
    const app = await underKeyQuota();
    const queue = t.boat.queue("app/q");
    await queue.add(0, { id, group: "g", keepIdMs: 24 * hourMs });
    await t.boat.put("app/large", "x".repeat(2 * quotaBytes));
    await t.cluster.skip("2h");
    const handler = () => {
      if (state === "failed") throw new PermanentError("no");
      return "receipt".repeat(200);
    };
    await app.queue("app/q").work(handler, { onError() {} });
    await t.cluster.advance("2s");
    const job = await queue.get(id);
    expect(job).toMatchObject({ state, group: "g", errors: [] });
    expect(job.result).toBeUndefined();
    expect(job.times.finishedAt).toBeGreaterThan((await t.boat.now()) - 3000);
    expect((await queue.list({ state })).map((one) => one.id)).toEqual([id]);

    const selector = { state, group: "g", olderThanMs: hourMs };
    expect(await queue.discard(selector)).toBe(0);
    expect((await queue.add(0, { id })).added).toBe(false);
    await t.cluster.skip("2h");
    expect(await queue.discard(selector)).toBe(1);
  },
);
