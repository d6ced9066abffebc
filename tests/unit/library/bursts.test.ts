/** `Promise.all` over many calls of one client, on simulated nodes. */
import { describe, expect, test } from "bun:test";
import { getEventListeners } from "node:events";
import { storeOf } from "../../../src/simulator/server.ts";
import { clusterBehindLink, durationOf } from "../../support/harness/linked-cluster.ts";
import { sampled, sweep } from "../../support/harness/sweep.ts";

const times = (length, make) => Array.from({ length }, (_, at) => make(at));
const outcomeOf = (call) =>
  call.then(
    () => "ok",
    ({ code, applied }) => `${code} ${applied}`,
  );
const outcomesOf = async (calls) => [...new Set(await Promise.all(calls.map(outcomeOf)))];

/**
 * Returns a client and a burst of 200 writes that takes 20 s. The writes compare many ranges, and
 * each one delays the responses to that client by 100 ms, as if it were expensive.
 */
async function start({ nodes = 1, value = "", ...options } = {}) {
  const cluster = await clusterBehindLink(2, { nodes });
  const [boat, other] = [await cluster.connect(options), await cluster.connect()];
  for (const client of [boat, boat, other]) await client.put("session", "");
  const { network, servers } = cluster.simulation;
  const { keys } = storeOf(servers.get(await cluster.leader()).replica);
  let [freeAt, rowCount] = [0, 0];
  network.deliveryModel = {
    planDeliveries({ to, bytes }, now) {
      for (freeAt = Math.max(freeAt, now); keys.peek(`row/${rowCount}`); rowCount++) freeAt += 100;
      return [{ bytes, delayMs: 1 + (to.startsWith("127.0.1.1:") ? freeAt - now : 0) }];
    },
  };
  const ranges = times(40, () => ({ prefix: "none/", count: 0 }));
  const write = (at, limits?) =>
    boat.txn({ if: ranges, do: [{ put: `row/${at}`, value }] }, limits);
  const burst = (limits?) => times(200, (at) => write(at, limits));
  const rows = () => other.count({ prefix: "row/" });
  return { cluster, boat, other, burst, rows, [Symbol.dispose]: () => cluster.close() };
}

test.each(sweep({ sample: [1], whole: [1, 2, 3] }))(
  "a burst completes through a failover, with 50 ms of delay and syncs of 300 ms (seed %i) [slow]",
  async (seed) => {
    await using cluster = await clusterBehindLink(0, { seed });
    const { network, servers } = cluster.simulation;
    network.deliveryModel = { planDeliveries: ({ bytes }) => [{ bytes, delayMs: 50 }] };
    for (const server of servers.values()) server.nextSyncMs = () => 300;
    const boat = await cluster.connect();
    const count = sweep({ sample: 5000, whole: 20_000 });
    const all = Promise.all(times(count, () => boat.increment("n")));
    const duration = durationOf(cluster, all);
    await cluster.advance(2000 * seed);
    await cluster.killLeader();
    expect(new Set(await all).size).toBe(count);
    expect((await boat.get("n")).json()).toBe(count);
    expect(await duration).toBeWithin(5000, 7000 + count);
  },
);

