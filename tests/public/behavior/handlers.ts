/** What a worker does about handlers that are slow, that hang, or that crash their process. */
import { expect } from "bun:test";
import { interruptions, none, silent } from "../jobs.ts";
import { gate, test, times, untilAborted } from "../suite.ts";

test.simulated.long(
  "a handler that runs for many leases keeps its job, and runs once",
  async (t) => {
    let runs = 0;
    const handler = async (_, { signal }) => {
      runs += 1;
      await t.sleep(45_000);
      return signal.aborted;
    };
    for (const boat of [t.boat, t.other]) await boat.queue("q").work(handler, { ttlMs: 5000 });
    const queue = t.boat.queue("q");
    expect([await queue.result((await queue.add(0)).id), runs]).toEqual([false, 1]);
  },
);

test("a handler that exceeds `runTimeoutMs` is aborted and commits nothing, and the next job starts", async (t) => {
  const queue = t.boat.queue("q");
  const signals: AbortSignal[] = [];
  await queue.addMany(["hangs", "next"].map((id) => ({ id, data: 0 })));
  await queue.work(
    async ({ id }, { signal, tx }) => {
      tx.put(`written/${id}`, "");
      if (id === "next") return;
      signals.push(signal);
      await gate().opened;
    },
    { runTimeoutMs: 300, attempts: 2, backoffMs: 0, ...silent },
  );
  await t.within(1000, async () => expect(await queue.counts()).toEqual({ ...none, failed: 1 }));
  expect(signals.map(({ reason }) => reason.code)).toEqual(["job-timeout", "job-timeout"]);
  expect(await t.boat.list({ prefix: "written/" })).toMatchObject([{ key: "written/next" }]);
});

for (const [how, interrupt] of Object.entries(interruptions)) {
  test.simulated(
    `a handler that cleans up slowly after its job ${how} still counts toward \`concurrency\``,
    async (t) => {
      const queue = t.boat.queue("q");
      const started = gate();
      let running = 0;
      let most = 0;
      const handler = async (_, { signal }) => {
        running += 1;
        const isFirst = most === 0;
        most = Math.max(most, running);
        started.open();
        if (isFirst) await untilAborted(signal).then(() => t.sleep(15_000));
        running -= 1;
      };
      await queue.work(handler, { concurrency: 1, ttlMs: 2000, ...silent });
      await queue.addMany(["first", "second"].map((id) => ({ id, data: 0 })));
      await started.opened;
      await interrupt(t, "first");
      await queue.result("second");
      expect(most).toBe(1);
    },
  );

  test.simulated.long(
    `a handler that hangs after its job ${how} does not block its worker forever`,
    async (t) => {
      const queue = t.boat.queue("q");
      const started = gate();
      let runs = 0;
      const handler = async () => {
        started.open();
        if (++runs === 1) await gate().opened;
      };
      await queue.work(handler, { concurrency: 1, ttlMs: 2000, ...silent });
      await queue.addMany(["first", "second"].map((id) => ({ id, data: 0 })));
      await started.opened;
      await interrupt(t, "first");
      await queue.result("second", { timeoutMs: 40_000 });
    },
  );
}

/**
 * Runs a busy queue in a process that is restarted whenever the job "heavy" kills it. `isFatal`
 * receives the number of handlers that are running. Returns the state in which that job ends.
 */
async function runWithCrashes(t, isFatal: (running: number) => boolean): Promise<string> {
  const queue = t.boat.queue("q");
  await queue.add(0, { id: "heavy" });
  await queue.addMany(times(90, (data) => ({ data })));
  const startProcess = async (): Promise<void> => {
    const boat = await t.connect();
    let running = 0;
    const handler = async ({ id }) => {
      running += 1;
      await t.sleep(100);
      if (id === "heavy" && isFatal(running)) {
        boat.close();
        await startProcess();
      }
      await t.sleep(200);
      running -= 1;
    };
    await boat.queue("q").work(handler, { concurrency: 3, ttlMs: 300, ...silent });
  };
  await startProcess();
  await queue.result("heavy").catch(() => undefined);
  return (await queue.get("heavy")).state;
}

test.simulated.long(
  "a job that crashes its process unless it runs alone is completed in a busy queue",
  async (t) => {
    expect(await runWithCrashes(t, (running) => running > 1)).toBe("completed");
  },
);

test.simulated.long(
  "a job that always crashes its process fails, and no other job does",
  async (t) => {
    expect(await runWithCrashes(t, () => true)).toBe("failed");
    const queue = t.boat.queue("q");
    await t.within(15_000, async () =>
      expect(await queue.counts()).toEqual({ ...none, failed: 1 }),
    );
  },
);

test("a handler can keep its own `addedAt` and `snoozes` on its job", async (t) => {
  const queue = t.boat.queue("q");
  await queue.work((job) => ({ ...Object.assign(job, job.data) }), { attempts: 1, ...silent });
  const own = { addedAt: "yesterday", snoozes: 5 };
  expect(await queue.result((await queue.add(own)).id)).toMatchObject(own);
});
