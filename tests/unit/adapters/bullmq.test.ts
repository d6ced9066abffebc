/**
 * Tests how BullMQ's stored jobs and schedulers are converted. tests/long/package/bullmq.test.ts
 * moves them from a real server.
 */
import { describe, expect, test } from "bun:test";
import { Backoffs } from "../../../src/adapters/bullmq/backoffs.ts";
import { convertJob } from "../../../src/adapters/bullmq/jobs.ts";
import { formatLimits, planLimits, translateLimits } from "../../../src/adapters/bullmq/limits.ts";
import { Notes } from "../../../src/adapters/bullmq/notes.ts";
import { convertSchedule, formatRepeat } from "../../../src/adapters/bullmq/schedules.ts";
import { JobImport } from "../../../src/library/queue/job-import.ts";

const minuteMs = 60_000;
const hourMs = 60 * minuteMs;
const dayMs = 24 * hourMs;
const now = Date.parse("2030-01-15T12:00:00Z");
const target = { defaults: {}, wrapsData: false };

const stored = (options = {}, { fields = {}, ...job } = {}) => ({
  id: "a",
  state: "wait",
  score: 0,
  fields: {
    name: "mail",
    data: '{"to":1}',
    timestamp: `${now - minuteMs}`,
    opts: JSON.stringify(options),
    ...fields,
  },
  ...job,
});
const convert = (options, job = {}) => convertJob(stored(options, job), target, now);
const failedAgo = (ms) => ({ state: "failed", score: now - ms });

describe("a job", () => {
  test("keeps its name, data, age, current priority and earlier attempts", () => {
    const fields = {
      priority: "7",
      atm: "2",
      processedOn: `${now - 5}`,
      failedReason: "refused",
      stacktrace: '["first","second"]',
    };
    const delayed = { state: "delayed", score: (now + hourMs) * 4096 + 3, fields };
    expect(convert({ attempts: "5", priority: 1 }, delayed).item).toEqual({
      kind: "job",
      id: "a",
      isOwnId: false,
      data: { to: 1 },
      options: { name: "mail", attempts: 5, priority: 7 },
      addedAt: now - minuteMs,
      failures: 2,
      lastError: { message: "refused", stack: "second", at: now - 5 },
      runAt: now + hourMs,
    });
  });

  test("that has failed keeps the time of its failure", () => {
    const at = now - hourMs;
    expect(convert({}, failedAgo(hourMs)).item).toMatchObject({ failedAt: at, lastError: { at } });
  });

  test("has its name in its data with `wrapData`", () => {
    const { item } = convertJob(stored(), { ...target, wrapsData: true }, now);
    expect(item.data).toEqual({ name: "mail", data: { to: 1 } });
  });

  const anHour = { jobId: "a", removeOnComplete: { age: 3600 }, removeOnFail: { age: 3600 } };

  test.each([
    ["it is waiting", anHour, {}, hourMs],
    ["it failed 50 minutes ago", anHour, failedAgo(50 * minuteMs), 10 * minuteMs],
    ["it failed two hours ago", anHour, failedAgo(2 * hourMs), 0],
    ["its worker's clock was ahead", anHour, failedAgo(-minuteMs), hourMs],
    ["failed jobs are removed sooner", { ...anHour, removeOnFail: { age: 60 } }, {}, minuteMs],
    ["jobs are removed by count", { ...anHour, removeOnFail: { age: 60, count: 5 } }, {}, 0],
    ["the worker decides on the removal", { jobId: "a" }, {}, 0],
    ["BullMQ generated the ID", { ...anHour, jobId: null }, {}, 0],
    ["jobs are kept", { jobId: "a", removeOnComplete: false, removeOnFail: false }, {}, 7 * dayMs],
  ])("holds its ID in Redis no longer than BullMQ would if %s", (_, options, job, ms) => {
    expect(convert(options, job).takenMs).toBe(ms);
  });

  test.each([
    [{}, 1000, 2000],
    [{ removeOnComplete: true, removeOnFail: true }, 0, 100],
    [{ removeOnComplete: 0, removeOnFail: false }, 0, undefined],
    [{ removeOnComplete: 50, removeOnFail: { count: 50 } }, 1000, 2000],
    [{ removeOnComplete: { age: 60 }, removeOnFail: { age: "3600" } }, minuteMs, hourMs],
  ])("with %j uses the queue's retention only if it has no equivalent", (given, ...expected) => {
    const defaults = { keepIdMs: 1000, keepFailedMs: 2000 };
    const { options } = convertJob(stored(given), { ...target, defaults }, now).item;
    expect([options.keepIdMs, options.keepFailedMs]).toEqual(expected);
  });

  test.each([
    [{ removeOnComplete: 50 }, "by count (50)"],
    [{ removeOnFail: 20 }, "by count (20)"],
    [{ lifo: true }, "`lifo`"],
    [{ jobId: "a" }, "accepts the `jobId` of a moved job again"],
  ])("with %j gets a note", (options, text) => {
    const { notes } = convert({ removeOnComplete: { age: 60 }, ...options });
    expect(notes).toEqual([expect.stringContaining(text)]);
  });

  test.each([
    ["part of a flow", {}, { isParent: true }],
    ["part of a flow", {}, { fields: { parentKey: "bull:q:1" } }],
    ["deduplication", { de: { id: "x" } }, {}],
    ["next run of a schedule", {}, { isNextRun: true }],
    ["next run of a schedule", { repeat: { every: 1 } }, { id: "repeat:a:1" }],
    ["belongs to no schedule", { repeat: { every: 1 } }, {}],
    ["marked it to fail", {}, { fields: { defa: "stalled" } }],
    ["unknown field `future`", {}, { fields: { future: "1" } }],
    ["unknown option `future: 1`", { future: 1 }, {}],
    ["unknown option `priority: -1`", { priority: -1 }, {}],
    ["unknown option `attempts", { attempts: "many" }, {}],
    ["unknown option `removeOnFail.size", { removeOnFail: { size: 1 } }, {}],
  ])("stays in Redis with the reason: %s", (reason, options, job) => {
    expect(() => convert(options, job)).toThrow(reason);
  });
});