describe("timeouts", () => {
  test("a burst outlasts the default timeout, and visitors and health checks pass it", async () => {
    using world = await start();
    const { cluster, boat, burst } = world;
    const all = Promise.all(burst());
    const duration = durationOf(cluster, all);
    await cluster.advance("1s");
    const watch = boat.watch({ key: "x" });
    const visit = Promise.all([
      boat.get("session"),
      boat.rateLimit("visits", { limit: 1, windowMs: 1000 }),
      boat.health({ check: "serving" }),
      watch.ready,
    ]);
    expect(await durationOf(cluster, visit)).toBeLessThan(2000);
    expect(await visit).toMatchObject([
      { key: "session" },
      { allowed: true },
      { isOk: true },
      undefined,
    ]);
    const later = [all, boat.mirror({ prefix: "m/" }), boat.queue("q").work(() => {})];
    expect(await outcomesOf(later)).toEqual(["ok"]);
    expect(await duration).toBeGreaterThan(15_000);
  });

  test("in an outage, the waiting calls fail within one timeout, and stale reads work", async () => {
    using world = await start({ nodes: 3 });
    const { cluster, boat, burst, rows } = world;
    let answeredAt = 0;
    const calls = burst().map((call) => outcomeOf(call.then(() => (answeredAt = cluster.now))));
    const lock = outcomeOf(boat.lock("l"));
    await cluster.advance("6s");
    cluster.partition([1], [2], [3]);
    const failedAt = Promise.all([...calls, lock]).then(() => cluster.now);
    const stale = times(600, () => boat.count({ prefix: "session" }, { linearizable: false }));
    expect(await durationOf(cluster, Promise.all(stale))).toBeLessThan(1500);
    expect(await outcomesOf(stale)).toEqual(["ok"]);
    expect((await failedAt) - answeredAt).toBeWithin(4000, 5010);
    const outcomes = await Promise.all(calls);
    expect([outcomes.at(-1), await lock]).toEqual(["no-leader no", "no-leader no"]);
    cluster.heal();
    expect(await rows()).toBeLessThanOrEqual(outcomes.indexOf("no-leader no"));
  });

  test("a blocked event loop is no outage", async () => {
    using world = await start();
    const { cluster, boat, burst } = world;
    cluster.pause(boat);
    const first = [boat.lock("l"), boat.lease({ ttlMs: 10_000 }), boat.watch({ key: "x" }).ready];
    const outcomes = outcomesOf([...first, ...burst()]);
    await cluster.advance("12s");
    cluster.resume(boat);
    expect(await outcomes).toEqual(["ok"]);
  });

  test.each(["call", "client"])("a timeout on the %s stays a deadline", async (where) => {
    const limits = { timeoutMs: 5000 };
    using world = await start(where === "client" ? limits : {});
    const all = Promise.allSettled(world.burst(where === "call" ? limits : {}));
    expect(await durationOf(world.cluster, all)).toBeWithin(4999, 5010);
    const { reason } = (await all).at(-1);
    expect(reason).toMatchObject({ name: "TimeoutError", code: "no-answer", applied: "no" });
    expect(reason.message).toContain(
      "before it was sent; the call waited for 5 s behind this client's other calls",
    );
  });

  test("aborted calls that are still waiting are never sent, and share one listener", async () => {
    using world = await start();
    const aborting = new AbortController();
    const { signal } = aborting;
    const calls = [...world.burst({ signal }), world.boat.lock("l", { signal })].map(outcomeOf);
    expect(getEventListeners(signal, "abort")).toHaveLength(1);
    aborting.abort();
    const outcomes = await Promise.all(calls);
    await world.cluster.advance("30s");
    expect(await world.rows()).toBe(outcomes.indexOf("aborted no"));
    expect(await world.other.count({ prefix: "lock/" })).toBe(0);
    expect(getEventListeners(signal, "abort")).toHaveLength(0);
  });
});

describe("order", () => {
  test.each(["k", { prefix: "k" }])(
    "a delete of %j does not pass the get before it",
    async (keys) => {
      await using cluster = await clusterBehindLink(20, { nodes: 1 });
      const boat = await cluster.connect();
      times(1100, () => boat.put("k", ""));
      expect(await Promise.all([boat.get("k"), boat.delete(keys)])).toMatchObject([
        { key: "k" },
        1,
      ]);
    },
  );

  test("a write to another key does not make a get miss the write before it", async () => {
    await using cluster = await clusterBehindLink(20, { nodes: 1 });
    cluster.simulation.server(1).nextSyncMs = () => 10;
    const boat = await cluster.connect();
    times(1000, () => boat.put("k", ""));
    const pairs = times(50, (at) => Promise.all([boat.put(`k${at}`, ""), boat.get(`k${at}`)]));
    expect((await Promise.all(pairs)).filter(([, entry]) => entry === null)).toEqual([]);
  });

  test.each([
    ["key", (at) => at % 3, (at) => at % 3],
    ["size", (at) => at, (at) => at % 97 === 0],
  ])(
    "in a burst of mixed sizes, the writes of each %s are applied in order",
    async (_, keyOf, groupOf) => {
      await using cluster = await clusterBehindLink(20, { nodes: 1 });
      const boat = await cluster.connect();
      const puts = times(1500, (at) =>
        boat.put(`k${keyOf(at)}`, new Uint8Array(at % 97 ? 1 : 400_000)),
      );
      const revisions = (await Promise.all(puts)).map(({ revision }) => revision);
      for (const group of Map.groupBy(revisions, (_, at) => groupOf(at)).values())
        expect(group).toEqual(group.toSorted((a, b) => a - b));
    },
  );

  test("a read sees the writes behind which it has waited", async () => {
    using world = await start();
    const { cluster, boat, burst } = world;
    cluster.simulation.server(1).nextSyncMs = () => 100;
    burst();
    boat.delete({ prefix: "session" });
    boat.put("done", "");
    const reads = [boat.get("done"), boat.get("session")];
    expect(await Promise.all(reads)).toMatchObject([{ key: "done" }, null]);
  });
});

