/** Checks that raising the feature level costs a nearly full store neither records nor its room. */
import { afterAll, expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { buildRelease } from "../../../scripts/shared/releases.ts";
import { acceptCopiedData, open } from "../../../src/embedded.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { expectApplicationData } from "../../support/harness/application-data.ts";
import {
  memoryBytes,
  readMetric,
  unpackNearlyFull,
} from "../../support/harness/nearly-full-data.ts";
import { eventually, temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

const data = temporaryFolder();
const groupsData = temporaryFolder();
afterAll(() => {
  for (const folder of [data, groupsData]) rmSync(folder, { recursive: true });
});

/** Waits until the leader's timer has deleted a key, so that its other work has been due as well. */
async function letTimePass(boat) {
  await boat.put("timer", "", { ttlMs: 1500 });
  await eventually("a key expires", async () => ((await boat.get("timer")) ? null : true));
}

test("a nearly full store keeps every record after the upgrade, until a write needs the space", async () => {
  const recorded = unpackNearlyFull(data);
  await acceptCopiedData({ data });
  const lines = [];
  await using boat = await open({
    data,
    memoryBytes,
    timeoutMs: 60_000,
    log: ({ message }) => lines.push(message),
  });
  expect(lines.filter((line) => line.includes("feature level"))).toContainEqual(
    expect.stringContaining(`from 4 to ${latestLevel}`),
  );
  const expectAllRecords = async () => {
    await letTimePass(boat);
    const { revision } = await boat.list({ prefix: "timer" });
    await expectApplicationData(boat, { ...recorded, revision }, { hasRevisions: true });
  };
  await expectAllRecords();

  // The new level may allow a larger quota. Fill it again, up to the first write that drops data.
  const withoutData = async () =>
    (await boat.list({ prefix: "queue/" })).filter(
      (entry) => entry.text().includes('"result"') && !entry.text().includes('"data"'),
    ).length;
  const freeBytes =
    (await readMetric(boat, "quota_bytes")) - (await readMetric(boat, "store_bytes"));
  let count = 0;
  while (count < freeBytes / 1e6 - 3) await boat.put(`filler/${count++}`, "x".repeat(1e6));
  while ((await withoutData()) === 0) await boat.put(`filler/${count++}`, "x".repeat(100_000));
  const jobs = await withoutData();
  expect(jobs).toBeLessThanOrEqual(25);
  await letTimePass(boat);
  expect([await withoutData(), await readMetric(boat, "job_data_dropped_total")]).toEqual([
    jobs,
    jobs,
  ]);
  expect(lines).toContainEqual(
    expect.stringContaining(`dropped the data or error details of ${jobs} job`),
  );
});

test.skipIf(lacksRelease("ea85b51c"))(
  "a store whose small queues would fill it at the new level opens, and can be drained [soak]",
  async () => {
    const lines = [];
    const log = ({ message }) =>
      /(stays at|raised the) feature level/.test(message) && lines.push(message);
    const options = { data: groupsData, memoryBytes: 128 << 20, timeoutMs: 60_000, log };
    const old = await import(join((await buildRelease("ea85b51c")).library!, "embedded.js"));
    {
      await using boat = await old.open(options);
      for (let first = 0; first < 20_000; first += 500)
        await boat.transact((tx) => {
          for (let at = first; at < first + 500; at++)
            tx.add(boat.queue(`user-${at}`), at, { group: "mail" });
        });
    }
    {
      await using boat = await open(options);
      expect(lines).toEqual([expect.stringContaining(`from 5 to ${latestLevel}`)]);
      expect(await boat.queue("user-19999").counts()).toMatchObject({ waiting: 1 });
      const used = await readMetric(boat, "store_bytes");
      expect(used / (await readMetric(boat, "quota_bytes"))).toBeGreaterThan(0.8);
      expect(
        await boat
          .queue("user-7")
          .cancel((await boat.queue("user-7").list({ state: "waiting" }))[0].id),
      ).toBe(true);
    }
    await using boat = await open({ ...options, memoryBytes: 256 << 20 });
    await boat.queue("q").add(0, { group: "one more" });
  },
);
