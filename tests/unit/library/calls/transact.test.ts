/** Tests `transact` on a scripted store: reads, retries and the limits on a single run. */
import { afterEach, describe, expect, mock, test } from "bun:test";
import { TimeoutError } from "../../../../src/library/errors.ts";
import { Latches } from "../../../../src/library/host/latches.ts";
import { ExpiredReads } from "../../../../src/library/recipes/expired-reads.ts";
import { conditionsMax, ReadSet } from "../../../../src/library/recipes/read-set.ts";
import * as reservations from "../../../../src/library/recipes/reservations.ts";
import { runUntilCommitted, transact } from "../../../../src/library/recipes/transact.ts";
import { Tx } from "../../../../src/library/recipes/tx.ts";
import { isInRange, storeLimits } from "../../../../src/operations/command.ts";
import { restoreStubs, settle, stub, track } from "../../../support/harness/stubs.ts";
import { errorOf, gate, times } from "../recipe-support.ts";
import { bytes, failure, formatError, ManualClock, refusalOf } from "./support.ts";

afterEach(restoreStubs);

/**
 * Creates a fake host for the namespace "n/". Each item of `losses` is the duration, in
 * milliseconds, of a commit that fails because the key `changed` was written concurrently.
 */
function play({ keys = ["k"], losses = [], changed = "k", timeoutMs = 70 } = {}) {
  const clock = new ManualClock();
  const closing = new AbortController();
  const stored = new Map(keys.map((key) => [key, { key, revision: 1, bytes: bytes("1") }]));
  let revision = 1;
  const change = (key) =>
    stored.has(key) && stored.set(key, { ...stored.get(key), revision: ++revision });
  const list = mock(async (range, { limit }) => {
    const found = [...stored.values()].filter(({ key }) =>
      isInRange({ prefix: "", from: "", to: "", ...range }, key),
    );
    return Object.assign(found.slice(0, limit), { revision, hasMore: found.length > limit });
  });
  const txn = mock(async () => {
    if (losses.length === 0) return { succeeded: true, results: [] };
    clock.time += losses.shift();
    change(changed);
    return { succeeded: false };
  });
  const host = {
    clock,
    timeoutMs,
    prefix: "n/",
    closed: closing.signal,
    latches: new Latches(),
    wait: (promise) => promise,
    writablePrefixes: async () => [""],
    boat: { within: () => host.boat, list, txn, get: async (key) => stored.get(key) ?? null },
    root: { within: () => host.root, list, get: async () => null },
  };
  const release = mock(async () => {});
  const reserve = stub(reservations, "reserve", async () => release);
  const warnings = stub(process, "emitWarning", () => {}).mock.calls;
  const newTx = (fields = {}) =>
    new Tx(host, {
      options: () => ({}),
      beforeReads: async () => {},
      expiredReads: new ExpiredReads(),
      reservedSteps: 0,
      ...fields,
    });
  return {
    host,
    clock,
    closing,
    stored,
    change,
    list,
    txn,
    reserve,
    release,
    warnings,
    newTx,
    run: (work = update, options = {}) => transact(host, work, options),
  };
}

async function update(tx) {
  await tx.get("k");
  tx.put("k", "");
}
const never = () => gate().opened;
const keyChanged = 'the key "n/k" changed between the read and the commit';
const timeout = (applied = "no", settle?) =>
  new TimeoutError("late", { code: "no-answer", applied, settle });

