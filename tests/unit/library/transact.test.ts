/** Tests `transact` on a simulated cluster. */
import { expect, test } from "bun:test";
import type { Tx } from "../../../src/index.ts";
import { firstLevel } from "../../../src/machine/feature-level.ts";
import { errorOf, gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

async function increment(tx: Tx, key = "n"): Promise<number> {
  const next = ((await tx.get(key))?.json<number>() ?? 0) + 1;
  tx.put(key, next);
  return next;
}

/**
 * Returns how many times a transaction runs if `change` happens between its first reads and its
 * commit.
 */
async function runsWith(
  read: (tx: Tx) => Promise<unknown>,
  change: () => Promise<unknown>,
): Promise<number> {
  let runs = 0;
  await t.boat.transact(async (tx) => {
    await read(tx);
    if (++runs === 1) await change();
    tx.put("out", "");
  });
  return runs;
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

test("transactions on two clients lose no updates, whatever order they access keys in", async () => {
  const both = (at: number) => async (tx: Tx) => {
    for (const key of at % 3 === 0 ? ["a", "b"] : ["b", "a"]) await increment(tx, key);
  };
  await Promise.all(times(30, (at) => (at % 2 === 0 ? t.boat : t.other).transact(both(at))));
  expect((await t.boat.list()).map((entry) => entry.text())).toEqual(["30", "30"]);
});

test("all reads see one revision, and a read-only transaction is not retried for later changes", async () => {
  await t.boat.put("b", "old");
  const seen = await t.boat.transact(async (tx) => {
    await tx.get("a");
    await t.other.txn({
      do: [
        { put: "b", value: "new" },
        { put: "c", value: "" },
      ],
    });
    return [(await tx.get("b"))?.text(), (await tx.list()).length];
  });
  expect(seen).toEqual(["old", 1]);
});

test("reads see the transaction's own earlier writes", async () => {
  for (const key of ["k/a", "k/b", "k/c", "k/\uffff"]) await t.boat.put(key, "stored");
  await t.boat.transact(async (tx) => {
    tx.delete("k/a");
    tx.put("k/c", "own");
    tx.put("k/😀", "own");
    tx.put("l", "own");
    expect([await tx.get("k/a"), (await tx.get("k/c"))?.text()]).toEqual([null, "own"]);
    const listed = async (options = {}) =>
      (await tx.list({ prefix: "k/" }, options)).map((entry) => `${entry.key} ${entry.text()}`);
    expect(await listed()).toEqual(["k/b stored", "k/c own", "k/\uffff stored", "k/😀 own"]);
    expect(await listed({ limit: 1 })).toEqual(["k/b stored"]);
  });
});

test.each([3, 300])(
  "adding, deleting or changing a key in a listed range of %d keys causes a conflict",
  async (count) => {
    await t.boat.txn({ do: times(count, (at) => ({ put: `k/${at}`, value: "" })) });
    const list = (tx: Tx) => tx.list({ prefix: "k/" });
    expect(await runsWith(list, () => t.other.put("k/new", ""))).toBe(2);
    expect(await runsWith(list, () => t.other.put("k/1", "changed"))).toBe(2);
    expect(await runsWith(list, () => t.other.delete("k/2"))).toBe(2);
    expect(await runsWith(list, () => t.other.put("l", ""))).toBe(1);
  },
);

test("a limited list conflicts only up to its last key, and a missing key conflicts only if it is created", async () => {
  for (const key of ["b", "d", "f"]) await t.boat.put(key, "");
  const list = (tx: Tx) => tx.list({ to: "g" }, { limit: 2 });
  expect(await runsWith(list, () => t.other.put("e", ""))).toBe(1);
  expect(await runsWith(list, () => t.other.put("d", "changed"))).toBe(2);
  expect(await runsWith(list, () => t.other.put("c", ""))).toBe(2);
  expect(
    await runsWith(
      (tx) => tx.get("x"),
      () => t.other.put("x", ""),
    ),
  ).toBe(2);
  expect(
    await runsWith(
      (tx) => tx.get("y"),
      () => t.other.put("yy", ""),
    ),
  ).toBe(1);
});

test("the callback is rerun if its revision is compacted, even if it catches the error", async () => {
  const read = async (tx: Tx) => {
    await tx.get("a");
    if (!(await t.boat.get("compacted")))
      await t.other.compact((await t.other.put("compacted", "")).revision);
    await tx.get("b").catch(() => undefined);
  };
  expect(await runsWith(read, async () => undefined)).toBe(2);
});

test("nothing is written after a throw, an abort or a timeout, and `tx` is unusable after its callback", async () => {
  const [aborter, never] = [new AbortController(), gate()];
  let kept!: Tx;
  const writing = (then: () => unknown) => (tx: Tx) => {
    kept = tx;
    tx.put("a", "");
    return then();
  };
  expect(await errorOf(t.boat.transact(writing(() => Promise.reject("no"))))).toBe("no");
  const aborted = t.boat.transact(
    writing(() => {
      aborter.abort();
      return never.opened;
    }),
    { signal: aborter.signal },
  );
  expect(await errorOf(aborted)).toMatchObject({ code: "aborted", applied: "no" });
  const late = t.boat.transact(
    writing(() => t.cluster.advance(200)),
    { timeoutMs: 100 },
  );
  expect(await errorOf(late)).toMatchObject({ name: "TimeoutError", applied: "no" });
  expect((await errorOf(() => kept.put("a", ""))).message).toContain("the transaction has ended");
  expect(await t.boat.count()).toBe(0);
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

test("increments of the same key do not conflict, in transactions or in jobs", async () => {
  let runs = 0;
  const work = async (tx: Tx) => {
    runs += 1;
    await tx.get("setting");
    tx.increment("n");
  };
  await Promise.all(times(20, (at) => (at % 2 ? t.boat : t.other).transact(work)));
  const queue = t.boat.queue("q");
  await Promise.all(times(20, (at) => queue.add(at)));
  await queue.work((_, { tx }) => work(tx), { concurrency: 10 });
  await t.cluster.advance(500);
  expect([runs, (await t.boat.get("n"))?.text()]).toEqual([40, "40"]);
});

test("an increment combines with other writes and reads of the same key", async () => {
  await t.boat.txn({ do: ["a", "b", "c", "d"].map((put) => ({ put, value: "10" })) });
  const texts = (entries) => entries.map((entry) => entry.text());
  const seen = await t.boat.transact(async (tx) => {
    tx.increment("a", 2);
    tx.increment("a", 3);
    tx.put("b", 1);
    tx.increment("b");
    tx.delete("c");
    tx.increment("c", -1);
    tx.increment("d");
    tx.put("d", 7);
    tx.increment("e", 4, { ttlMs: 1000 });
    return texts([await tx.get("a"), ...(await tx.list())]);
  });
  expect(seen).toEqual(["15", "15", "2", "-1", "7", "4"]);
  expect(texts(await t.boat.list())).toEqual(seen.slice(1));
  expect(await t.boat.ttl("e")).toBeLessThanOrEqual(1000);
  await t.boat.put("text", "x");
  const error = await errorOf(t.boat.transact((tx) => tx.increment("text")));
  expect([error.code, error.message]).toEqual([
    "not-an-integer",
    'tx.increment of "text": the value is not a decimal integer',
  ]);
});

test("`tx` rejects the first write that exceeds its limits", async () => {
  const acceptedOf = async (write: (tx: Tx, at: number) => void) => {
    let count = 0;
    const call = t.boat.transact((tx) => {
      for (; count < 20_000; count++) write(tx, count);
    });
    expect(await errorOf(call)).toMatchObject({ code: "transaction-too-large", applied: "no" });
    return count;
  };
  expect(await acceptedOf((tx, at) => tx.delete(`k${at}`))).toBe(10_000);
  expect(await acceptedOf((tx, at) => tx.put(`k${at}`, new Uint8Array(1_000_000)))).toBe(3);
  expect(await acceptedOf((tx) => tx.add(t.boat.queue("q"), "x".repeat(900_000)))).toBe(3);
  await t.boat.transact((tx) => times(20_000, () => tx.put("one", "x".repeat(200))));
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
    const secret = await t.boat.createKey("quick", { write: ["app/", "top"] });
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

test("at feature level 1, transactions and mirrors work, and newer features fail with level-too-low", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(firstLevel) });
  await t.boat.txn({ do: times(200, (at) => ({ put: `k/${at}`, value: "" })) });
  expect(
    await runsWith(
      (tx) => tx.list({ prefix: "k/19" }),
      () => t.other.delete("k/190"),
    ),
  ).toBe(2);
  expect((await t.boat.namespace("k/").mirror()).size).toBe(199);
  const queue = t.boat.queue("q");
  expect(await queue.counts()).toEqual({ waiting: 0, delayed: 0, running: 0, failed: 0 });
  const calls = [
    () =>
      runsWith(
        (tx) => tx.list({ prefix: "k/" }),
        async () => undefined,
      ),
    () => queue.add(1),
    () => queue.work(() => undefined),
    () => t.boat.rateLimit("r", { limit: 1, windowMs: 1000 }),
  ];
  for (const call of calls)
    expect(await errorOf(call)).toMatchObject({ code: "level-too-low", applied: "no" });
});
