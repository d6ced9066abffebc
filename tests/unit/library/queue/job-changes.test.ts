/** `cancel` and `reschedule` of a job whose state changes during the call. */
import { expect, test } from "bun:test";
import { rescheduleJob } from "../../../../src/library/recipes/queue/job-changes.ts";
import { needsLevel3 } from "../../../../src/library/recipes/queue/jobs.ts";
import { Queue } from "../../../../src/library/recipes/queue/queue.ts";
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
  ["starts or ends a run", "pause the queue first", waiting, { revision: 5 }, 20, 20],
  [
    "has its lease renewed",
    "raise `ttlMs` of its worker, or call from nearer the cluster",
    running,
    { exists: true },
    1,
    22,
  ],
])(
  "`cancel` gives up on a job that %s 20 times",
  async (event, advice, found, condition, lookupCount, lists) => {
    s.store(pointer, found);
    s.replies.txn = () => refused();
    await expect(queue().cancel("a", { timeoutMs: 7 })).rejects.toThrow(
      `cancel: job "a" ${event} between each read and the change (attempts: 20): ${advice}`,
    );
    const told = { put: keys.signal, value: { cancelled: found === running ? ["a"] : [] } };
    expect(s.sent("txn").at(-1)).toEqual([
      {
        if: [{ key: found.key, ...condition }],
        do: [{ delete: found.key }, { delete: idKey }, told],
        else: [needsLevel3(keys)],
      },
      { timeoutMs: 7 },
    ]);
    expect([lookups(), s.sent("list").length, s.sent("list").at(-1)[1]]).toEqual([
      lookupCount,
      lists,
      { timeoutMs: 7, keysOnly: condition.exists },
    ]);
  },
);

test("`reschedule` waits three times for a running job, if it can wait and is not aborted", async () => {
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
  "a job with %j that is rescheduled by %d ms gets %j, and waits %d ms",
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

test.each([
  [
    "pause",
    [
      { put: keys.paused, value: "" },
      { put: keys.signal, value: { isPaused: true } },
    ],
  ],
  ["resume", [{ delete: keys.paused }]],
])("the transaction of `%s` needs level 3", async (call, steps) => {
  void queue()[call]();
  const guard = { take: keys.waiting, clock: keys.clock, into: keys.running, limit: 0, label: "" };
  expect(await s.answer("txn", committed())).toEqual([{ do: steps, else: [guard] }, {}]);
});

test("`cancel` does not follow another run, and leaves a job that has ended meanwhile", async () => {
  s.store(pointer, running);
  const result = observe(queue().cancel("a"));
  await settle();
  s.store(completed(idKey), entry(runningKey(900, 2)));
  await s.answer("txn", refused());
  expect(result).toEqual({ value: false });
});
