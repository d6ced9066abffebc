/** The lease of a job, with a clock that the test sets. */
import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/recipes/queue/jobs.ts";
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
    await job.hold(900, now);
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
  await job.hold(900, now);
  now = 900;
  await new JobRun({ host }, job, () => undefined).run();
  expect([job.signal.aborted, sent]).toEqual([true, [expect.stringContaining(keys.waiting)]]);
});
