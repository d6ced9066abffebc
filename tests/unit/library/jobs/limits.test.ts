/**
 * Tests queue limits, groups and schedule overlap with real workers. The order in which jobs start
 * is tested in tests/unit/store/take-jobs.test.ts.
 */
import { expect, test } from "bun:test";
import { PermanentError, type Queue } from "../../../../src/index.ts";
import { sampled } from "../../../support/harness/sweep.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { collect, none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const rate = { jobs: 2, windowMs: 60_000 };

/** Starts a worker whose jobs keep running until the test calls `end`. */
async function hold(queue: Queue, options = {}) {
  const started: unknown[] = [];
  const ends = new Map<unknown, () => void>();
  const handler = ({ data }) => {
    const { opened, open } = gate();
    started.push(data);
    ends.set(data, open);
    return opened;
  };
  await queue.work(handler, { concurrency: 9, ...options });
  await t.cluster.advance(50);
  const end = async (data: unknown): Promise<void> => {
    ends.get(data)!();
    await t.cluster.advance(50);
  };
  return { started, end };
}

test("a job held back by a limit can be changed, and starts without polling when a slot frees up", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ running: 1 });
  for (const id of ["a", "b", "c", "d", "e"]) await queue.add(id, { id });
  const first = await hold(queue, { concurrency: 1, ttlMs: 600_000 });
  const second = await hold(t.other.queue("q"), { ttlMs: 600_000 });
  expect(await requestsOf(() => t.cluster.advance("20s"))).toEqual([]);
  expect(await queue.summary()).toMatchObject({ waiting: 4, running: 1, blockedBy: "running" });
  expect([await queue.cancel("b"), await queue.reschedule("c", { delayMs: 9e6 })]).toEqual([
    true,
    true,
  ]);
  // The first worker's handler keeps running, so only the second worker can start the next job.
  await queue.cancel("a");
  await t.cluster.advance(50);
  expect(first.started.length + second.started.length).toBe(2);
  await queue.setLimits({ running: 2 });
  await t.cluster.advance(50);
  expect([...first.started, ...second.started].sort()).toEqual(["a", "d", "e"]);
});

test("`get`, `list`, `counts`, `reschedule`, `cancel` and `retry` work for a job in a group", async () => {
  const queue = t.boat.queue("q");
  const group = `é~%/:${"x".repeat(246)}`;
  const expectState = async (state: string) => {
    const job = { id: "a", state, group };
    expect([await queue.get("a"), await queue.list({ state })]).toMatchObject([job, [job]]);
    expect(await queue.counts()).toEqual(state === "completed" ? none : { ...none, [state]: 1 });
  };
  await queue.add(0, { id: "a", group, delayMs: 9e6 });
  await expectState("delayed");
  await queue.reschedule("a", { delayMs: 100 });
  await t.cluster.advance(300);
  await expectState("waiting");
  await queue.reschedule("a", { delayMs: 0 });
  await t.cluster.advance(300);
  await expectState("waiting");
  expect((await queue.summary()).oldestWaitingMs).toBeWithin(300, 400);
  const failure = gate();
  const fail = () => failure.opened.then(() => Promise.reject(new PermanentError("no")));
  const worker = await queue.work(fail, { ttlMs: 300, onError: () => undefined });
  await t.cluster.advance(1000);
  await expectState("running");
  failure.open();
  await worker.stop();
  await expectState("failed");
  await queue.retry("a");
  await expectState("waiting");
  await collect(queue);
  await queue.result("a");
  await expectState("completed");
  await queue.pause();
  await t.boat.transact((tx) => tx.add(queue, 1, { id: "b", group }));
  expect([await queue.cancel("b"), await queue.summary()]).toMatchObject([
    true,
    { ...none, completed: 1 },
  ]);
});

test("jobs in a group run one at a time, even when their worker and the leader die", async () => {
  await t.restart({ nodes: 3 });
  const queue = t.boat.queue("q");
  const group = "g".repeat(256);
  await queue.setLimits({ runningPerGroup: 1 });
  for (const job of [1, 2]) await queue.add(job, { group });
  const dying = await hold(t.other.queue("q"), { ttlMs: 2000 });
  const { started, end } = await hold(queue, { ttlMs: 2000 });
  await queue.add("other", { group: "h" });
  t.cluster.pause(t.other);
  t.cluster.kill(await t.cluster.leader());
  await t.cluster.advance("8s");
  expect([dying.started[0], started.toSorted()]).toEqual([1, [1, "other"]]);
  await end(1);
  expect(started.at(-1)).toBe(2);
});

