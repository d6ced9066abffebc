/** Tests queues on a simulated cluster. */
import { expect, test } from "bun:test";
import { collect, earlierRelease, none, useWarnings } from "./jobs/support.ts";
import { gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
useWarnings();

test("jobs run in arrival order, and five minutes later only the queue's clock and totals remain", async () => {
  const queue = t.boat.queue<number>("q");
  await Promise.all(times(20, (at) => queue.add(at)));
  await t.other.transact((tx) => times(20, (at) => tx.add(queue, 20 + at)));
  expect(await queue.counts()).toEqual({ ...none, waiting: 40 });
  const seen = await collect(queue);
  await t.cluster.advance("1s");
  expect(seen).toEqual(times(40, (at) => at));
  await t.cluster.skip("5m");
  expect((await t.boat.list()).map(({ key }) => key)).toEqual([
    "queue/q/:clock",
    "queue/q/:totals",
  ]);
});

test("with one slot, jobs run in order and see the writes of earlier jobs", async () => {
  const queue = t.boat.queue<number>("q");
  await queue.addMany(times(30, (data) => ({ data })));
  const seen: unknown[] = [];
  await queue.work(async ({ data }, { tx }) => {
    if (data % 3 === 2) seen.push((await t.boat.get("last"))?.json());
    else tx.put("last", data);
  });
  await t.cluster.advance("2s");
  expect(seen).toEqual(times(10, (at) => 3 * at + 1));
});

test.each([
  ["without writes", 1, 0],
  ["that write in many slots", 40, 400],
])("short jobs %s share requests [slow]", async (_, concurrency, writes) => {
  const queue = t.boat.queue<number>("q");
  await t.boat.transact((tx) => times(400, (at) => tx.add(queue, at)));
  const requests = await requestsOf(async () => {
    await queue.work(({ data }, { tx }) => data < writes && tx.put(`done/${data}`, data), {
      concurrency,
    });
    await t.cluster.advance("2s");
  });
  expect(await queue.counts()).toEqual(none);
  expect([await t.boat.count({ prefix: "done/" }), requests.length < 100]).toEqual([writes, true]);
});

test.each([100, 0])(
  "prefetched jobs are not held behind a long job, and keep their order (prefetch %d) [slow]",
  async (prefetch) => {
    const queue = t.boat.queue<number>("q");
    await t.boat.transact((tx) => times(200, (at) => tx.add(queue, at)));
    const [seen, running]: [number[], number[]] = [[], []];
    await queue.work(
      async ({ data }) => {
        seen.push(data);
        if (data < 100 || data % 20 !== 0) return;
        await t.cluster.advance(200);
        running.push((await queue.counts()).running);
      },
      { prefetch },
    );
    await t.cluster.advance("3s");
    expect([seen, running]).toEqual([times(200, (at) => at), [1, 1, 1, 1, 1]]);
  },
);

test("a job that its worker has lost is not completed as part of a batch", async () => {
  const [queue, done] = [t.boat.queue<number>("q"), gate()];
  await t.boat.transact((tx) => times(3, (at) => tx.add(queue, at)));
  await queue.work(({ data }, { tx }) => done.opened.then(() => tx.put(`done/${data}`, "")), {
    concurrency: 3,
  });
  await t.cluster.advance(50);
  await t.other.delete((await t.other.list({ prefix: "queue/q/:running/" }))[2]!.key);
  done.open();
  await t.cluster.advance(100);
  expect((await t.boat.list({ prefix: "done/" })).map(({ key }) => key)).toEqual([
    "done/0",
    "done/1",
  ]);
});

test("an idle worker sends one read a minute and is woken by a new job, even after a long backlog [slow]", async () => {
  const seen = await collect(t.boat.queue("q"), { concurrency: 50 });
  await t.other.transact((tx) => times(300, (at) => tx.add(t.other.queue("q"), at)));
  await t.cluster.advance("11s");
  expect(await requestsOf(() => t.cluster.advance("70s"))).toEqual(["list"]);
  await t.other.queue("q").add("last");
  await t.cluster.advance(20);
  expect(seen.slice(299)).toEqual([299, "last"]);
});

test("an idle worker learns of a new job from the leader, without waiting for a follower", async () => {
  await t.restart({ nodes: 3 });
  const queues = await Promise.all(
    times(4, async (at) => (await t.cluster.connect()).queue(`q${at}`)),
  );
  const seen = await Promise.all(queues.map((queue) => collect(queue)));
  for (const [at, queue] of queues.entries()) {
    await t.cluster.advance(310);
    await queue.add(at);
    await t.cluster.advance(25);
    expect(seen[at]).toEqual([at]);
  }
});

test("a job starts even if each request takes more than half of its lease", async () => {
  await t.boat.queue("q").add(0);
  const seen = await collect(t.boat.queue("q"), { ttlMs: 100 });
  for (let round = 0; round < 3; round++) {
    t.cluster.pause(1);
    await t.cluster.advance(60);
    t.cluster.pause(t.boat);
    t.cluster.resume(1);
    await t.cluster.advance(10);
    t.cluster.resume(t.boat);
  }
  expect(seen).toEqual([0]);
});

test("a job does not start if its lease expires before the first renewal's reply arrives", async () => {
  await t.boat.queue("q").add(0);
  const seen = await collect(t.boat.queue("q"), { ttlMs: 100 });
  for (const pauseMs of [60, 300]) {
    t.cluster.pause(1);
    await t.cluster.advance(5);
    t.cluster.pause(t.boat);
    t.cluster.resume(1);
    await t.cluster.advance(pauseMs);
    if (pauseMs === 60) t.cluster.resume(t.boat);
  }
  const seenByOther = await collect(t.other.queue("q"), { ttlMs: 100 });
  await t.cluster.advance(100);
  t.cluster.resume(t.boat);
  await t.cluster.advance(100);
  expect([seen, seenByOther]).toEqual([[], [0]]);
});

test("a delayed job waits on the cluster's clock, and later jobs can overtake it", async () => {
  const queue = t.boat.queue("q");
  await queue.add("late", { delayMs: 5000 });
  await queue.add("soon", { delayMs: 300 });
  expect(await queue.counts()).toEqual({ ...none, delayed: 2 });
  await t.cluster.advance(300);
  expect(await queue.counts()).toEqual({ ...none, waiting: 1, delayed: 1 });
  const seen = await collect(t.other.queue("q"));
  await queue.add("now");
  await t.cluster.advance(4500);
  expect(seen).toEqual(["soon", "now"]);
  await t.cluster.advance(250);
  expect(seen).toEqual(["soon", "now", "late"]);
});

test.each([0, 60])(
  "feature level 2 jobs keep their order and delay when copied into a cluster that is %d s old",
  async (age) => {
    await t.cluster.advance("30s");
    await earlierRelease(t.boat).add("a", "old");
    await earlierRelease(t.boat).add("b", "delayed", 3000);
    const backup = await t.boat.list();
    await t.restart({});
    await t.cluster.advance(age * 1000);
    await t.boat.txn({ do: backup.map(({ key, bytes }) => ({ put: key, value: bytes })) });
    await earlierRelease(t.boat).add("c", "new");
    const seen = await collect(t.boat.queue("q"));
    await t.cluster.advance(2800);
    expect(seen).toEqual(["old", "new"]);
    await t.cluster.advance(300);
    expect(seen).toEqual(["old", "new", "delayed"]);
  },
);

test("a job ID is deduplicated until `keepIdMs` after the job completes", async () => {
  const queue = t.boat.queue("q");
  const add = async (id: string, keepIdMs: number) => (await queue.add(id, { id, keepIdMs })).added;
  expect(await Promise.all([add("a", 3000), add("a", 3000), add("b", 0)])).toEqual([
    true,
    false,
    true,
  ]);
  const seen = await collect(queue, { ttlMs: 1000 });
  await t.cluster.advance(2900);
  expect([await add("a", 0), await add("b", 0)]).toEqual([false, true]);
  await t.cluster.advance(1300);
  expect([seen, await t.boat.count()]).toEqual([["a", "b", "b"], ["clock", "totals"].length]);
});

test("a job that throws is retried with backoff, then fails, and can be retried manually or discarded", async () => {
  const queue = t.boat.queue("q");
  const [starts, errors]: [number[], unknown[]] = [[], []];
  await queue.work(
    ({ id, attempt }, { tx }) => {
      if (id === "a") starts.push(t.cluster.now);
      tx.put("written", "");
      throw new Error(`attempt ${attempt}`);
    },
    { attempts: 3, backoffMs: 500, onError: (_, job) => errors.push(job?.id) },
  );
  for (const id of ["a", "b", "c"]) await queue.add({ id }, { id });
  await t.cluster.advance("2s");
  expect(starts.map((at) => Math.round((at - starts[0]!) / 100))).toEqual([0, 5, 15]);
  expect([errors.length, await t.boat.get("written"), await queue.counts()]).toEqual([
    9,
    null,
    { ...none, failed: 3 },
  ]);
  expect(await queue.failed({ after: "a", limit: 1 })).toEqual([
    { id: "b", data: { id: "b" }, attempts: 3, error: "attempt 3" },
  ]);
  expect([
    (await queue.add(0, { id: "b" })).added,
    await queue.discard("b"),
    await queue.retry("b"),
  ]).toEqual([false, 1, 0]);
  expect(await queue.retry({ all: true })).toBe(2);
  expect((await queue.add(0, { id: "b" })).added).toBe(true);
  await t.cluster.advance("2s");
  expect(starts.length).toBe(6);
});

test("a suspended worker's job is requeued when its lease expires, and only one run commits", async () => {
  const [started, resumed] = [gate(), gate()];
  let signal!: AbortSignal;
  const work = (name: string, wait?: () => Promise<void>) =>
    (name === "first" ? t.boat : t.other).queue("q").work(
      async (_, context) => {
        context.tx.put(`by/${name}`, "");
        context.tx.add(t.boat.queue("next"), name);
        signal ??= context.signal;
        await wait?.();
      },
      { ttlMs: 2000, attempts: 1 },
    );
  await work("first", () => {
    started.open();
    return resumed.opened;
  });
  await t.boat.queue("q").add(0);
  await started.opened;
  await work("second");
  // The worker renews the lease for as long as it is running.
  await t.cluster.advance("7s");
  expect([await t.other.queue("q").counts(), signal.aborted]).toEqual([
    { ...none, running: 1 },
    false,
  ]);
  t.cluster.pause(t.boat);
  await t.cluster.advance(2100);
  resumed.open();
  t.cluster.resume(t.boat);
  await t.cluster.advance(100);
  expect((await t.boat.list({ prefix: "by/" })).map(({ key }) => key)).toEqual(["by/second"]);
  expect([signal.aborted, (await t.boat.queue("next").counts()).waiting]).toEqual([true, 1]);
});

test("a partitioned worker aborts its job before the lease expires", async () => {
  let signal!: AbortSignal;
  await t.boat.queue("q").add(0);
  await t.boat.queue("q").work(
    (_, context) => {
      signal = context.signal;
      return gate().opened;
    },
    { ttlMs: 2000 },
  );
  await t.cluster.advance(50);
  t.cluster.partition([t.boat], [1]);
  await t.cluster.advance(1960);
  expect(signal.reason.code).toBe("job-lost");
});

test("a job that crashes every worker eventually fails", async () => {
  await t.boat.queue("q").add(0, { id: "poison" });
  for (let death = 0; death < 11; death++) {
    const boat = await t.cluster.connect();
    await boat.queue("q").work(() => boat.close(), { ttlMs: 200 });
    await t.cluster.advance(300);
  }
  expect(await t.boat.queue("q").failed()).toMatchObject([
    {
      id: "poison",
      error:
        "its worker died or lost the lease 10 times: the handler may crash its process, or block the event loop for longer than `ttlMs`",
    },
  ]);
});

test("`dispose` lets running jobs finish, and `stop` requeues jobs that take too long at the front", async () => {
  const queue = t.other.queue("q");
  for (const data of [1, 2, 3]) await queue.add(data);
  await t.boat.queue("q").work(() => t.cluster.advance(500));
  await t.cluster.advance(50);
  await t.boat.dispose();
  expect(await queue.counts()).toEqual({ ...none, waiting: 2 });
  const worker = await queue.work(() => gate().opened, { attempts: 1 });
  await t.cluster.advance(50);
  await worker.stop({ timeoutMs: 100 });
  const seen = await collect(queue);
  await t.cluster.advance(100);
  expect(seen).toEqual([2, 3]);
});

test("a worker that starts in a full store drains the queue", async () => {
  const capacity = { memoryBytes: 6000, diskBytes: 6000, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => (server.capacity = capacity) });
  await t.cluster.advance("4s");
  const queue = t.boat.queue<number>("q");
  const adds = await Promise.allSettled(times(30, (at) => queue.add(at, { id: `${at}` })));
  expect(adds.at(-1)).toMatchObject({ reason: { code: "store-full", applied: "no" } });
  capacity.memoryBytes = 1000;
  await t.cluster.advance("4s");
  await queue.work(
    ({ data }) => (data === 0 ? Promise.reject(new Error("x".repeat(500))) : undefined),
    { attempts: 2, backoffMs: 0 },
  );
  await t.cluster.advance("1s");
  expect(await queue.counts()).toEqual({ ...none, failed: 1 });
});

test("queues with similar names stay separate, and a malformed job is marked as failed", async () => {
  const names = ["a", "a/", "a/waiting", "a/waiting/0", "a:", "a\0\n😀", ":a", "x".repeat(976)];
  for (const name of names) await t.boat.queue(name).add(name, { id: "/:id/é" });
  await t.boat.txn({ do: times(250, (at) => ({ put: `queue/0${at}`, value: "not a queue" })) });
  await t.boat.put("queue/a/:waiting/junk", "text");
  expect(await t.boat.queues()).toEqual(names.toSorted());
  const seen = await Promise.all(names.map((name) => collect(t.boat.queue(name))));
  await t.cluster.advance(100);
  expect(seen).toEqual(names.map((name) => [name]));
  expect(await t.boat.queue("a").failed()).toMatchObject([
    { data: "text", error: "the value of the key is no job" },
  ]);
});