describe("a transact call", () => {
  test.each([
    [[500], []],
    [[50, 49], []],
    [[60, 40], [60]],
    [
      [10, 90, 200],
      [90, 200],
    ],
  ])(
    "whose commits conflict after %j ms makes reservations for runs of %j ms",
    async (losses, runs) => {
      const { run, reserve, release, txn, clock, host } = play({ losses });
      await run();
      expect(reserve.mock.calls.map(([, what]) => what)).toMatchObject(
        runs.map((runMs) => ({ runMs, reservables: [{ name: "n/k" }] })),
      );
      expect(release).toHaveBeenCalledTimes(runs.length);
      // A call that holds no reservation also checks that the key and its folder are unreserved.
      expect(txn.mock.lastCall[0].if).toHaveLength(runs.length > 0 ? 1 : 3);
      expect([clock.delays, host.latches.isTaken("key n/k")]).toEqual([[], false]);
    },
  );

  test.each([
    ["k", [{ name: "n/" }]],
    [null, []],
  ])(
    "whose list conflicts on key %p reserves %j, timing the run from its first read",
    async (changed, reservables) => {
      const { run, reserve, clock } = play({ losses: [1, 1], changed });
      await run(async (tx) => {
        clock.time += 500;
        await tx.list();
        clock.time += 60;
        tx.put("x", "");
      });
      expect(reserve.mock.lastCall[1]).toMatchObject({ runMs: 61, reservables });
    },
  );

  test("releases a reservation that is granted after the call has ended", async () => {
    const { run, reserve, release } = play({ losses: [50, 50] });
    const aborting = new AbortController();
    reserve.mockImplementation(() => settle(aborting.abort()).then(() => release));
    expect(await refusalOf(run(update, { signal: aborting.signal }))).toStartWith("AbortError");
    await settle();
    expect(release).toHaveBeenCalledTimes(1);
  });

  test.each([
    ["waits for reservations", true, null, update, 1],
    ["has no reads", false, null, (tx) => tx.put("k", ""), 1],
    ["waits for reservations while its key changes", true, "k", update, 3],
  ])(
    "that %s does not count failed commits toward making a reservation",
    async (_, wasReserved, key, work, runs) => {
      const { run, txn, change, reserve } = play({ losses: [100, 100], changed: null });
      stub(reservations, "awaitReservations", async () => {
        await settle();
        change(key);
        return wasReserved;
      });
      const counted = mock(work);
      await run(counted);
      expect([counted, txn, reserve].map(({ mock }) => mock.calls.length)).toEqual([runs, 3, 0]);
    },
  );

  test("limits its reservation checks to the number of conditions that every feature level accepts", async () => {
    const { run, txn } = play();
    await run(async (tx) => {
      for (let at = 1; at < conditionsMax; at++) await tx.get(`${at}`);
      tx.put("k", "");
    });
    expect(txn.mock.lastCall[0].if).toHaveLength(conditionsMax);
  });

  test("uses the remaining time as a request's timeout, but at least 500 ms after a conflict", async () => {
    for (const [timeoutMs, expected] of [
      [300, [300, 500]],
      [900, [900, 800]],
    ]) {
      const { run, txn } = play({ losses: [100] });
      await run(update, { timeoutMs });
      expect(txn.mock.calls.map(([, options]) => options)).toStrictEqual(
        expected.map((timeoutMs) => ({ timeoutMs })),
      );
    }
  });

  test.each([
    [[30], "data that the transaction read changed before the commit"],
    [[10, 20], `${keyChanged} (conflicts: 1)`],
  ])("whose commits conflict after %j ms times out at its deadline", async (losses, text) => {
    expect(await refusalOf(play({ losses }).run(update, { timeoutMs: 30 }))).toBe(
      `TimeoutError conflict no: transact: timed out; ${text}`,
    );
  });

  test("abandons its callback 20 ms after the deadline, and never starts it on a closed client", async () => {
    const { run, clock, closing } = play();
    const result = refusalOf(run(never, { timeoutMs: 30 }));
    expect(clock.delays).toEqual([50]);
    await clock.advance(50);
    expect(await result).toBe("TimeoutError no-answer no: transact: timed out before the commit");
    closing.abort();
    expect(await refusalOf(run(() => {}))).toStartWith("BoatError closed");
  });

  test.each([
    [undefined, [20, 80]],
    [Infinity, [20, 80]],
    [1e6, []],
  ])(
    "with timeoutMs %p warns after %j conflicts that take one second each",
    async (timeoutMs, counts) => {
      const { run, warnings } = play({ losses: Array(101).fill(1000) });
      await run(update, { timeoutMs });
      expect(warnings).toEqual(
        counts.map((count) => [
          expect.stringContaining(
            `has had ${count} conflicts and is still retrying: ${keyChanged}: have`,
          ),
          { type: "RustyBoatWarning", code: "transact-conflicts" },
        ]),
      );
    },
  );

  test.each([
    [70, 10_000],
    [6000, 12_000],
  ])(
    "on a client with a %d ms timeout holds its latch for at most %d ms",
    async (timeoutMs, ms) => {
      const { run, clock, host, txn } = play({ losses: [1], timeoutMs });
      txn.mockResolvedValueOnce({ succeeded: false }).mockImplementation(never);
      await settle(run());
      expect([clock.delays, host.latches.isTaken("key n/k")]).toEqual([[ms], true]);
      await clock.advance(ms);
      expect(host.latches.isTaken("key n/k")).toBe(false);
    },
  );

  test.each([
    [0, timeout(), {}, true],
    [0, failure("busy"), {}, false],
    [1, timeout(), {}, true],
    [1, failure("busy"), {}, false],
    [1, timeout(), { timeoutMs: 30 }, false],
  ])(
    "releases all latch waiters only if the cluster is unresponsive (case %#)",
    async (conflicts, error, options, releasesAll) => {
      const { run, host, txn } = play();
      let waiters = [];
      if (conflicts > 0) txn.mockResolvedValueOnce({ succeeded: false });
      txn.mockImplementation(async () => {
        waiters = times(2, () => track(host.latches.join(new Set(["key n/k"])).ready));
        throw error;
      });
      expect(await errorOf(run(update, options))).toBe(error);
      await settle();
      expect(waiters.map(({ isSettled }) => isSettled)).toEqual([true, releasesAll]);
    },
  );

  test("with an unknown commit outcome settles as applied only if its conditions held", async () => {
    const { run, txn } = play();
    const closed = failure("closed");
    const outcomes = mock()
      .mockRejectedValueOnce(closed)
      .mockResolvedValue({ applied: true, succeeded: false });
    txn.mockRejectedValue(timeout("unknown", () => Promise.reject(timeout("unknown", outcomes))));
    const again = await errorOf((await errorOf(run())).settle());
    expect(formatError(again)).toBe("TimeoutError no-answer unknown: late");
    expect(await errorOf(again.settle())).toBe(closed);
    expect(await again.settle()).toEqual({ applied: false });
  });
});

