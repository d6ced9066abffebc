/** Tests `addMany`, queue defaults, and what a worker reports about each attempt. */
import { expect, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { featureLevel } from "../../../../src/base/ids.ts";
import {
  AbortError,
  AddManyError,
  BoatError,
  PermanentError,
  TimeoutError,
} from "../../../../src/index.ts";
import { sampled } from "../../../support/harness/sweep.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { collect, none, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const jobsOf = (count: number, data = (at: number): unknown => at) =>
  times(count, (at) => ({ data: data(at) }));
const large = (): string => "x".repeat(400_000);

/** Runs `call`, and calls `act` when the request with the given 1-based `number` starts. */
async function atRequest<T>(number: number, act: () => void, call: () => Promise<T>): Promise<T> {
  let count = 0;
  const subscribers = { start: () => ++count === number && act() };
  const channel = tracingChannel("rusty-boat:call");
  channel.subscribe(subscribers as never);
  return await call().finally(() => channel.unsubscribe(subscribers as never));
}

test("`addMany` preserves job order and options, and reports duplicate IDs as not added", async () => {
  const queue = t.boat.namespace("app/").queue("q");
  await queue.add("earlier", { id: "known" });
  const results = await queue.addMany([
    { data: "a" },
    { data: "again", id: "known" },
    { data: "late", id: "late", delayMs: 999.5 },
    { data: "twice", id: "late" },
    { data: "urgent", id: "urgent", priority: -1 },
    { data: "b", id: "b" },
  ]);
  expect(results).toEqual([
    { id: expect.stringMatching(/^[0-9a-f]{24}$/), added: true },
    { id: "known", added: false },
    { id: "late", added: true },
    { id: "late", added: false },
    { id: "urgent", added: true },
    { id: "b", added: true },
  ]);
  const seen = await collect(queue);
  await t.cluster.advance(900);
  expect(seen).toEqual(["urgent", "earlier", "a", "b"]);
  await t.cluster.advance(200);
  expect(seen.at(-1)).toBe("late");
});

test.each(
  sampled(
    [
      ["no jobs", () => [], 0],
      ["2,000 jobs", () => jobsOf(2000), 1],
      ["2,001 jobs", () => jobsOf(2001), 2],
      ["five jobs of 400 kB", () => jobsOf(5, large), 3],
      ["two jobs of the largest size", () => jobsOf(2, () => "x".repeat(999_900)), 2],
    ],
    5,
  ),
)("`addMany` uses as few transactions as its limits allow for %s", async (_, make, commits) => {
  const queue = t.boat.queue("q");
  const jobs = make();
  expect(await requestsOf(() => queue.addMany(jobs))).toEqual(times(commits, () => "txn"));
  expect(await queue.counts()).toEqual({ ...none, waiting: jobs.length });
});

test("the queue name counts toward the size of an `addMany` transaction [slow]", async () => {
  const queue = t.boat.queue("€".repeat(300));
  expect(await requestsOf(() => queue.addMany(jobsOf(500)))).toHaveLength(2);
});

test.each([
  [() => "jobs", "invalid-argument", "addMany: `jobs` must be an array"],
  [() => [{ data: 1 }, 2], "invalid-argument", "addMany: jobs[1]: a job must be an object"],
  [() => [{ data: 1, opts: {} }], "invalid-argument", "jobs[0]: `opts` is unknown"],
  [() => [{}], "value-not-json", "jobs[0]: `data` is undefined"],
  [() => [...jobsOf(2001), { data: 1, id: "" }], "invalid-argument", "jobs[2001]: `id` must be"],
  [() => [{ data: "x".repeat(1_000_001) }], "value-too-long", "jobs[0]: `data` must be at most"],
  [() => new Array(100_000), "invalid-argument", "jobs[0]: a job must be an object"],
  [() => new Array(100_001), "request-too-large", "addMany: one call can add at most 100000 jobs"],
  [() => new Array(99_999).fill({ data: large() }), "request-too-large", "at most 64 MiB of jobs"],
])("`addMany` sends nothing if any job is invalid (case %#)", async (make, code, text) => {
  const check = async (): Promise<void> => {
    const error = await errorOf(t.boat.queue("q").addMany(make()));
    expect(error).toMatchObject({ name: "BoatError", code, applied: "no" });
    expect(error.message).toContain(text);
  };
  expect(await requestsOf(check)).toEqual([]);
});

test("a Date is rejected as `addMany` options and as queue defaults", async () => {
  const errors = [
    await errorOf(t.boat.queue("q").addMany([], new Date())),
    await errorOf(() => t.boat.queue("q", { defaults: new Date() })),
  ];
  expect(errors.map(({ code }) => code)).toEqual(["invalid-argument", "invalid-argument"]);
});

test.each([
  [0, "no"],
  [2, "unknown"],
])(
  "`addMany` reports its progress if a commit is rejected after %d jobs",
  async (doneCount, applied) => {
    await t.restart({ prepare: (server) => server.changeRelease(featureLevel(3)) });
    const queue = t.boat.queue("q");
    const jobs = times(5, (at) => ({ data: large(), id: `${at}` }));
    const error = await errorOf(
      queue.addMany(jobs.with(doneCount, { data: large(), id: "x", group: "g" })),
    );
    expect(error).toBeInstanceOf(AddManyError);
    expect(error).not.toBeInstanceOf(TimeoutError);
    expect(error.cause).toBeInstanceOf(BoatError);
    expect({ ...error }).toEqual({
      name: "AddManyError",
      code: "level-too-low",
      applied,
      doneCount,
      unknownCount: 0,
    });
    expect(error.message).toStartWith(
      `addMany: the first ${doneCount} of 5 jobs were added: the request`,
    );
    expect(error.ids).toEqual(["0", "1", "2", "3", "4"].with(doneCount, "x"));
    expect(await error.settle()).toEqual({ applied: doneCount > 0 });
    expect([error.doneCount, (await queue.counts()).waiting]).toEqual([doneCount, doneCount]);
  },
);

test("after an `addMany` timeout, `settle` finds that the last commit added no jobs [slow]", async () => {
  const queue = t.boat.queue("q");
  const cut = (): void => t.cluster.partition([t.boat], [1]);
  const error = await errorOf(
    atRequest(2, cut, () => queue.addMany(jobsOf(2003), { timeoutMs: 500 })),
  );
  expect(error).toBeInstanceOf(TimeoutError);
  expect(error).toMatchObject({ applied: "unknown", doneCount: 2000, unknownCount: 3 });
  expect(error.message).toStartWith(
    "addMany: the first 2000 of 2003 jobs were added, and possibly the next 3: no",
  );
  t.cluster.heal();
  expect(await error.settle()).toEqual({ applied: true });
  expect([error.doneCount, error.unknownCount, (await queue.counts()).waiting]).toEqual([
    2000, 0, 2000,
  ]);
});

test("after an aborted `addMany`, `settle` finds that the commit in flight added its jobs", async () => {
  const queue = t.boat.queue("q");
  const abort = new AbortController();
  const adding = queue.addMany(jobsOf(5, large), { signal: abort.signal });
  abort.abort();
  const error = await errorOf(adding);
  expect(error).toBeInstanceOf(AbortError);
  expect(error).toMatchObject({ applied: "unknown", doneCount: 0, unknownCount: 2 });
  await Promise.all([error.settle(), error.settle()]);
  expect(await error.settle()).toEqual({ applied: true });
  expect([error.doneCount, error.unknownCount, (await queue.counts()).waiting]).toEqual([2, 0, 2]);
});

test("a schedule inherits the queue defaults, except the group if it sets `overlap`", async () => {
  const queue = t.boat.queue("q", { defaults: { priority: 4, group: "g", delayMs: 60_000 } });
  await queue.repeat("a", "a", { everyMs: 1000 });
  await queue.repeat("b", "b", { everyMs: 1000, overlap: "skip" });
  const seen = {};
  await queue.work(async ({ id, data, group }) => {
    seen[data] = [group, (await queue.get(id))!.priority];
  });
  await t.cluster.advance(1500);
  expect(seen).toEqual({ a: ["g", 4], b: [undefined, 4] });
});

test.each([
  [
    { id: "a" },
    "queue: `id` is unknown; `defaults` must be an object with only these fields: delayMs,",
  ],
  [{ attempts: 0 }, "queue: `attempts` must be an integer of at least 1"],
  [{ delayMs: "1s" }, "queue: `delayMs` must be a duration in milliseconds"],
])("queue() immediately rejects the defaults %j", (defaults, text) => {
  expect(() => t.boat.queue("q", { defaults })).toThrow(text);
});

test("a pending `result` call gets the result even if the defaults do not retain completed jobs", async () => {
  const queue = t.boat.queue("q", { defaults: { keepIdMs: 0 } });
  const [job] = await queue.addMany([{ data: 20 }]);
  const result = queue.result(job!.id);
  await t.cluster.advance(100);
  await queue.work(({ data }) => data + 1);
  expect(await result).toBe(21);
});

test("the handler and `onError` get `isLastAttempt`, based on the job's or the worker's attempt limit", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany([{ data: "worker" }, { data: "own", attempts: 3 }]);
  const seen = { worker: [], own: [] };
  const note = ({ data, isLastAttempt }): void => void seen[data].push(isLastAttempt);
  const handler = (job): never => {
    note(job);
    throw new Error("no");
  };
  await queue.work(handler, { attempts: 2, backoffMs: 0, onError: (_, job) => note(job) });
  await t.cluster.advance(500);
  expect(seen).toEqual({
    worker: [false, false, true, true],
    own: [false, false, false, false, true, true],
  });
});

