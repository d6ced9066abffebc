/**
 * Tests the library's locks, elections and leases on a simulated cluster: disposal, fencing,
 * argument checks and observers.
 */
import { describe, expect, test } from "bun:test";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { emptyBytes } from "../../../src/base/bytes.ts";
import type { Boat, BoatError, CallMessage, Held } from "../../../src/index.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { type TestCluster, testCluster } from "../../../src/testing.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { simulatedEtcd } from "../gateway/simulated-etcd.ts";

async function start() {
  const cluster = await testCluster();
  return { cluster, boat: await cluster.connect(), other: await cluster.connect() };
}

const keysOf = async (boat: Boat): Promise<string[]> => (await boat.list()).map(({ key }) => key);

const aborted = ({ signal }: Pick<Held, "signal">): Promise<unknown> =>
  new Promise((resolve) => signal.addEventListener("abort", resolve));

/** Resolves to the call's result, or to the error code if it fails. */
const outcome = (call: Promise<unknown>): Promise<unknown> =>
  call.catch(({ code }: BoatError) => code);

describe("dispose()", () => {
  test("keeps locks and leases while aborted callbacks finish, even for longer than the TTL", async () => {
    const { cluster, boat, other } = await start();
    const lease = await boat.lease({ ttlMs: 1000 });
    const outer = await boat.lock("outer", { ttlMs: 1000 });
    const work = boat.elect("e", "me", { ttlMs: 1000 }, async (held) => {
      await aborted(held);
      await cluster.advance("3s");
      await boat.put("last", "v", { lease });
      const { succeeded } = await boat.txn({ if: [held.isHeld, outer.isHeld], do: [] });
      return [succeeded, await outcome(boat.lock("x")), await outcome(boat.lease({ ttlMs: 1000 }))];
    });
    await cluster.advance("1s");
    await boat.dispose();
    expect(await keysOf(other)).toEqual([]);
    expect(await work).toEqual([true, "closed", "closed"]);
  });

  test("removes lock waiters, including those that are still joining the queue", async () => {
    const { cluster, boat, other } = await start();
    await other.lock("a");
    const calls = [outcome(boat.lock("a", () => "ran"))];
    await cluster.advance("1s");
    calls.push(outcome(boat.lock("b")));
    await boat.dispose();
    expect(await Promise.all(calls)).toEqual(["closed", "closed"]);
    expect(await keysOf(other)).toHaveLength(1);
  });

  test("revokes a lease that is granted during disposal", async () => {
    const { boat } = await start();
    const calls: string[] = [];
    const onCall = (message: unknown): void =>
      void calls.push((message as CallMessage).attributes["db.operation.name"]);
    subscribe("tracing:rusty-boat:call:start", onCall);
    const lease = outcome(boat.lease({ ttlMs: 60_000 }));
    await boat.dispose();
    unsubscribe("tracing:rusty-boat:call:start", onCall);
    expect([await lease, ...calls]).toEqual(["closed", "lease-grant", "lease-revoke"]);
  });

  test("waits 10 s for a callback that never returns, and leaves only that lock to expire", async () => {
    const { cluster, boat, other } = await start();
    void boat.lock("stuck", { ttlMs: 60_000 }, () => new Promise(() => undefined));
    await boat.lock("free");
    await cluster.advance("1s");
    const before = cluster.now;
    await boat.dispose();
    expect(Math.floor((cluster.now - before) / 1000)).toBe(10);
    expect(await keysOf(other)).toEqual([expect.stringContaining("lock/stuck/")]);
  });

  test("called from a lock's callback does not deadlock, and releases the lock if it is not awaited", async () => {
    const { boat, other, cluster } = await start();
    let disposal: Promise<void> | undefined;
    await boat.lock("a", () => {
      disposal = boat.dispose();
    });
    await disposal;
    expect(await keysOf(other)).toEqual([]);
    const third = await cluster.connect();
    expect(await outcome(third.lock("a", () => third.dispose()))).toBe("lock-lost");
  });

  test("resolves after the timeout if no node responds", async () => {
    const { cluster, boat } = await start();
    await Promise.all([boat.lock("a"), boat.lease({ ttlMs: 60_000 })]);
    const work = outcome(boat.lock("b", aborted));
    await cluster.advance("1s");
    for (const node of [1, 2, 3]) cluster.kill(node);
    const before = cluster.now;
    await boat.dispose();
    expect(Math.round((cluster.now - before) / 1000)).toBe(5);
    await work;
  });

  test("does not wait forever for a lease request that has no timeout", async () => {
    const { cluster, boat } = await start();
    for (const node of [1, 2, 3]) cluster.kill(node);
    const lease = outcome(boat.lease({ ttlMs: 1000, timeoutMs: Number.POSITIVE_INFINITY }));
    await boat.dispose();
    expect(await lease).toBe("closed");
  });

  test("is idempotent, and close() cuts it short", async () => {
    const { cluster, boat, other } = await start();
    await other.lock("a");
    await Promise.race([other.dispose(), other.dispose()]);
    await other.dispose();
    expect(await keysOf(boat)).toEqual([]);
    void boat.lock("stuck", () => new Promise(() => undefined));
    await cluster.advance("1s");
    const [before, disposal] = [cluster.now, boat.dispose()];
    boat.close();
    await disposal;
    expect(cluster.now).toBe(before);
  });

  test("after close() releases nothing, so locks remain until their TTL expires", async () => {
    const { boat, other } = await start();
    await boat.lock("a");
    boat.close();
    await boat.dispose();
    expect(await keysOf(other)).toHaveLength(1);
  });
});