describe("a recipe's transaction", () => {
  test.each([
    ["key n/k", "n/k"],
    ['range n/{"prefix":"","from":""}', "n/a"],
  ])(
    "reports a conflict on the latch %s, and holds no latch while reporting it",
    async (name, key) => {
      const { host } = play();
      const other = host.latches.join(new Set([name]));
      const conflicts = [];
      const commit = mock(async () => true).mockResolvedValueOnce(false);
      async function work(tx) {
        await tx.list();
        for (const key of "ak") tx.put(key, "");
      }
      function onConflict({ key, count, error }) {
        other.end();
        conflicts.push([key, count, error.code, error.applied, host.latches.isTaken(name)]);
      }
      await runUntilCommitted(host, { work, commit, onConflict }, {});
      expect(conflicts).toEqual([
        [key, 1, "conflict", "no", false],
        [null, 2, "conflict", "no", false],
      ]);
    },
  );

  test.each([
    ["reads", (tx) => tx.get("k"), 1],
    ["writes", (tx) => tx.put("k", ""), 0],
    ["updates", update, 3],
  ])("that %s commits with only the conditions it needs", async (_, work, count) => {
    const { host, list } = play();
    const commit = mock(async () => true);
    const readsAfter = settle().then(() => list.mock.calls.length);
    await runUntilCommitted(host, { work, commit, readsAfter, reservedSteps: 1 }, {});
    expect([commit.mock.lastCall[0].length, await readsAfter]).toEqual([count, 0]);
  });

  test("validates its reads by re-reading if they are too many for one commit", async () => {
    const { host, change } = play();
    const commit = mock(async () => true);
    let runs = 0;
    async function work(tx) {
      Object.defineProperty(tx.reads, "fitsTransaction", { value: false });
      await tx.get("k");
      if (++runs === 1) change("k");
    }
    await runUntilCommitted(host, { work, commit, reservedSteps: 1 }, {});
    expect([runs, commit.mock.calls.map(([conditions]) => conditions)]).toEqual([2, [[]]]);
  });
});

