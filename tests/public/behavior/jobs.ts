/** Adding, running, retrying, cancelling and looking up jobs. */
import { expect } from "bun:test";
import type { Job } from "../../../src/index.ts";
import { library } from "../build.ts";
import { collect, none, silent } from "../jobs.ts";
import { errorOf, gate, test, times, untilAborted } from "../suite.ts";

test("workers claim distinct jobs, and each runs at most `concurrency` at a time", async (t) => {
  await t.boat.transact((tx) => times(60, (at) => tx.add(t.boat.queue("q"), at)));
  const seen: unknown[] = [];
  let [running, most] = [0, 0];
  const allBusy = gate();
  const handler = async ({ data }: Job) => {
    most = Math.max(most, ++running);
    seen.push(data);
    if (running === 6) allBusy.open();
    await allBusy.opened;
    await t.sleep(50);
    running -= 1;
  };
  for (const boat of [t.boat, t.other]) await boat.queue("q").work(handler, { concurrency: 3 });
  await t.within(2000, () => expect([seen.length, new Set(seen).size, most]).toEqual([60, 60, 6]));
});

test("handlers that update the same key are serializable, and a conflict does not use up an attempt", async (t) => {
  t.warnings.expect("conflict");
  await t.boat.transact((tx) => times(40, (at) => tx.add(t.boat.queue("q"), at)));
  for (const boat of [t.boat, t.other])
    await boat
      .queue("q")
      .work(async (_, { tx }) => tx.put("n", ((await tx.get("n"))?.json<number>() ?? 0) + 1), {
        concurrency: 4,
        attempts: 1,
      });
  await t.within(2000, async () =>
    expect([(await t.boat.get("n"))?.text(), await t.boat.queue("q").counts()]).toEqual([
      "40",
      none,
    ]),
  );
});

test("a rejected completion does not affect other completions in the same transaction", async (t) => {
  t.warnings.expect("job-failed");
  const [queue, lease] = [t.boat.queue<number>("q"), await t.boat.lease({ ttlMs: 60_000 })];
  await lease.revoke();
  await t.boat.transact((tx) => times(10, (at) => tx.add(queue, at)));
  await queue.work(({ data }, { tx }) => tx.put(`done/${data}`, "", data === 5 ? { lease } : {}), {
    concurrency: 10,
    attempts: 1,
  });
  await t.within(200, async () =>
    expect([await t.boat.count({ prefix: "done/" }), await queue.failed()]).toMatchObject([
      9,
      [{ data: 5 }],
    ]),
  );
});

test("a job is marked as failed no matter what value its handler throws", async (t) => {
  t.warnings.expect("job-failed");
  const queue = t.boat.queue<number>("odd");
  const thrown = [
    Object.create(null),
    Object.assign(new Error(), { message: undefined }),
    { message: "from another realm" },
  ];
  for (const at of thrown.keys()) await queue.add(at, { id: `${at}` });
  await queue.work(({ data }) => Promise.reject(thrown[data]), { attempts: 1 });
  await t.within(500, async () =>
    expect((await queue.failed()).map(({ error }) => error)).toEqual([
      t.wording("an object"),
      "Error",
      "from another realm",
    ]),
  );
});

test("jobs of the maximum size run, even concurrently", async (t) => {
  const queue = t.boat.queue<string>("q");
  for (const letter of "ab") await queue.add(letter.repeat(999_900));
  const seen = await collect(queue, { concurrency: 2 });
  await t.within(1000, async () => {
    expect([seen.length, await queue.counts()]).toEqual([2, none]);
    expect((await errorOf(queue.add("a".repeat(1_000_000)))).code).toBe("value-too-long");
  });
});

test("a job that reports progress continuously can still be cancelled", async (t) => {
  // A rejected progress report can reach the worker before the notice of the cancellation.
  t.warnings.expect("job-lost");
  const queue = t.boat.queue("q");
  const reports: Promise<unknown>[] = [];
  await queue.work(
    async (_, { progress, signal }) => {
      // On a slow network, waiting for the last report would make the worker warn about the handler.
      const aborted = new Promise((resolve) => signal.addEventListener("abort", resolve));
      for (let step = 0; !signal.aborted; step++) {
        reports.push(progress(step));
        await Promise.race([reports.at(-1), aborted]);
      }
    },
    { concurrency: 2 },
  );
  for (const id of ["a", "b"]) await queue.add(0, { id });
  await t.within(20, async () =>
    expect([
      await queue.cancel("a"),
      await t.other.transact((tx) => tx.cancel(queue, "b")),
    ]).toEqual([true, true]),
  );
  await Promise.allSettled(reports);
});

