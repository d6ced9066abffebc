/** Checks the error message for each invalid argument of a queue call. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { Boat, Queue } from "../../../../src/index.ts";
import { checkWorkOptions } from "../../../../src/library/queue/worker/work-options.ts";
import { type TestCluster, testCluster } from "../../../../src/testing.ts";
import { errorOf } from "../recipe-support.ts";

let cluster: TestCluster;
let boat: Boat;
let q: Queue;
beforeAll(async () => {
  cluster = await testCluster({ nodes: 1 });
  boat = await cluster.connect();
  q = boat.queue("q");
});
afterAll(() => cluster.close());

async function expectError(call, message: string, code = "invalid-argument") {
  const error = await errorOf(call);
  expect([error.message, error.code, error.applied]).toEqual([message, code, "no"]);
}

const only = (what: string, fields: string) =>
  `\`x\` is unknown; ${what} must be an object with only these fields: ${fields}`;
const long = (character: string, length: number) =>
  `"${character.repeat(40)}…" (${length} characters)`;
const x = { x: 1 };
const limits = "signal, timeoutMs";
const rules = "priority, group, attempts, keepIdMs, keepFailedMs";
const ofJob = `id, name, coalesce, restartDelay, delayMs, runAt, ${rules}`;
const ofWorker =
  "concurrency, attempts, backoffMs, backoffFor, maxCrashes, isolateAfterCrashes, runTimeoutMs, abortGraceMs, limit, keepFailedMs, keepFailedCount, keepCompletedCount, ttlMs, prefetch, onError, onCompleted";
const ttlRule = "must be a duration in milliseconds from 100ms to 2500000h, not 99";
const work = (options) => q.work(() => undefined, options);
const inTx = (use) => boat.transact(use);
const repeat = (options, name = "s") => q.repeat(name, 1, { everyMs: 1000, ...options });
const cron = (text, timeZone?) => q.repeat("s", 1, { cron: text, timeZone });

test.each([
  ["add", `${ofJob}, failedWith, `, (options) => q.add(1, options)],
  ["addMany", "", (options) => q.addMany([], options)],
  ["work", `${ofWorker}, `, work],
  ["get", "", (options) => q.get("a", options)],
  ["list", "state, group, limit, after, ", (options) => q.list(options)],
  ["result", "", (options) => q.result("a", options)],
  ["cancel", "", (options) => q.cancel("a", options)],
  ["reschedule", "delayMs, runAt, ", (options) => q.reschedule("a", options)],
  ["pause", "group, forMs, ", (options) => q.pause(options)],
  ["resume", "group, ", (options) => q.resume(options)],
  ["setLimits", "merge, ", (options) => q.setLimits({ running: 1 }, options)],
  ["limits", "", (options) => q.limits(options)],
  ["repeat", `cron, timeZone, everyMs, overlap, name, ${rules}, `, repeat],
  ["schedules", "", (options) => q.schedules(options)],
  ["removeSchedule", "", (options) => q.removeSchedule("s", options)],
  ["summary", "", (options) => q.summary(options)],
  ["counts", "group, ", (options) => q.counts(options)],
  ["groups", "limit, ", (options) => q.groups(options)],
  ["remove", "onProgress, ", (options) => q.remove(options)],
  ["failed", "limit, after, ", (options) => q.failed(options)],
  ["retry", "onProgress, ", (options) => q.retry("a", options)],
  ["discard", "onProgress, ", (options) => q.discard({ all: true }, options)],
  ["queues", "", (options) => boat.queues(options)],
])(
  "%s lists its valid options when given an unknown one, and validates `timeoutMs`",
  async (call, own, send) => {
    await expectError(() => send(x), `${call}: ${only("the options", own + limits)}`);
    await expectError(
      () => send({ timeoutMs: "1" }),
      `${call}: \`timeoutMs\` must be a number, not "1"`,
    );
  },
);

test.each(
  Object.entries({
    add: (options) => q.add(1, options),
    addMany: (options) => q.addMany([{ data: 1 }], options),
    work,
    get: (options) => q.get("a", options),
    list: (options) => q.list({ state: "failed", ...options }),
    result: (options) => q.result("a", options),
    cancel: (options) => q.cancel("a", options),
    reschedule: (options) => q.reschedule("a", { delayMs: 1, ...options }),
    pause: (options) => q.pause(options),
    setLimits: (options) => q.setLimits({ running: 1 }, options),
    limits: (options) => q.limits(options),
    repeat,
    schedules: (options) => q.schedules(options),
    removeSchedule: (options) => q.removeSchedule("s", options),
    summary: (options) => q.summary(options),
    counts: (options) => q.counts(options),
    failed: (options) => q.failed(options),
    retry: (options) => q.retry("a", options),
    discard: (options) => q.discard({ all: true }, options),
    queues: (options) => boat.queues(options),
  }),
)("%s honors its abort signal", async (_call, send) => {
  expect((await errorOf(() => send({ signal: AbortSignal.abort() }))).code).toBe("aborted");
});

test.each(
  Object.entries({
    "add: `id`": (id) => q.add(1, { id }),
    "addMany: jobs[1]: `id`": (id) => q.addMany([{ data: 1 }, { data: 1, id }]),
    "get: `id`": (id) => q.get(id),
    "result: `id`": (id) => q.result(id),
    "cancel: `id`": (id) => q.cancel(id),
    "reschedule: `id`": (id) => q.reschedule(id, { delayMs: 0 }),
    "failed: `id`": (after) => q.failed({ after }),
    "retry: `id`": (id) => q.retry(id),
    "discard: `id`": (id) => q.discard(id),
    "tx.cancel: `id`": (id) => inTx((tx) => tx.cancel(q, id)),
    "repeat: `name`": (name) => repeat({}, name),
    "removeSchedule: `name`": (name) => q.removeSchedule(name),
  }),
)("%s must be a non-empty, well-formed string of at most 1008 bytes", async (place, send) => {
  const rule = "must be a non-empty string without lone surrogates";
  for (const id of ["", 5, null, "\ud800"])
    await expectError(() => send(id), `${place} ${rule}, not ${JSON.stringify(id)}`);
  const tooLong = `${place} must be at most 1008 bytes long; received ${long("z", 1009)}`;
  await expectError(() => send("z".repeat(1009)), tooLong, "key-too-long");
});

const makers = {
  add: (options) => q.add(1, options),
  "addMany: jobs[0]": (options) => q.addMany([{ data: 1, ...options }]),
  queue: (defaults) => boat.queue("q", { defaults }),
  repeat,
};

test.each(Object.entries(makers))("%s validates the job options", async (call, send) => {
  const groupRule = '`group` must be at most 256 bytes long, where "%" and "~" count as three';
  for (const [options, rule, code] of [
    [{ attempts: 0 }, "`attempts` must be an integer of at least 1, not 0"],
    [
      { keepIdMs: "1" },
      '`keepIdMs` must be a duration in milliseconds of at most 100 years, not "1"',
    ],
    [{ keepFailedMs: 99 }, `\`keepFailedMs\` ${ttlRule}`, "ttl-out-of-range"],
    [{ group: "" }, '`group` must be a non-empty string, not ""'],
    [{ group: 5 }, "`group` must be a non-empty string, not 5"],
    [{ group: "\ud800" }, '`group` must be a string without lone surrogates, not "\\ud800"'],
    [{ group: "é".repeat(129) }, `${groupRule}; received ${long("é", 129)}`, "key-too-long"],
    [{ group: "~".repeat(86) }, `${groupRule}; received ${long("~", 86)}`, "key-too-long"],
    [{ group: "g".repeat(257) }, `${groupRule}; received ${long("g", 257)}`, "key-too-long"],
    [{ group: `${"g".repeat(254)}%` }, `${groupRule}; received ${long("g", 255)}`, "key-too-long"],
    [{ priority: 0.5 }, "`priority` must be an integer from -2147483647 to 2147483647, not 0.5"],
    [
      { priority: -(2 ** 31) },
      "`priority` must be an integer from -2147483647 to 2147483647, not -2147483648",
    ],
  ])
    await expectError(() => send(options), `${call}: ${rule}`, code);
});

const delayRule = '`delayMs` must be a duration in milliseconds of at most 100 years, not "1"';
const queueRule = "`queue` must be the result of `boat.queue(name)`";
const zoneRule =
  'repeat: `timeZone` must be a name such as "Europe/Berlin", of at most 100 characters';
const cronRule = 'repeat: `cron` must be an expression such as "0 7 * * *"';
const positionRule = "list: `after` must be the `next` value from the previous page";
const dataRule = "`data` must be at most 1000000 bytes of JSON, with the id";

const wrong = [
  [
    `queue: \`name\` must be at most 976 bytes long; received ${long("q", 977)}`,
    () => boat.queue("q".repeat(977)),
    "key-too-long",
  ],
  ["queue: `name` must be a string without lone surrogates, not 5", () => boat.queue(5)],
  [`add: ${dataRule}`, () => q.add("a".repeat(1_000_001)), "value-too-long"],
  [
    "add: `runAt` must be a Date or a Unix timestamp in milliseconds, between the years 1974 and 3999, not NaN",
    () => q.add(1, { runAt: new Date(Number.NaN) }),
  ],
  ["queue: `name` is empty", () => boat.queue(""), "name-empty"],
  ['queue: `name` must be a string without "/:", not "a/:b"', () => boat.queue("a/:b")],
  [`queue: ${only("`defaults`", `delayMs, ${rules}`)}`, () => makers.queue(x)],
  [`queue: ${delayRule}`, () => makers.queue({ delayMs: "1" })],
  [`add: ${delayRule}`, () => q.add(1, { delayMs: "1" })],
  [`reschedule: ${delayRule}`, () => q.reschedule("a", { delayMs: "1" })],
  ["add: pass either `delayMs` or `runAt`, not both", () => q.add(1, { delayMs: 0, runAt: 2e12 })],
  [
    "add: `runAt` must be a Date or a Unix timestamp in milliseconds, between the years 1974 and 3999, not 5",
    () => q.add(1, { runAt: 5 }),
  ],
  [`add: ${dataRule}`, () => q.add("é".repeat(500_001)), "value-too-long"],
  [
    `repeat: ${dataRule}`,
    () => q.repeat("s", "a".repeat(999_990), { everyMs: 100 }),
    "value-too-long",
  ],
  ["reschedule: pass `delayMs` or `runAt`", () => q.reschedule("a", {})],
  ["addMany: `jobs` must be an array of `{ data, …options }`, not an object", () => q.addMany({})],
  [`addMany: jobs[0]: ${only("a job", `data, ${ofJob}`)}`, () => q.addMany([x])],
  [
    "addMany: one call can add at most 100000 jobs; split the jobs across several calls",
    () => q.addMany(new Array(100_001)),
    "request-too-large",
  ],
  [
    `addMany: jobs[0]: a job must be an object with only these fields: data, ${ofJob}; received undefined`,
    () => q.addMany(new Array(100_000)),
  ],
  [`tx.add: ${only("the options", `${ofJob}, onDuplicate`)}`, () => inTx((tx) => tx.add(q, 1, x))],
  [
    "tx.add: `onDuplicate` must be a function, not 1",
    () => inTx((tx) => tx.add(q, 1, { onDuplicate: 1 })),
  ],
  [`tx.add: ${queueRule}, not null`, () => inTx((tx) => tx.add(null, 1))],
  [`tx.cancel: ${queueRule}, not "q"`, () => inTx((tx) => tx.cancel("q", "a"))],
  [
    "list: `state` must be one of waiting, delayed, running, failed, completed, not undefined",
    () => q.list({}),
  ],
  [`${positionRule}, not an empty array`, () => q.list({ state: "failed", after: [] })],
  [
    `${positionRule}, not ${long("z", 10_001)}`,
    () => q.list({ state: "failed", after: "z".repeat(10_001) }),
  ],
  [
    "list: `limit` must be an integer from 1 to 1000, not 1001",
    () => q.list({ state: "failed", limit: 1001, after: "a".repeat(10_000) }),
  ],
  ["failed: `limit` must be an integer of at least 1, not 0", () => q.failed({ limit: 0 })],
  ["retry: `onProgress` must be a function, not 1", () => q.retry("a", { onProgress: 1 })],
  [
    `setLimits: ${only("the limits", "running, runningPerGroup, waitingPerGroup, bytesPerGroup, rate")}`,
    () => q.setLimits(x),
  ],
  [`setLimits: ${only("`rate`", "jobs, windowMs")}`, () => q.setLimits({ rate: x })],
  [
    `setLimits: \`rate.windowMs\` ${ttlRule}`,
    () => q.setLimits({ rate: { jobs: 1, windowMs: 99 } }),
    "ttl-out-of-range",
  ],
  ["repeat: pass either `cron` or `everyMs`", () => repeat({ cron: "* * * * *" })],
  ["repeat: pass either `cron` or `everyMs`", () => cron(undefined)],
  [
    "setLimits: the limits must be an object with only these fields: running, runningPerGroup, waitingPerGroup, bytesPerGroup, rate; received undefined",
    () => q.setLimits(),
  ],
  [
    "setLimits: `rate` must be an object with only these fields: jobs, windowMs; received 5",
    () => q.setLimits({ rate: 5 }),
  ],
  [
    "setLimits: `rate.windowMs` must be a duration in milliseconds from 100ms to 2500000h, not 0",
    () => q.setLimits({ rate: { jobs: 1 } }),
    "ttl-out-of-range",
  ],
  [
    expect.stringMatching(/^setLimits: `running` must be an integer .* not 1.5$/),
    () => q.setLimits({ running: 1.5 }),
  ],
  ["repeat: `timeZone` needs `cron`", () => repeat({ timeZone: "UTC" })],
  [`repeat: \`everyMs\` ${ttlRule}`, () => repeat({ everyMs: 99 }), "ttl-out-of-range"],
  [
    `repeat: \`cron\` must be at most 1572864 characters long, not ${long(":", 1_572_865)}`,
    () => cron(":".repeat(1_572_865)),
  ],
  [`${cronRule}, not ${long(":", 1_572_864)}`, () => cron(":".repeat(1_572_864))],
  [`${cronRule}, not 5`, () => cron(5)],
  [`${zoneRule}, not "Mars/Olympus"`, () => cron("* * * * *", "Mars/Olympus")],
  [`${zoneRule}, not an array`, () => cron("* * * * *", ["UTC"])],
  ['repeat: `cron` "0 0 30 2 *" does not match any future day', () => cron("0 0 30 2 *")],
  ["repeat: `cron` is invalid: Invalid value for minute: 60", () => cron("60 * * * *")],
  [
    'repeat: `overlap` must be "allow", "skip" or "wait", not "no"',
    () => repeat({ overlap: "no" }),
  ],
  [
    'repeat: pass either `group` or `overlap: "skip"`, not both: the runs of such a schedule form their own group',
    () => repeat({ overlap: "skip", group: "g" }),
  ],
  [
    `repeat: \`name\` must be at most 983 bytes long; received ${long("s", 984)}`,
    () => repeat({}, "s".repeat(984)),
    "key-too-long",
  ],
  ["work: `concurrency` must be an integer from 1 to 10000, not 0", () => work({ concurrency: 0 })],
  ["work: `attempts` must be an integer of at least 1, not 0", () => work({ attempts: 0 })],
  [
    'work: `backoffMs` must be a duration in milliseconds of at most 100 years, not "1"',
    () => work({ backoffMs: "1" }),
  ],
  ["work: `runTimeoutMs` must be an integer of at least 1, not 0", () => work({ runTimeoutMs: 0 })],
  [`work: ${only("`limit`", "jobs, windowMs")}`, () => work({ limit: x })],
  ["work: `limit.jobs` must be an integer from 1 to 4294967296, not 0", () => work({ limit: {} })],
  [
    "work: `limit.windowMs` must be a duration in milliseconds from 100ms to 2500000h, not 0",
    () => work({ limit: { jobs: 1 } }),
    "ttl-out-of-range",
  ],
  ["work: `prefetch` must be an integer from 1 to 10000, not -1", () => work({ prefetch: -1 })],
  [`work: \`keepFailedMs\` ${ttlRule}`, () => work({ keepFailedMs: 99 }), "ttl-out-of-range"],
  [`work: \`ttlMs\` ${ttlRule}`, () => work({ ttlMs: 99 }), "ttl-out-of-range"],
  ["work: `onError` must be a function, not 1", () => work({ onError: 1 })],
  ["work: `onCompleted` must be a function, not 1", () => work({ onCompleted: 1 })],
];

test("every other invalid argument has a specific error message, and nothing is written", async () => {
  const seen = [];
  for (const [, call] of wrong) seen.push(await errorOf(call));
  expect(seen.map(({ message, code }) => [message, code])).toEqual(
    wrong.map(([message, , code = "invalid-argument"]) => [message, code]),
  );
  expect(await boat.count({ prefix: "queue/" })).toBe(0);
});

test.each(
  Object.entries({
    add: (data) => q.add(data),
    "add with failedWith": (data) => q.add(data, { failedWith: { message: "no" } }),
    addMany: (data) => q.addMany([{ data: 1 }, { data }]),
    "tx.add": (data) => inTx((tx) => tx.add(q, data)),
    repeat: (data) => q.repeat("s", data, { everyMs: 1000 }),
  }),
)("%s rejects a Buffer in a job's data", async (_call, send) => {
  for (const data of [Buffer.from("a"), { files: [Buffer.from("a")] }])
    expect((await errorOf(() => send(data))).code).toBe("value-not-json");
  expect(await boat.count({ prefix: "queue/" })).toBe(0);
});

test("`setLimits` names the limit that is not a positive integer", async () => {
  for (const [name, given] of Object.entries({
    running: { running: 0 },
    runningPerGroup: { runningPerGroup: 0 },
    "rate.jobs": { rate: { windowMs: 100 } },
  }))
    expect((await errorOf(q.setLimits(given))).message).toMatch(
      new RegExp(`^setLimits: \`${name}\` must be an integer from 1 to \\d+, not 0$`),
    );
});

test("worker options have the expected defaults", () => {
  const defaults = {
    concurrency: 1,
    attempts: 3,
    backoffMs: 1000,
    maxCrashes: 10,
    isolateAfterCrashes: 2,
    runTimeoutMs: Number.POSITIVE_INFINITY,
    abortGraceMs: 30_000,
    keepFailedCount: Number.POSITIVE_INFINITY,
    keepCompletedCount: Number.POSITIVE_INFINITY,
    ttlMs: 10_000,
    prefetch: 500,
  };
  expect(checkWorkOptions({})).toEqual({ settings: defaults, limits: {} });
  expect(checkWorkOptions({ limit: { jobs: 2, windowMs: 100.5 }, timeoutMs: 7 })).toEqual({
    settings: { ...defaults, limit: { jobs: 2, windowMs: 101 } },
    limits: { timeoutMs: 7 },
  });
});
