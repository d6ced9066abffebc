/** Tests `transact` on a simulated cluster. */
import { expect, spyOn, test } from "bun:test";
import { Boat, type Tx } from "../../../src/index.ts";
import { errorOf, gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

async function increment(tx: Tx, key = "n"): Promise<number> {
  const next = ((await tx.get(key))?.json<number>() ?? 0) + 1;
  tx.put(key, next);
  return next;
}

test("conflicting transactions on one client take turns, so no commit fails and each runs at most twice", async () => {
  let [runs, results] = [0, [] as number[]];
  const requests = await requestsOf(async () => {
    results = await Promise.all(
      times(60, () =>
        t.boat.transact((tx) => {
          runs += 1;
          return increment(tx);
        }),
      ),
    );
  });
  expect(results).toEqual(times(60, (at) => at + 1));
  expect([requests.filter((name) => name === "txn").length, runs]).toEqual([60, 119]);
});

test("a callback holds no latch before its first read, so it can await another transaction until then", async () => {
  const startedAt = t.cluster.now;
  let runs = 0;
  await t.boat.transact(async (tx) => {
    await t.boat.transact(increment);
    await increment(tx);
    if (++runs < 3) await t.other.increment("n");
  });
  expect([runs, (await t.boat.get("n"))?.text()]).toEqual([3, "6"]);
  expect(t.cluster.now - startedAt).toBeLessThan(1000);
});

test("handlers that finish by updating the same key still do their slow work concurrently", async () => {
  const queue = t.boat.queue("q");
  await Promise.all(times(8, (at) => queue.add(at)));
  let slow = gate();
  const handler = (_: unknown, { tx }: { tx: Tx }) => slow.opened.then(() => increment(tx));
  await queue.work(handler, { concurrency: 8 });
  for (const _run of [1, 2]) {
    await t.cluster.advance(500);
    slow.open();
    slow = gate();
  }
  await t.cluster.advance(500);
  expect((await t.boat.get("n"))?.text()).toBe("8");
});

test.each([
  ["get", async (tx: Tx) => (await tx.get("a"))?.json()],
  ["list", async (tx: Tx) => (await tx.list({ prefix: "a" }))[0]?.json()],
])(
  "a `%s` whose reply arrives after a compaction has moved the revision is repeated",
  async (method, readA) => {
    const setBalances = (a: number, b: number) =>
      t.other.transact((tx) => {
        tx.put("a", a);
        tx.put("b", b);
      });
    await setBalances(100, 0);
    const [executed, delivered] = [gate(), gate()];
    const read = Boat.prototype[method];
    using _read = spyOn(Boat.prototype, method).mockImplementation(async function (...args) {
      const result = await read.apply(this, args);
      if ([result].flat()[0]?.key !== "a") return result;
      executed.open();
      return await delivered.opened.then(() => result);
    });
    // The transaction only reads, so no commit can find a conflict.
    const balances = await t.boat.transact(async (tx) => {
      await tx.get("first");
      const a = readA(tx);
      await executed.opened;
      await setBalances(0, 100);
      await t.other.compact((await t.other.put("unrelated", "")).revision);
      const b = (await tx.get("b"))?.json();
      delivered.open();
      return [await a, b];
    });
    expect(balances).toEqual([0, 100]);
  },
);

test("transactions that time out while waiting for their turn fail with the code conflict", async () => {
  const slow = (tx: Tx) => increment(tx).then(() => t.cluster.advance(30));
  const outcomes = await Promise.allSettled(
    times(20, () => t.boat.transact(slow, { timeoutMs: 100 })),
  );
  const codes = outcomes.flatMap((one) => (one.status === "rejected" ? [one.reason.code] : []));
  expect(new Set(codes)).toEqual(new Set(["conflict"]));
});

test("endless conflicts end in a conflict error that names the key, whichever request times out", async () => {
  const app = t.boat.namespace("app/");
  const work = async (tx: Tx) => {
    await tx.get("quiet");
    await increment(tx);
    await t.other.increment("app/n");
  };
  for (const timeoutMs of times(25, (at) => 40 + at / 2))
    expect(await errorOf(app.transact(work, { timeoutMs }))).toMatchObject({
      ...{ name: "TimeoutError", code: "conflict", applied: "no" },
      message: expect.stringContaining('the key "app/n" changed'),
    });
});

test.each([
  ["k/new", (key) => t.other.put(key, "")],
  ["k/b", (key) => t.other.put(key, "changed")],
  ["k/b", (key) => t.other.delete(key)],
  ["k/c", (key) => t.other.delete(key)],
])("a conflict in a range names the changed key %s", async (key, change) => {
  for (const stored of ["k/a", "k/b", "k/c"]) await t.boat.put(stored, "");
  let runs = 0;
  const work = async (tx: Tx) => {
    await tx.list({ prefix: "k/" });
    tx.put("out", "");
    await (++runs === 1 ? change(key) : t.cluster.advance(300));
  };
  const error = await errorOf(t.boat.transact(work, { timeoutMs: 200 }));
  expect(error.message).toContain(`"${key}"`);
});

const slowReads = {
  key: (tx: Tx) => tx.get("app/k/n"),
  "many keys": (tx: Tx) =>
    Promise.all(["n", ...times(40, String)].map((n) => tx.get(`app/k/${n}`))),
  range: (tx: Tx) => tx.list({ prefix: "app/k/" }),
};

test.each(Object.keys(slowReads))(
  "a slow transaction is not starved by a fast client with a named key (reading: %s)",
  async (what) => {
    const secret = await t.boat.createKey("quick", { write: ["app/", "top"], widePrefixes: true });
    const quick = await t.cluster.connect({ secret });
    let [runs, commits, isDone] = [0, 0, false];
    const racing = (async () => {
      for (; !isDone; commits++)
        await quick.transact((tx) => {
          tx.increment("top");
          return commits % 2 ? increment(tx, "app/k/n") : tx.increment("app/k/n");
        });
    })();
    const slow = async (tx: Tx) => {
      runs += 1;
      await slowReads[what](tx);
      await t.cluster.advance(80);
      tx.put("app/report", "");
    };
    await t.boat.transact(slow, { timeoutMs: 1000 }).finally(() => (isDone = true));
    await racing;
    expect([runs, (await t.boat.get("app/k/n"))?.json()]).toEqual([3, commits]);
    expect(await t.boat.count({ prefix: "lock/" })).toBe(0);
  },
);

test("a reservation records its holder, appears in waiters' errors, and expires after its process dies", async () => {
  let runs = 0;
  const reserved = gate();
  const slow = async (tx: Tx) => {
    await increment(tx);
    if (++runs === 3) {
      reserved.open();
      await gate().opened;
    }
    await t.other.increment("n");
    await t.cluster.advance(100);
  };
  void t.boat.transact(slow);
  await reserved.opened;
  t.boat.close();
  expect((await t.other.list({ prefix: "lock/" })).map((one) => one.text())).toEqual([
    "127.0.1.1/1",
  ]);
  expect(await errorOf(t.other.transact(increment, { timeoutMs: 100 }))).toMatchObject({
    ...{ code: "conflict", applied: "no" },
    message: 'transact: timed out; a slower transaction has reserved "n"',
  });
  await t.other.transact((tx) => increment(tx, "unrelated"), { timeoutMs: 100 });
  expect(await t.other.transact(increment, { timeoutMs: 2000 })).toBe(3);
});

test("locks and semaphores record their holder", async () => {
  await t.other.lock("l");
  await t.other.semaphore("s", 2);
  expect((await t.boat.list()).map((entry) => entry.text())).toEqual([
    "127.0.1.2/1",
    "127.0.1.2/1",
  ]);
});

test.each([false, true])(
  "a commit that gets no reply is not retried, and `settle` reports its outcome (conflict: %p)",
  async (hasConflict) => {
    await t.boat.put("session", "");
    let runs = 0;
    const error = await errorOf(
      t.boat.transact(async (tx) => {
        runs += 1;
        await increment(tx);
        if (hasConflict) await t.other.put("n", "10");
        t.cluster.pause(1);
      }),
    );
    t.cluster.resume(1);
    await t.cluster.advance(100);
    expect([error.applied, runs, await error.settle()]).toEqual([
      "unknown",
      1,
      { applied: !hasConflict },
    ]);
    expect((await t.boat.get("n"))?.text()).toBe(hasConflict ? "10" : "1");
  },
);

test("if the cluster stops responding, queued transactions fail together instead of one timeout at a time", async () => {
  const calls = times(50, () => t.boat.transact(increment));
  await calls[2];
  t.cluster.kill(1);
  const killedAt = t.cluster.now;
  await Promise.allSettled(calls);
  expect(t.cluster.now - killedAt).toBeLessThan(11_000);
});

test("a callback that hangs while holding a latch does not block other transactions forever", async () => {
  let runs = 0;
  const first = t.boat.transact(increment);
  void t.boat.transact((tx) => increment(tx).then(() => ++runs === 2 && gate().opened));
  const third = t.boat.transact(increment);
  await t.cluster.advance("11s");
  expect([await first, await third]).toEqual([1, 2]);
});