const near = (ms: number) => expect.closeTo(ms, -2);

test("`onCompleted` gets the wait time and the run time", async () => {
  const queue = t.boat.queue("q");
  const done = gate();
  const reports: unknown[] = [];
  const { id } = await queue.add("a");
  await t.cluster.advance(700);
  const onCompleted = (...report): void => void reports.push(report);
  await queue.work(() => done.opened.then(() => "sent"), { onCompleted });
  await t.cluster.advance(300);
  expect(reports).toEqual([]);
  done.open();
  await t.cluster.advance(100);
  expect(reports).toEqual([
    [
      {
        id,
        data: "a",
        attempt: 1,
        isLastAttempt: false,
        snoozes: 0,
        addedAt: expect.any(Number),
      },
      { result: "sent", waitedMs: near(700), ranMs: near(300) },
    ],
  ]);
});

test("`onCompleted` fires only for committed jobs, and `waitedMs` excludes delays and backoff", async () => {
  const queue = t.boat.queue("q");
  const reports: unknown[] = [];
  await queue.add("retried", { delayMs: 2000 });
  await queue.add("cancelled", { id: "c" });
  const handler = async ({ data, attempt }): Promise<void> => {
    if (data === "cancelled") await queue.cancel("c");
    else if (attempt === 1) throw new Error("no");
  };
  const onCompleted = ({ data, attempt }, { waitedMs }) => reports.push([data, attempt, waitedMs]);
  await queue.work(handler, { onCompleted });
  await t.cluster.advance(4000);
  expect(reports).toEqual([["retried", 2, near(0)]]);
  expect(await errorOf(queue.work(handler, { onCompleted: 1 }))).toMatchObject({
    message: "work: `onCompleted` must be a function, not 1",
  });
});

