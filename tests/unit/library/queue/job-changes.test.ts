/** Tests `cancel` and `reschedule` on a job whose state changes during the call. */

import { expect, test } from "bun:test";
import { rescheduleJob } from "../../../../src/library/queue/job-changes.ts";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { takeJobs } from "../../../../src/library/queue/worker/job-source.ts";
import {
  committed,
  entry,
  job,
  keys,
  observe,
  refused,
  runningKey,
  settle,
  stamp,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const due = 2 ** 40;
const idKey = `${keys.id}a`;
const record = { ...job, keepIdMs: 9 };
const pointer = entry(idKey, stamp(due));
const waiting = entry(keys.waiting + stamp(due), record);
const running = entry(runningKey(900, 1, due), record);
const completed = (key: string, revision = 5) => entry(key, { ...job, result: 7 }, revision);
const queue = () => new Queue(s.host, "q", undefined);
const lookups = () => s.sent("list").filter(([{ from }]) => from === idKey).length;

test.each([
  ["starts or ends a run", "pause the queue first", waiting, 21],
  [
    "has its lease renewed",
    "raise its worker's `ttlMs`, or call from a machine closer to the cluster",
    running,
    1,
  ],
])("`cancel` gives up on a job that %s 20 times", async (event, advice, found, lookupCount) => {
  s.store(pointer, found);
  s.replies.txn = () => refused();
  await expect(queue().cancel("a", { timeoutMs: 7 })).rejects.toThrow(
    `cancel: job "a" ${event} between each read and the change (attempts: 20): ${advice}`,
  );
  expect([s.sent("txn").length, lookups()]).toEqual([20, lookupCount]);
  for (const [, options] of [...s.sent("txn"), ...s.sent("list")])
    expect(options.timeoutMs).toBe(7);
});

test("`reschedule` waits up to three times for a running job, unless it cannot sleep or is aborted", async () => {
  s.store(pointer, running);
  const result = observe(queue().reschedule("a", { delayMs: 1 }));
  await s.advance(300);
  expect([result, lookups()]).toEqual([{ value: false }, 4]);
  expect([await rescheduleJob(s.host, keys, "a", { delayMs: 1 }), lookups()]).toEqual([false, 5]);
  void queue().reschedule("a", { delayMs: 1, signal: s.signal });
  await s.abort();
  s.store();
  void queue().reschedule("a", { delayMs: 1 });
  await settle();
  expect(s.timers()).toEqual([]);
});

test.each([
  [{}, 0, { keepIdMs: 0, isRecent: true }, 0],
  [
    { keepIdMs: 9, trace: { traceparent: "t" } },
    5,
    { trace: { traceparent: "t", isLinked: true } },
    5,
  ],
  [{ keepIdMs: 9, overlap: "skip" }, 0, {}, 1],
  [{ keepIdMs: 9, overlap: "skip" }, 5, {}, 5],
])(
  "rescheduling a job with %j by %d ms sets %j and delays it by %d ms",
  async (fields, delayMs, changes, waitMs) => {
    s.store(pointer, entry(waiting.key, { ...job, ...fields }));
    const result = observe(queue().reschedule("a", { delayMs }));
    const step = (await s.answer("txn", committed()))[0].do.at(-1);
    expect([result, step.value, step.delayMs]).toEqual([
      { value: true },
      { ...job, ...fields, ...changes },
      waitMs,
    ]);
  },
);

const takeOne = () => takeJobs({ host: s.host, keys, count: 1, ttlMs: 900 });

test.each([
  ["waits", () => undefined, []],
  ["runs", takeOne, ["a"]],
  ["starts during the call", () => s.beforeTxn(takeOne), ["a"]],
])(
  "`cancel` removes a job that %s, and signals workers to abort it only if it is running (case %#)",
  async (_, prepare, cancelled) => {
    const store = s.useStore();
    await queue().add(1, { id: "a" });
    await prepare();
    expect(await queue().cancel("a")).toBe(true);
    for (const prefix of [keys.waiting, keys.running, keys.id])
      expect(await store.names(prefix)).toEqual([]);
    expect(await store.values(keys.signal)).toEqual([{ cancelled }]);
  },
);

test("`cancel` does not need to retry if a running job reports progress during the call", async () => {
  const store = s.useStore();
  await queue().add(1, { id: "a" });
  const [{ key }] = (await takeOne()).entries;
  s.beforeTxn(() => store.put(key, { ...job, progress: 1 }), Infinity);
  expect(await queue().cancel("a")).toBe(true);
});

test("`pause` signals the workers and prevents jobs from being claimed until `resume`", async () => {
  const store = s.useStore();
  await queue().add(1);
  await queue().pause();
  expect((await takeOne()).entries).toHaveLength(0);
  expect(await store.values(keys.signal)).toEqual([{ isPaused: true }]);
  await queue().resume();
  expect((await takeOne()).entries).toHaveLength(1);
});

test("`cancel` returns false for a job that completes during the call, and ignores other running jobs", async () => {
  s.store(pointer, running);
  const result = observe(queue().cancel("a"));
  await settle();
  s.store(completed(idKey), entry(runningKey(900, 2)));
  await s.answer("txn", refused());
  expect(result).toEqual({ value: false });
});