describe("a transaction run", () => {
  const { txnOperationsMax, requestBytesMax, compareNodesMax } = storeLimits;
  const tooLarge = (call, limit) =>
    `BoatError transaction-too-large no: tx.${call}: a transaction can have at most ${limit}; use several transactions`;

  test("counts two writes to the same key as one, using the size of the last value", async () => {
    const tx = play().newTx({ reservedSteps: txnOperationsMax - 2 });
    const half = new Uint8Array(requestBytesMax / 2 - 1);
    for (const key of "aabb") tx.put(key, half);
    expect(await refusalOf(() => tx.delete("c"))).toBe(tooLarge("delete", "2 writes"));
    expect(await refusalOf(() => tx.put("a", new Uint8Array(half.length + 1)))).toBe(
      tooLarge("put", `${requestBytesMax} bytes of keys and values`),
    );
  });

  test("is subject to the limit on comparisons only if it writes", async () => {
    const limit = `${compareNodesMax - 1} keys and ranges that it reads, if it writes`;
    const [writer, reader] = times(2, () => play().newTx());
    for (const { reads } of [writer, reader])
      times(compareNodesMax - 1, (at) => reads.absoluteKeys.set(at, 1));
    writer.delete("x");
    expect(await refusalOf(writer.list())).toBe(tooLarge("list", limit));
    expect(await refusalOf(writer.get("k"))).toBe(tooLarge("get", limit));
    await Promise.all([reader.get("k"), reader.list()]);
    expect(await refusalOf(() => reader.delete("x"))).toBe(tooLarge("delete", limit));
  });

  test("does not commit after a read exceeds the limit, even if the callback ignores the error", async () => {
    const key = "k".repeat(1 << 20);
    const call = play().run((tx) => {
      tx.put("done", "");
      // The unknown field makes each read fail before its key is encoded, which would take seconds.
      for (let count = 0; count <= 4096; count++)
        tx.list({ prefix: key, unknown: 5 }).catch(() => {});
    });
    expect(await refusalOf(call)).toBe(
      tooLarge("list", "4294967296 characters in the keys of its pending reads"),
    );
  });

  test("keeps the first TTL that a counter gets", async () => {
    const tx = play().newTx();
    tx.delete("deleted");
    tx.put("put", 1);
    (await tx.get("put")).bytes.fill(0);
    tx.put("leased", 1, { lease: { id: 7 } });
    tx.increment("late");
    for (const ttlMs of [100, 200])
      for (const key of ["deleted", "put", "leased", "late", "new"])
        tx.increment(key, 2, { ttlMs });
    tx.increment("plain");
    expect(tx.steps()).toStrictEqual([
      { put: "deleted", value: bytes("4"), ttlMs: 100 },
      { put: "put", value: bytes("5"), ttlMs: 100 },
      { put: "leased", value: bytes("5"), lease: { id: 7 } },
      { increment: "late", by: 5, ttlMs: 100 },
      { increment: "new", by: 4, ttlMs: 100 },
      { increment: "plain", by: 1 },
    ]);
    expect(() => tx.increment("new", storeLimits.incrementMax)).toThrow(
      "tx.increment: `by` must be",
    );
  });

  test("names the key of a rejected increment if its value is still not an integer", async () => {
    const { newTx, stored } = play();
    const tx = newTx();
    tx.increment("k");
    const explain = (error) => errorOf(tx.explainRefusal(error, () => ({})));
    const refused = failure("not-an-integer");
    expect(await explain(refused)).toBe(refused);
    stored.get("k").bytes = bytes("x");
    expect((await explain(refused)).message).toBe(
      'tx.increment of "k": the value is not a decimal integer',
    );
    for (const other of [failure("busy"), { code: refused.code }])
      expect(await explain(other)).toBe(other);
  });

  test("can list latch names for all of its reads, or only for the reads that it also writes", async () => {
    const tx = play({ keys: ["a1", "a2", "b1"] }).newTx();
    for (const prefix of "ab") await tx.list({ prefix });
    await tx.get("c");
    for (const key of ["a1", "z"]) tx.delete(key);
    const [a, b] = ["a", "b"].map((prefix) => `range n/{"prefix":"${prefix}","from":""}`);
    expect(tx.readNames("written")).toEqual([a, "key n/a1"]);
    expect(tx.readNames("all")).toEqual([a, b, "key n/c", "key n/a1", "key n/a2", "key n/b1"]);
  });

  test("reads the whole range if a limited list ends at a key that is not valid UTF-8", async () => {
    const { newTx, list } = play({ keys: ["a", "b\ufffd", "c\ufffd"] });
    for (const limit of [1, 2, 3]) expect(await newTx().list({}, { limit })).toHaveLength(limit);
    expect(list.mock.calls.map(([, { limit }]) => limit)).toEqual([1, 2, Infinity, 3]);
  });

  test("does not confuse a long key with a longer key that starts with it", async () => {
    const key = "k".repeat(250);
    const { newTx, host } = play({ keys: [`${key}2`] });
    const tx = newTx();
    expect([await tx.get(key), await tx.reads.findChange(host, () => ({}))]).toEqual([null, null]);
  });

  test("reads at the revision of its first successful read, and restarts if a key it read has expired", async () => {
    const { newTx, list, host } = play();
    const get = stub(host.boat, "get", host.boat.get);
    const tx = newTx({ expiredReads: { find: async () => "k" } });
    list.mockRejectedValueOnce(failure("busy"));
    await errorOf(tx.get("k"));
    await tx.get("k");
    expect(await refusalOf(tx.get("k"))).toBe(
      'BoatError conflict no: the key "n/k" has expired, so the transaction will run again',
    );
    const reads = [...list.mock.calls, ...get.mock.calls];
    expect([tx.outdated, reads.map(([, { at }]) => at)]).toEqual([{ key: "n/k" }, [0, 0, 1]]);
  });
});

