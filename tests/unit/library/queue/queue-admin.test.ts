/** The calls with which an operator manages a queue. */
import { beforeEach, expect, test } from "bun:test";
import { needsLevel4 } from "../../../../src/library/recipes/queue/jobs.ts";
import { Queue } from "../../../../src/library/recipes/queue/queue.ts";
import { cluster, everything, failed, realTime } from "./queue-contents.ts";
import { committed, entry, epoch, job, keys, refused, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const queue = () => new Queue(s.host, "q", undefined);
beforeEach(() => {
  Object.assign(s.replies, {
    readClock: () => cluster,
    readTime: () => ({ realTime, unixMs: epoch }),
  });
});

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
