/** Pausing, limits, groups, schedules and changes to many jobs at once. */
import { expect } from "bun:test";
import { library } from "../build.ts";
import { collect, none, silent } from "../jobs.ts";
import { errorOf, gate, test, times } from "../suite.ts";

const odd = "ü~%/";
const idsOf = (jobs: readonly { id: string }[]) => jobs.map(({ id }) => id);

test("`setLimits` replaces all limits, and `limits` and `summary` report them", async (t) => {
  const queue = t.boat.queue("q");
  const limits = { running: 20, runningPerGroup: 2, rate: { jobs: 10, windowMs: 1000 } };
  await queue.setLimits(limits);
  expect([await t.other.queue("q").limits(), (await queue.summary()).limits]).toEqual([
    limits,
    limits,
  ]);
  await queue.setLimits({ running: 8 });
  expect(await queue.limits()).toEqual({ ...limits, running: 8 });
  await queue.setLimits(
    { running: 1, runningPerGroup: Number.POSITIVE_INFINITY },
    { merge: false },
  );
  expect(await queue.limits()).toEqual({ running: 1 });
  await queue.setLimits({}, { merge: false });
  expect([await queue.limits(), await queue.summary()]).toStrictEqual([
    {},
    { ...none, completed: 0, isPaused: false, oldestWaitingMs: 0 },
  ]);
});

test("a paused group starts no jobs, even after the queue is resumed, while other groups continue", async (t) => {
  const queue = t.boat.queue("q");
  await queue.pause({ group: odd });
  const seen = await collect(queue);
  await queue.addMany([odd, "b"].map((group) => ({ data: group, group })));
  await queue.resume();
  await t.within(2000, async () => {
    expect([seen, (await queue.summary()).blockedBy]).toEqual([["b"], "pause"]);
    expect((await queue.groups()).map((group) => ({ ...group }))).toEqual([
      { group: odd, ...none, waiting: 1, isPaused: true, bytes: expect.any(Number) },
    ]);
  });
  await queue.resume({ group: odd });
  await t.within(100, async () => {
    expect([seen, await queue.groups()]).toEqual([["b", odd], []]);
    expect((await errorOf(queue.pause({ group: undefined }))).code).toBe("invalid-argument");
  });
});

test("waitingPerGroup rejects only new jobs for the group that is full", async (t) => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ waitingPerGroup: 2 });
  await queue.add(0, { group: odd, id: "a" });
  await queue.add(0, { group: odd, delayMs: 60_000 });
  expect(await errorOf(queue.add(0, { group: odd }))).toMatchObject({
    code: "group-full",
    applied: "no",
    message: t.wording(`group "${odd}" in queue "q" has reached its`),
  });
  const inTransaction = t.boat.transact((tx) => times(3, () => tx.add(queue, 0, { group: "b" })));
  expect((await errorOf(inTransaction)).code).toBe("group-full");
  expect(await queue.add(0, { group: odd, id: "a" })).toEqual({ id: "a", added: false });
  expect(await queue.reschedule("a", { delayMs: 0 })).toBe(true);
  await queue.addMany([
    ...times(3, (data) => ({ data })),
    ...times(2, (data) => ({ data, group: "b" })),
  ]);
  await queue.cancel("a");
  expect((await queue.add(0, { group: odd })).added).toBe(true);
});

test("a paused queue starts no jobs until it is resumed", async (t) => {
  const queue = t.boat.queue("q");
  const seen = await collect(t.other.queue("q"));
  await queue.pause();
  await queue.addMany([{ data: 1 }, { data: 2, priority: -1 }]);
  expect(await queue.summary()).toMatchObject({ waiting: 2, isPaused: true, blockedBy: "pause" });
  await queue.resume();
  await t.within(300, () => expect(seen).toEqual([2, 1]));
});