describe("a call with a shorter timeout than a burst", () => {
  const value = new Uint8Array(17_000);
  const soon = { timeoutMs: 3000 };
  /** Uses up the space for overtaking, so that the next small calls have to wait. */
  const fillWindow = (boat) => times(200, () => boat.count({ prefix: "none/" }));

  test("passes large values", async () => {
    using world = await start({ value });
    const { boat, burst } = world;
    const released = await boat.lock("released");
    outcomesOf([...burst(), released.release()]);
    const calls = [
      boat.put("k", "", soon),
      boat.queue("q").add(1, soon),
      boat.lock("l", { waitMs: 3000 }),
      boat.transact(async (tx) => tx.put("t", `${await tx.get("t")}`), soon),
    ];
    expect(await outcomesOf(calls)).toEqual(["ok"]);
  });

  test("keeps its order among the small calls that pass large values", async () => {
    using world = await start({ value });
    const { boat, burst } = world;
    outcomesOf(burst());
    outcomesOf(fillWindow(boat));
    const calls = [boat.increment("n"), boat.increment("n"), boat.increment("n", 1, soon)];
    expect(await Promise.all(calls)).toEqual([1, 2, 3]);
    outcomesOf([...fillWindow(boat), boat.put("k", "new")]);
    expect((await boat.get("k", soon)).text()).toBe("new");
  });

  test("can wait for a lock whose holder has passed the large values too", async () => {
    using world = await start({ value });
    const { boat, burst } = world;
    outcomesOf(burst());
    const work = () => void boat.increment("n");
    const holds = times(2, () => boat.lock("l", { waitMs: 4500 }, work));
    expect(await outcomesOf(holds)).toEqual(["ok"]);
    expect((await world.other.get("n")).json()).toBe(2);
  });

  const quickCalls = [
    ["put", value, (boat, limits) => boat.put("k", "", limits)],
    ["lock", value, (boat, limits) => boat.lock("l", limits)],
    ["list", value, (boat, limits) => boat.list({ prefix: "none/" }, limits)],
  ];

  test.each(quickCalls)("can be a %s with its own signal", async (_, value, call) => {
    using world = await start({ value });
    const { cluster, boat, burst } = world;
    const [shared, own] = times(2, () => ({ signal: new AbortController().signal }));
    outcomesOf(burst(shared));
    expect(await durationOf(cluster, call(boat, own))).toBeLessThan(3000);
  });

  test.each(sampled(quickCalls, 3))(
    "can be a %s in a job with `runTimeoutMs`",
    async (_, value, call) => {
      using world = await start({ value });
      const { boat, other, burst, rows } = world;
      const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
      const handler = async () => {
        outcomesOf(burst());
        await call(boat, {});
        return await rows();
      };
      await boat.queue("q").work(handler, { runTimeoutMs: 3000, attempts: 1 });
      expect(await other.queue("q").result(id)).toBeLessThan(200);
    },
  );

  test("waits for small writes and for the writes to its key, unless it reads a range", async () => {
    using world = await start();
    const { boat, burst } = world;
    outcomesOf(burst());
    const calls = [boat.put("k", "", soon), boat.get("row/199", soon)];
    expect(await outcomeOf(boat.list({}, soon))).toBe("ok");
    expect(await outcomesOf(calls)).toEqual(["no-answer no"]);
  });
});