test("a transaction that cancels a job is retried if the job completes first", async (t) => {
  const queue = t.boat.queue("q");
  await queue.add(0, { id: "a" });
  const results: boolean[] = [];
  await t.boat.transact(async (tx) => {
    results.push(await tx.cancel(queue, "a"));
    await collect(t.other.queue("q"));
    await queue.result("a");
  });
  expect([results, (await queue.get("a"))?.state]).toEqual([[true, false], "completed"]);
});

test("`reschedule` changes the start time of a job that has not started", async (t) => {
  const queue = t.boat.queue("q");
  await queue.add(1, { id: "a", delayMs: 9e6, priority: 1 });
  await queue.add(2, { id: "b" });
  const runAt = t.timeOfDay + 86_400_000;
  expect(await queue.reschedule("b", { runAt })).toBe(true);
  const seen = await collect(queue);
  expect([
    await queue.reschedule("a", { delayMs: 0 }),
    await queue.reschedule("c", { delayMs: 0 }),
  ]).toEqual([true, false]);
  await queue.result("a");
  expect([
    seen,
    await queue.reschedule("a", { delayMs: 0 }),
    (await queue.get("b"))?.times.runAt,
  ]).toEqual([[1], false, runAt]);
});

test("queue defaults apply to add, addMany and tx.add, unless the job overrides them", async (t) => {
  const defaults = { priority: 4, group: "g", delayMs: 59_999.5 };
  const queue = t.boat.queue("q", { defaults });
  defaults.priority = 9;
  await queue.add(0, { id: "add", priority: undefined });
  await queue.addMany([{ data: 0, id: "many" }]);
  await t.other.transact((tx) => tx.add(queue, 0, { id: "tx" }));
  await queue.add(0, { id: "own", priority: 0, group: "h", delayMs: 0 });
  await queue.add(0, { id: "moment", runAt: (await t.boat.now()) - 1 });
  await t.boat.queue("q").add(0, { id: "plain" });
  const shown = async (id: string): Promise<unknown[]> => {
    const { state, priority, group } = (await queue.get(id))!;
    return [state, priority, group];
  };
  expect(await Promise.all(["add", "many", "tx", "own", "moment", "plain"].map(shown))).toEqual([
    ...times(3, () => ["delayed", 4, "g"]),
    ["waiting", 0, "h"],
    ["waiting", 4, "g"],
    ["waiting", 0, undefined],
  ]);
});

test("jobs start by priority and then in arrival order, and a delayed job waits for its time", async (t) => {
  const queue = t.boat.queue("q");
  await queue.add("tomorrow", { delayMs: 86_400_000, priority: -9 });
  await t.other.transact((tx) => times(3, (at) => tx.add(queue, at)));
  await queue.addMany([
    { data: "last", priority: 1 },
    { data: "urgent", priority: -1 },
  ]);
  const order = ["urgent", 0, 1, 2, "last"];
  expect((await queue.list({ state: "waiting" })).map(({ data }) => data)).toEqual(order);
  const seen = await collect(t.other.queue("q"));
  await t.within(300, () => expect(seen).toEqual(order));
  const addedAt = t.now;
  await queue.result((await queue.add("soon", { delayMs: 400 })).id);
  expect(t.now - addedAt).toBeGreaterThan(300);
  expect([await queue.counts(), await t.boat.queues()]).toEqual([{ ...none, delayed: 1 }, ["q"]]);
});

test("`get` and `result` follow a job from waiting to completed, and its ID stays taken", async (t) => {
  const queue = t.boat.queue("q");
  const add = () => queue.add({ to: "ann" }, { id: "a", keepIdMs: 3_600_000 });
  expect([await add(), await add()]).toEqual([
    { id: "a", added: true },
    { id: "a", added: false },
  ]);
  expect(await queue.get("a")).toMatchObject({
    state: "waiting",
    data: { to: "ann" },
    attempts: 0,
  });
  expect((await errorOf(queue.result("unknown"))).code).toBe("job-unknown");
  const result = queue.result("a");
  const done = gate();
  await t.other.queue("q").work(async (_, { progress, tx }) => {
    await progress({ percent: 30 });
    await done.opened;
    tx.put("sent", "");
    return { pages: 3 };
  });
  await t.within(300, async () =>
    expect(await queue.get("a")).toMatchObject({ state: "running", progress: { percent: 30 } }),
  );
  done.open();
  expect([await result, await t.boat.count({ prefix: "sent" })]).toEqual([{ pages: 3 }, 1]);
  const completed = { state: "completed", data: { to: "ann" }, result: { pages: 3 } };
  expect(await queue.list({ state: "completed" })).toMatchObject([completed]);
  expect((await add()).added).toBe(false);
});