const work = (): void => undefined;

test.each<[call: string, field: string, args: unknown[]]>(
  sampled(
    [
      ["lock", "name", [7]],
      ["lock", "name", [""]],
      ["lock", "name", ["n".repeat(3 << 19)]],
      ["lock", "work", ["a", work, work]],
      ["lock", "work", ["a", {}, "work"]],
      ["lock", "work", ["a", Promise.resolve()]],
      ["lock", "wait", ["a", work, { wait: 0 }]],
      ["lock", "waitMs", ["a", work, { waitMs: "1s" }]],
      ["lock", "ttlMs", ["a", { ttlMs: "10s" }]],
      ["lock", "signal", ["a", { signal: {} }]],
      ["semaphore", "limit", ["a", work]],
      ["elect", "candidate", ["a", work]],
      ["lease", "ttlMs", [{}]],
      ["leader", "name", [undefined]],
      ["observe", "after", ["a", { after: 1 }]],
    ],
    5,
  ),
)(
  "%s names the invalid argument `%s` in its error and sends nothing",
  async (call, field, args) => {
    const { cluster, boat } = await start();
    const before = cluster.now;
    const run = async () => Reflect.apply(Reflect.get(boat, call), boat, args);
    const { message, applied } = await run().catch((error) => error);
    expect(message).toMatch(new RegExp(`^${call}: .*\`${field}\``));
    expect([applied, cluster.now]).toEqual(["no", before]);
  },
);

describe("observe", () => {
  const entry = (nonce: number): string => `elect/e/${`${nonce}`.padStart(12, "0")}`;

  test("yields the current leader and then each new leader once, even across a failover", async () => {
    const { cluster, boat, other } = await start();
    const leaders = boat.observe("e");
    const seen = [(await leaders.next()).value];
    await other.elect("e/nested", "nested", work);
    await Promise.all(["a", "b"].map((name) => other.elect("e", name, work)));
    await cluster.killLeader();
    await other.elect("e", "c", work);
    for await (const leader of leaders) if (seen.push(leader) === 6) break;
    expect(seen).toEqual([null, "a", "b", null, "c", null]);
  });

  test("does not yield a candidate that is deleted together with the leader", async () => {
    const { boat, other } = await start();
    for (const [at, name] of ["a", "b", "c"].entries()) await other.put(entry(at), name);
    const leaders = boat.observe("e");
    expect((await leaders.next()).value).toBe("a");
    await other.txn({ do: [{ delete: entry(0) }, { delete: entry(1) }] });
    expect((await leaders.next()).value).toBe("c");
  });

  test.each([
    ["a", "b"],
    ["z", "z"],
  ])(
    "resumes after a compaction: if %s leads by then, it yields %s next",
    async (current, expected) => {
      const { cluster, boat, other } = await start();
      await other.put(entry(0), "a");
      const leaders = boat.observe("e");
      await leaders.next();
      if (current !== "a") await other.put(entry(0), current);
      await other.put("k", "1");
      await other.compact((await other.put("k", "2")).revision);
      const next = leaders.next();
      await cluster.advance("1s");
      await other.put(entry(0), "b");
      expect((await next).value).toBe(expected);
    },
  );

  test.each(sampled(["a", "z", null], 3))(
    "yields the new store's leader (%p) when the store is replaced",
    async (name) => {
      const { cluster, boat, other } = await start();
      await other.put("earlier", "");
      await other.put(entry(0), "a");
      const leaders = boat.observe("e");
      await leaders.next();
      const next = leaders.next();
      await cluster.advance("1s");
      cluster.pause(boat);
      cluster.reinstall();
      const later = await cluster.connect();
      if (name !== null) await later.put(entry(0), name);
      cluster.resume(boat);
      await cluster.advance("10s");
      expect((await next).value).toBe(name);
      await later.put(entry(0), "b");
      expect((await leaders.next()).value).toBe("b");
    },
  );

  test("yields nothing if its signal is aborted, and `throw` does not wait for a change", async () => {
    const { boat } = await start();
    expect((await boat.observe("e", { signal: AbortSignal.abort() }).next()).done).toBe(true);
    const leaders = boat.observe("e");
    await leaders.next();
    const next = leaders.next();
    expect(await outcome(leaders.throw({ code: "mine" }))).toBe("mine");
    expect((await next).done).toBe(true);
  });

  test.each(["return", "signal", "close"])(
    "can be ended by %s while it waits for a change",
    async (how) => {
      const { cluster, boat } = await start();
      const stop = new AbortController();
      const leaders = boat.observe("e", { signal: stop.signal });
      await leaders.next();
      const next = leaders.next();
      await cluster.advance("1s");
      if (how === "return") await leaders.return();
      else if (how === "signal") stop.abort();
      else boat.close();
      expect((await next).done).toBe(true);
    },
  );
});

