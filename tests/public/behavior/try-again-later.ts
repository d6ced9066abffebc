/** Snoozed jobs, pauses that end by themselves, and the count of a job's interruptions. */
import { expect } from "bun:test";
import { library } from "../build.ts";
import type { Context } from "../context.ts";
import { none, silent } from "../jobs.ts";
import { errorOf, gate, test, untilAborted } from "../suite.ts";

const isNew = (t: Context, feature: string): void =>
  t.newFeature(["33629a68", "ea85b51c"], feature);

test("a snoozed job runs again later, without using an attempt or committing its writes", async (t) => {
  isNew(t, "SnoozeError");
  const queue = t.boat.queue("q");
  await queue.setLimits({ waitingPerGroup: 1 });
  await queue.add(0, { id: "a", attempts: 1, group: "g" });
  const [runs, errors] = [[], []];
  await queue.work(
    ({ attempt }, { tx }) => {
      tx.increment("commits");
      if (runs.push({ attempt, at: t.now }) < 3) throw new library.SnoozeError({ delayMs: 200 });
      return "done";
    },
    { onError: (error) => errors.push(error) },
  );
  expect(await queue.result("a")).toBe("done");
  expect([runs.map(({ attempt }) => attempt), errors]).toEqual([[1, 1, 1], []]);
  expect(runs[2].at - runs[0].at).toBeGreaterThan(390);
  expect(await queue.get("a")).toMatchObject({ attempts: 0, errors: [] });
  expect((await t.boat.get("commits"))?.text()).toBe("1");
});

test.simulated("a job that is snoozed until a time is delayed, even in a full group", async (t) => {
  isNew(t, "SnoozeError");
  const queue = t.boat.queue("q");
  await queue.setLimits({ waitingPerGroup: 1 });
  await queue.add(0, { id: "a", group: "g" });
  const runAt = t.timeOfDay + 3_600_000;
  await queue.work(async () => {
    await queue.add(0, { group: "g", delayMs: 7_200_000 });
    throw new library.SnoozeError({ runAt: new Date(runAt) });
  });
  await t.sleep(200);
  expect(await queue.counts()).toEqual({ ...none, delayed: 2 });
  expect(Math.abs((await queue.get("a"))!.times.runAt! - runAt)).toBeLessThan(50);
});

test.simulated(
  "a SnoozeError rejects a time that is missing, ambiguous or not a number",
  async (t) => {
    isNew(t, "SnoozeError");
    const times = [
      {},
      1000,
      { delay: 1 },
      { delayMs: Number.NaN },
      { delayMs: 1, runAt: new Date() },
    ];
    for (const time of times)
      expect(await errorOf(() => new library.SnoozeError(time))).toMatchObject({
        code: "invalid-argument",
      });
  },
);

test("a job counts how often a stopping worker interrupted it, and keeps its attempts", async (t) => {
  isNew(t, "the `interruptions` field");
  const queue = t.other.queue("q");
  await queue.addMany(["a", "b"].map((id) => ({ id, data: 0, attempts: 1 })));
  for (let round = 0; round < 3; round++) {
    const boat = await t.connect();
    const started = gate();
    const options = { ...silent, maxCrashes: 2 };
    await boat.queue("q").work((_, { signal }) => {
      started.open();
      return untilAborted(signal);
    }, options);
    await started.opened;
    await boat.dispose({ timeoutMs: 0 });
  }
  const [interrupted, untouched] = [await queue.get("a"), await queue.get("b")];
  expect(interrupted).toMatchObject({ state: "waiting", attempts: 0, interruptions: 3 });
  expect([interrupted!.crashes, untouched!.interruptions]).toEqual([undefined, undefined]);
});
