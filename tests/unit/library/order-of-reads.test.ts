/** Read-only transactions, `ttl` and large values among one client's unawaited writes. */
import { describe, expect, test } from "bun:test";
import { durationOf } from "../../support/harness/linked-cluster.ts";
import { LinkQueues } from "../../support/simulator/bottleneck.ts";
import {
  dropHistory,
  outcomeOf,
  refuseLoggedReads,
  start,
  textOf,
  times,
} from "./order-support.ts";

const readAll = (boat, keys, options?) => boat.txn({ do: keys.map((get) => ({ get })) }, options);
const textsOf = async (call) => (await call).results.map((entry) => entry?.text() ?? null);

describe("a transaction of only get steps", () => {
  test("between increments sees exactly the earlier ones, and takes no round trips in turn", async () => {
    using world = await start();
    const { cluster, boat } = world;
    dropHistory(world);
    const reads = times(100, () => {
      boat.increment("a");
      boat.increment("b", 2);
      return textsOf(readAll(boat, ["a", "b", "a", "missing"]));
    });
    expect(await durationOf(cluster, Promise.all(reads))).toBeLessThan(150);
    const expected = times(100, (at) => [`${at + 1}`, `${2 * at + 2}`, `${at + 1}`, null]);
    expect(await Promise.all(reads)).toEqual(expected);
  });

  test.each([
    ["with its marker", 0],
    ["from the history", Infinity],
  ])("that reads %s has the result of an ordinary one", async (_, refusedCount) => {
    using world = await start();
    const boat = world.boat.namespace("app/");
    const keys = ["a", "missing", "b"];
    await boat.put("a", "old", { ttlMs: 60_000 });
    await boat.put("b", "old");
    const ordinary = await readAll(boat, keys);
    refuseLoggedReads(world.leader, refusedCount);
    boat.delete("missing");
    const passed = [readAll(boat, keys), readAll(boat, keys)];
    await Promise.all([boat.put("b", "new"), boat.delete("a"), boat.put("missing", "new")]);
    const [first, second] = await Promise.all(passed);
    expect(JSON.stringify(first)).toBe(JSON.stringify(ordinary));
    expect(first.results[0].changedAt).toBe(ordinary.results[0].changedAt);
    first.results[0].bytes.fill(0);
    expect(second.results[0].text()).toBe("old");
  });

  test("fails like a get if it is refused, and then compacted", async () => {
    using world = await start();
    const { boat, leader } = world;
    dropHistory(world);
    refuseLoggedReads(leader, 1);
    const calls = [
      boat.put("a", ""),
      readAll(boat, ["a", "b"]),
      boat.put("b", ""),
      boat.put("b", ""),
    ];
    const outcomes = await Promise.all(calls.map(outcomeOf));
    expect(outcomes).toEqual(["ok", "revision-unavailable no", "ok", "ok"]);
  });

  test("that reads from the history keeps its own timeout", async () => {
    using world = await start({ nodes: 1 });
    const { cluster, boat, leader } = world;
    refuseLoggedReads(leader);
    boat.put("a", "old");
    const reads = [{ timeoutMs: 60_000 }, {}].map((limit) => readAll(boat, ["a", "b"], limit));
    const outcomes = Promise.all(reads.map(outcomeOf));
    await boat.put("a", "new");
    cluster.pause(1);
    await cluster.advance("8s");
    cluster.resume(1);
    expect(await outcomes).toEqual(["ok", "unreachable no"]);
    expect(await textsOf(reads[0])).toEqual(["old", null]);
  });

  test("is refused like an ordinary one if its values are too large, or a key is forbidden", async () => {
    using world = await start({ nodes: 1 });
    const { cluster, other } = world;
    dropHistory(world);
    for (const key of ["app/1", "app/2"]) await other.put(key, new Uint8Array(1_400_000));
    const secret = await other.createKey("app", { write: "app/" });
    const boat = await cluster.connect({ secret });
    for (const keys of [
      ["app/1", "app/2", "app/k"],
      ["forbidden", "app/k"],
    ]) {
      const ordinary = await outcomeOf(readAll(boat, keys));
      const calls = [boat.put("app/k", ""), readAll(boat, keys), boat.put("app/k", "")];
      expect(ordinary).not.toBe("ok");
      expect(await Promise.all(calls.map(outcomeOf))).toEqual(["ok", ordinary, "ok"]);
    }
  });

  test("sees a write to one key that is still waiting when another key is written", async () => {
    using world = await start();
    const { boat, delay } = world;
    await delay(80, () => boat.get("a"));
    boat.put("a", "before");
    const read = textsOf(readAll(boat, ["a", "b"]));
    await Promise.all([boat.put("b", "after"), boat.put("a", "after")]);
    expect(await read).toEqual(["before", null]);
  });
});

