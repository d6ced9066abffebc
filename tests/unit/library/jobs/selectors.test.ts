/** Tests administrative operations on one group, on many jobs at once, and on a whole queue. */
import { describe, expect, test } from "bun:test";
import { PermanentError } from "../../../../src/index.ts";
import { changeJobs } from "../../../../src/library/queue/bulk-changes.ts";
import { keysOfQueue } from "../../../../src/library/queue/jobs.ts";
import { errorOf, gate, times, useBench } from "../recipe-support.ts";
import { collect, none, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const odd = "ü~%/";
const idsOf = (jobs) => jobs.map(({ id }) => id);
const keysOfQueues = async () => (await t.boat.list({ prefix: "queue/" })).map(({ key }) => key);

/** Adds one job in each state to each group. Job IDs have the form `GROUP STATE`. */
async function fill(groups: string[]) {
  const queue = t.boat.queue("q");
  const add = (state: string, options = {}) =>
    queue.addMany(
      groups.map((group) => ({ data: state, id: `${group} ${state}`, group, ...options })),
    );
  for (const state of ["completed", "failed", "running"]) await add(state);
  const aborted: string[] = [];
  const handler = async ({ id, data }, { signal }) => {
    if (data === "failed") throw new PermanentError("no");
    if (data !== "running") return;
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    aborted.push(id);
  };
  await queue.work(handler, { concurrency: groups.length, onError() {} });
  await t.cluster.advance(300);
  await queue.pause();
  await add("waiting");
  await add("delayed", { delayMs: 3_600_000 });
  return { queue, aborted };
}

const one = { waiting: 1, delayed: 1, running: 1, failed: 1 };

test("`counts`, `list` and `groups` report each group separately", async () => {
  const { queue } = await fill(["a", odd, "a/b"]);
  await queue.add(0, { group: "a/b" });
  await queue.add(0);
  expect([await queue.counts({ group: odd }), await queue.counts({ group: "x" })]).toEqual([
    one,
    none,
  ]);
  for (const state of ["waiting", "delayed", "running", "failed", "completed"])
    expect(await queue.list({ state, group: odd })).toMatchObject([
      { id: `${odd} ${state}`, state },
    ]);
  expect(await queue.groups({ limit: 2 })).toEqual([
    { group: "a/b", ...one, waiting: 2, isPaused: false, bytes: expect.any(Number) },
    { group: "a", ...one, isPaused: false, bytes: expect.any(Number) },
  ]);
  expect((await queue.groups()).at(-1).group).toBe(odd);
});

test("waiting jobs are listed by priority, and paging skips no job when earlier ones are cancelled", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany([
    ...times(3, (at) => ({ data: 0, id: `flood${at}`, group: "flood" })),
    { data: 0, id: "last", priority: 1 },
    { data: 0, id: "plain" },
    { data: 0, id: "was delayed", group: "a", delayMs: 10 },
    { data: 0, id: "urgent", group: "zed", priority: -1 },
    { data: 0, id: "delayed", group: "a", priority: -2, delayMs: 60_000 },
  ]);
  await t.cluster.advance(50);
  const seen = [];
  for (let after = ""; after !== undefined;) {
    const page = await queue.list({ state: "waiting", limit: 2, after });
    seen.push(...idsOf(page));
    await queue.cancel(page[0].id);
    after = page.next;
  }
  expect(seen).toEqual(["urgent", "plain", "was delayed", "flood0", "flood1", "flood2", "last"]);
});

test.each(["failed", "completed"])(
  "a group's %s jobs are listed in pages, newest first",
  async (state) => {
    const queue = t.boat.queue("q");
    await queue.work(() => state === "failed" && Promise.reject(new PermanentError()), {
      onError() {},
    });
    for (const id of ["c", "x", "a", "y", "b"]) {
      await queue.add(0, { id, group: id < "x" ? "g" : "h" });
      await t.cluster.advance(50);
    }
    const first = await queue.list({ state, group: "g", limit: 2 });
    const second = await queue.list({ state, group: "g", limit: 2, after: first.next });
    expect([idsOf(first), idsOf(second)]).toEqual([["b", "a"], ["c"]]);
  },
);

