/** Schedules and the moments of jobs, after the clocks of the cluster were wrong. */
import { expect, test } from "bun:test";
import { rewoundRun } from "../../../../src/library/recipes/queue/schedule-times.ts";
import { requestsOf, times, useBench } from "../recipe-support.ts";
import { collect, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const hourMs = 3_600_000;
const yearMs = 365 * 24 * hourMs;
const step = (ms) => t.cluster.setTimeOfDay(t.cluster.timeOfDay + ms);
const at = (text) => (text === null ? null : Date.parse(`2030-${text}Z`));

const nightly = { cron: "0 3 * * *" };
test.each([
  [nightly, "01-01T12:00", "01-01T03:00", "01-02T03:00", null],
  [nightly, "01-01T02:10", "01-01T03:00", "01-02T03:00", null],
  [nightly, "01-01T12:00", "06-01T03:00", "06-02T03:00", "01-02T03:00"],
  [nightly, "01-01T12:00", "01-02T03:00", "06-02T03:00", "01-03T03:00"],
  [{ everyMs: hourMs }, "01-01T12:00", null, "01-01T13:01", null],
  [{ everyMs: hourMs }, "01-01T12:00", null, "01-01T13:02", "01-01T13:00"],
])("%j at %s, last at %s and next at %s, is moved to %s", (timing, now, last, next, moved) => {
  const record = { timing, lastAt: at(last) ?? undefined, nextAt: at(next) };
  expect(rewoundRun(record, at(now))).toBe(at(moved));
});

test.each([yearMs, -yearMs])("schedules tick during and after an error of %d ms", async (ms) => {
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
});

test("a worker that starts after the correction, and `repeat`, move a schedule back", async () => {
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

test("clocks that are behind for a moment give a nightly schedule no further run", async () => {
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
])("`runAt` holds after clocks that were %s are corrected", async (_, errorMs, leftMs) => {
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

test("only the first worker after a correction reads many delayed jobs", async () => {
  const queue = t.boat.queue("q");
  const runAt = t.cluster.timeOfDay + hourMs;
  await step(-yearMs);
  await t.boat.transact((tx) => times(450, () => tx.add(queue, null, { runAt })));
  await step(yearMs);
  const lists = async () => {
    const names = await requestsOf(async () => {
      await collect(queue);
      await t.cluster.advance("1s");
    });
    return names.filter((name) => name === "list").length;
  };
  expect((await lists()) - (await lists())).toBeGreaterThanOrEqual(6);
  await t.cluster.setTimeOfDay(runAt);
  await t.cluster.advance("10s");
  expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 0 });
});
