/**
 * Tests a complete worker on a scripted host: startup, what wakes each of its components, and
 * cleanup at shutdown.
 */

import { expect, spyOn, test } from "bun:test";
import { getEventListeners } from "node:events";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { Worker } from "../../../../src/library/queue/worker/worker.ts";
import { useWarnings } from "../jobs/support.ts";
import {
  committed,
  entry,
  failure,
  job,
  jobName,
  keys,
  observe,
  page,
  refused,
  runningKey,
  settle,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const warnings = useWarnings();
const nothing = { entries: [], nextMs: null };
const isTake = (change) => change.do[0]?.take === keys.waiting;
const isUpkeep = (change) => change.do[0]?.take === keys.running;
const changes = () => s.sent("txn").map(([change]) => change);
const returnedIds = () =>
  changes().flatMap(({ do: [, step] }) =>
    step?.put?.startsWith(keys.waiting) ? step.value.id : [],
  );
const signal = (value) =>
  s.watchOf(keys.signal).emit({ type: "put", ...entry(keys.signal, value, 20) });
const notify = (listeners) => [...listeners].map((listener) => listener()) && settle();

/**
 * Answers a take request. Each character of `ids` is a job ID, and an uppercase letter marks a
 * suspect job.
 */
function give(ids: string, nextMs: number | null = null) {
  const entries = [...ids].map((id) =>
    entry(runningKey(0, id.charCodeAt(0)), { ...job, id, expiries: id < "a" ? 2 : 0 }),
  );
  return s.answer("txn", committed({ entries, nextMs }));
}

/**
 * Starts a worker. Its handlers, its take requests and any request that `staysOpen` selects stay
 * pending until the test finishes them.
 */
async function start(options = {}, staysOpen = (_) => false) {
  Object.assign(s.replies, {
    list: () => page(),
    readTime: () => ({}),
    txn(change) {
      if (isUpkeep(change)) return committed(nothing, nothing, nothing, nothing);
      if (!isTake(change) && !staysOpen(change))
        return committed(1, { entries: [{ key: runningKey() }] });
    },
  });
  const runs = {};
  const handler = ({ id }, { signal, tx }) =>
    new Promise((resolve) => {
      runs[id] = { signal, tx, end: () => resolve() ?? settle() };
    });
  return { runs, worker: await Worker.start(s.host, keys, handler, options) };
}

function expectEnded() {
  const { watches, replacedListeners, skipListeners, host } = s;
  expect(
    [
      watches,
      replacedListeners,
      skipListeners,
      host.workers.running,
      s.timers(),
      getEventListeners(s.signal, "abort"),
    ].map((all) => [...all].length),
  ).toEqual([0, 0, 0, 0, 0, 0]);
}

test.each([
  [undefined, 7000, 1],
  [30, 30, 2],
])(
  "with `timeoutMs` %p, startup has %d ms, and is retried only if the store was replaced",
  async (given, timeoutMs, count) => {
    const started = observe(Worker.start(s.host, keys, () => 1, { timeoutMs: given }));
    if (count === 2) await notify(s.replacedListeners);
    for (let at = 0; at < count; at++) {
      const [, options] = await s.answer("txn", failure("forbidden"));
      expect(options.timeoutMs).toBe(timeoutMs);
    }
    expect(started.error.code).toBe("forbidden");
    expectEnded();
  },
);

test("a worker's startup check does not claim a job", async () => {
  const store = s.useStore();
  await new Queue(s.host, "q", undefined).add(1);
  // The first transaction is the check. Everything after it waits forever.
  s.replies.txn = (change) => {
    s.replies.txn = undefined;
    return store.calls.txn(change);
  };
  await Worker.start(s.host, keys, () => 1, {});
  expect(await store.names(keys.waiting)).toHaveLength(1);
});

test.each(
  Object.entries({
    "`stop`": (worker) => worker.stop(),
    "`await using`": (worker) => worker[Symbol.asyncDispose](),
    "its signal": () => s.abort(),
    "its client": () => s.close(),
  }),
)("a worker that is shut down by %s leaves no timer, watch or listener behind", async (_, end) => {
  const { worker } = await start({ signal: s.signal });
  await give("", 50);
  expect([s.watchOf(keys.signal).options.after, s.host.workers.running.size, s.timers()]).toEqual([
    9,
    1,
    [50, 10_000],
  ]);
  await end(worker);
  await settle();
  expectEnded();
});

test("an invalid handler and an unknown `stop` option are rejected", async () => {
  await expect(Worker.start(s.host, keys, 1, {})).rejects.toThrow(
    "work: `handler` must be a function, not 1",
  );
  await expect((await start()).worker.stop({ x: 1 })).rejects.toThrow("stop: `x` is unknown");
});

test.each([
  ["a cancellation", () => signal({ cancelled: [] }), [1, 1, 1]],
  ["another signal", () => signal({}), [1, 2, 2]],
  ["a time jump", () => notify(s.skipListeners), [2, 2, 2]],
  ["the store is replaced", () => notify(s.replacedListeners), [1, 1, 2]],
])(
  "a worker rechecks jobs, expired leases and schedules only as needed after %s",
  async (_, happen, looks) => {
    await start();
    await give("");
    await happen();
    expect([
      changes().filter(isTake).length,
      changes().filter(isUpkeep).length,
      s.sent("list").length / 2,
    ]).toEqual(looks);
  },
);

test("a failed take is reported, and retried after one second", async () => {
  await start({ onError: s.onError });
  await s.answer("txn", failure("forbidden"));
  expect([s.errors, s.timers()]).toEqual([[failure("forbidden")], [1000]]);
  await s.advance(1000);
  expect(s.open()).toEqual(["txn"]);
});

test("a worker calls its host's `wait` only if it has a free slot for a delayed job", async () => {
  const wait = spyOn(s.host, "wait");
  const { runs } = await start();
  await give("a", 50);
  expect(wait).toHaveBeenCalledTimes(0);
  await runs.a.end();
  expect(wait).toHaveBeenCalled();
  wait.mockClear();
  await s.advance(50);
  await give("");
  expect(wait).toHaveBeenCalledTimes(0);
});

test("when the store is replaced, a running job is aborted and sends nothing, and later jobs get a new pin", async () => {
  const pinned = spyOn(s.host, "inOneStore");
  const { runs } = await start();
  await give("a", 0);
  pinned.mock.calls[0][0].store = { isReplaced: true };
  await notify(s.replacedListeners);
  expect(runs.a.signal.reason.message).toEndWith(": the nodes now have a different store");
  pinned.mockClear();
  await runs.a.end();
  await give("", 0);
  expect([changes().filter((change) => change.if), pinned.mock.calls]).toEqual([[], [[{}]]]);
});

test("each prefetched job is released 100 ms after it arrived", async () => {
  const { runs } = await start();
  for (const ids of ["a", "b", "cd"]) {
    await s.advance(10);
    await give(ids, 0);
    await runs[ids]?.end();
  }
  await s.advance(10);
  await give("e");
  await runs.c.end();
  await s.advance(99);
  expect([returnedIds(), s.timers()[0]]).toEqual([[], 1]);
  await s.advance(1);
  expect(returnedIds()).toEqual(["e"]);
});

test("a stopping worker releases its prefetched jobs, and reports an error if that fails", async () => {
  const { runs, worker } = await start(
    { onError: s.onError },
    (change) => change.do[1]?.value.id === "b",
  );
  await give("ab", 0);
  const stopped = observe(worker.stopWithin({}));
  await s.answer("txn", failure("forbidden"));
  await runs.a.end();
  expect([stopped, s.errors]).toEqual([{ value: [] }, [failure("forbidden")]]);
  expectEnded();
});

test("a job's lease is not renewed after its retry is rejected", async () => {
  const { runs } = await start({}, (change) => change.if);
  await give("a");
  await runs.a.end();
  for (const _ of ["completion", "retry"]) await s.answer("txn", failure("forbidden"));
  await s.advance(5000);
  expect(s.open()).toEqual([]);
});

test("after a blocked event loop, lease renewals are sent before the next take and maintenance", async () => {
  await start({ concurrency: 2, ttlMs: 900 }, (change) => change.if);
  await give("a", 50);
  const before = changes().length;
  s.block(900);
  await s.advance(0);
  expect(changes().slice(before)).toMatchObject([{ do: [{}, { schedule: keys.running }] }]);
  await s.answer("txn", refused());
  expect(changes()).toHaveLength(before + 3);
});

const cutOff = (reason: string) => ({
  code: "job-lost",
  text: `${jobName} was interrupted and will run again: its worker stopped ${reason}`,
});
const tooLate = cutOff(
  "before the job completed. To wait longer, pass `timeoutMs` to `dispose` or `stop`",
);

test.each([
  ["10 s", (worker) => void worker.stop() ?? s.advance(10_000)],
  ["its `timeoutMs`", (worker) => void worker.stop({ timeoutMs: 0 })],
  ["its signal", (worker) => void worker.stop({ signal: AbortSignal.abort() })],
  ["the worker's signal", () => s.abort()],
])(
  "when %s ends the grace period, `stop` aborts the jobs and requeues them one second later",
  async (_, stop) => {
    const { runs, worker } = await start({ concurrency: 2, signal: s.signal });
    await give("ab");
    await stop(worker);
    await settle();
    expect(runs.a.signal.reason.message).toEndWith(": its worker is stopped");
    await s.advance(999);
    expect(returnedIds()).toEqual([]);
    await s.advance(1);
    expect([returnedIds(), s.watches.size, s.host.workers.running.size, warnings]).toMatchObject([
      ["a", "b"],
      0,
      0,
      [tooLate, { code: "job-lost" }],
    ]);
    await runs.a.end();
    await runs.b.end();
    expectEnded();
  },
);

test("`stop` waits for one request timeout if a completion gets no response", async () => {
  const { runs, worker } = await start(
    { ttlMs: 90_000, onError: s.onError },
    (change) => change.if,
  );
  await give("a");
  await runs.a.end();
  const stopped = observe(worker.stopWithin({ timeoutMs: 0, requestMs: 70 }));
  await s.advance(1069);
  expect(stopped).toEqual({});
  await s.advance(1);
  expect([stopped, s.timers(), s.errors[0].applied]).toEqual([
    { value: [{ queue: "q", id: "a" }] },
    [],
    "no",
  ]);
});

test("`stop` immediately cuts off a job that is waiting for space, and reports that reason", async () => {
  const { runs, worker } = await start(
    {},
    ({ do: steps }) => steps.length === 1 || steps[1]?.ttlMs,
  );
  await give("a");
  await runs.a.end();
  for (let count = 0; count < 4; count++) await s.answer("txn", failure("store-full"));
  await worker.stop();
  expect([returnedIds(), warnings[1]]).toMatchObject([
    ["a"],
    cutOff("while the store had no space for its writes"),
  ]);
});

test.each([
  ["writes through `tx`", (tx) => tx.put("k", 1), ["a"]],
  ["adds a job through `tx`", (tx) => tx.add({ name: "r", add() {} }, 1), ["a"]],
  ["writes nothing", () => undefined, ["a", "b"]],
])("only writes keep a slot until the commit: a job that %s", async (_, use, started) => {
  const { runs } = await start({ concurrency: 1 }, (change) => change.if);
  await give("ab");
  use(runs.a.tx);
  await runs.a.end();
  expect(Object.keys(runs)).toEqual(started);
  await s.answer("txn", committed({ entries: [] }));
  expect(Object.keys(runs)).toEqual(["a", "b"]);
});

test("the completions of jobs in different slots are in flight together if they write the same key", async () => {
  const { runs } = await start({ concurrency: 3 }, (change) => change.if);
  await give("abc");
  for (const id of "abc") {
    runs[id].tx.put("k", 1);
    await runs[id].end();
  }
  await s.answer("txn", committed());
  expect(s.open()).toHaveLength(2);
});

test("a later job does not overtake a job whose lease must be renewed before it starts", async () => {
  const { runs } = await start({ concurrency: 2, ttlMs: 900 }, (change) => change.if);
  await s.advance(450);
  const { txn } = s.replies;
  const later = committed({ entries: [entry(runningKey(), { ...job, id: "b" })], nextMs: null });
  s.replies.txn = (change) => (isTake(change) ? later : txn(change));
  await give("a", 0);
  expect(runs).toEqual({});
  await s.answer("txn", committed(1, { entries: [{ key: runningKey() }] }));
  expect(Object.keys(runs)).toEqual(["a", "b"]);
});

test("two `stop` calls report a cut-off job once, and omit jobs that complete or are cancelled in time", async () => {
  const { runs, worker } = await start(
    { concurrency: 3, prefetch: 0 },
    (change) => change.do[1]?.ttlMs,
  );
  await give("abc");
  await runs.b.end();
  for (const _ of [1, 2]) void worker.stop({ timeoutMs: 0 });
  await s.answer("txn", committed());
  await signal({ cancelled: ["c"] });
  await s.advance(1000);
  expect([returnedIds(), warnings]).toMatchObject([["a"], [tooLate]]);
});

test("`stop` requeues running jobs without waiting for its last take, then releases that take's jobs", async () => {
  const { worker } = await start({ concurrency: 2 });
  await give("a", 0);
  const stopped = observe(worker.stop({ timeoutMs: 0 }));
  await s.advance(1000);
  expect([returnedIds(), stopped]).toStrictEqual([["a"], {}]);
  await give("b");
  expect([returnedIds(), stopped]).toStrictEqual([["a", "b"], { value: undefined }]);
});

test("a cancelled handler that hangs leaves no timer that would keep the process alive", async () => {
  const { worker } = await start({});
  await give("a");
  await signal({ cancelled: ["a"] });
  const stopped = observe(worker.stop({ timeoutMs: 0 }));
  await s.advance(1000);
  expect([stopped, s.timers()]).toStrictEqual([{ value: undefined }, []]);
});