describe("bulk changes", () => {
  test.each([
    ["cancel", { group: odd }, ["waiting", "delayed", "running"]],
    ["cancel", { group: odd, state: "waiting" }, ["waiting"]],
    ["cancel", { group: odd, state: "delayed" }, ["delayed"]],
    ["discard", { all: true, group: odd }, ["failed"]],
    ["discard", { group: odd, state: "completed" }, ["completed"]],
  ])(
    "%s(%j) deletes all keys of the selected jobs and leaves other jobs alone",
    async (call, selector, states) => {
      const { queue, aborted } = await fill(["a", odd]);
      expect(await queue[call](selector)).toBe(states.length);
      await t.cluster.advance(100);
      expect(aborted).toEqual(states.includes("running") ? [`${odd} running`] : []);
      for (const group of ["a", odd])
        for (const state of ["waiting", "delayed", "running", "failed", "completed"]) {
          const id = `${group} ${state}`;
          const isGone = group === odd && states.includes(state);
          expect([id, (await queue.get(id))?.state]).toEqual([id, isGone ? undefined : state]);
          expect((await keysOfQueues()).some((key) => key.endsWith(id))).toBe(!isGone);
        }
    },
  );

  test("retry keeps a job's group, priority and errors, and resets its attempts", async () => {
    const queue = t.boat.queue("q");
    const data = { text: '"end":{},\\', end: [{ error: 1 }] };
    await queue.add(data, { id: 'a"ü', group: odd, priority: -3, keepFailedMs: 5000 });
    await queue.add(0, { group: "other" });
    const worker = await queue.work(() => Promise.reject(new Error("no")), {
      attempts: 1,
      onError() {},
    });
    await t.cluster.advance(200);
    await worker.stop();
    expect(await queue.retry({ group: odd })).toBe(1);
    await t.cluster.advance("6s");
    const expected = { state: "waiting", data, group: odd, priority: -3, attempts: 0 };
    expect(await queue.get('a"ü')).toMatchObject({ ...expected, errors: [{ message: "no" }] });
    expect(await queue.counts()).toEqual({ ...none, waiting: 1, failed: 1 });
    expect(await collect(queue).then((seen) => t.cluster.advance(100).then(() => seen))).toEqual([
      data,
    ]);
  });

  test("`olderThanMs` counts from the failure for failed jobs, and from creation for jobs that have not run", async () => {
    const queue = t.boat.queue("q");
    await queue.add(0, { id: "failed early" });
    await queue.add(0, { id: "failed late", delayMs: 7_200_000 });
    await queue.add(0, { id: "old", delayMs: 9e9 });
    await queue.work(() => Promise.reject(new PermanentError()), { onError() {} });
    await t.cluster.advance(100);
    await t.cluster.skip("2h");
    await queue.add(0, { id: "new", delayMs: 9e9 });
    const selector = { olderThanMs: 3_600_000 };
    expect([await queue.discard(selector), await queue.cancel(selector)]).toEqual([1, 1]);
    const left = [await queue.list({ state: "failed" }), await queue.list({ state: "delayed" })];
    expect(left.map(idsOf)).toEqual([["failed late"], ["new"]]);
  });

  test("a large cancellation runs in several steps and spares jobs that are added in the meantime [slow]", async () => {
    const queue = t.boat.queue("q");
    await queue.addMany(times(2100, (data) => ({ data, group: "flood" })));
    const progress: number[] = [];
    const onProgress = (jobs: number) => {
      progress.push(jobs);
      void queue.add(0, { group: "flood" });
    };
    expect(await queue.cancel({ state: "waiting", group: "flood" }, { onProgress })).toBe(2100);
    await t.cluster.advance(50);
    expect([progress, await queue.counts()]).toEqual([[1000, 2000, 2100], { ...none, waiting: 3 }]);
  });

  test("a cancellation in progress spares a newly started job, but catches an old job that enters backoff", async () => {
    const queue = t.boat.queue("q");
    await queue.add(0, { id: "old", group: "g" });
    const failure = gate();
    const handler = async ({ id }, { signal }) => {
      if (id === "new") return await new Promise((end) => signal.addEventListener("abort", end));
      await failure.opened;
      throw new Error("no");
    };
    await queue.work(handler, { concurrency: 2, backoffMs: 60_000, onError() {} });
    await t.cluster.advance(100);
    // This runs after the first step, which found no delayed jobs.
    const interfere = async () => {
      failure.open();
      await queue.add(0, { id: "new", group: "g" });
      await t.cluster.advance(100);
    };
    let steps = 0;
    const root = {
      report() {},
      async sweepQueue(step) {
        if (steps++ === 1) await interfere();
        return await t.boat.sweepQueue(step);
      },
    };
    const change = { call: "cancel", selector: { group: "g" } };
    expect(await changeJobs(root, keysOfQueue("q"), change, {})).toBe(1);
    expect([await queue.get("old"), (await queue.get("new"))?.state]).toEqual([null, "running"]);
    await queue.cancel("new");
  });

  test.each([
    [{}, "pass a job id, or a selector"],
    [{ all: true, colour: "a" }, "`colour` is unknown"],
    [{ all: true, group: undefined }, "`group` is undefined"],
    [{ all: false }, "`all` must be true"],
    [{ group: "" }, "`group` must be a non-empty string"],
    [{ state: "paused" }, "`state` must be one of"],
    [{ olderThanMs: -1 }, "`olderThanMs` must be 0 or more"],
    [{ olderThanMs: "1h" }, "`olderThanMs` must be"],
  ])("the selector %j is rejected", async (selector, text) => {
    for (const call of ["cancel", "retry", "discard"])
      expect((await errorOf(t.boat.queue("q")[call](selector))).message).toContain(
        `${call}: ${text}`,
      );
  });
});

