/** Tests a queue's `summary`: its counts, its oldest job, and whether a limit is blocking it. */

import { beforeEach, expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import {
  cluster,
  everything,
  expectOneRevision,
  groupedRunning,
  queued,
  realTime,
} from "./queue-contents.ts";
import { entry, epoch, keys, runningKey, stamp, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const queue = () => new Queue(s.host, "q", undefined);
const groups = { open: 0, full: 0, paused: 0, oldestWaitingMs: 0, items: [] };
beforeEach(() => {
  Object.assign(s.replies, {
    queryQueue: () => groups,
    readClock: () => cluster,
    readTime: () => ({ realTime, unixMs: epoch }),
  });
});

test("`summary` counts each key once, and sends only one list request for an empty queue", async () => {
  s.store();
  const none = {
    waiting: 0,
    delayed: 0,
    running: 0,
    failed: 0,
    completed: 0,
    isPaused: false,
    oldestWaitingMs: 0,
  };
  expect([await queue().summary(), s.sent("list").length]).toStrictEqual([none, 1]);
  s.store(...everything);
  expect(await queue().summary()).toStrictEqual({
    waiting: 10,
    delayed: 4,
    running: 3,
    failed: 4,
    completed: 6,
    isPaused: true,
    oldestWaitingMs: 100,
    blockedBy: "pause",
  });
});

const old = realTime - 50;
test.each([
  ["a job that is timed by the clock key", [queued(cluster - 50), queued(cluster)]],
  ["a job with the first priority", [queued(old, 1), queued(realTime, 2)]],
  ["a job with the last priority", [queued(realTime, 1), queued(old, 2), queued(realTime, 2)]],
  ["a job that is not sorted yet", [queued(old, 1, "later")]],
  ["a job that is not sorted into its group yet", [queued(old, 1, "later", "g")]],
])("`summary` finds the oldest waiting job by reading only a few keys: %s", async (_, names) => {
  s.store(...[...names, keys.clock].map((key) => entry(key)));
  expect((await queue().summary({ timeoutMs: 7 })).oldestWaitingMs).toBe(50);
  expectOneRevision(s);
  for (const [{ prefix }, { keysOnly = false, limit }] of s.sent("list"))
    expect([prefix.startsWith(keys.all), keysOnly, limit <= 20]).toEqual([
      true,
      prefix !== keys.limit,
      true,
    ]);
});

test("`summary` takes the oldest job of the groups from the node", async () => {
  s.store(entry(queued(old, 1, "ready", "g")));
  s.replies.queryQueue = () => ({ ...groups, oldestWaitingMs: 50 });
  expect((await queue().summary()).oldestWaitingMs).toBe(50);
});

const [free, held] = [queued(realTime), queued(realTime, 0, "ready", "g")];
test.each([
  ["no-worker", null, [free], {}],
  ["no-worker", 1000, [free], {}],
  [undefined, 999, [free], {}],
  ["no-worker", 1000, [held, runningKey(cluster)], {}],
  [undefined, 1000, [free, runningKey(cluster + 1)], {}],
  [undefined, 1000, [held, groupedRunning(cluster + 1)], { open: 1 }],
  ["running", 1000, [held], { full: 1 }],
  ["running", 0, [free, runningKey(1), runningKey(2)], {}],
])(
  "a queue with two slots reports blockedBy %p, %p ms after its last job started (case %#)",
  async (blockedBy, idleMs, names, counts) => {
    s.replies.queryQueue = () => ({ ...groups, ...counts });
    const clock = idleMs === null ? [] : [entry(keys.clock, stamp(cluster - idleMs))];
    s.store(...names.map((key) => entry(key)), ...clock, entry(keys.limits, { running: 2 }));
    expect((await queue().summary()).blockedBy).toBe(blockedBy);
  },
);

test.each([
  ["a worker", 1000, undefined, 200, "rate"],
  ["a worker", 1000, undefined, 100, "no-worker"],
  ["the queue", 0, { jobs: 2, windowMs: 1000 }, 200, "rate"],
  ["the queue", 0, { jobs: 3, windowMs: 1000 }, 200, "no-worker"],
  ["the queue", 0, undefined, 200, "no-worker"],
])(
  "the rate window of %s is reported as blocking only while it is full (case %#)",
  async (_, windowMs, rate, remainingMs, blockedBy) => {
    // The first of the two starts drops out of the window 100 ms before the key expires.
    const window = {
      ...entry(keys.limit + windowMs, "limit=2 100:1 0:1/1000"),
      expiresAt: epoch + remainingMs,
    };
    s.store(entry(free), window, entry(`${keys.limit}500`, ""), entry(keys.limits, { rate }));
    expect((await queue().summary()).blockedBy).toBe(blockedBy);
  },
);
