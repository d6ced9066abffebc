/** Tests when a worker reads its queue's schedules. */
import { beforeEach, expect, test } from "bun:test";
import { Scheduler } from "../../../../src/library/queue/worker/scheduler.ts";
import { timedNameKey } from "../../../../src/operations/queues/queue-keys.ts";
import {
  committed,
  entry,
  epoch,
  failure,
  keys,
  refused,
  settle,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const key = `${keys.repeat}s`;
const rules = { keepIdMs: 0, isRecent: true };
const schedule = { timing: { everyMs: 1000 }, rules, nextAt: epoch, data: 1 };
const tick = (ms = 0, prefix = keys.trigger) => timedNameKey(prefix, epoch + ms, "s");
const stored = (fields = {}) => entry(key, { ...schedule, ...fields });
beforeEach(() => {
  s.replies.readTime = () => ({ unixMs: s.host.unixMs(), realTime: s.host.clock.now() });
});

function startScheduler(entries: object[]) {
  s.replies.list = ({ prefix }) => entries.filter((one) => one.key.startsWith(prefix));
  const scheduler = new Scheduler(s.host, keys, s);
  void scheduler.run();
  return settle().then(() => scheduler);
}

test("a queue without schedules needs only two bounded key-only reads, and no timer", async () => {
  await startScheduler([]);
  const bounded = { limit: expect.any(Number), keysOnly: true };
  expect(s.sent("list").map(([, options]) => options)).toMatchObject([bounded, bounded]);
  expect([s.sent("readTime"), s.timers()]).toEqual([[], []]);
});

test.each([
  ["runs", committed(), 60_000],
  ["is reserved", refused({}), 1000],
  ["fails", failure("forbidden"), 1000],
])(
  "the scheduler waits the right time before checking again after a trigger that %s",
  async (_, reply, waitMs) => {
    const entries = [{ key: tick(1e6) }, { key: tick(50, keys.groupedTrigger) }];
    await startScheduler(entries);
    expect(s.timers()).toEqual([50]);
    await s.advance(50);
    entries.pop();
    await s.answer("get", null);
    await s.answer("txn", reply);
    expect([s.timers(), s.errors]).toEqual([[waitMs], reply instanceof Error ? [reply] : []]);
  },
);

test("schedules are re-read after one is moved back, and after a clock step of more than a minute", async () => {
  const entries = [{ key: tick(1e6) }, stored({ nextAt: epoch + 1e6 })];
  const scheduler = await startScheduler(entries);
  const reads = () => s.sent("list").filter(([{ prefix }]) => prefix === keys.repeat).length;
  entries.pop();
  await s.answer("txn", committed());
  expect(reads()).toBe(2);
  for (const [realTime, count] of [
    [560_000, 2],
    [560_001, 3],
  ]) {
    s.replies.readTime = () => ({ unixMs: epoch + 500_000, realTime });
    scheduler.wake();
    await settle();
    expect(reads()).toBe(count);
  }
});