describe("removing a queue", () => {
  test("deletes all of its keys, aborts its running jobs and leaves other queues alone", async () => {
    const { queue, aborted } = await fill(["a", "b"]);
    await queue.setLimits({ runningPerGroup: 1, rate: { jobs: 5, windowMs: 60_000 } });
    await queue.repeat("s", 0, { everyMs: 60_000, overlap: "skip" });
    await queue.pause({ group: "a" });
    await t.boat.queue("q2").add(0);
    expect(await queue.remove()).toBe(10);
    expect(await t.boat.queues()).toEqual(["q2"]);
    await t.cluster.advance("15s");
    expect([await t.boat.queues(), aborted.sort()]).toEqual([["q2"], ["a running", "b running"]]);
  });

  test.each([
    ["remove", () => t.boat.queue("q").remove()],
    ["a delete of its prefix", () => t.boat.delete({ prefix: "queue/q/:" }, { inParts: true })],
    ["a delete of all queues", () => t.boat.delete({ prefix: "queue/" }, { inParts: true })],
  ])(
    "with %s leaves each concurrently added job either intact or fully deleted [slow]",
    async (_, remove) => {
      const queue = t.other.queue("q");
      await t.other.queue("a").add(0);
      await queue.addMany(
        times(1100, (at) => ({ data: 0, id: `${at}`.padEnd(500), group: `${at % 3}` })),
      );
      const ids: string[] = [];
      let isRemoved = false;
      const producer = (async () => {
        while (!isRemoved)
          ids.push((await queue.add(0, { id: `new/${ids.length}`, group: "0" })).id);
      })();
      await remove();
      isRemoved = true;
      await producer;
      const waiting = idsOf(await queue.list({ state: "waiting" }));
      expect(ids).toEqual(expect.arrayContaining(waiting));
      for (const id of ids)
        expect((await queue.get(id))?.state).toBe(waiting.includes(id) ? "waiting" : undefined);
      expect(await t.boat.count({ prefix: "queue/q/:" })).toBe(2 * waiting.length);
    },
  );

  test("as part of a larger range also deletes the keys before and after the queue", async () => {
    await t.boat.txn({ do: ["cache/a", "user/a"].map((put) => ({ put, value: "" })) });
    await t.boat.queue("a").add(0);
    await t.boat.queue("q").addMany(times(1100, (at) => ({ data: 0, id: `${at}`.padEnd(500) })));
    const count = await t.boat.count({ prefix: "" });
    expect(await t.boat.delete({ prefix: "" }, { inParts: true })).toBe(count);
    expect(await t.boat.count({ prefix: "" })).toBe(0);
  });

  test("does not apply to namespaced keys that only look like a queue, which are deleted normally", async () => {
    const boat = t.boat.namespace("app/");
    await boat.txn({ do: times(1100, (at) => ({ put: `queue/q/:${at}`.padEnd(500), value: "" })) });
    await t.boat.queue("q").add(0);
    expect(await boat.delete({ prefix: "queue/" }, { inParts: true })).toBe(1100);
    expect(await t.boat.queues()).toEqual(["q"]);
  });
});

test("metrics count completed and failed jobs, and total their wait and run times", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany([
    { data: 0 },
    { data: 0, keepIdMs: 0, group: "a" },
    { data: 1 },
    { data: 2, id: "c" },
  ]);
  await t.cluster.advance("2s");
  const handler = async ({ data }) => {
    await (data === 2 ? gate().opened : t.cluster.advance(500));
    if (data === 1) throw new Error("no");
  };
  await queue.work(handler, { concurrency: 4, attempts: 2, backoffMs: 0, onError() {} });
  await t.cluster.advance("2s");
  await queue.cancel("c");
  const metrics = await t.boat.metrics();
  const read = (name) =>
    Number(new RegExp(`^rusty_boat_queue_${name}_total{queue="q"} (.*)`, "m").exec(metrics)[1]);
  expect(["completed_jobs", "failed_jobs"].map(read)).toEqual([2, 1]);
  expect(read("wait_seconds")).toBeWithin(4, 4.1);
  expect(read("run_seconds")).toBeWithin(1, 1.1);
});
