/** Tests that a worker reports a schedule that skips its runs because a job does not finish. */
import { afterAll, beforeAll, describe, expect, spyOn, test } from "bun:test";
import { Boat, SnoozeError } from "../../../../src/index.ts";
import { stallLimits } from "../../../../src/library/queue/worker/stalled-schedules.ts";
import { gate, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

/** These tests run 60 times as fast as the real limits. The public suite checks those. */
const minute = 1000;
const realLimits = { ...stallLimits };
beforeAll(() => void Object.assign(stallLimits, { ms: 10 * minute, searchIntervalMs: minute }));
afterAll(() => void Object.assign(stallLimits, realLimits));
const advance = (minutes: number) => t.cluster.advance(minutes * minute);

const everyMs = 2 * minute;
const hang = () => gate().opened;

/** Starts a worker, and returns the IDs of the jobs that it starts and the stalls that it reports. */
async function start(handler: (run: number) => unknown, options = {}) {
  const queue = t.boat.queue("q");
  const [ids, stalls]: string[][] = [[], []];
  const onError = ({ code, message }) => code === "schedule-stalled" && stalls.push(message);
  await queue.work(({ id }) => handler(ids.push(id)), {
    abortGraceMs: minute / 2,
    onError,
    ...options,
  });
  return { queue, ids, stalls };
}

const hangsOnce = (run: number) => (run === 1 ? hang() : undefined);
const idInRemedy = (message: string): string =>
  JSON.parse(/`queue\.\w+\((".*")[,)]/.exec(message)![1]!);

describe("a run that never returns is reported once, and canceling it continues the schedule", () => {
  test.each([
    [{ everyMs }, {}],
    [{ everyMs }, { concurrency: 5 }],
    [{ everyMs, overlap: "skip" }, { concurrency: 5 }],
    [{ cron: "*/2 * * * * *" }, {}],
    [{ everyMs, group: "é~" }, {}],
  ])("with %j and a worker with %j", async (options, workOptions) => {
    const { queue, ids, stalls } = await start(hangsOnce, workOptions);
    await queue.repeat("é", null, options);
    await advance(11);
    expect(stalls).toEqual([]);
    await advance(9);
    expect(stalls.map(idInRemedy)).toEqual([ids[0]]);
    expect(await queue.cancel(ids[0])).toBe(true);
    await advance(5);
    expect([ids.length > 2, stalls.length]).toEqual([true, 1]);
  });
});

test("without `onError`, each stall is a warning that names the schedule and the job", async () => {
  const { queue, ids } = await start(hang, { onError: undefined });
  await queue.repeat("prices", null, { everyMs });
  await advance(15);
  await queue.cancel(ids[0]);
  await advance(15);
  const texts = warnings.filter(({ code }) => code === "schedule-stalled").map(({ text }) => text);
  expect(texts.map(idInRemedy)).toEqual(ids);
  expect(texts[0]).toStartWith('schedule "prices" in queue "q" keeps skipping its runs');
});

test("`runTimeoutMs` prevents a stall", async () => {
  const { queue, ids, stalls } = await start(hangsOnce, { runTimeoutMs: minute });
  await queue.repeat("s", null, { everyMs });
  await advance(20);
  expect([ids.length > 8, stalls]).toEqual([true, []]);
});

describe.each([
  ["its own run", {}, null, '`overlap: "allow"`'],
  ["its own run in a group", { group: "g" }, null, "no `group`"],
  ["a job of its group", { group: "g" }, { group: "g" }, "another `group`"],
  ["another job", {}, {}, "add a worker"],
])("if a schedule waits for %s", (_, options, otherJob, advice) => {
  async function stallsWith(workOptions, minutes: number): Promise<string[]> {
    const { queue, stalls } = await start(hangsOnce, workOptions);
    if (otherJob !== null) await queue.add(null, otherJob);
    await queue.repeat("s", null, { everyMs, ...options });
    await advance(minutes);
    return stalls;
  }

  test("a run within `runTimeoutMs` is not reported", async () => {
    expect(await stallsWith({ runTimeoutMs: 20 * minute, attempts: 1 }, 26)).toEqual([]);
  });

  test("without `runTimeoutMs`, the advice that loses no work comes first", async () => {
    const [harmless, rest] = (await stallsWith({}, 16))[0].split("Only if it hangs");
    expect(harmless).toMatch(/has been running for \d+ minutes.*raise `concurrency`/);
    expect([harmless.includes(advice), harmless.includes("cancel")]).toEqual([true, false]);
    expect(rest).toContain("queue.cancel(");
  });
});

test("a job that outlasts `runTimeoutMs` on a worker without that limit is reported", async () => {
  const queue = t.other.queue("q");
  await queue.repeat("s", null, { everyMs, overlap: "skip" });
  const worker = await queue.work(hang, { onError() {} });
  await advance(2.5);
  void worker.stop({ timeoutMs: 60 * minute }).catch(() => {});
  const { stalls } = await start(hang, { runTimeoutMs: 15 * minute });
  await advance(14);
  expect(stalls).toEqual([]);
  await advance(6);
  expect(stalls).toEqual([expect.stringContaining("give every worker a `runTimeoutMs`")]);
});

test.each([
  ["in a long backoff", { backoffMs: () => 60 * minute }, () => Promise.reject(new Error("no"))],
  ["that times out again and again", { backoffMs: 0, runTimeoutMs: 1.7 * minute }, hang],
])("a run %s is reported, without the advice to cancel it", async (_, options, handler) => {
  const { queue, ids, stalls } = await start(handler, { attempts: 100, ...options });
  await queue.repeat("s", null, { everyMs });
  await advance(16);
  expect(stalls.map(idInRemedy)).toEqual([ids[0]]);
  expect(stalls[0]).not.toContain("cancel");
});

test.each([
  ["is in a long backoff", () => Promise.reject(new Error("no"))],
  ["snoozes forever", () => Promise.reject(new SnoozeError({ delayMs: 4.5 * minute }))],
])("a run that %s is reported whether or not the schedule has a group", async (_, handler) => {
  const { queue, ids, stalls } = await start(handler, { backoffMs: () => 60 * minute });
  await queue.repeat("plain", null, { everyMs });
  await queue.repeat("grouped", null, { everyMs, group: "g" });
  await queue.repeat("long".repeat(70), null, { everyMs });
  await advance(18);
  expect([stalls.length, new Set(stalls.map(idInRemedy))]).toEqual([3, new Set(ids)]);
  expect(stalls.join()).not.toContain("cancel");
});

test("the schedule's own run is reported while other jobs come and go, or hang as well", async () => {
  const { queue, ids, stalls } = await start(hang, { concurrency: 5 });
  await queue.add(null);
  await queue.repeat("s", null, { everyMs });
  await advance(12);
  await queue.add(null);
  await advance(4);
  expect(stalls.map(idInRemedy)).toEqual([ids[1]]);
});

test("the oldest of the other jobs is reported if they keep all slots", async () => {
  const { queue, stalls } = await start(hang, { concurrency: 2 });
  await queue.add(null, { id: "older", group: "g" });
  await advance(0.2);
  await queue.add(null, { id: "newer" });
  await queue.repeat("s", null, { everyMs });
  await advance(16);
  expect(stalls.map(idInRemedy)).toEqual(["older"]);
});

test("a job of a removed schedule is reported if it holds up the new one", async () => {
  const { queue, ids, stalls } = await start(hang);
  await queue.repeat("s", null, { everyMs, overlap: "skip" });
  await advance(15);
  await queue.removeSchedule("s");
  await queue.repeat("s", null, { everyMs, overlap: "skip" });
  await advance(5);
  expect(stalls).toHaveLength(1);
  await advance(2);
  expect(stalls.map(idInRemedy)).toEqual([ids[0], ids[0]]);
});

test("of two instances, only the one that records a skipped run reports it", async () => {
  const { queue, stalls } = await start(hang);
  await t.other.queue("q").work(hang, { onError: ({ message }) => stalls.push(message) });
  await queue.repeat("s", null, { everyMs: 4 * minute, overlap: "skip" });
  await advance(17);
  expect(stalls).toHaveLength(1);
});

describe("nothing is reported", () => {
  test("about a run that has been in its backoff for less than ten minutes", async () => {
    const fail = () => Promise.reject(new Error("no"));
    const { queue, stalls } = await start(fail, { backoffMs: () => 60 * minute });
    await queue.repeat("s", null, { everyMs: minute });
    await advance(10);
    expect([(await queue.schedules())[0].skipped > 3, stalls]).toEqual([true, []]);
  });

  test.each([
    [minute / 5, 9],
    [15 * minute, 59],
  ])(
    "if a schedule for every %i ms has a run that is unfinished after %i minutes",
    async (everyMs, time) => {
      const { queue, stalls } = await start(hangsOnce);
      await queue.repeat("s", null, { everyMs, overlap: "skip" });
      await advance(time);
      expect([(await queue.schedules())[0].skipped > 1, stalls]).toEqual([true, []]);
    },
  );

  test.each([[{}], [{ group: "g" }]])("during the pause %j", async (selector) => {
    const { queue, stalls } = await start(hang, { concurrency: 2 });
    await queue.add(null);
    await advance(0.2);
    await queue.pause(selector);
    await queue.repeat("s", null, { everyMs: minute / 5, ...selector });
    await advance(11);
    using get = spyOn(Boat.prototype, "get");
    await advance(3);
    expect(stalls).toEqual([]);
    // Of the 15 skipped runs, only one per minute starts a search.
    expect(get.mock.calls.filter(([key]) => key.endsWith("!paused")).length).toBeWithin(2, 4);
  });

  test("if the schedule waits behind a backlog that moves, beside one long job", async () => {
    const timesOut = { concurrency: 1, runTimeoutMs: minute, attempts: 1 };
    const long = await start(hang);
    await long.queue.add(null);
    const { queue, stalls } = await start(hang, timesOut);
    await queue.addMany(Array(30).fill({ data: null, priority: -1 }));
    await queue.repeat("s", null, { everyMs });
    await advance(20);
    expect([(await queue.schedules())[0].skipped > 5, stalls, long.stalls]).toEqual([true, [], []]);
  });

  test("by a new worker while the job of a dead worker still counts as running", async () => {
    const queue = t.other.queue("q");
    await queue.work(hang, { ttlMs: 0.8 * minute, onError() {} });
    await queue.repeat("s", null, { everyMs: minute / 5 });
    await advance(11);
    t.other.close();
    const { ids, stalls } = await start(() => undefined);
    await advance(2);
    expect([ids.length > 2, stalls]).toEqual([true, []]);
  });
});