describe("with default options", () => {
  const value = new Uint8Array(17_000);

  test("small calls, locks and jobs do not wait for a burst of large values", async () => {
    using world = await start({ value });
    const { boat, burst, rows } = world;
    const queue = boat.queue("q");
    await queue.work((_, { progress }) => progress(1));
    const all = outcomesOf(burst());
    await Promise.all([
      boat.delete({ prefix: "cache/" }),
      boat.lease({ ttlMs: 10_000 }).then((lease) => lease.revoke()),
      boat.queue("many").addMany(times(30, () => ({ data: "x".repeat(200) }))),
      boat.put("k", ""),
      boat.list({ prefix: "none/" }),
      boat.lock("l", () => boat.increment("n")),
      boat.transact(async (tx) => tx.put("t", `${await tx.get("t")}`)),
      queue.add(1, { keepIdMs: 60_000 }).then(({ id }) => queue.result(id)),
    ]);
    expect(await rows()).toBeLessThan(100);
    expect(await all).toEqual(["ok"]);
  });

  test.each(["lock", "job"])("a %s outlasts large values that others pass", async (kind) => {
    using world = await start({ value });
    const { cluster, boat, other, burst, rows } = world;
    const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
    const work = () => void outcomesOf(burst());
    if (kind === "lock") outcomeOf(boat.lock("l", work));
    else await boat.queue("q").work(work);
    await cluster.advance("1s");
    await boat.lock("visitor", () => boat.put("k", ""));
    expect(await rows()).toBeLessThan(100);
    await (kind === "lock" ? other.lock("l") : other.queue("q").result(id));
    expect(await rows()).toBe(200);
  });

  test("a small job overtakes large jobs in its queue [slow]", async () => {
    await using cluster = await clusterBehindLink(20, { nodes: 1 });
    const boat = await cluster.connect();
    for (const key of ["a", "b", "c"]) await boat.put(key, "");
    let added = 0;
    const data = "x".repeat(200_000);
    const adds = times(160, () =>
      boat
        .queue("large")
        .add(data)
        .then(() => added++),
    );
    await boat.queue("large").add(1);
    expect(added).toBeLessThan(50);
    await Promise.all(adds);
  });
});

describe("large values with a timeout", () => {
  const value = new Uint8Array(200_000);

  test.each(sampled(["call", "client"], 2))("on the %s hold up no small call", async (where) => {
    await using cluster = await clusterBehindLink(20, { nodes: 1 });
    const limits = { timeoutMs: 60_000 };
    const boat = await cluster.connect(where === "client" ? limits : {});
    await boat.put("session", "");
    const puts = times(150, (at) =>
      boat.put(`k${at % 10}`, at === 140 ? "" : value, where === "call" ? limits : {}),
    );
    const small = await boat.lock("l", () => boat.put("small", ""));
    const earlier = (await Promise.all(puts)).filter(({ revision }) => revision < small.revision);
    expect(earlier.length).toBeLessThan(50);
  });

  test("do not pass the small writes before them", async () => {
    await using cluster = await clusterBehindLink(20, { nodes: 1 });
    const boat = await cluster.connect({ timeoutMs: 60_000 });
    await boat.put("session", "");
    const puts = times(1200, (at) => boat.put("k", at % 1100 === 5 ? value : ""));
    const revisions = (await Promise.all(puts)).map(({ revision }) => revision);
    expect(revisions).toEqual(revisions.toSorted((a, b) => a - b));
  });
});