test("the suggested `backoffFor` gives BullMQ's delays for each job name", () => {
  const byName = { none: undefined, fixed: 500, growing: { type: "exponential", delay: 1000 } };
  const backoffs = new Backoffs();
  for (const [name, backoff] of Object.entries(byName))
    backoffs.add(convert({ attempts: 4, backoff }).backoff, name);
  const [, source] = /`backoffFor: (.*?)`/.exec(backoffs.describe().note);
  const backoffFor = new Function(`return ${source}`)();
  const delaysOf = (name) => [1, 2, 3].map((attempt) => backoffFor({ name, attempt }));
  expect(Object.keys(byName).map(delaysOf)).toEqual([
    [0, 0, 0],
    [500, 500, 500],
    [1000, 2000, 4000],
  ]);
});

test("a job with tracing headers or an old stall counter is moved", () => {
  const headers = { traceparent: "a", tracestate: "b", baggage: "c", b3: "d" };
  expect(convert(headers, { fields: { stalledCounter: "1" } })).toEqual(convert({}));
});

test.each([
  [{}, {}],
  [{ concurrency: "0", max: "0", duration: "1000" }, {}],
  [{ max: "5", duration: "0" }, {}],
  [{ concurrency: "2.5" }, { running: 3 }],
  [{ concurrency: "Infinity" }, { running: 1e9 }],
  [{ max: "2", duration: "30" }, { rate: { jobs: 8, windowMs: 120 } }],
])("the global limits %j become %j", (meta, limits) => {
  expect(translateLimits(meta)).toEqual(limits);
});

const twoPerSecond = { max: "2", duration: "1000" };
const rateOf = (jobs, windowMs) => ({ rate: { jobs, windowMs } });
const plan = (meta, limits, { state = {}, isPaused = false } = {}) =>
  planLimits({ meta, state }, { limits, isPaused: async () => isPaused });

test.each([
  [{ concurrency: "2" }, { running: 2 }, {}, 0],
  [{ concurrency: "2" }, { running: 3 }, {}, 1],
  [{ concurrency: "0" }, {}, {}, 1],
  [{ max: "0", duration: "1000" }, {}, {}, 1],
  [twoPerSecond, { running: 5 }, rateOf(2, 1000), 0],
  [{ ...twoPerSecond, concurrency: "2" }, rateOf(1, 500), { running: 2 }, 0],
  [twoPerSecond, rateOf(2, 500), {}, 1],
  [twoPerSecond, rateOf(120, 60_000), {}, 1],
])(
  "with the global limits %j and our limits %j, a move copies %j and has %d obstacles",
  async (meta, own, missing, count) => {
    expect(await plan(meta, own)).toEqual({
      missing,
      obstacles: Array(count).fill(expect.any(String)),
    });
  },
);

test("a global limit of 0 is no obstacle if the new queue is paused", async () => {
  expect((await plan({ concurrency: "0" }, {}, { isPaused: true })).obstacles).toEqual([]);
});

test("a later move copies the global limits only if they have changed", async () => {
  const state = { limits: formatLimits(twoPerSecond) };
  expect((await plan(twoPerSecond, {}, { state })).missing).toEqual({});
  expect((await plan({ ...twoPerSecond, max: "3" }, {}, { state })).missing).toEqual(
    rateOf(3, 1000),
  );
});