describe("a read between two writes", () => {
  const writes = {
    put: (boat, expiresAt) => boat.put("k", "1", { expiresAt }),
    expire: (boat, expiresAt) => boat.expire("k", { expiresAt }),
    transaction: (boat, expiresAt) => boat.txn({ do: [{ put: "k", value: "1", expiresAt }] }),
  };

  test.each(Object.keys(writes))(
    "treats a key as missing if a %s has set a past expiry",
    async (name) => {
      using world = await start();
      const { cluster, boat } = world;
      async function readBetween(expiresAt) {
        await boat.put("k", "1");
        const startedAt = cluster.now;
        writes[name](boat, expiresAt);
        const reads = [textOf(boat.get("k")), textsOf(readAll(boat, ["k"]))];
        await boat.put("k", "2");
        return { ms: cluster.now - startedAt, seen: (await Promise.all(reads)).flat() };
      }
      const future = await readBetween(cluster.timeOfDay + 60_000);
      expect(future.seen).toEqual(["1", "1"]);
      expect(future.ms).toBeLessThan(20);
      expect((await readBetween(cluster.timeOfDay - 1000)).seen).toEqual([null, null]);
    },
  );
});

describe("behind a write with a past expiry", () => {
  const past = { expiresAt: 1e12 };
  const manyTtls = times(3, (at) => ({ put: `other/${at}`, value: "", expiresAt: 4e12 + at }));

  test.each([
    ["put", (boat, key) => boat.put(key, "7", past)],
    ["expire", (boat, key) => boat.expire(key, past)],
    ["txn", (boat, key) => boat.txn({ do: [...manyTtls, { put: key, value: "7", ...past }] })],
  ])("an unawaited %s leaves no key for the next write", async (_, expire) => {
    using world = await start();
    const { boat } = world;
    const writes = [
      (key) => boat.expire(key, { ttlMs: 60_000 }),
      (key) => boat.increment(key),
      (key) => boat.put(key, "new", { ifAbsent: true }).then(() => "stored"),
      (key) => boat.delete(key),
    ];
    const outcomes = [];
    for (const [at, write] of writes.entries()) {
      const key = `k/${at}`;
      await boat.put(key, "7");
      const [, result] = await Promise.all([expire(boat, key), write(key)]);
      outcomes.push([result, await textOf(boat.get(key))]);
    }
    expect(outcomes).toEqual([
      [false, null],
      [1, "1"],
      ["stored", "new"],
      [0, null],
    ]);
  });

  test("gets between increments take no round trips in turn", async () => {
    using world = await start();
    const { cluster, boat } = world;
    await boat.put("k", "0", { ttlMs: 60_000 });
    const reads = times(100, () => {
      boat.increment("k", 1, past);
      return textOf(boat.get("k"));
    });
    expect(await durationOf(cluster, Promise.all(reads))).toBeLessThan(150);
    expect(await Promise.all(reads)).toEqual(times(100, (at) => `${at + 1}`));
  });

  test("a transaction's gets miss the key, and take no round trips in turn", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const reads = times(100, () => {
      boat.put("k", "1", past);
      return textsOf(readAll(boat, ["k"]));
    });
    expect(await durationOf(cluster, Promise.all(reads))).toBeLessThan(150);
    expect(await Promise.all(reads)).toEqual(times(100, () => [null]));
  });
});