test("`onCompleted` costs at most one extra request per second, and none if it is not set", async () => {
  const timeRequests = async (name: string, options: object): Promise<number> => {
    const queue = t.boat.queue(name);
    const worker = await queue.work(() => undefined, options);
    await t.cluster.advance(100);
    const requests = await requestsOf(async () => {
      await queue.addMany(jobsOf(20));
      await t.cluster.advance(1200);
      await queue.addMany(jobsOf(20));
      await t.cluster.advance(200);
    });
    await worker.stop();
    return requests.filter((operation) => operation.includes("time")).length;
  };
  const without = await timeRequests("a", {});
  expect(await timeRequests("b", { onCompleted() {} })).toBe(without + 2);
});

test("in `onError`, `isLastAttempt` is true only if the job has failed for good", async () => {
  const queue = t.boat.queue("final");
  const seen = {};
  const hanging = Promise.withResolvers();
  const worker = await queue.work(
    ({ id }) => {
      if (id === "permanent") throw new PermanentError("no");
      hanging.resolve();
      return new Promise(() => {});
    },
    { onError: (_, job) => (seen[job.id] = job.isLastAttempt) },
  );
  await queue.add("", { id: "permanent" });
  await queue.add("", { id: "cut", attempts: 1 });
  await queue.result("permanent").catch(() => {});
  await t.cluster.advance("100ms");
  await hanging.promise;
  await worker.stop({ timeoutMs: 100 });
  expect(seen).toEqual({ permanent: true, cut: false });
});