describe("a contended lock", () => {
  /** Returns how long `calls` takes, in simulated milliseconds. */
  async function timeOf(cluster: TestCluster, calls: () => Promise<unknown>): Promise<number> {
    const before = cluster.now;
    await calls();
    return cluster.now - before;
  }

  test.each(
    sampled(
      [
        [1, 1],
        [30, 1],
        [30, 3],
        [30, 10],
      ],
      2,
    ),
  )("with %d clients and %d slots is handed over without delay [slow]", async (count, limit) => {
    const cluster = await testCluster();
    const clients = await Promise.all(Array.from({ length: count }, () => cluster.connect()));
    let [holders, holdersMax] = [0, 0];
    const turn = (at: number): Promise<void> =>
      clients[at % count]!.semaphore("s", limit, async () => {
        holdersMax = Math.max(holdersMax, ++holders);
        await cluster.advance(20);
        holders -= 1;
      });
    const serialMs = await timeOf(cluster, async () => {
      for (let at = 0; at < 30; at++) await turn(at);
    });
    const ms = await timeOf(cluster, () =>
      Promise.all(Array.from({ length: 30 }, (_, at) => turn(at))),
    );
    expect(holdersMax).toBe(limit);
    expect(ms).toBeLessThan(1.5 * serialMs);
  });

  test("is handed over even if the node that serves the waiter's watch fails", async () => {
    const { cluster, boat, other } = await start();
    const lock = await other.lock("a", { ttlMs: 60_000 });
    const next = boat.lock("a", { ttlMs: 60_000 });
    await cluster.advance("1s");
    await cluster.killLeader();
    await lock.release();
    expect((await next).token).toBeGreaterThan(lock.token);
  });
});

describe("a holder whose entry is changed by another writer", () => {
  const ttlMs = 60_000;
  const holds = {
    lock: (boat: Boat, work) => boat.lock("a", { ttlMs }, work),
    election: (boat: Boat, work) => boat.elect("a", "me", { ttlMs }, work),
    semaphore: (boat: Boat, work) => boat.semaphore("a", 2, { ttlMs }, work),
  };
  const changes = {
    deletes: (key: string) => ({ kind: "delete", key }) as const,
    overwrites: (key: string) => putOperation(key, emptyBytes),
    "rewrites with its lease": (key: string) =>
      ({
        ...putOperation(key, emptyBytes),
        kind: "update",
        expiry: { kind: "keep" },
      }) as const,
  };
  const keyOf = ({ isHeld }: Held): string => (isHeld as { key: string }).key;
  const cases = Object.keys(holds).flatMap((kind) =>
    Object.keys(changes).map((how) => [kind, how]),
  );

  test.each(cases)(
    "notices long before its next renewal (%s, the writer %s)",
    async (kind, how) => {
      const { cluster, boat, store } = await simulatedEtcd();
      let held!: Held;
      const work = (own: Held) => {
        held = own;
        return aborted(own);
      };
      const result = outcome(holds[kind](boat, work));
      await cluster.advance("1s");
      expect(held.signal.aborted).toBe(false);
      await store.request(changes[how](keyOf(held)));
      await cluster.advance("50ms");
      expect([held.signal.aborted, await result]).toEqual([true, "lock-lost"]);
    },
  );

  test("notices a change made before its watch started, and ignores other entries", async () => {
    const { cluster, boat, store } = await simulatedEtcd();
    const [first, second] = [await boat.lock("a", { ttlMs }), await boat.lock("a/b", { ttlMs })];
    await store.request(changes["rewrites with its lease"](keyOf(second)));
    await boat.put(`${keyOf(first)}0`, "");
    await cluster.advance("1s");
    expect([first.signal.aborted, second.signal.aborted]).toEqual([false, true]);
  });

  test("finds out on release if its callback finished before the watch started", async () => {
    const { boat, other } = await start();
    const work = (held: Held) => other.delete(keyOf(held));
    expect(await outcome(boat.lock("a", work))).toBe("lock-lost");
  });
});
