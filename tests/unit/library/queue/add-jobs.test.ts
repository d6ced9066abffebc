/** Tests the options, size limits and warnings of `add` and `addMany`. */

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

/** Gives each queue a unique name, because each warning is emitted only once per queue name. */
let queueCount = 0;
const newQueue = (options?) => new Queue(s.host, `added ${queueCount++}`, options);

test.each([
  [true, ["mail", {}]],
  [true, ["_Send it.a:b/c-1", { id: "7" }]],
  [true, ["m".repeat(64), { to: "x" }]],
  [true, ["mail", { name: "Ann" }]],
  [true, ["mail", new Date(0)]],
  [true, ["1", { delayMs: 1 }, {}]],
  [false, ["mail"]],
  [false, ["mail", null]],
  [false, ["mail", 5]],
  [false, [["mail"], {}]],
  [false, ["mail", { id: "mail" }]],
  [false, ["mail", { id: "7", delayMs: 1 }]],
  [false, ["mail", { timeoutMs: 1 }]],
  [false, ["m".repeat(65), {}]],
  [false, ["1st", {}]],
  [false, ["a@b", {}]],
])(
  "`add` warns only about what looks like a BullMQ-style job name: %p for %j",
  async (warns, given) => {
    await newQueue()
      .add(...given)
      .catch(({ code }) => expect(code).toBe("invalid-argument"));
    expect(warnings.map(({ code }) => code)).toEqual(warns ? ["job-name"] : []);
  },
);

test.each([
  [0, 0],
  [null, 0],
  [{}, 0],
  [{ defaults: {} }, 0],
  [{ defaults: {}, attempts: 1 }, 1],
  [new Date(0), 1],
])("the queue options %j cause %d warning(s)", (options, count) => {
  expect([newQueue(options).defaults, warnings.length]).toEqual([{}, count]);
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