describe("a write that waits for a read", () => {
  /** Each pair takes two round trips, because no write can pass a transaction with a condition. */
  const slowPairs = (boat, count) =>
    times(count, () => {
      boat.txn({ if: [{ key: "n", exists: true }], do: [{ get: "n" }] }).catch(() => undefined);
      return boat.increment("n");
    });

  test("holds up no put, job or lock", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const pairs = Promise.all(slowPairs(boat, 30));
    const others = [boat.put("k", ""), boat.queue("q").add(1), boat.lock("l", () => undefined)];
    expect(await durationOf(cluster, Promise.all(others))).toBeLessThan(100);
    expect(await pairs).toEqual(times(30, (at) => at + 1));
  });

  test.each([
    ["`dispose`", async (boat, work) => boat.dispose(void work())],
    ["a lock's release", (boat, work) => boat.lock("l", () => void work())],
  ])("is followed by %s", async (_, finish) => {
    using world = await start();
    await finish(world.boat, () => slowPairs(world.boat, 10));
    expect(await textOf(world.other.get("n"))).toBe("10");
  });
});

test("no get between writes fails while other gets overflow the node's stream", async () => {
  using world = await start({ nodes: 1 });
  const { cluster, boat } = world;
  dropHistory(world);
  for (const key of ["hot", "file"]) await boat.put(key, new Uint8Array(300_000));
  await cluster.advance("1s");
  const links = new LinkQueues({
    bytesPerMs: 50_000,
    queueBytes: 4 << 20,
    datagramBytesMax: 65_000,
  });
  cluster.simulation.network.deliveryModel = {
    planDeliveries(sent, now) {
      const delayMs = links.pass(sent, now);
      return delayMs === null ? [] : [{ bytes: sent.bytes, delayMs: 1 + delayMs }];
    },
  };
  const calls = [boat.get("hot")];
  for (let step = 0; step < 40; step++) {
    calls.push(...times(3, () => boat.get("file")));
    await cluster.advance(2);
  }
  for (let step = 0; step < 10; step++)
    calls.push(boat.expire("hot", { ttlMs: 60_000 }), boat.get("hot"));
  expect(new Set(await Promise.all(calls.map(outcomeOf)))).toEqual(new Set(["ok"]));
});

describe("`ttl`", () => {
  test.each([
    ["an increment", (boat) => boat.increment("new", 1, { ttlMs: 60_000 }), "new", 60],
    ["an expire", (boat) => boat.expire("old", { ttlMs: 60_000 }), "old", 60],
    ["a range delete", (boat) => boat.delete({ prefix: "o" }), "old", null],
  ])("sees %s that was not awaited", async (_, write, key, seconds) => {
    using world = await start();
    const boat = world.boat.namespace("app/");
    await boat.put("old", "");
    await world.delay(80, () => write(boat));
    const ms = await boat.ttl(key);
    expect(ms === null ? null : Math.round(ms / 1000)).toBe(seconds);
  });

  test("does not wait for a write to a longer key, and holds up no write", async () => {
    using world = await start();
    const { cluster, boat, delay } = world;
    await delay(5000, () => boat.put("k/longer", ""));
    expect(await durationOf(cluster, boat.ttl("k"))).toBeLessThan(20);
    const [ttl] = await delay(5000, () => boat.ttl("k"));
    expect(await durationOf(cluster, boat.put("k", ""))).toBeLessThan(20);
    await ttl;
  });

  test("succeeds while its own client replaces the key's TTL all the time", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const ttls = [];
    for (let step = 0; step < 100; step++) {
      outcomeOf(boat.put("k", "", { ttlMs: 60_000 }));
      if (step < 10) boat.ttl("k").then((ms) => ttls.push(Math.ceil(ms / 1000)));
      await cluster.advance(1);
    }
    expect(ttls).toEqual(Array(10).fill(60));
  });
});