test("`runningPerGroup` holds for all workers, and a full group does not delay others", async (t) => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ runningPerGroup: 1 });
  await queue.addMany(["a1", "a2", "a3", "b1"].map((id) => ({ id, data: 0, group: id[0] })));
  const started: string[] = [];
  const done = gate();
  const handler = ({ id }) => {
    started.push(id);
    return id === "a1" ? done.opened : undefined;
  };
  for (const boat of [t.boat, t.other]) await boat.queue("q").work(handler, { concurrency: 4 });
  await queue.result("b1");
  expect(started.toSorted()).toEqual(["a1", "b1"]);
  done.open();
  await t.within(500, () => expect(started.slice(2)).toEqual(["a2", "a3"]));
});

test("a schedule adds one job for each run, however many workers there are, until it is removed", async (t) => {
  const queue = t.boat.queue("q");
  const ids: string[] = [];
  for (const boat of [t.boat, t.other]) await boat.queue("q").work(({ id }) => void ids.push(id));
  const { nextAt } = await queue.repeat("beat", 0, { everyMs: 1000 });
  expect((await t.other.queue("q").repeat("beat", 0, { everyMs: 1000 })).changed).toBe(false);
  await t.within(2500, () => {
    expect(ids.length).toBeGreaterThanOrEqual(2);
    // If the worker that claimed the first job stalls, the second job can start earlier.
    expect(ids.toSorted()[0]).toBe(`beat@${new Date(nextAt).toISOString()}`);
  });
  expect(new Set(ids).size).toBe(ids.length);
  expect(await queue.schedules()).toMatchObject([{ name: "beat", everyMs: 1000 }]);
  expect([await queue.removeSchedule("beat"), await queue.schedules()]).toEqual([true, []]);
});

test("selectors cancel, retry and discard the jobs of one group, and `remove` deletes the rest", async (t) => {
  const queue = t.boat.queue("q");
  const addAll = (name: string) =>
    queue.addMany(["a", "b", "c"].map((group) => ({ data: 0, id: `${group} ${name}`, group })));
  await addAll("failed");
  const worker = await queue.work(() => Promise.reject(new library.PermanentError("no")), silent);
  await t.within(300, async () => expect((await queue.counts()).failed).toBe(3));
  await worker.stop();
  await addAll("waiting");
  expect(await queue.cancel({ group: "a", state: "waiting" })).toBe(1);
  expect([await queue.retry({ group: "b" }), await queue.discard({ group: "c" })]).toEqual([1, 1]);
  const left = [await queue.list({ state: "waiting" }), await queue.list({ state: "failed" })];
  expect(left.map((jobs) => idsOf(jobs).sort())).toEqual([
    ["b failed", "b waiting", "c waiting"],
    ["a failed"],
  ]);
  expect([await queue.remove(), await t.boat.queues()]).toEqual([4, []]);
});

test("without a `limit`, `list` and `groups` return everything", async (t) => {
  const queue = t.boat.queue("q");
  await queue.addMany(times(1010, (at) => ({ data: at, group: `g${at}` })));
  expect(await queue.list({ state: "waiting" })).toHaveLength(1010);
  expect(await queue.groups()).toHaveLength(1010);
});

test.simulated.long(
  "a run that holds up its schedule for ten minutes is reported once",
  async (t) => {
    const queue = t.boat.queue("q");
    const [ids, errors] = [[], []];
    const handler = ({ id }) => (ids.push(id) === 1 ? gate().opened : undefined);
    await queue.work(handler, { ttlMs: 600_000, onError: (error) => errors.push(error) });
    await queue.repeat("s", null, { everyMs: 60_000, overlap: "skip" });
    await t.sleep(10.5 * 60_000);
    expect(errors).toEqual([]);
    await t.sleep(3 * 60_000);
    expect(errors).toMatchObject([
      { code: "schedule-stalled", message: expect.stringContaining(`queue.cancel("${ids[0]}")`) },
    ]);
    await queue.cancel(ids[0]);
    await t.within(120_000, () => expect(ids.length).toBeGreaterThan(1));
  },
);