describe("locks and leases", () => {
  test("a lock that times out in the line fails with `no-answer`", async () => {
    using world = await start({ timeoutMs: 2000 });
    outcomesOf(world.burst({ timeoutMs: 60_000 }));
    await expect(world.boat.lock("l")).rejects.toMatchObject({
      code: "no-answer",
      message: expect.stringContaining("waited for 2 s behind"),
    });
  });

  test("a release does not pass writes that have a longer timeout than the client", async () => {
    using world = await start({ timeoutMs: 1000 });
    const lock = await world.boat.lock("l");
    outcomesOf(world.burst({ timeoutMs: 60_000 }));
    const next = world.other.lock("l", world.rows);
    expect(await durationOf(world.cluster, lock.release())).toBeWithin(999, 1001);
    expect(await next).toBe(200);
  });

  test("the client's timeout limits a lock's wait and its request together", async () => {
    using world = await start({ timeoutMs: 3000 });
    outcomesOf(world.burst({ timeoutMs: 2000 }));
    world.cluster.pause(1);
    expect(await durationOf(world.cluster, world.boat.lock("l"))).toBeWithin(2999, 3010);
  });

  test("a lock is renewed until the writes under it have been sent", async () => {
    using world = await start();
    const { boat, other, burst, rows } = world;
    let next = null;
    await boat.lock("l", { ttlMs: 4000 }, () => {
      burst();
      next = other.lock("l", rows);
    });
    expect(await next).toBe(200);
  });

  test("the TTL of a lock or lease starts after its wait, but `waitMs` includes the wait", async () => {
    using world = await start();
    const { cluster, boat, other, burst, rows } = world;
    burst();
    const limited = boat.lock("limited", { waitMs: 1000 });
    await other.lock("taken");
    const taken = durationOf(cluster, boat.lock("taken", { waitMs: 40_000 }));
    const held = Promise.all([
      boat.lock("l", { ttlMs: 4000, waitMs: 0 }, rows),
      boat.lease({ ttlMs: 4000 }),
    ]);
    expect(await durationOf(cluster, limited)).toBeWithin(900, 1001);
    await expect(limited).rejects.toMatchObject({
      code: "no-answer",
      message: expect.stringContaining("waited for 1 s behind"),
    });
    expect(await held).toMatchObject([200, { signal: { aborted: false } }]);
    expect(await taken).toBeWithin(40_000, 40_500);
    expect(await other.count({ prefix: "lock/limited" })).toBe(0);
  });

  test("a lease is renewed until the writes before its revocation have been sent", async () => {
    using world = await start();
    const lease = await world.boat.lease({ ttlMs: 4000 });
    world.burst();
    expect(await outcomesOf([world.boat.put("k", "", { lease }), lease.revoke()])).toEqual(["ok"]);
    expect([await world.other.get("k"), lease.signal.aborted]).toEqual([null, false]);
  });

  test("a lease expires if its revocation times out in the line", async () => {
    using world = await start({ timeoutMs: 2000 });
    const lease = await world.boat.lease({ ttlMs: 4000 });
    await world.boat.put("k", "", { lease });
    outcomesOf(world.burst({ timeoutMs: 3000 }));
    expect(await outcomeOf(lease.revoke())).toBe("no-answer no");
    await world.cluster.advance("10s");
    expect(await world.other.get("k")).toBeNull();
  });

  test("if an outage follows the work, the call returns its result after one timeout", async () => {
    using world = await start();
    const { cluster, boat, burst } = world;
    const result = boat.lock("l", { ttlMs: 4000 }, () => {
      outcomesOf(burst());
      cluster.kill(1);
      return "done";
    });
    expect(await durationOf(cluster, result)).toBeLessThan(5500);
    expect(await result).toBe("done");
  });

  test.each(["lock", "job"])(
    "after a pause that costs a %s, no waiting write is sent",
    async (kind) => {
      using world = await start();
      const { cluster, boat, burst, rows } = world;
      if (kind === "lock") await boat.lock("l");
      else {
        await boat.queue("q").add(1);
        await boat.queue("q").work(() => new Promise(() => {}), { ttlMs: 10_000, onError() {} });
        await cluster.advance("1s");
      }
      const outcomes = outcomesOf(burst());
      await cluster.advance("1s");
      cluster.pause(boat);
      await cluster.advance("12s");
      const before = await rows();
      cluster.resume(boat);
      expect(await outcomes).toContain("no-answer no");
      await cluster.advance("5s");
      expect(await rows()).toBe(before);
    },
  );

  test("if a lock is taken away, the waiting writes get their deadline back", async () => {
    using world = await start();
    await world.boat.lock("l", { ttlMs: 60_000 });
    const duration = durationOf(world.cluster, outcomesOf(world.burst()));
    await world.other.delete({ prefix: "lock/" });
    expect(await duration).toBeWithin(4999, 6000);
  });
});

