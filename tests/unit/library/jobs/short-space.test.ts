/**
 * Tests that completed jobs drop their data when space runs low, and that errors report what is
 * filling a queue.
 */
import { expect, test } from "bun:test";
import { errorOf, times, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const quotaBytes = 600_000;
const data = "x".repeat(2000);

async function underStoreQuota() {
  const capacity = { memoryBytes: quotaBytes, diskBytes: 1e12, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => void Object.assign(server, { capacity }) });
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