test("a job that keeps throwing fails without writing anything, and can be retried or discarded", async (t) => {
  const queue = t.boat.queue("q");
  let isBroken = true;
  await queue.work(
    ({ id, attempt }, { tx }) => {
      tx.put(`written/${id}`, "");
      if (id === "hopeless") throw new library.PermanentError("no such user");
      if (isBroken) throw new Error(`attempt ${attempt}`);
    },
    { attempts: 3, backoffMs: 10, ...silent },
  );
  for (const id of ["broken", "hopeless"]) await queue.add(0, { id });
  for (const [id, message] of [
    ["broken", "attempt 3"],
    ["hopeless", "no such user"],
  ])
    expect(await errorOf(queue.result(id))).toMatchObject({
      code: "job-failed",
      cause: { message },
    });
  expect(await queue.failed()).toMatchObject([
    { id: "broken", attempts: 3 },
    { id: "hopeless", attempts: 1 },
  ]);
  expect(await t.boat.count({ prefix: "written/" })).toBe(0);
  isBroken = false;
  expect([await queue.discard("hopeless"), await queue.retry({ all: true })]).toEqual([1, 1]);
  await queue.result("broken");
  expect([await t.boat.count({ prefix: "written/" }), await queue.counts()]).toEqual([1, none]);
});

test("a cancelled job never commits, and its handler and the callers of `result` are told", async (t) => {
  const queue = t.boat.queue("q");
  const started = Promise.withResolvers<AbortSignal>();
  // A renewal that overtakes the notification would find the job gone and report it as lost.
  const withoutRenewals = { ttlMs: 600_000, ...silent };
  const worker = await t.other.queue("q").work(async (_, { signal, tx }) => {
    tx.put("written", "");
    started.resolve(signal);
    await untilAborted(signal);
  }, withoutRenewals);
  await queue.add(0, { id: "running" });
  const signal = await started.promise;
  await queue.add(0, { id: "delayed", delayMs: 3_600_000 });
  const result = errorOf(queue.result("running"));
  for (const id of ["delayed", "running"]) {
    expect([await queue.cancel(id), await queue.cancel(id)]).toEqual([true, false]);
    expect(await queue.get(id)).toBeNull();
  }
  await t.within(300, () => expect(signal.reason).toMatchObject({ code: "job-cancelled" }));
  expect((await result).code).toBe("job-cancelled");
  await worker.stop();
  expect([await t.boat.get("written"), await queue.counts()]).toEqual([null, none]);
});

test("the job of a worker that has died runs again elsewhere, without using an attempt", async (t) => {
  const dying = await t.connect();
  const started = gate();
  await t.boat.queue("q").add(0, { id: "a", attempts: 1 });
  const hang = () => {
    started.open();
    return gate().opened;
  };
  await dying.queue("q").work(hang, { ttlMs: 1500, ...silent });
  await started.opened;
  dying.close();
  await t.other.queue("q").work(({ attempt }) => attempt, silent);
  expect(await t.boat.queue("q").result("a")).toBe(1);
});

test.alone("a worker keeps finding jobs after the store has been compacted", async (t) => {
  const queue = t.boat.queue("q");
  await t.boat.queue("q").work(async ({ data }) => {
    await t.other.queue("q").cancel((await queue.add(0, { delayMs: 3_600_000 })).id);
    await t.other.compact((await t.other.put("k", "")).revision);
    return data;
  });
  for (const data of [1, 2, 3]) {
    expect(await queue.result((await t.other.queue("q").add(data)).id)).toBe(data);
    await t.other.compact((await t.other.put("k", "")).revision);
  }
});

test("an ID is free once `keepIdMs` has passed, even without a worker", async (t) => {
  const queue = t.boat.queue("q");
  await queue.add(1, { id: "report", keepIdMs: 300 });
  const worker = await queue.work(() => undefined);
  await queue.result("report");
  await worker.stop();
  await t.within(2000, async () => expect((await queue.add(2, { id: "report" })).added).toBe(true));
});

test("a coalesced job runs under the last name, and replaces its key's failed job", async (t) => {
  const queue = t.boat.queue("q");
  const failing = await queue.work(() => Promise.reject(new Error()), { attempts: 1, ...silent });
  await errorOf(queue.result((await queue.add(1, { coalesce: "doc" })).id));
  await failing.stop();
  await queue.add(2, { coalesce: "doc", name: "update" });
  const { id } = await queue.add(3, { coalesce: "doc", name: "remove" });
  await queue.work(({ name, data }) => [name, data]);
  expect([await queue.result(id), await queue.retry({ all: true })]).toEqual([["remove", 3], 0]);
});

test("a copy of a job has all its fields", async (t) => {
  const queue = t.boat.queue("q");
  const job = { id: "a", name: "mail", group: "acme" };
  await queue.add(1, job);
  await queue.work((given) => ({ ...given }));
  const facts = { attempt: 1, isLastAttempt: false, snoozes: 0, addedAt: expect.any(Number) };
  expect(await queue.result("a")).toEqual({ ...job, ...facts, data: 1 });
});
