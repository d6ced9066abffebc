/** `transact`: isolation, conflicts, errors and limits. */
import { expect } from "bun:test";
import type { Tx } from "../../../src/index.ts";
import type { Context } from "../context.ts";
import { errorOf, gate, test, times } from "../suite.ts";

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
  t: Context,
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

test("transactions on two clients lose no updates, whatever order they access keys in", async (t) => {
  const both = (at: number) => async (tx: Tx) => {
    for (const key of at % 3 === 0 ? ["a", "b"] : ["b", "a"]) await increment(tx, key);
  };
  await Promise.all(times(30, (at) => (at % 2 === 0 ? t.boat : t.other).transact(both(at))));
  expect((await t.boat.list()).map((entry) => entry.text())).toEqual(["30", "30"]);
});

test("all reads see one revision, and a read-only transaction is not retried for later changes", async (t) => {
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

test("reads see the transaction's own earlier writes", async (t) => {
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

for (const count of [3, 300])
  test(`adding, deleting or changing a key in a listed range of ${count} keys causes a conflict`, async (t) => {
    await t.boat.txn({ do: times(count, (at) => ({ put: `k/${at}`, value: "" })) });
    const list = (tx: Tx) => tx.list({ prefix: "k/" });
    expect(await runsWith(t, list, () => t.other.put("k/new", ""))).toBe(2);
    expect(await runsWith(t, list, () => t.other.put("k/1", "changed"))).toBe(2);
    expect(await runsWith(t, list, () => t.other.delete("k/2"))).toBe(2);
    expect(await runsWith(t, list, () => t.other.put("l", ""))).toBe(1);
  });

test("a limited list conflicts only up to its last key, and a missing key conflicts only if it is created", async (t) => {
  for (const key of ["b", "d", "f"]) await t.boat.put(key, "");
  const list = (tx: Tx) => tx.list({ to: "g" }, { limit: 2 });
  expect(await runsWith(t, list, () => t.other.put("e", ""))).toBe(1);
  expect(await runsWith(t, list, () => t.other.put("d", "changed"))).toBe(2);
  expect(await runsWith(t, list, () => t.other.put("c", ""))).toBe(2);
  expect(
    await runsWith(
      t,
      (tx) => tx.get("x"),
      () => t.other.put("x", ""),
    ),
  ).toBe(2);
  expect(
    await runsWith(
      t,
      (tx) => tx.get("y"),
      () => t.other.put("yy", ""),
    ),
  ).toBe(1);
});

/** Discards the whole history, as other clients' traffic does sooner or later. */
const compact = async (t: Context): Promise<void> =>
  await t.other.compact((await t.other.put("unrelated", "")).revision);

test.alone("a compaction between two reads is no conflict", async (t) => {
  for (const key of ["a", "list/1"]) await t.boat.put(key, "old");
  let runs = 0;
  const seen = await t.boat.transact(async (tx) => {
    runs += 1;
    if (runs > 1) return [];
    await Promise.all([tx.get("a"), tx.get("missing"), tx.list({ prefix: "list/" })]);
    const texts = [];
    for (const key of ["b", "c", "d"]) {
      await t.other.put(key, "new");
      await compact(t);
      const entries = await Promise.all([tx.get(key), tx.get("a")]);
      texts.push(entries.map((entry) => entry?.text()).join());
    }
    tx.put("out", "");
    return texts;
  });
  expect([runs, seen]).toEqual([1, times(3, () => "new,old")]);
  expect((await t.boat.get("b"))?.revision).toBeLessThan((await t.boat.get("out"))!.revision);
});

test.alone(
  "after a compaction, a change to what was read is a conflict, even if the callback catches the error",
  async (t) => {
    const changes = [
      () => t.other.put("a", "new"),
      () => t.other.delete("a"),
      () => t.other.put("missing", ""),
      () => t.other.put("list/2", ""),
      () => t.other.delete("list/1"),
    ];
    for (const change of changes) {
      await t.boat.delete("missing");
      for (const key of ["a", "list/1"]) await t.boat.put(key, "old");
      let runs = 0;
      // The transaction only reads, so no commit can find the conflict.
      await t.boat.transact(async (tx) => {
        await Promise.all([tx.get("a"), tx.get("missing"), tx.list({ prefix: "list/" })]);
        if (++runs === 1) await change().then(() => compact(t));
        await tx.get("b").catch(() => undefined);
      });
      expect(runs).toBe(2);
    }
  },
);

test("nothing is written after a throw, an abort or a timeout, and `tx` is unusable after its callback", async (t) => {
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
    writing(() => t.sleep(200)),
    { timeoutMs: 100 },
  );
  expect(await errorOf(late)).toMatchObject({ name: "TimeoutError", applied: "no" });
  expect((await errorOf(() => kept.put("a", ""))).message).toEqual(
    t.wording("the transaction has ended"),
  );
  expect(await t.boat.count()).toBe(0);
});

test("increments of the same key do not conflict, in transactions or in jobs", async (t) => {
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
  await t.within(500, async () =>
    expect([runs, (await t.boat.get("n"))?.text()]).toEqual([40, "40"]),
  );
});

test("an increment combines with other writes and reads of the same key", async (t) => {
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
    tx.increment("e", 4, { ttlMs: 100_000 });
    return texts([await tx.get("a"), ...(await tx.list())]);
  });
  expect(seen).toEqual(["15", "15", "2", "-1", "7", "4"]);
  expect(texts(await t.boat.list())).toEqual(seen.slice(1));
  expect(await t.boat.ttl("e")).toBeLessThanOrEqual(100_000);
  await t.boat.put("text", "x");
  const error = await errorOf(t.boat.transact((tx) => tx.increment("text")));
  expect([error.code, error.message]).toEqual([
    "not-an-integer",
    t.wording('tx.increment of "text": the value is not a decimal integer'),
  ]);
});

test("`tx` rejects the first write that exceeds its limits", async (t) => {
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
