/** The lease of a job, with a clock that the test sets. */
import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/recipes/queue/jobs.ts";
import { LongLeases } from "../../../../src/library/recipes/queue/worker/long-leases.ts";
import { JobRun } from "../../../../src/library/recipes/queue/worker/run-job.ts";
import { TakenJob } from "../../../../src/library/recipes/queue/worker/taken-job.ts";

const keys = keysOfQueue("q");
const entry = {
  key: `${keys.running}0`,
  revision: 1,
  json: () => ({ id: "a", failures: 0, expiries: 0 }),
};

test.each([
  [899, false],
  [900, true],
])(
  "if the process stops for %d ms at the reply to a renewal, the signal needs no timer",
  async (stopMs, isAborted) => {
    const timers = [];
    let now = 0;
    const host = {
      clock: { now: () => now, scheduleAt: (_, call) => timers.push(call) && (() => undefined) },
      root: {
        async txn() {
          now += stopMs;
          return { succeeded: true, revision: 2, results: [1, { entries: [entry] }] };
        },
      },
    };
    const job = new TakenJob(host, keys, entry);
    await job.hold(900, now, new LongLeases());
    now = 300;
    await timers[0]();
    expect(job.signal.aborted).toBe(isAborted);
  },
);

test("a job whose lease has ended while it waited goes back, also before its timer", async () => {
  const sent = [];
  let now = 0;
  const host = {
    clock: { now: () => now, scheduleAt: () => () => undefined },
    root: {
      txn: async (change) => sent.push(change.do[1].put) && { succeeded: true, results: [] },
    },
  };
  const job = new TakenJob(host, keys, entry);
  await job.hold(900, now, new LongLeases());
  now = 900;
  await new JobRun({ host }, job, () => undefined).run();
  expect([job.signal.aborted, sent]).toEqual([true, [expect.stringContaining(keys.waiting)]]);
});

test.each([
  [89, null, undefined],
  [90, "for at least 90 ms", 1980],
])("a lease timer that is %d ms late shows a blocked event loop: %p", async (ms, text, ttlMs) => {
  const timers = [];
  let now = 0;
  const host = {
    clock: { now: () => now, scheduleAt: (_, call) => timers.push(call) && (() => undefined) },
    root: { txn: () => new Promise(() => undefined) },
  };
  const longLeases = new LongLeases();
  const job = new TakenJob(host, keys, entry);
  await job.hold(900, now, longLeases);
  now = 300;
  timers[0]();
  now = 900 + ms;
  timers[1]();
  expect(job.blockError?.message ?? null).toEqual(text && expect.stringContaining(text));
  expect([job.signal.aborted, longLeases.ttlMsOf(job.record)]).toEqual([true, ttlMs]);
});

test("a worker remembers the latest 1000 blocked jobs, and not a later job with the same id", () => {
  const longLeases = new LongLeases();
  for (let addedAt = 0; addedAt <= 1000; addedAt++)
    longLeases.onBlocked({ id: "a", addedAt }, { blockedMs: 2, ttlMs: 1 });
  const leases = [0, 1, 1000, 1001].map((addedAt) => longLeases.ttlMsOf({ id: "a", addedAt }));
  expect(leases).toEqual([undefined, 6, 6, undefined]);
});
