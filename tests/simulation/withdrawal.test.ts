/** A call that gives up during an outage leaves no lock, lease or claimed job behind. */
import { describe, expect, spyOn, test } from "bun:test";
import { Client } from "../../src/connection/client.ts";
import { testCluster } from "../../src/testing.ts";
import { sampled } from "../support/harness/sweep.ts";
import { simulatedEtcd } from "../unit/gateway/simulated-etcd.ts";
import { errorOf } from "../unit/library/recipe-support.ts";

const ttlMs = 600_000;

/** Starts one node, and a client under a named key that already has a session. */
async function start(timeoutMs = 5000) {
  const { cluster, boat: other, store } = await simulatedEtcd();
  const secret = await other.createKey("app", { write: "" });
  const boat = await cluster.connect({ timeoutMs, secret });
  await boat.delete("k");
  const leases = async () => (await store.request({ kind: "leases", after: 0, limit: 9 })).items;
  /** Ends all faults, and returns the numbers of keys and leases that remain soon afterward. */
  const heal = async () => {
    cluster.heal();
    cluster.resume(1);
    await cluster.advance("2s");
    return [await other.count(), (await leases()).length];
  };
  return { cluster, boat, other, heal, [Symbol.dispose]: () => cluster.close() };
}

describe.each([
  ["lock", (boat) => boat.lock("a", { ttlMs })],
  ["semaphore", (boat) => boat.semaphore("a", 2, { ttlMs, waitMs: 0 })],
  ["elect", (boat) => boat.elect("a", "me", { ttlMs, waitMs: 300 }, () => {})],
  ["lease", (boat) => boat.lease({ ttlMs })],
])("a failed `%s` leaves nothing behind", (_, acquire) => {
  test.each(
    sampled(
      [
        [5000, 2000],
        [1000, 0],
        [1000, 20_000],
      ],
      3,
    ),
  )("with a timeout of %d ms, if the node stalls for %d ms more", async (timeoutMs, moreMs) => {
    using world = await start(timeoutMs);
    const { cluster, boat } = world;
    cluster.pause(1);
    const since = cluster.now;
    await errorOf(acquire(boat));
    expect(cluster.now - since).toBeWithin(timeoutMs - 1, timeoutMs + 320);
    await cluster.advance(moreMs);
    expect(await world.heal()).toEqual([0, 0]);
  });

  test("if its reply is lost while the client is frozen", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const failed = errorOf(acquire(boat));
    await cluster.advance(0.5);
    cluster.partition([boat], [1]);
    cluster.pause(boat);
    await cluster.advance("7s");
    cluster.resume(boat);
    await failed;
    expect(await world.heal()).toEqual([0, 0]);
  });

  test("that would delay `dispose`", async () => {
    using world = await start();
    const { cluster, boat } = world;
    cluster.pause(1);
    await errorOf(acquire(boat));
    const since = cluster.now;
    await boat.dispose();
    expect(cluster.now).toBe(since);
  });
});

test("a retry keeps the lock while the failed attempt is withdrawn", async () => {
  using world = await start();
  world.cluster.pause(1);
  await errorOf(world.boat.lock("a", { ttlMs }));
  const retry = world.boat.lock("a", { ttlMs });
  expect(await world.heal()).toEqual([1, 1]);
  expect((await world.other.txn({ if: [(await retry).isHeld], do: [] })).succeeded).toBe(true);
});

describe("a call with `waitMs: 0` at the end of an outage", () => {
  const options = { ttlMs, waitMs: 0 };
  const outcomeOf = (call) =>
    call.then(
      () => "held",
      ({ message }) => message,
    );

  test.each([
    [1, 0, "held"],
    [2, 1, "held"],
    [1, 1, "other clients hold"],
    [2, 2, "other clients hold"],
  ])(
    "counts only real holders, with a limit of %d and %d of them",
    async (limit, held, outcome) => {
      using world = await start();
      const { cluster, boat, other } = world;
      const acquire = (client) => outcomeOf(client.semaphore("a", limit, options));
      for (let count = 0; count < held; count++) await acquire(other);
      cluster.pause(1);
      await Promise.all([acquire(boat), acquire(boat)]);
      const retry = acquire(boat);
      expect(await world.heal()).toEqual([limit, limit]);
      expect(await retry).toContain(outcome);
    },
  );
});