test("`summary` reports why waiting jobs are not starting", async () => {
  const queue = t.boat.queue("q");
  const reason = async () => (await queue.summary()).blockedBy;
  await queue.setLimits({ runningPerGroup: 1, rate: { jobs: 1, windowMs: 5000 } });
  for (const job of [1, 2, 3, 4]) await queue.add(job, { group: "a" });
  const reasons = [await reason()];
  const { end } = await hold(queue, { concurrency: 1 });
  await t.cluster.advance(4500);
  reasons.push(await reason());
  await t.cluster.advance(500);
  reasons.push(await reason());
  await queue.setLimits({}, { merge: false });
  await queue.add(5);
  reasons.push(await reason());
  await queue.pause();
  await end(1);
  reasons.push(await reason());
  expect(reasons).toEqual(["no-worker", "rate", "running", undefined, "pause"]);
});

test("a `limit` shared by several workers respects priorities and is reported in `blockedBy`", async () => {
  const started: unknown[] = [];
  const queue = t.boat.queue("q");
  for (const priority of [4, 3, 2, 1]) await queue.add(priority, { priority });
  const limit = { jobs: 1, windowMs: 2000 };
  for (const boat of [t.boat, t.other])
    await boat.queue("q").work(({ data }) => void started.push(data), { limit });
  await t.cluster.advance(5500);
  expect([started, await queue.summary()]).toMatchObject([
    [1, 2, 3],
    { waiting: 1, running: 0, blockedBy: "rate" },
  ]);
});

test("a queue with limits and groups drains even if the store is too full for new rate limits [slow]", async () => {
  const capacity = { memoryBytes: 200_000, diskBytes: 1e9, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => (server.capacity = capacity) });
  await t.cluster.advance("4s");
  const queue = t.boat.queue("q");
  for (const job of times(6, (at) => at))
    await queue.add(job, { group: `g${job % 2}`, delayMs: job < 4 ? 0 : 1000 });
  let names = 0;
  while (await t.boat.rateLimit(`${names++}`, { limit: 1, windowMs: 9e6 }).catch(() => null));
  for (const size of [20_000, 300, 0])
    while (await t.boat.put(`${names++}`, "x".repeat(size)).catch(() => null));
  await queue.setLimits({ running: 2, runningPerGroup: 1, rate: { jobs: 2, windowMs: 300 } });
  const seen = await collect(queue, { concurrency: 3, limit: { jobs: 9, windowMs: 100 } });
  await t.cluster.advance("3s");
  expect([seen, warnings]).toEqual([[0, 1, 2, 3, 4, 5], []]);
});

test("a named key can use limits, groups and `overlap` in its namespace", async () => {
  const secret = await t.boat.createKey("app", { write: "app/" });
  const queue = (await t.cluster.connect({ secret })).namespace("app/").queue("q");
  await queue.setLimits({ runningPerGroup: 1, rate: { jobs: 5, windowMs: 100 } });
  await queue.add("job", { group: "a" });
  await queue.repeat("s", "skip", { everyMs: 1000, overlap: "skip" });
  await queue.repeat("g", "group", { everyMs: 1100, group: "a" });
  const seen = await collect(queue);
  await t.cluster.advance(1500);
  expect([seen, (await queue.schedules())[0].group, warnings]).toEqual([
    ["job", "skip", "group"],
    "a",
    [],
  ]);
});

/**
 * Runs two workers on a schedule that fires every second. Returns the scheduled second of each
 * attempt, the number of skipped runs, and the warning codes.
 */
