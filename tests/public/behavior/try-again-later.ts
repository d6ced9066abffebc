/** Snoozed jobs, pauses that end by themselves, and the count of a job's interruptions. */
import { expect } from "bun:test";
import { library } from "../build.ts";
import type { Context } from "../context.ts";
import { collect, none, silent } from "../jobs.ts";
import { errorOf, gate, test, times, untilAborted } from "../suite.ts";

test("a snoozed job runs again later, without using an attempt or committing its writes", async (t) => {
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
  async () => {
    const invalid = [
      {},
      1000,
      { delay: 1 },
      { delayMs: Number.NaN },
      { delayMs: 1, runAt: new Date() },
    ];
    for (const time of invalid)
      expect(await errorOf(() => new library.SnoozeError(time))).toMatchObject({
        code: "invalid-argument",
      });
  },
);

test("a job counts how often a stopping worker interrupted it, and keeps its attempts", async (t) => {
  const queue = t.other.queue("q");
  await queue.addMany(["a", "b"].map((id) => ({ id, data: 0, attempts: 1 })));
  for (let round = 0; round < 3; round++) {
    const boat = await t.connect();
    const started = gate();
    const options = { ...silent, maxCrashes: 2 };
    const worker = await boat.queue("q").work((_, { signal }) => {
      started.open();
      return untilAborted(signal);
    }, options);
    await started.opened;
    // `dispose` waits only two seconds for the job to be requeued, but `stop` waits for the reply.
    if (!t.isExact) await worker.stop({ timeoutMs: 0 });
    await boat.dispose({ timeoutMs: 0 });
  }
  const [interrupted, untouched] = [await queue.get("a"), await queue.get("b")];
  expect(interrupted).toMatchObject({ state: "waiting", attempts: 0, interruptions: 3 });
  expect([interrupted!.crashes, untouched!.interruptions]).toEqual([undefined, undefined]);
});

for (const [name, selector] of Object.entries({ queue: {}, group: { group: "g" } })) {
  const stateOf = async (t: Context) => {
    const queue = t.boat.queue("q");
    const { isPaused, pausedUntil } =
      name === "queue" ? await queue.summary() : ((await queue.groups())[0] ?? {});
    return { isPaused, leftS: pausedUntil && Math.round((pausedUntil - t.timeOfDay) / 1000) };
  };

  test(`workers resume by themselves when the pause of a ${name} ends`, async (t) => {
    const queue = t.boat.queue("q");
    const startedAt = t.now;
    await t.other.queue("q").pause({ ...selector, forMs: 400 });
    await queue.add(0, { id: "a", group: "g" });
    await queue.work(() => t.now);
    expect((await queue.result("a", { timeoutMs: 20_000 })) - startedAt).toBeGreaterThan(390);
  });

  test.simulated(`a timed pause of a ${name} extends a pause, but never shortens it`, async (t) => {
    const queue = t.boat.queue("q");
    await queue.add(0, { group: "g" });
    const after = async (options: object) => {
      await queue.pause({ ...selector, ...options });
      return await stateOf(t);
    };
    expect(await after({ forMs: 10_000 })).toEqual({ isPaused: true, leftS: 10 });
    expect(await after({ forMs: 60_000 })).toEqual({ isPaused: true, leftS: 60 });
    expect(await after({ forMs: 1000 })).toEqual({ isPaused: true, leftS: 60 });
    expect(await after({})).toEqual({ isPaused: true });
    expect(await after({ forMs: 1000 })).toEqual({ isPaused: true });
    await t.cluster.skip("2m");
    expect(await stateOf(t)).toEqual({ isPaused: true });
    await queue.resume(selector);
    await after({ forMs: 60_000 });
    await queue.resume(selector);
    expect(await stateOf(t)).toEqual({ isPaused: false });
  });

  test.simulated(`the longest of many concurrent pauses of a ${name} wins`, async (t) => {
    const queue = t.boat.queue("q");
    await Promise.all(times(30, (at) => queue.pause({ ...selector, forMs: 10_000 * (at + 1) })));
    expect((await stateOf(t)).leftS).toBe(300);
  });

  test.simulated(`the pause of a ${name} survives a restart, and then ends`, async (t) => {
    const queue = t.boat.queue("q");
    await queue.pause({ ...selector, forMs: 20_000 });
    await queue.add("x", { group: "g" });
    const seen = await collect(queue, silent);
    for (const node of [1, 2, 3]) t.cluster.kill(node);
    await t.sleep(5000);
    t.cluster.restart();
    await t.sleep(14_000);
    expect(seen).toEqual([]);
    await t.within(1500, () => expect(seen).toEqual(["x"]));
  });
}

test.simulated("`pause` accepts a time that has passed, but not a missing one", async (t) => {
  const queue = t.boat.queue("q");
  await queue.pause({ forMs: -5 });
  for (const forMs of [undefined, Number.NaN, "1s"])
    expect((await errorOf(queue.pause({ forMs }))).code).toBe("invalid-argument");
  await t.within(200, async () => expect((await queue.summary()).isPaused).toBe(false));
});
