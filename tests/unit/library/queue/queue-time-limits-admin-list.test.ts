/** What `list` and `summary` make of the keys of a queue, at the edges of its two time scales. */
import { beforeEach, expect, test } from "bun:test";
import { needsLevel4 } from "../../../../src/library/recipes/queue/jobs.ts";
import { Queue } from "../../../../src/library/recipes/queue/queue.ts";
import { queueNames } from "../../../../src/library/recipes/queue/queue-admin.ts";
import {
  formatTurn,
  timedNameKey,
  waitingKey,
} from "../../../../src/store/operations/queue-keys.ts";
import {
  committed,
  entry,
  epoch,
  job,
  keys,
  refused,
  runningKey,
  stamp,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const [cluster, realTime] = [5000, 2 ** 40 + 100];
const queue = () => new Queue(s.host, "q", undefined);
beforeEach(() => {
  Object.assign(s.replies, {
    readClock: () => cluster,
    readTime: () => ({ realTime, unixMs: epoch }),
  });
});

function queued(due: number, priority?: number, part = "ready", group?: string) {
  const rank = priority === undefined ? undefined : 2 ** 31 + priority;
  return waitingKey(keys, { stamp: stamp(due), rank, group }, part);
}
const turn = (state: string) => keys.turns + formatTurn({ state, order: 1, turn: 1, group: "g" });
const groupedRunning = (leaseEnd: number) =>
  runningKey(leaseEnd).replace(keys.running, keys.groupedRunning);

/** In the order of `list`. Each key is also the id of its job. */
const open = {
  waiting: [
    queued(realTime, -1),
    queued(0),
    queued(cluster),
    queued(2 ** 40),
    queued(realTime - 1, 0),
    queued(realTime),
    queued(realTime, 1),
    queued(realTime, 0, "ready", "0"),
    queued(realTime - 1, 0, "later", "g"),
    queued(realTime, -1, "later"),
  ],
  delayed: [
    queued(cluster + 1),
    queued(realTime + 1, 0, "later", "g"),
    queued(realTime + 2),
    queued(realTime + 3, 0, "later"),
  ],
  running: [runningKey(1), groupedRunning(2), runningKey(3)],
};
const failed = (id: string, finishedAt: number) => [
  entry(keys.failed + id, { ...job, id, end: { finishedAt } }),
  entry(timedNameKey(keys.failure, finishedAt, id), ""),
];
const everything = [
  ...Object.values(open)
    .flat()
    .flatMap((id) => [entry(id, { ...job, id }), entry(keys.id + id, "")]),
  ...failed("a", 2),
  ...failed("b", 1),
  ...[..."uv"].map((id) => entry(keys.failed + id, { ...job, id })),
  entry(keys.done + stamp(2), "e"),
  entry(keys.recent + stamp(1), ["c", "d"]),
  ...[..."fgh"].map((id, at) => entry(keys.recent + stamp(3 + at), [id])),
  ...[..."abcdefghuv"].map((id) => entry(keys.id + id, "")),
  entry(keys.paused, ""),
  entry(keys.wake, ""),
];

/** The first list chooses the revision. */
function expectOneRevision() {
  const [first, ...lists] = s.sent("list");
  expect(first).toEqual([{ prefix: keys.failed }, { timeoutMs: 7, limit: 1, keysOnly: true }]);
  for (const [, options] of [...lists, ...s.sent("get"), ...s.sent("count")])
    expect(options).toMatchObject({ timeoutMs: 7, at: 9 });
}

test.each(Object.entries({ ...open, failed: [..."abvu"], completed: [..."hgfedc"] }))(
  "pages of any size have the %s jobs in their order",
  async (state, ids) => {
    s.store(...everything);
    await queue().list({ state, timeoutMs: 7 });
    expectOneRevision();
    for (const limit of [1, 2, 3, 100]) {
      const pages = [];
      do pages.push(await queue().list({ state, limit, after: pages.at(-1)?.next }));
      while (pages.at(-1).next !== undefined && pages.length < 20);
      expect(pages.flat().map((one) => [one.id, one.state])).toEqual(ids.map((id) => [id, state]));
      expect(pages[0]).toHaveLength(Math.min(limit, ids.length));
    }
  },
);

test("a page is filled after a note without its job, and failed jobs with times are read once", async () => {
  s.store(
    entry(`${keys.recent}1`, [..."abcde"]),
    ...[..."abce"].map((id) => entry(keys.id + id, "")),
    ...failed("x", 1),
  );
  expect((await queue().list({ state: "completed", limit: 2 })).map(({ id }) => id)).toEqual([
    "e",
    "c",
  ]);
  expect((await queue().list({ state: "failed", limit: 1 })).next).toBeUndefined();
});

test("a delayed job that has become due is not on the next page", async () => {
  s.store(entry(queued(cluster)));
  expect(await queue().list({ state: "delayed", after: stamp(1) })).toEqual([]);
});

test.each([
  ["waiting", queued(0), { times: {} }],
  ["waiting", `${keys.ranked}ready/x`, { times: {} }],
  ["waiting", queued(2 ** 40), { times: { runAt: epoch - 100 } }],
  ["delayed", queued(cluster + 1), { times: { runAt: epoch + 1 } }],
  ["running", runningKey(), { times: { startedAt: 36 }, worker: "w" }],
])("the times of a %s job are those of its key %s", async (state, key, shown) => {
  s.store(entry(key, { ...job, end: { finishedAt: 1 } }));
  expect(await queue().list({ state })).toStrictEqual([
    { id: "a", state, data: 1, priority: 0, attempts: 0, errors: [], ...shown },
  ]);
});

test("`summary` counts each key once, and lists nothing more if no job waits", async () => {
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
  ["by the clock key", [queued(cluster - 50), queued(cluster)]],
  ["of the first priority", [queued(old, 1), queued(realTime, 2)]],
  ["of the last priority", [queued(realTime, 1), queued(old, 2), queued(realTime, 2)]],
  ["not sorted yet", [queued(old, 1, "later")]],
  ["not sorted into its group", [queued(old, 1, "later", "g")]],
  ["of an open group", [queued(old, 1, "ready", "g"), turn("open"), `${keys.turns}open/x`]],
  ["of a full group", [queued(old, 1, "ready", "g"), turn("full")]],
])("`summary` finds the oldest job from a few keys: %s", async (_, names) => {
  s.store(...[...names, keys.clock].map((key) => entry(key)));
  expect((await queue().summary({ timeoutMs: 7 })).oldestWaitingMs).toBe(50);
  expectOneRevision();
  for (const [{ prefix }, { keysOnly = false, limit }] of s.sent("list"))
    expect([prefix.startsWith(keys.all), keysOnly, limit <= 20]).toEqual([
      true,
      prefix !== keys.limit,
      true,
    ]);
});

const [free, held] = [queued(realTime), queued(realTime, 0, "ready", "g")];
test.each([
  ["no-worker", null, [free]],
  ["no-worker", 1000, [free]],
  [undefined, 999, [free]],
  ["no-worker", 1000, [held, runningKey(cluster)]],
  [undefined, 1000, [free, runningKey(cluster + 1)]],
  [undefined, 1000, [held, turn("open"), groupedRunning(cluster + 1)]],
  ["running", 1000, [held, turn("full")]],
  ["running", 0, [free, runningKey(1), runningKey(2)]],
])(
  "a queue with two places is blocked by %p, %p ms after its last start (%#)",
  async (blockedBy, idleMs, names) => {
    const clock = idleMs === null ? [] : [entry(keys.clock, stamp(cluster - idleMs))];
    s.store(...names.map((key) => entry(key)), ...clock, entry(keys.limits, { running: 2 }));
    expect((await queue().summary()).blockedBy).toBe(blockedBy);
  },
);

test.each([
  [{ running: Infinity }, { delete: keys.limits }],
  [{ runningPerGroup: 2 }, { put: keys.limits, value: { runningPerGroup: 2 } }],
])("`setLimits` stores the finite limits, and wakes the workers (%#)", async (limits, step) => {
  void queue().setLimits(limits);
  expect(await s.answer("txn", committed())).toEqual([
    { do: [step, { put: keys.wake, value: "" }], else: [needsLevel4(keys)] },
    {},
  ]);
});

test.each([
  ["a worker", 1000, undefined, 200, "rate"],
  ["a worker", 1000, undefined, 100, "no-worker"],
  ["the queue", 0, { jobs: 2, windowMs: 1000 }, 200, "rate"],
  ["the queue", 0, { jobs: 3, windowMs: 1000 }, 200, "no-worker"],
  ["the queue", 0, undefined, 200, "no-worker"],
])(
  "a window of %s blocks while it is full (%#)",
  async (_, windowMs, rate, remainingMs, blockedBy) => {
    // The first of two starts leaves the window 100 ms before the key expires.
    const window = {
      ...entry(keys.limit + windowMs, "limit=2 100:1 0:1/1000"),
      expiresAt: epoch + remainingMs,
    };
    s.store(entry(free), window, entry(`${keys.limit}500`, ""), entry(keys.limits, { rate }));
    expect((await queue().summary()).blockedBy).toBe(blockedBy);
  },
);

test("`failed` returns the jobs after an id, up to the limit", async () => {
  s.store(...everything, ...failed("0", 1));
  for (const [after, ids] of [
    [undefined, "0a"],
    ["a", "bu"],
    ["aa", "bu"],
    ["u", "v"],
  ])
    expect((await queue().failed({ after, limit: 2 })).map(({ id }) => id)).toEqual([...ids]);
});

test("`retry` gives a job all its attempts, unless it has changed or is unknown", async () => {
  const key = `${keys.failed}a`;
  s.store(entry(key, { ...job, failures: 3, expiries: 1, error: "no", progress: 1 }));
  const count = queue().retry("a");
  expect((await s.answer("txn", refused()))[0]).toEqual({
    if: [{ key, revision: 5 }],
    do: [{ delete: key }, { schedule: keys.waiting, clock: keys.clock, value: job, delayMs: 0 }],
  });
  expect([await count, await queue().retry("b")]).toEqual([0, 0]);
});

test("`queues` skips the rest of a long queue, and sorts by name", async () => {
  const long = Array.from({ length: 450 }, (_, at) => `a/:id/${at}`);
  s.store(
    ...["a-b/:clock", ...long, "a/b/:clock", "b/:clock"].map((rest) => ({ key: `queue/${rest}` })),
  );
  expect(await queueNames(s.root, "a", {})).toEqual(["a", "a-b", "a/b"]);
  expect(s.sent("list")).toEqual(
    ["", "queue/a/;"].map((from) => [
      { prefix: "queue/a", from },
      { keysOnly: true, limit: 200 },
    ]),
  );
  expect(await queueNames(s.root, "a/", {})).toEqual(["a/b"]);
});