test.each([
  ["nothing", () => {}, null],
  ["an added last key", ({ stored }) => stored.set("p3", { key: "p3", revision: 2 }), "n/p3"],
  ["a deleted first key", ({ stored }) => stored.delete("p1"), "n/p1"],
  ["a deleted last key", ({ stored }) => stored.delete("p2"), "n/p2"],
  ["a key outside the namespace", ({ change }) => change("job"), "job"],
])("the search for the conflicting key finds %s without reading values", async (_, write, key) => {
  const played = play({ keys: ["job", "p1", "p2"] });
  const reads = new ReadSet();
  reads.absoluteKeys.set("job", 1);
  reads.addRange({ prefix: "p" }, await played.list({ prefix: "p" }, {}));
  write(played);
  expect(await reads.findChange(played.host, () => ({ timeoutMs: 7 }))).toBe(key);
  for (const [, { timeoutMs, keysOnly, limit }] of played.list.mock.calls.slice(1))
    expect([timeoutMs, keysOnly, limit <= 3]).toEqual([7, true, true]);
});

describe("a key that was due to expire at time 50 when it was read", () => {
  const entries = [{ key: "lasting" }, { key: "k", revision: 1, expiresAt: 50 }];
  const readTime = async () => ({ unixMs: 50 });

  test("is not read again before that time, and a failed reading of the time is repeated", async () => {
    const calls = { list: mock(), readTime: mock(async () => ({ unixMs: 49 })) };
    calls.readTime.mockRejectedValueOnce(failure("busy"));
    const reads = new ExpiredReads();
    const find = (range) => reads.find({}, { calls, range, entries }, () => ({}));
    expect((await errorOf(find("a"))).code).toBe("busy");
    expect(await Promise.all(["a", "b", "c"].map(find))).toEqual([null, null, null]);
    expect([calls.list.mock.calls.length, calls.readTime.mock.calls.length]).toEqual([0, 2]);
  });

  test.each([
    [{ revision: 1 }, null],
    [{ revision: 2, changedAt: 49 }, null],
    [{ revision: 2, changedAt: 50 }, "k"],
    [{ revision: 2 }, "k"],
    [{ key: "other" }, "k"],
  ])("and is now %j yields %p as the expired key", async (now, key) => {
    const list = mock(async () => [{ key: "k", ...now }]);
    expect(
      await new ExpiredReads().find(
        {},
        { calls: { list, readTime }, range: "r", limit: 2, entries },
        () => ({
          timeoutMs: 7,
        }),
      ),
    ).toBe(key);
    expect(list.mock.lastCall[1]).toMatchObject({ timeoutMs: 7, limit: 2, keysOnly: true });
  });

  test("is not checked again in later runs once a live run has seen it expire", async () => {
    const [reads, first, found] = [new ExpiredReads(), {}, []];
    const read = { calls: { list: async () => [], readTime }, range: "r", entries };
    await reads.find({}, { ...read, entries: [entries[0]] }, () => ({}));
    for (const run of [{ hasEnded: true }, first, first, {}])
      found.push(await reads.find(run, read, () => ({})));
    expect(found).toEqual(["k", "k", "k", null]);
  });
});