test("notes about jobs do not crowd out a note about the queue", () => {
  const notes = new Notes();
  for (let at = 0; at < 60; at++) notes.add(`Note ${at}`, "mail");
  notes.add("It is full");
  expect(notes.toArray().slice(50)).toEqual(["It is full.", "Only the first 50 notes are listed."]);
});

test("a `repeat` call states a priority of 0 only if the queue has another default", () => {
  const item = { id: "a", data: 1, options: { priority: 0 } };
  expect([{}, { priority: 5 }].map((defaults) => formatRepeat(item, defaults))).toEqual([
    'await queue.repeat("a", 1, {})',
    'await queue.repeat("a", 1, {"priority":0})',
  ]);
});

describe("a scheduler", () => {
  const { nextRun, translate, hasIneffectiveDays } = JobImport.prototype;
  const into = { now: () => now, nextRun, translate, hasIneffectiveDays };
  const daily = { pattern: "0 9 * * *", tz: "Europe/Berlin" };
  const nineInBerlin = Date.parse("2030-01-16T08:00:00Z");

  function convertScheduler(timing, nextAt, { repeat = {}, fields = {}, majorVersion = 6 } = {}) {
    const schedule = {
      id: "report",
      nextAt,
      fields: { name: "mail", data: '{"to":1}', ic: "1", ...timing },
      job: stored({ repeat }, { fields }),
    };
    return convertSchedule(schedule, { target, into, redis: { majorVersion }, options: {} }).item;
  }

  test("keeps its name, data, time zone and next run", () => {
    expect(convertScheduler(daily, nineInBerlin)).toMatchObject({
      id: "report",
      data: { to: 1 },
      options: { name: "mail", cron: "0 9 * * *", timeZone: "Europe/Berlin" },
      nextAt: nineInBerlin,
    });
  });

  test.each([
    [5, "UTC", nineInBerlin + hourMs],
    [6, "Europe/Berlin", nineInBerlin],
  ])("with `utc` in BullMQ %d runs in %s", (majorVersion, timeZone, nextAt) => {
    const { options } = convertScheduler(daily, nextAt, { repeat: { utc: true }, majorVersion });
    expect(options.timeZone).toBe(timeZone);
  });

  test("with an ineffective day field runs daily as in BullMQ 6, but stays in BullMQ 5", () => {
    const timing = { ...daily, pattern: "0 9 1-31 * WED" };
    expect(convertScheduler(timing, nineInBerlin).options.cron).toBe("0 9 * * *");
    expect(() => convertScheduler(timing, nineInBerlin, { majorVersion: 5 })).toThrow(
      "interpret differently",
    );
  });

  test("whose last run was promoted can be moved after its next run", () => {
    const step = "call `moveQueue` again after that run";
    expect(() => convertScheduler(daily, nineInBerlin + dayMs)).toThrow(
      expect.objectContaining({ step }),
    );
  });

  // BullMQ 5.34 generated this ID, and added the data at the first run.
  const hash = "96fcb43b30b05efa7825ab3395b87ce1";

  test.each([
    [hash, true, "oe/96fcb43b"],
    [hash, false, hash],
    ["0".repeat(32), true, "0".repeat(32)],
  ])("with the ID %s and `repeatables: %p` is named %s", (id, repeatables, name) => {
    const fields = { name: "oe", data: '{"to":1}', every: "2000" };
    const schedule = { id, nextAt: now, fields, job: stored({}, { fields: { name: "oe" } }) };
    const context = { target, into, redis: { majorVersion: 5 }, options: { repeatables } };
    expect(convertSchedule(schedule, context).item.id).toBe(name);
  });

  test("does not repeat a run that has started", () => {
    const started = { fields: { processedOn: `${now}` } };
    expect(convertScheduler({ every: `${hourMs}` }, now, started)).toMatchObject({
      options: { everyMs: hourMs },
      lastAt: now,
      nextAt: now + hourMs,
    });
  });

  test.each([
    ["a limit or an end date", { limit: "3" }, nineInBerlin],
    ["a limit or an end date", { endDate: `${now + dayMs}` }, nineInBerlin],
    ["start date is in the future", { startDate: `${now + dayMs}` }, nineInBerlin + dayMs],
    ["does not match", {}, nineInBerlin - hourMs],
    ["differs from its template", { data: "{}" }, nineInBerlin],
    ["unknown option `future", { future: "1" }, nineInBerlin],
  ])("stays in Redis with the reason: %s", (reason, fields, nextAt) => {
    expect(() => convertScheduler({ ...daily, ...fields }, nextAt)).toThrow(reason);
  });
});
