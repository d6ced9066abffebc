/** Tests graceful shutdown with `dispose` and `stop` while jobs are running. */
import { expect, test } from "bun:test";
import type { Boat, JobContext } from "../../../../src/index.ts";
import { sweep } from "../../../support/harness/sweep.ts";
import { errorOf, gate, times, useBench } from "../recipe-support.ts";
import { none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

const never = (): Promise<void> => gate().opened;
const untilAborted = (signal: AbortSignal) =>
  new Promise((resolve) => signal.addEventListener("abort", resolve));
const cutJobs = [{ queue: "q", id: "a" }];

async function startJob(handler: (context: JobContext) => unknown, options = {}) {
  await t.other.queue("q").add(0, { id: "a" });
  const worker = await t.boat.queue("q").work((_, context) => handler(context), options);
  await t.cluster.advance(50);
  return worker;
}

/** Returns the result of `end` and how long it took, in tenths of a second. */
async function timed(end: () => Promise<unknown>): Promise<[unknown, number]> {
  const startedAt = t.cluster.now;
  return [await end(), Math.round((t.cluster.now - startedAt) / 100)];
}

test.each([
  [undefined, undefined, 110],
  [{}, { cutJobs }, 110],
  [{ timeoutMs: 0 }, { cutJobs }, 10],
  [{ timeoutMs: 30_000 }, { cutJobs }, 310],
])(
  "dispose(%j) cuts off a job that never finishes, and emits a warning",
  async (options, result, tenths) => {
    await startJob(never);
    expect(await timed(() => t.boat.dispose(options))).toEqual([result, tenths]);
    expect(await t.other.queue("q").get("a")).toMatchObject({ state: "waiting", attempts: 0 });
    expect(warnings).toMatchObject([
      {
        code: "job-lost",
        text: 'job "a" in queue "q" was interrupted and will run again: its worker stopped before the job completed. To wait longer, pass `timeoutMs` to `dispose` or `stop`',
      },
    ]);
  },
);

test("a job that finishes within the timeout is completed, and `dispose` returns right after it", async () => {
  await startJob(() => t.cluster.advance("25s"));
  const ended = await timed(() => t.boat.dispose({ timeoutMs: Number.POSITIVE_INFINITY }));
  expect([ended, warnings]).toEqual([[{ cutJobs: [] }, 250], []]);
  expect(await t.other.queue("q").counts()).toEqual(none);
});

test.each(["returns", "throws"])(
  "an aborted handler keeps its job, lock and client until it %s, but commits nothing",
  async (ending) => {
    const events: unknown[] = [];
    const handler = ({ signal, tx }: JobContext) =>
      t.boat.lock("l", async (held) => {
        await untilAborted(signal);
        await t.cluster.advance(800);
        const { state } = (await t.boat.queue("q").get("a"))!;
        events.push([signal.reason.code, held.signal.aborted, state]);
        tx.put("half", "");
        if (ending === "throws") throw signal.reason;
      });
    await startJob(handler, { attempts: 1, onError: (_, job) => events.push(job.id) });
    expect(await timed(() => t.boat.dispose({ timeoutMs: 200 }))).toEqual([{ cutJobs }, 10]);
    expect(events).toEqual([["job-lost", false, "running"], "a"]);
    expect([await t.other.get("half"), await t.other.queue("q").counts()]).toEqual([
      null,
      { ...none, waiting: 1 },
    ]);
    await t.other.lock("l", { waitMs: 0 });
  },
);

test("a job whose completion is in flight at the timeout is not cut off", async () => {
  const done = gate();
  await startJob(() => done.opened);
  done.open();
  await t.cluster.advance(0);
  expect([await t.boat.dispose({ timeoutMs: 0 }), warnings]).toEqual([{ cutJobs: [] }, []]);
  expect(await t.other.queue("q").counts()).toEqual(none);
});

test("a cancelled job does not count as cut off, but its unfinished handler is reported", async () => {
  await startJob(never);
  await t.other.queue("q").cancel("a");
  expect(await t.boat.dispose({ timeoutMs: 100 })).toEqual({ cutJobs: [] });
  expect(warnings).toMatchObject([
    { code: "job-cancelled", text: expect.stringContaining("was cancelled and is still running") },
  ]);
});

test("`dispose` waits for a cancelled job's handler to clean up", async () => {
  await startJob(({ signal }) => untilAborted(signal).then(() => t.cluster.advance(4000)));
  await t.other.queue("q").cancel("a");
  expect(await timed(() => t.boat.dispose({ timeoutMs: 20_000 }))).toEqual([{ cutJobs: [] }, 40]);
  expect(warnings.map(({ text }) => text)).toEqual([expect.stringContaining("`abortGraceMs`")]);
});

test("a second shutdown call with a shorter timeout also ends the first, and the job is reported once", async () => {
  const worker = await startJob(({ signal }) => untilAborted(signal));
  const both = () => Promise.all([worker.stop(), t.boat.dispose({ timeoutMs: 300 })]);
  expect([await timed(both), warnings.length]).toEqual([[[undefined, { cutJobs }], 3], 1]);
});

test("with the cluster down and a callback that never returns, `dispose` overruns its timeout by 4 s", async () => {
  await t.boat.lease({ ttlMs: 60_000 });
  await startJob(() => t.boat.lock("l", { ttlMs: 60_000 }, never), { ttlMs: 60_000 });
  t.cluster.kill(1);
  expect(await timed(() => t.boat.dispose({ timeoutMs: 2000 }))).toEqual([{ cutJobs }, 60]);
});

test("lock callbacks get whatever is left of the timeout after jobs finish", async () => {
  void t.boat.lock("l", never).catch(() => undefined);
  await startJob(() => t.cluster.advance(2000));
  expect(await timed(() => t.boat.dispose({ timeoutMs: 5000 }))).toEqual([{ cutJobs: [] }, 50]);
});

test("a job that is waiting for space in the store is cut off immediately", async () => {
  const capacity = { memoryBytes: 200_000, diskBytes: 1e9, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => (server.capacity = capacity) });
  await t.cluster.advance("4s");
  await t.other.put("filler", "x".repeat(190_000));
  await startJob(({ tx }) => tx.put("large", "x".repeat(150_000)));
  expect(await timed(() => t.boat.dispose({}))).toEqual([{ cutJobs }, 0]);
  expect(warnings.at(-1)?.text).toEndWith("while the store had no space for its writes");
});