test.each(["a change", "an error of the watch", "a read"])(
  "waiting for a reservation ends after %s",
  async (how) => {
    const { host, clock, stored } = play();
    const next = Promise.withResolvers();
    const [stop, onWait] = [mock(), mock()];
    const watch = mock(() => ({ next: () => next.promise, return: stop }));
    const reservables = [{ key: "free" }, { key: "k", name: "name" }];
    const waited = track(
      reservations.awaitReservations({ ...host, root: { ...host.boat, watch } }, reservables, {
        options: () => ({}),
        onWait,
      }),
    );
    await clock.advance(70);
    expect([waited.isSettled, clock.delays]).toEqual([false, [70]]);
    if (how === "a read") stored.clear();
    else if (how === "a change") next.resolve();
    else next.reject(failure("compacted"));
    await clock.advance(how === "a read" ? 70 : 0);
    expect([waited.value, ...[watch, stop, onWait].map(({ mock }) => mock.calls)]).toEqual([
      true,
      [[{ key: "k", after: 1 }]],
      [[]],
      [["name"]],
    ]);
  },
);

test("an error while waiting for a reservation fails the call without an unhandled rejection", async () => {
  const { run, reserve } = play({ losses: [50, 50] });
  const error = timeout();
  reserve.mockImplementation(() => Promise.reject(error));
  expect(await errorOf(run())).toBe(error);
  // The test runner fails this test if a rejection goes unhandled.
  await settle();
});

test("tx.list includes the run's own writes in key order, and deleted keys do not count toward its limit", async () => {
  const tx = play({ keys: [..."bdef"] }).newTx();
  for (const key of "ca") tx.put(key, "");
  tx.delete("d");
  expect((await tx.list({}, { limit: 4 })).map(({ key }) => key)).toEqual([..."abce"]);
});

test("the search for the conflicting key continues past the first batch of reads", async () => {
  const keys = Array.from({ length: 300 }, (_, at) => `k${at}`);
  const { host, change } = play({ keys });
  const reads = new ReadSet();
  for (const key of keys) reads.absoluteKeys.set(key, 1);
  change("k299");
  expect(await reads.findChange(host, () => ({}))).toBe("k299");
});