test("a lock that is released during an outage is free after it", async () => {
  using world = await start();
  const lock = await world.boat.lock("a", { ttlMs });
  world.cluster.partition([world.boat], [1]);
  await lock.release();
  await world.cluster.advance("6s");
  expect(await world.heal()).toEqual([0, 0]);
});

test("the aborted work of a lost lock has the rest of the TTL to stop", async () => {
  using world = await start();
  const lock = await world.boat.lock("a", { ttlMs: 30_000 });
  world.cluster.partition([world.boat], [1]);
  await world.cluster.advance("21s");
  await lock.release();
  expect([lock.signal.aborted, await world.heal()]).toEqual([true, [1, 1]]);
  await world.cluster.advance("8s");
  expect(await world.heal()).toEqual([0, 0]);
});

test("attempts during a long outage do not pile up withdrawals", async () => {
  using world = await start(300);
  using send = spyOn(Client.prototype, "send");
  world.cluster.pause(1);
  for (let count = 0; count < 40; count++) await errorOf(world.boat.lock("a", { ttlMs }));
  await world.cluster.advance("6s");
  // Only the first attempts are sent, because the client then waits for a confirmed leader.
  const withdrawals = send.mock.calls.filter(([{ operation }]) => operation.kind === "noop");
  expect(withdrawals.length).toBeWithin(1, 5);
  expect(await world.heal()).toEqual([0, 0]);
});

test("a withdrawal leaves the locks and leases of a new store alone", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const acquire = (client) => [client.lease({ ttlMs }), client.lock("a", { ttlMs })];
  const boat = await cluster.connect();
  await boat.put("k", "v");
  cluster.partition([boat], [1]);
  await Promise.all(acquire(boat).map(errorOf));
  cluster.reinstall();
  await cluster.leader();
  const other = await cluster.connect();
  await other.put("k", "v");
  const [lease] = await Promise.all(acquire(other));
  cluster.heal();
  await cluster.advance("10s");
  await other.put("k", "v", { lease });
  expect(await boat.count()).toBe(2);
});

test("a lock's key is left alone if another writer has replaced it", async () => {
  using world = await start();
  const lock = await world.boat.lock("a", { ttlMs });
  await world.other.put(lock.isHeld.key, "replaced");
  await world.cluster.advance("1s");
  await lock.release();
  expect(await world.heal()).toEqual([1, 0]);
});

test("a waiter's key is left alone if another writer has replaced it", async () => {
  using world = await start();
  const holder = await world.other.lock("a", { ttlMs });
  void world.boat.lock("a", { ttlMs }).catch(() => {});
  await world.heal();
  const { key } = (await world.other.list()).find((entry) => entry.key !== holder.isHeld.key);
  await world.other.put(key, "replaced");
  await world.heal();
  expect((await world.other.get(key))?.text()).toBe("replaced");
});

test("a lease that is granted after its call was aborted is revoked", async () => {
  using world = await start();
  const stop = new AbortController();
  const failed = errorOf(world.boat.lease({ ttlMs, signal: stop.signal }));
  stop.abort();
  expect(await (await failed).settle()).toEqual({ applied: true });
  expect(await world.heal()).toEqual([0, 0]);
});

test("`settle` still answers for a withdrawn lease, and an ordinary write is not withdrawn", async () => {
  using world = await start();
  const { cluster, boat } = world;
  cluster.pause(1);
  const errors = await Promise.all([boat.lease({ ttlMs }), boat.put("k", "v")].map(errorOf));
  errors.push(await errorOf(errors[0].settle()));
  expect(await world.heal()).toEqual([1, 0]);
  for (const error of errors) expect(await error.settle()).toEqual({ applied: true });
});

test("a worker that stops during an outage requeues the job that it claims afterward", async () => {
  using world = await start();
  const queue = world.boat.queue("q");
  await queue.add(1);
  const runs = [];
  const worker = await queue.work((job) => void runs.push(job), { ttlMs });
  world.cluster.pause(1);
  await world.cluster.advance("7s");
  await worker.stop({ timeoutMs: 0 });
  await world.heal();
  expect([runs, await queue.counts()]).toMatchObject([[], { waiting: 1, running: 0 }]);
});