async function runSchedule(
  overlap: string | undefined,
  handler: (attempt: number) => unknown,
  backoffMs = 0,
) {
  const queue = t.boat.queue("q");
  const { nextAt } = await queue.repeat("s", 0, { everyMs: 1000, overlap });
  const seconds: number[] = [];
  const run = ({ id, attempt }) => {
    seconds.push(1 + (Date.parse(id.slice(2)) - nextAt) / 1000);
    return handler(attempt);
  };
  for (const boat of [t.boat, t.other])
    await boat.queue("q").work(run, { attempts: 2, backoffMs, onError: () => undefined });
  await t.cluster.advance(nextAt + 5500 - t.cluster.timeOfDay);
  const [{ skipped }] = await queue.schedules();
  return { seconds, skipped, warnings: warnings.map(({ code }) => code) };
}

const slow = () => t.cluster.advance(2300);
const failing = () => Promise.reject(new Error("no"));
const slowFailing = () => t.cluster.advance(1200).then(failing);

test.each(
  sampled(
    [
      ["skip", "a slow run", slow, 0, [1, 4], 4],
      ["wait", "a slow run", slow, 0, [1, 2, 4], 2],
      [undefined, "a slow run", slow, 0, [1, 2, 4], 2],
      ["skip", "a backoff, and a failed run", failing, 2300, [1, 1, 4, 4], 4],
      ["wait", "a backoff, and a failed run", failing, 2300, [1, 1, 2, 2, 4], 2],
      ["wait", "a retry without a backoff", slowFailing, 0, [1, 1, 2, 2, 4], 2],
    ],
    5,
  ),
)(
  "overlap %p starts and skips the expected runs with %s",
  async (overlap, _, handler, backoffMs, seconds, skipped) => {
    expect(await runSchedule(overlap, handler, backoffMs)).toEqual({
      seconds,
      skipped,
      warnings: [],
    });
  },
);

test("a paused queue holds at most one job from an `overlap` schedule, and editing it keeps the skip count", async () => {
  const queue = t.boat.queue("q");
  await queue.pause();
  await collect(queue);
  await queue.repeat("s", 0, { everyMs: 1000, overlap: "skip" });
  await t.cluster.advance(3500);
  await queue.repeat("s", 0, { everyMs: 1000, overlap: "wait" });
  await t.cluster.advance(1000);
  expect([await queue.counts(), await queue.schedules()]).toMatchObject([
    { waiting: 1 },
    [{ overlap: "wait", skipped: 3 }],
  ]);
});

test("concurrent calls of `setLimits` keep each other's limits", async () => {
  const [one, other] = [t.boat.queue("q"), t.other.queue("q")];
  await one.add("untouched");
  for (const jobs of [1, 2]) {
    const rate = { jobs, windowMs: 1000 };
    await Promise.all([one.setLimits({ running: jobs }), other.setLimits({ rate })]);
    expect(await one.limits()).toEqual({ running: jobs, rate });
  }
  await one.setLimits({ running: Infinity, rate: undefined });
  expect(await one.limits()).toEqual({ rate: { jobs: 2, windowMs: 1000 } });
  expect([await one.counts(), warnings]).toMatchObject([{ waiting: 1, running: 0 }, []]);
});

test.each([
  [{ running: 3 }, {}, { running: 3, runningPerGroup: 2, rate }],
  [{ running: null, runningPerGroup: undefined }, {}, { runningPerGroup: 2, rate }],
  [{ rate: null, bytesPerGroup: null }, {}, { running: 1, runningPerGroup: 2 }],
  [{ running: 3, rate: null }, { merge: false }, { running: 3 }],
  [{}, { merge: false }, {}],
])("`setLimits(%j, %j)` results in %j", async (limits, options, expected) => {
  const queue = t.boat.queue("q");
  await t.other.queue("q").setLimits({ running: 1, runningPerGroup: 2, rate });
  await queue.setLimits(limits, options);
  expect([await queue.limits(), warnings]).toEqual([expected, []]);
});

test("`setLimits` rejects a call that names no limit, unless it replaces all limits", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ rate });
  for (const limits of [{}, { rate: undefined }])
    for (const options of [{}, { merge: true }])
      expect(await errorOf(queue.setLimits(limits, options))).toMatchObject({
        code: "invalid-argument",
        message: expect.stringContaining("`setLimits({}, { merge: false })`"),
      });
  expect(await queue.limits()).toEqual({ rate });
});
