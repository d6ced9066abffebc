/** Tests hits from a client's memory. The simulator adds concurrent calls and faults (I35). */
import { expect, test } from "bun:test";
import { useWarnings } from "../jobs/support.ts";
import { errorOf, requestsOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
useWarnings();
const minute = { ttlMs: 60_000 };
const cache = (boat = t.boat) => boat.cache("app/c");
const textOf = async (key = "k", boat = t.boat) => (await cache(boat).get(key))?.text();

/** Stores an entry, and reads it until the client has a window that has only just been opened. */
async function openWindow(boat = t.boat, options = {}): Promise<void> {
  await cache(t.other).put("k", "1", options);
  await t.cluster.advance(20);
  await textOf("k", boat);
  await t.cluster.advance(20);
  await textOf("k", boat);
}

async function msOf(call: () => Promise<unknown>): Promise<number> {
  const began = t.cluster.now;
  await call();
  return t.cluster.now - began;
}

/** Returns the total time of ten calls that each follow a check. One round trip takes 2 to 6 ms. */
async function msAfterChecks(call: () => Promise<unknown>): Promise<number> {
  let totalMs = 0;
  for (let count = 0; count < 10; count++) {
    await openWindow();
    totalMs += await msOf(call);
  }
  return totalMs;
}

test("hits need no request until the window has ended, and then one for the whole cache", async () => {
  await cache().put("other", "2");
  await textOf("other");
  await openWindow();
  const readAll = async () =>
    expect([await textOf(), await cache().getOrLoad("other", expect.unreachable, minute)]).toEqual([
      "1",
      2,
    ]);
  expect(await requestsOf(readAll)).toEqual([]);
  expect(await requestsOf(() => t.cluster.advance("1m"))).toEqual([]);
  expect(await requestsOf(readAll)).toEqual(["cache-check"]);
});

test("a clock that can fall behind, as under fake timers, gives no hits from memory", async () => {
  const boat = await t.cluster.connect();
  boat.host().clock.canLag = () => true;
  await openWindow(boat);
  expect(await requestsOf(() => textOf("k", boat))).toEqual(["cache-check"]);
});

test("concurrent reads share a check, and only a changed entry is read again", async () => {
  const keys = ["k", "same", "changed"];
  for (const key of keys) await cache().put(key, "1");
  for (const key of keys) await textOf(key);
  await openWindow();
  await cache(t.other).put("changed", "2");
  const readAll = async () =>
    expect(await Promise.all(keys.map((key) => textOf(key)))).toEqual(["1", "1", "2"]);
  expect(await requestsOf(readAll)).toEqual(["cache-check", "get"]);
});

test("a read that shares a check does not see the client's later write", async () => {
  await cache().put("first", "0");
  await textOf("first");
  for (const delayMs of [0, 0.5]) {
    await openWindow();
    await t.cluster.advance(20);
    const reads = Promise.all([textOf("first"), textOf()]);
    if (delayMs > 0) await t.cluster.advance(delayMs);
    await cache().put("k", "2");
    expect(await reads).toEqual(["0", "1"]);
  }
});

test("reads that share a check fail together in an outage", async () => {
  await openWindow();
  t.cluster.kill(1);
  await t.cluster.advance(20);
  expect(await msOf(() => Promise.all(times(3, () => errorOf(textOf()))))).toBeLessThan(6000);
});

test("a hit from memory equals one from the store, and callers cannot change it", async () => {
  await cache().put("é", "[1]", minute);
  const {
    text: _,
    json: __,
    ...fields
  } = structuredClone({ ...(await cache(t.other).get("é")), text: 0, json: 0 });
  for (let count = 0; count < 4; count++) {
    const entry = await cache().get("é");
    expect([entry, entry.text(), entry.json()]).toMatchObject([fields, "[1]", [1]]);
    entry.json().push(2);
    entry.bytes.fill(0);
    (await cache().getOrLoad("é", expect.unreachable, minute)).push(3);
  }
});

test("misses ask for no window", async () => {
  expect(await requestsOf(async () => [await textOf(), await textOf()])).toEqual(["get", "get"]);
});

test("the least recently used entries leave a full memory", async () => {
  const boat = await t.cluster.connect({ cacheMemoryBytes: 9000 });
  for (const key of ["a", "b", "c", "d", "large"])
    await cache().put(key, "x".repeat(key === "large" ? 3000 : 2000));
  const readAll = (keys: string[]) =>
    requestsOf(async () => {
      for (const key of keys) await t.cluster.advance(20).then(() => textOf(key, boat));
    });
  await readAll(["a", "b", "c", "a", "d", "large"]);
  expect(await readAll(["a", "d", "b", "large"])).toEqual([
    "cache-check",
    "cache-check",
    "get",
    "get",
  ]);
});

test.each([
  ["without memory", () => t.cluster.connect({ cacheMemoryBytes: 0 })],
  ["at level 9", () => t.restart({ prepare: (node) => node.changeRelease(9) }).then(() => t.boat)],
])("%s, every hit is a request", async (_, connect) => {
  const boat = await connect();
  await openWindow(boat);
  expect(await requestsOf(() => textOf("k", boat))).toEqual(["get"]);
});

test.each([[-1], [Number.NaN], ["1"], [null]])(
  "cacheMemoryBytes: %p is an error",
  async (cacheMemoryBytes) => {
    expect((await errorOf(t.cluster.connect({ cacheMemoryBytes }))).message).toContain(
      "`cacheMemoryBytes` must be a number of at least 0",
    );
  },
);

test("many small caches take up memory too, and give it back when their entries leave", async () => {
  const boat = await t.cluster.connect({ cacheMemoryBytes: 20_000 });
  /** Reads 40 entries twice, and returns how many of them the second pass finds in memory. */
  const countKept = async (placeOf: (at: number) => [cache: string, key: string]) => {
    const places = times(40, placeOf);
    const readAll = async () => {
      for (const [name, key] of places) await boat.cache(name).get(key);
    };
    await Promise.all(places.map(([name, key]) => t.other.cache(name).put(key, "")));
    await readAll();
    places.reverse();
    return 40 - (await requestsOf(readAll)).filter((name) => name === "get").length;
  };
  const inOneCache = await countKept((at) => ["first", `${at}`]);
  const inManyCaches = await countKept((at) => [`${at}`, "k"]);
  expect(inManyCaches).toBeGreaterThan(inOneCache / 2);
  expect(inManyCaches).toBeLessThan(inOneCache * 0.7);
  expect(await countKept((at) => [`${at}`.padEnd(500), "k"])).toBeLessThan(11);
  expect(await countKept((at) => ["again", `${at}`])).toBe(inOneCache);
});

test("a loop that polls an entry lets simulated time pass", async () => {
  await openWindow();
  const written = t.cluster.advance(50).then(() => cache(t.other).put("k", "2"));
  while ((await textOf()) === "1");
  await written;
  expect(await textOf()).toBe("2");
});

test("an overwrite waits only for the window of another client, and only once", async () => {
  const others = await msAfterChecks(() => cache(t.other).put("k", "2"));
  expect(others).toBeGreaterThan(90);
  expect(others).toBeLessThan(140);
  const unheld = [
    () => cache().put("k", "2"),
    () => cache(t.other).put(`new/${t.cluster.now}`, "2"),
    () => t.cluster.advance(11).then(() => cache(t.other).put("k", "2")),
  ];
  expect(await msAfterChecks(unheld[0])).toBeLessThan(60);
  expect(await msAfterChecks(unheld[1])).toBeLessThan(60);
  expect(await msAfterChecks(unheld[2])).toBeLessThan(110 + 60);
});

test("a held reply delays no other key", async () => {
  const puts: Promise<boolean>[] = [];
  const calls = () => {
    puts.push(cache(t.other).put("k", "2"));
    return Promise.all([t.other.put("row", "x"), textOf("other", t.other)]);
  };
  expect(await msAfterChecks(calls)).toBeLessThan(60);
  await Promise.all(puts);
});

test("the read of a held entry delays no read that shares its check", async () => {
  const reader = await t.cluster.connect();
  await cache().put("same", "1");
  await textOf("same", reader);
  let totalMs = 0;
  for (let count = 0; count < 10; count++) {
    await openWindow(reader);
    await t.cluster.advance(20);
    // The first client's check makes the leader hold the replies about "k" after this write.
    await textOf("k");
    const calls = [cache(t.other).put("k", "2")];
    await t.cluster.advance(3);
    calls.push(textOf("k", reader));
    totalMs += await msOf(() => textOf("same", reader));
    await Promise.all(calls);
  }
  expect(totalMs).toBeLessThan(60);
});

test.each([
  ["put", () => cache().put("k", "2"), "2"],
  ["transaction", () => t.boat.txn({ do: [{ put: "~boat-cache/app/c/:k", value: "2" }] }), "2"],
  ["range delete", () => t.boat.delete({ from: "~" }), undefined],
])("a hit follows the client's own %s, even if that is not awaited", async (_, write, expected) => {
  await openWindow();
  const [before, , after] = await Promise.all([textOf(), write(), textOf()]);
  expect([before, after, await textOf()]).toEqual(["1", expected, expected]);
});

test("a check does not see the client's later write", async () => {
  await openWindow();
  await t.cluster.advance(20);
  expect((await Promise.all([textOf(), cache().put("k", "2")]))[0]).toBe("1");
});

test.each(times(10, (at) => at))(
  "an entry is not served beyond its TTL (offset %i)",
  async (offsetMs) => {
    await openWindow(t.boat, { ttlMs: 100 + offsetMs });
    const { expiresAt } = await cache().get("k");
    for (let began = 0; began < expiresAt + 20; await t.cluster.advance(1)) {
      began = t.cluster.timeOfDay;
      if ((await textOf()) !== undefined) expect(began).toBeLessThanOrEqual(expiresAt);
    }
  },
);

test("a revoked key gets no more hits", async () => {
  const boat = await t.cluster.connect({ secret: await t.boat.createKey("app", { read: "app/" }) });
  await openWindow(boat);
  expect(await requestsOf(() => textOf("k", boat))).toEqual([]);
  await t.other.revokeKey("app");
  await errorOf(textOf("k", boat));
});

test("a key that may read only a part of a cache gets its entries, but no window", async () => {
  const secret = await t.boat.createKey("part", { read: "app/c/:k", widePrefixes: true });
  const boat = await t.cluster.connect({ secret });
  await openWindow(boat);
  expect(await requestsOf(async () => expect(await textOf("k", boat)).toBe("1"))).toEqual([
    "cache-check",
  ]);
});

test("a closed client or an aborted call gets no hit", async () => {
  await openWindow();
  expect((await errorOf(cache().get("k", { signal: AbortSignal.abort() }))).code).toBe("aborted");
  t.boat.close();
  expect((await errorOf(textOf())).code).toBe("closed");
});

test("a value is not mistaken for one with the same revision in a new store", async () => {
  await openWindow();
  const { revision } = await cache().get("k");
  t.cluster.reinstall();
  await t.cluster.leader();
  const writer = await t.cluster.connect();
  await cache(writer).put("k", "2");
  expect([(await cache(writer).get("k")).revision, await textOf()]).toEqual([revision, "2"]);
});

test("reads that share a check succeed after a store of level 9 has replaced the store", async () => {
  const servers = [];
  await t.restart({ prepare: (server) => servers.push(server) });
  await openWindow();
  for (const server of servers) {
    server.kill();
    server.changeRelease(9);
  }
  t.cluster.reinstall();
  await t.cluster.leader();
  expect(await Promise.all(times(3, () => textOf()))).toEqual(times(3, () => undefined));
});
