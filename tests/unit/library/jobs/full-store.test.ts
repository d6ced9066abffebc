/** Tests jobs in a full store. tests/support/model/outage.ts does so with many jobs at once. */
import { describe, expect, test } from "bun:test";
import { BoatError, SnoozeError } from "../../../../src/index.ts";
import { unlessFull } from "../../../../src/library/queue/jobs.ts";
import { queueKeysOf } from "../../../../src/operations/queues/queue-keys.ts";
import { sampled } from "../../../support/harness/sweep.ts";
import { fillStore, restartWithQuota } from "../../patterns/support.ts";
import { times, useBench } from "../recipe-support.ts";
import { none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const name = 'job "a" in queue "q"';

test("a handler that hits a full store runs again after ten seconds without using up an attempt", async () => {
  const [q, attempts] = [t.boat.queue("q"), []];
  await q.add(1, { id: "a" });
  await q.work(({ attempt }) => {
    if (attempts.push(attempt) === 1)
      throw new BoatError("full", { code: "store-full", applied: "no" });
  });
  await t.cluster.advance(9900);
  expect([attempts, warnings.map(({ code, text }) => [code, text])]).toEqual([
    [1],
    [["store-full", `${name} was delayed without using up an attempt: full`]],
  ]);
  await t.cluster.advance(300);
  expect(attempts).toEqual([1, 1]);
});

describe("in a store whose jobs have used up their reserve", () => {
  const options = { concurrency: 2, ttlMs: 600, backoffMs: 60_000, onError() {} };
  const throws = () => Promise.reject(new Error("the receiver is down"));
  const crashes = () => t.boat.get("queue/q/:crashes");

  async function startFull(level: number, jobs: object[]) {
    const capacity = { memoryBytes: 50_000, diskBytes: 50_000, historyBytes: 1 << 20 };
    await t.restart({
      prepare(server) {
        server.changeRelease(level);
        server.capacity = capacity;
      },
    });
    const queue = t.boat.queue("q");
    await queue.addMany(jobs.map((job) => ({ data: 0, ...job })));
    await t.cluster.advance("4s");
    for (const size of [7000, 400, 1])
      for (
        let at = 0;
        await unlessFull(t.boat.put(`queue/${size}-${at}/:signal`, "x".repeat(size)));
      )
        at += 1;
    // Locks take the store beyond the limit for jobs, so that not even one more byte fits.
    await t.boat.put("lock/a", "x".repeat(9000), { ttlMs: 3_600_000 });
    return queue;
  }

  describe.each([8, 10])("at feature level %d", (level) => {
    test.each(sampled([[{}], [{ group: "g" }], [{ priority: 1 }]], 3))(
      "a job with %j that throws or snoozes is requeued",
      async (job) => {
        const queue = await startFull(level, [job, { ...job, data: "snooze" }]);
        const snooze = () => Promise.reject(new SnoozeError({ delayMs: 60_000 }));
        await queue.work(({ data }) => (data === "snooze" ? snooze() : throws()), options);
        await t.cluster.advance("3s");
        expect([await queue.counts(), await crashes()]).toEqual([{ ...none, delayed: 2 }, null]);
      },
    );

    test("checking for expired leases reports no error", async () => {
      const queue = await startFull(level, [{}]);
      const errors = [];
      const onError = ({ code }) => errors.push(code);
      await queue.work(() => t.cluster.advance("2s"), { ...options, onError });
      await t.cluster.advance("1900ms");
      expect(errors).toEqual([]);
    });

    test("the job of a worker that died runs again", async () => {
      const queue = await startFull(level, [{}]);
      const { waiting, running, clock } = queueKeysOf("q");
      const step = { take: waiting, into: running, clock, delayMs: 600 };
      await t.boat.txn({ do: [{ ...step, label: "", time: "cluster" }] });
      let runs = 0;
      await queue.work(() => void runs++, options);
      await t.cluster.advance("2s");
      expect(runs).toBe(1);
    });

    test("a long job keeps its lease", async () => {
      const queue = await startFull(level, [{ id: "a" }]);
      const aborts = [];
      await queue.work(async (_, { signal }) => {
        await t.cluster.advance("2s");
        aborts.push(signal.aborted);
      }, options);
      await t.cluster.advance("3s");
      expect([aborts, await crashes()]).toEqual([[false], null]);
    });
  });

  const longIds = times(3, (at) => ({ id: `${at}`.repeat(300), attempts: 1 }));

  test("`keepFailedCount` keeps the jobs that failed last [slow]", async () => {
    const ids = ["c", "e", "a", "d", "b"];
    const queue = await startFull(
      8,
      ids.map((id, at) => ({ id, attempts: 1, delayMs: 60_000 - at * 1000 })),
    );
    await queue.work(throws, { ...options, keepFailedCount: 2 });
    await t.cluster.advance("65s");
    expect(await queue.failed()).toMatchObject([
      { id: "c", error: "" },
      { id: "e", error: "" },
    ]);
  });

  test("jobs fail with their finish time, and snoozes are counted", async () => {
    const queue = await startFull(8, longIds);
    const snoozes = [];
    await queue.work(({ id, snoozes: count }) => {
      if (id[0] !== "0" || snoozes.push(count) === 3) return throws();
      throw new SnoozeError({ delayMs: 0 });
    }, options);
    await t.cluster.advance("1s");
    expect([await queue.counts(), snoozes]).toEqual([{ ...none, failed: 3 }, [0, 1, 2]]);
    expect((await t.boat.get(`queue/q/:failed/${longIds[0].id}`)).json().failedAt).toBeNumber();
  });
});

describe("jobs that add follow-up jobs in a full store", () => {
  const advice = "either to a second queue or with a higher priority, such as `priority: -1`";
  const followUp = "x".repeat(3000);

  /** Returns the messages of the errors that a worker with this handler reports. */
  async function runInFullStore(handler, jobs: number): Promise<string[]> {
    await restartWithQuota(t, 200_000 + 500 * jobs);
    const queue = t.boat.queue("q");
    await queue.addMany(times(jobs, () => ({ data: "parent", keepIdMs: 0 })));
    await queue.add("x".repeat(100_000), { delayMs: 3_600_000 });
    for (let at = 0; await unlessFull(t.boat.put(`filler/${at}`, "x".repeat(100_000)));) at += 1;
    await fillStore(t.boat);
    const messages: string[] = [];
    await t.boat.queue("second").work(() => undefined);
    await queue.work((job, context) => (job.data === "parent" ? handler(context.tx) : undefined), {
      onError: ({ message }) => void messages.push(message),
    });
    await t.cluster.advance("5s");
    return messages;
  }

  test.each([
    ["`tx.add`", (tx) => tx.add(t.boat.queue("q"), followUp.repeat(30))],
    ["`add`", () => t.boat.queue("q").add(followUp)],
  ])("with %s to their own queue, the error names what helps", async (_, handler) => {
    const [message] = await runInFullStore(handler, 1);
    expect(message).toStartWith("the store would exceed its quota");
    expect(message).toEndWith(advice);
    expect(message).not.toContain("more workers");
  });

  test.each([
    ["`tx.add` to another queue", (tx) => tx.add(t.boat.queue("q2"), followUp.repeat(30))],
    ["`add` to another queue", () => t.boat.queue("q2").add(followUp)],
    ["`tx.put`", (tx) => tx.put("k", followUp.repeat(30))],
  ])("with %s, the error names the largest queue", async (_, handler) => {
    const [message] = await runInFullStore(handler, 1);
    expect(message).toContain('Queue "q" uses');
    expect(message).not.toContain(advice);
  });

  test.each([
    ["a second queue", "second", {}],
    ["a higher priority", "q", { priority: -1 }],
  ])("%s keeps the work moving [slow]", async (_, name, options) => {
    await runInFullStore(
      (tx) => tx.add(t.boat.queue(name), followUp, { ...options, keepIdMs: 0 }),
      1100,
    );
    await t.cluster.advance("10m");
    expect(await t.boat.queue("q").counts()).toEqual({ ...none, delayed: 1 });
  });
});

test("in a full store, an old schedule waits for the default `overlap`, but a real change fails", async () => {
  await restartWithQuota(t);
  const queue = t.boat.queue("q");
  const options = { everyMs: 60_000, group: "g" };
  const { nextAt } = await queue.repeat("s", 1, { ...options, overlap: "allow" });
  await t.boat.put("rest", "");
  await fillStore(t.boat);
  for (let size = 1; await unlessFull(t.boat.put("rest", "x".repeat(size)));) size += 1;
  expect(await queue.repeat("s", 1, options)).toEqual({ changed: false, nextAt });
  expect(await unlessFull(queue.repeat("s", 1, { ...options, overlap: "wait" }))).toBeNull();
  expect(await unlessFull(queue.repeat("s", 2, options))).toBeNull();
});

test("if a full store rejects a scheduled run, the error names the schedule", async () => {
  await restartWithQuota(t);
  const queue = t.boat.queue("q");
  await queue.repeat("purge", "x".repeat(60_000), { everyMs: 2000 });
  await fillStore(t.boat);
  const errors = [];
  await queue.work(() => undefined, { onError: (error) => void errors.push(error) });
  await t.cluster.advance("3s");
  expect(errors[0].code).toBe("store-full");
  expect(errors[0].message).toStartWith(
    'schedule "purge" in queue "q" cannot add its job: the store would exceed its quota',
  );
});
