/**
 * Tests schedules and `runAt` times after the cluster's clocks were wrong and have been corrected.
 */
import { expect, test } from "bun:test";
import { sweep } from "../../../support/harness/sweep.ts";
import { times, useBench } from "../recipe-support.ts";
import { collect, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const hourMs = 3_600_000;
const yearMs = 365 * 24 * hourMs;
const step = (ms) => t.cluster.setTimeOfDay(t.cluster.timeOfDay + ms);
const at = (text) => (text === null ? null : Date.parse(`2030-${text}Z`));

const nightly = { cron: "0 3 * * *" };

test.each(sweep({ sample: [-yearMs], whole: [yearMs, -yearMs] }))(
  "schedules keep firing during and after a clock error of %d ms",
  async (ms) => {
    const queue = t.boat.queue("q");
    await queue.repeat("every", "every", { everyMs: 10_000 });
    await queue.repeat("cron", "cron", { cron: "*/10 * * * * *", overlap: "skip" });
    const seen = await collect(queue);
    for (const stepMs of [0, ms, -ms]) {
      await step(stepMs);
      await t.cluster.advance("1s");
      seen.length = 0;
      await t.cluster.advance("30s");
      expect(seen.toSorted()).toEqual([...times(3, () => "cron"), ...times(3, () => "every")]);
    }
  },
);

test("after the clocks are set back, `repeat` or a newly started worker corrects a schedule's next run", async () => {
  await step(yearMs);
  const queue = t.boat.queue("q");
  for (const name of ["kept", "changed"]) await queue.repeat(name, name, { everyMs: 10_000 });
  await step(-yearMs);
  const { nextAt } = await queue.repeat("changed", "new", { everyMs: 10_000 });
  expect(nextAt - t.cluster.timeOfDay).toBeWithin(9000, 10_001);
  const seen = await collect(queue);
  await t.cluster.advance("11s");
  expect(seen.toSorted()).toEqual(["kept", "new"]);
});

test("clocks that are briefly behind do not give a nightly schedule an extra run", async () => {
  const queue = t.boat.queue("q");
  await t.cluster.setTimeOfDay(at("01-01T12:00"));
  const { nextAt } = await queue.repeat("nightly", null, nightly);
  const seen = await collect(queue);
  await step(-yearMs);
  expect((await queue.schedules())[0].nextAt).toBe(nextAt - yearMs);
  await step(yearMs);
  expect([seen, (await queue.schedules())[0].nextAt]).toEqual([[], nextAt]);
  await t.cluster.setTimeOfDay(nextAt);
  expect(seen).toEqual([null]);
});

test.each([
  ["behind", -yearMs, hourMs],
  ["ahead", yearMs, yearMs + hourMs],
])("`runAt` is honored after clocks that were %s are corrected", async (_, errorMs, leftMs) => {
  const queue = t.boat.queue("q");
  const runAt = t.cluster.timeOfDay + leftMs;
  await queue.add("before", { runAt });
  await step(errorMs);
  await queue.add("plain", { runAt });
  await queue.add("ranked", { runAt, priority: 1 });
  await queue.add("grouped", { runAt, group: "g" });
  await queue.add("rescheduled", { id: "r", delayMs: 1000 });
  await queue.reschedule("r", { runAt });
  await queue.add("delayed", { id: "d", runAt });
  await queue.reschedule("d", { delayMs: 5000 });
  await step(-errorMs);
  const seen = await collect(queue);
  await t.cluster.advance("6s");
  await t.cluster.setTimeOfDay(runAt - 5000);
  expect(seen).toEqual(["delayed"]);
  await t.cluster.advance("6s");
  expect(seen.slice(1).sort()).toEqual(["before", "grouped", "plain", "ranked", "rescheduled"]);
});