test("a worker cannot start while its client is being disposed of", async () => {
  await startJob(() => t.cluster.advance(500));
  const starting = errorOf(t.boat.queue("other").work(never));
  await t.boat.dispose();
  expect((await starting).code).toBe("closed");
});

test("`dispose` can be a signal's listener", async () => {
  await startJob(() => t.cluster.advance("9s"));
  expect(await t.boat.dispose("SIGTERM")).toEqual({ cutJobs: [] });
});

test.each([[5000], ["soon"], [{ timeout: 5000 }], [{ timeoutMs: "5s" }]])(
  "dispose(%j) is an error, and the client stays open",
  async (options) => {
    await expect(t.boat.dispose(options)).rejects.toMatchObject({ code: "invalid-argument" });
    expect(await t.boat.get("k")).toBeNull();
  },
);

test("no job runs twice during rolling restarts of three busy workers", async () => {
  const restarts = sweep({ sample: 4, whole: 20 });
  const queue = t.other.queue<number>("q");
  const runs: number[] = [];
  const start = async (): Promise<Boat> => {
    const boat = await t.cluster.connect();
    const handler = async ({ data }, { tx }: JobContext): Promise<void> => {
      runs.push(data);
      if (data % 8 === 0) await t.cluster.advance(data % 150);
      tx.increment("commits");
    };
    await boat.queue<number>("q").work(handler, { concurrency: 2 });
    return boat;
  };
  const boats = await Promise.all(times(3, start));
  for (let restart = 0; restart < restarts; restart++) {
    await t.other.transact((tx) => times(12, (at) => tx.add(queue, 12 * restart + at)));
    expect(await boats.shift()!.dispose({ timeoutMs: 1000 })).toEqual({ cutJobs: [] });
    boats.push(await start());
  }
  await t.cluster.advance("2s");
  expect(runs.toSorted((a, b) => a - b)).toEqual(times(12 * restarts, (at) => at));
  expect([(await t.other.get("commits"))?.text(), warnings]).toEqual([`${12 * restarts}`, []]);
});
