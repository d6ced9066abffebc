/** Tests the options and size limits of `add` and `addMany`. */

import { beforeEach, expect, test } from "bun:test";
import { limitsIn } from "../../../../src/library/calls.ts";
import { newJob } from "../../../../src/library/queue/jobs.ts";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { takeJobs } from "../../../../src/library/queue/worker/job-source.ts";
import { useWarnings } from "../jobs/support.ts";
import { committed, epoch, job, keys, readable, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const warnings = useWarnings();
const create = (options, defaults = {}, data: unknown = 1) =>
  newJob({ host: s.host, keys, defaults }, { data, call: "add" }, options);
beforeEach(() => {
  s.replies.txn = (change) => committed(...change.do.map(() => ({ entries: [1] })));
});

const newQueue = (options?) => new Queue(s.host, "q", options);

test.each([
  [["mail", { id: "7" }, { delayMs: 1 }], "call `add(data, { name, ...options })`"],
  [["mail", { id: "7" }, undefined], "call `add(data, { name, ...options })`"],
  [["mail", { to: "Ann" }], /^add: `to` is unknown; .* call `add\(data, { name }\)`$/],
  [["mail", { jobId: "7" }], /^add: `jobId` is unknown; use `id`$/],
  [[{}, { to: "Ann" }], /^add: `to` is unknown; .*timeoutMs$/],
])("`add` rejects the arguments %j", async (given, message) => {
  await expect(newQueue().add(...given)).rejects.toThrow(message);
  expect(s.sent("txn")).toEqual([]);
});

test.each([{}, { id: "7" }, { name: "greet" }])(
  "`add` accepts a string as the data of a job with the options %j",
  async (options) => {
    expect([(await newQueue().add("hello", options)).added, warnings]).toEqual([true, []]);
  },
);

test.each([0, null, {}, { defaults: {} }])("`queue` accepts the options %j", (options) => {
  expect(newQueue(options).defaults).toEqual({});
});

test.each([
  [{ defaults: {}, attempts: 1 }, "queue: `attempts` is unknown; use `defaults: { attempts }`"],
  [{ defaultJobOptions: {} }, "queue: `defaultJobOptions` is unknown; use `defaults`"],
  [{ concurrency: 1 }, "only these fields: defaults"],
  [new Date(0), "only these fields: defaults"],
])("`queue` rejects the options %j", (options, message) => {
  expect(() => newQueue(options)).toThrow(message);
});

test.each([
  [{}, { delayMs: 5 }, { state: "delayed", times: { runAt: epoch + 5 } }],
  [
    { delayMs: 0, priority: 0 },
    { delayMs: 5, priority: 1 },
    { state: "waiting", priority: 0 },
  ],
  [{ runAt: epoch + 9 }, { delayMs: 5 }, { state: "delayed", times: { runAt: epoch + 9 } }],
  [{ priority: -1 }, { group: "~" }, { state: "waiting", priority: -1, group: "~" }],
])("the options %j override the defaults %j", async (options, defaults, shown) => {
  s.useStore();
  const queue = new Queue(s.host, "q", { defaults });
  await queue.add(1, { id: "a", ...options });
  expect(await queue.get("a")).toMatchObject({ data: 1, times: { addedAt: epoch }, ...shown });
  expect((await queue.add(2, { id: "a", ...options })).added).toBe(false);
});

test.each([
  [{}, { keepIdMs: 300_000 }, true],
  [{ keepIdMs: 3, runAt: epoch }, { keepIdMs: 3, runAt: epoch }, true],
  [{ attempts: Infinity }, { attempts: Number.MAX_SAFE_INTEGER }, false],
  [{ keepFailedMs: 100 }, { keepFailedMs: 100 }, false],
])(
  "a job with %j stores %j, and is visible to level 2 workers only if they support its rules: %p",
  async (options, fields, isVisible) => {
    const store = s.useStore();
    await new Queue(s.host, "q", undefined).add(1, { id: "a", ...options });
    expect(await store.values(keys.waiting)).toHaveLength(isVisible ? 1 : 0);
    const { entries } = await takeJobs({ host: s.host, keys, count: 1, ttlMs: 900 });
    expect(entries[0].json()).toMatchObject({ ...job, ...fields });
  },
);

test("a generated ID has 24 hex digits, and its job is marked as recent unless it sets `keepIdMs`", () => {
  s.host.random.below = () => 255;
  expect(readable(create({}).step.value)).toMatchObject({
    id: "0000000000ff".repeat(2),
    keepIdMs: 0,
    isRecent: true,
  });
  expect(readable(create({ keepIdMs: 0 }).step.value)).not.toHaveProperty("isRecent");
  expect(limitsIn({ delayMs: 1 })).toStrictEqual({});
});

test("a job record is limited to 1,000,056 bytes, and a commit to 1 MiB including three keys per job", async () => {
  const ofSize = (bytes: number) => ({ data: "x".repeat(bytes - create({}, {}, "").bytes) });
  const queue = new Queue(s.host, "qq", undefined);
  await expect(queue.addMany([ofSize(1_000_057)])).rejects.toThrow("`data` must be at most");
  const rest = (1 << 20) - 1_000_056 - 2 * 6;
  await queue.addMany([1_000_056, rest, 1_000_056, rest + 1, 200].map(ofSize));
  expect(s.sent("txn").map(([change]) => change.do.length)).toEqual([2, 1, 2]);
});

test("`addMany` rethrows an error that is not a BoatError unchanged", async () => {
  const error = new Error();
  s.replies.txn = () => error;
  await expect(newQueue().addMany([{ data: 1 }])).rejects.toBe(error);
});

test("`addMany` adds nothing if the total size of its jobs exceeds the limit", async () => {
  const jobs = Array(80).fill({ data: "x".repeat(900_000) });
  await expect(newQueue().addMany(jobs)).rejects.toThrow("MiB of jobs");
  expect(s.sent("txn")).toEqual([]);
});