describe("jobs", () => {
  test.each([
    ["has returned", () => {}, { waiting: 0, running: 0 }, "ok"],
    ["is interrupted", () => new Promise(() => {}), { waiting: 1, running: 0 }, "no-answer no"],
  ])(
    "a worker that stops during a burst ends a job whose handler %s",
    async (_, end, counts, last) => {
      using world = await start();
      const { cluster, boat, other, burst } = world;
      await other.queue("q").add(1);
      const calls = [];
      const worker = await boat
        .queue("q")
        .work(() => end(calls.push(...burst().map(outcomeOf))), { onError() {} });
      await cluster.advance("1s");
      expect(await durationOf(cluster, worker.stop({ timeoutMs: 100 }))).toBeLessThan(2000);
      expect(await other.queue("q").counts()).toMatchObject(counts);
      expect(await calls.at(-1)).toBe(last);
    },
  );

  test("the queues' metrics do not wait behind a burst", async () => {
    using world = await start();
    await world.other.queue("mail").add(1);
    outcomesOf(world.burst());
    expect(await world.boat.metrics({ timeoutMs: 5000 })).toContain('queue="mail"');
  });

  test.each(["returns", "throws"])("a job outlasts the burst of a handler that %s", async (how) => {
    using world = await start();
    const { boat, other, burst, rows } = world;
    const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
    const signals = [];
    const handler = (_, { signal, progress }) => {
      signals.push(signal);
      burst();
      progress(1);
      if (how === "throws") throw new Error("failed");
    };
    await boat.queue("q").work(handler, { ttlMs: 4000, attempts: 1, onError() {} });
    expect(await outcomeOf(other.queue("q").result(id))).toBe(
      how === "throws" ? "job-failed no" : "ok",
    );
    expect([await rows(), signals.map(({ aborted }) => aborted)]).toEqual([200, [false]]);
  });

  test("a worker claims a job after the backlog, and can stop before that", async () => {
    using world = await start();
    const { cluster, boat, other, burst, rows } = world;
    const stopping = await boat.queue("q").work(() => "stopped");
    await boat.queue("q").work(rows, { ttlMs: 4000 });
    await cluster.advance("1s");
    burst();
    const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
    await cluster.advance("1s");
    expect(await durationOf(cluster, stopping.stop())).toBeLessThan(100);
    expect(await other.queue("q").result(id)).toBe(200);
  });
});

describe("closing", () => {
  test("`dispose` completes the waiting writes, but not the reads", async () => {
    await using cluster = await clusterBehindLink(20, { nodes: 1 });
    const boat = await cluster.connect();
    const writes = outcomesOf(times(2500, (at) => boat.put(`k${at}`, "")));
    const read = outcomeOf(boat.get("k1500"));
    expect(await durationOf(cluster, boat.dispose())).toBeLessThan(1000);
    expect([await writes, await read]).toEqual([["ok"], "closed no"]);
  });

  test.each([
    [undefined, 10_000],
    [{ timeoutMs: 2000 }, 2000],
  ])("`dispose(%j)` sends writes for %i ms, and then releases the locks", async (options, ms) => {
    using world = await start();
    await world.boat.lock("held");
    const released = await world.boat.lock("released");
    const outcomes = outcomesOf([...world.burst(), released.release()]);
    expect(await durationOf(world.cluster, world.boat.dispose(options))).toBeWithin(ms, ms + 1000);
    expect(await outcomes).toEqual(["ok", "closed no"]);
    expect(await world.other.count({ prefix: "lock/" })).toBe(0);
  });

  test("`close` fails the waiting calls at once", async () => {
    using world = await start();
    const stale = times(200, () => world.boat.count({}, { linearizable: false }));
    const outcomes = outcomesOf([...world.burst(), ...stale, world.boat.lock("l")]);
    world.boat.close();
    expect(await outcomes).toEqual(["closed no"]);
  });
});
