/** Tests the calls that an operator uses to manage a queue. */
import { expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { everything, failed } from "./queue-contents.ts";
import { job, keys, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const queue = () => new Queue(s.host, "q", undefined);

test("`setLimits` stores only finite limits, and wakes the workers each time", async () => {
  const store = s.useStore();
  for (const [limits, stored] of [
    [{ runningPerGroup: 2, running: Infinity }, [{ runningPerGroup: 2 }]],
    [{ runningPerGroup: Infinity }, []],
  ]) {
    await queue().setLimits(limits);
    expect(await store.values(keys.limits)).toEqual(stored);
    const woken = await store.calls.list({ prefix: keys.wake });
    expect(woken[0].revision).toBe(woken.revision);
  }
});

test("`failed` returns the jobs after a given ID, up to the limit", async () => {
  s.store(...everything, ...failed("0", 1));
  for (const [after, ids] of [
    [undefined, "0a"],
    ["a", "bu"],
    ["aa", "bu"],
    ["u", "v"],
  ])
    expect((await queue().failed({ after, limit: 2 })).map(({ id }) => id)).toEqual([...ids]);
});

test("`retry` resets a failed job's attempts, but skips a job that is unknown or changes during the call", async () => {
  const store = s.useStore();
  const fail = () =>
    store.put(`${keys.failed}a`, { ...job, failures: 3, expiries: 1, error: "no", progress: 1 });
  await fail();
  s.beforeTxn(fail);
  expect([await queue().retry("a"), await queue().retry("b")]).toEqual([0, 0]);
  expect(await queue().retry("a")).toBe(1);
  expect(await store.values(keys.waiting)).toEqual([job]);
  expect(await queue().counts()).toEqual({ waiting: 1, delayed: 0, running: 0, failed: 0 });
});
