/** Caches, whose entries the store evicts. */
import { expect } from "bun:test";
import { RateLimitStore } from "../build.ts";
import { errorOf, gate, test, times } from "../suite.ts";

const minute = { ttlMs: 60_000 };

test("a cache's entries are shared by all clients, and can be deleted and cleared", async (t) => {
  const [pages, other] = [t.boat.cache("pages"), t.other.cache("pages")];
  expect(await pages.put("a", { n: 1 })).toBe(true);
  expect(await pages.put("ü", "text", minute)).toBe(true);
  expect((await other.get("a"))?.json()).toEqual({ n: 1 });
  expect(await other.get("ü")).toMatchObject({ key: "ü", expiresAt: expect.any(Number) });
  expect([await other.delete("a"), await other.delete("a")]).toEqual([true, false]);
  expect(await pages.get("a")).toBeNull();
  await other.clear();
  expect(await pages.get("ü")).toBeNull();
});

test("an invalidation removes a tag's entries on every client, and refuses older loads", async (t) => {
  t.newFeature("caches have tags");
  const [pages, other] = [t.boat.cache("pages"), t.other.cache("pages")];
  await pages.put("a", "1", { tags: ["sale"] });
  await pages.put("b", "2", { tags: ["news"] });
  const read = () => Promise.all(["a", "b", "c"].map(async (k) => (await pages.get(k))?.text()));
  for (let count = 0; count < 3; count++) expect(await read()).toEqual(["1", "2", undefined]);
  const tags = [];
  const load = async () => {
    await other.invalidate("sale");
    return tags.push("sale");
  };
  expect(await pages.getOrLoad("c", load, { ...minute, tags })).toBe(1);
  expect(await read()).toEqual([undefined, "2", undefined]);
});

test("`clear` leaves other caches alone, even if their names start with its own", async (t) => {
  const caches = ["a", "a/b", "ab"].map((name) => t.boat.cache(name));
  for (const cache of caches) await cache.put("k", "v");
  await caches[0].clear();
  const entries = await Promise.all(caches.map((cache) => cache.get("k")));
  expect(entries.map((entry) => entry?.text())).toEqual([undefined, "v", "v"]);
  expect((await t.boat.namespace("a/").cache("b").get("k"))?.text()).toBe("v");
});

test("calls on a cache's entry keep their order, also as a client's first calls", async (t) => {
  const cache = (await t.connect()).cache("pages");
  const text = async () => (await cache.get("k"))?.text();
  const calls = [cache.put("k", "1"), cache.delete("k"), cache.put("k", "2"), cache.clear()];
  const results = await Promise.all([...calls, text(), cache.put("k", "3"), text()]);
  expect(results).toEqual([true, true, true, undefined, undefined, true, "3"]);
});

test("a value that is too large for a cache removes the previous one", async (t) => {
  t.warnings.expect("cache-failing");
  const cache = t.boat.cache("pages");
  await cache.put("k", "old");
  expect(await cache.put("k", new Uint8Array(2 << 20))).toBe(false);
  expect(await cache.get("k")).toBeNull();
});

test("`getOrLoad` loads once, and gives the same JSON for a miss and a hit", async (t) => {
  let loads = 0;
  const load = () => ({ load: ++loads, at: new Date(0) });
  const read = (boat = t.boat) => boat.cache("pages").getOrLoad("k", load, minute);
  const values = [...(await Promise.all(times(50, () => read()))), await read()];
  expect(values).toEqual(times(51, () => ({ load: 1, at: "1970-01-01T00:00:00.000Z" })));
  expect(await read(t.other)).toEqual(values[0]);
});

test("a write during `getOrLoad` wins over the loaded value", async (t) => {
  const cache = t.boat.cache("pages");
  const [started, finished] = [gate(), gate()];
  const load = async () => {
    started.open();
    await finished.opened;
    return "old";
  };
  const slow = cache.getOrLoad("k", load, minute);
  await started.opened;
  await cache.delete("k");
  expect(await cache.getOrLoad("k", () => "new", minute)).toBe("new");
  finished.open();
  expect(await slow).toBe("old");
  expect((await cache.get("k"))?.json()).toBe("new");
});

test.withKeys("a named key covers the caches whose names start with its prefix", async (t) => {
  const secret = await t.boat.createKey(t.unique("app"), { write: "app/" });
  const boat = await t.connect({ secret });
  expect(await boat.cache("app/pages").put("k", "v")).toBe(true);
  await boat.cache("app/pages").clear();
  const denied = boat.cache("pages").getOrLoad("k", () => 1, minute);
  expect(await errorOf(denied)).toMatchObject({ code: "not-permitted" });
});

test.withKeys(
  "a full cache evicts its oldest entries, and leaves space for other data",
  async (t) => {
    const secret = await t.boat.createKey(t.unique("app"), { write: "app/", quotaBytes: 200_000 });
    const boat = (await t.connect({ secret })).namespace("app/");
    const [cache, page] = [boat.cache("pages"), "x".repeat(10_000)];
    await boat.put("session", "ann");
    for (let at = 0; at < 30; at++) expect(await cache.put(`${at}`, page)).toBe(true);
    expect([await cache.get("0"), (await cache.get("29"))?.text()]).toEqual([null, page]);
    await boat.put("upload", "x".repeat(195_000));
    expect(await cache.put("29", page)).toBe(false);
    expect([await cache.get("29"), (await boat.get("session"))?.text()]).toEqual([null, "ann"]);
    // Other tests expect that `doctor` finds no full quota in their shared store.
    await boat.delete("upload");
  },
);

test.withKeys("completed jobs leave a cache its share of a full quota", async (t) => {
  const secret = await t.boat.createKey(t.unique("shop"), { write: "shop/", quotaBytes: 200_000 });
  const boat = (await t.connect({ secret })).namespace("shop/");
  const [cache, queue] = [boat.cache("pages"), boat.queue("mails")];
  const worker = await queue.work(() => true);
  for (let at = 0; at < 20; at++) {
    await queue.add("x".repeat(12_000), { id: `${at}` });
    await queue.result(`${at}`);
  }
  await worker.stop();
  const keys = times(20, (at) => `${at}`);
  await Promise.all(keys.map((key) => cache.put(key, "x".repeat(3000))));
  const entries = await Promise.all(keys.map((key) => cache.get(key)));
  expect(entries).not.toContain(null);
  expect((await queue.get("19"))?.data).toHaveLength(12_000);
});

test.withKeys("a cache does not make a limiter forget", async (t) => {
  t.wrongResult("a cache beside completed jobs evicted the limiters' windows");
  const secret = await t.boat.createKey(t.unique("site"), { write: "site/", quotaBytes: 400_000 });
  const boat = (await t.connect({ secret })).namespace("site/");
  const limiter = new RateLimitStore(boat, { prefix: "login:" });
  limiter.init({ windowMs: 900_000 });
  await limiter.increment("guesser");
  await Promise.all(times(200, (at) => limiter.increment(`10.0.0.${at}`)));
  await boat.put("upload", "x".repeat(200_000));
  const [cache, queue] = [boat.cache("pages"), boat.queue("mails")];
  const worker = await queue.work(() => true);
  for (const id of "abcdefgh") {
    await queue.add("x".repeat(15_000), { id });
    await queue.result(id);
  }
  await worker.stop();
  await Promise.all(times(20, (at) => cache.put(`${at}`, "x".repeat(10_000))));
  expect((await limiter.increment("guesser")).totalHits).toBe(2);

  // This value would fit if the windows gave way.
  await boat.put("upload", "x".repeat(340_000));
  const page = "x".repeat(32_000);
  expect(await cache.put("page", "old")).toBe(true);
  expect([await cache.put("page", page), await cache.get("page")]).toEqual([false, null]);
  expect(await cache.getOrLoad("page", () => page, minute)).toBe(page);
  expect(await cache.get("page")).toBeNull();
  expect((await limiter.increment("guesser")).totalHits).toBe(3);
  await boat.delete("upload");
});

test("clients share the counter of a fixed window", async (t) => {
  t.newFeature("`incrementWindow` is public");
  await t.boat.incrementWindow("login/ada", { windowMs: 600_000 });
  const { count, resetMs } = await t.other.incrementWindow("login/ada", { windowMs: 1000 });
  expect(count).toBe(2);
  expect(resetMs).toBeWithin(480_000, 600_001);
});

test.simulated("`getOrLoad` warns and loads during an outage", async (t) => {
  t.warnings.expect("cache-failing");
  for (const id of [1, 2, 3]) t.cluster.kill(id);
  const began = t.now;
  expect(await t.boat.cache("pages").getOrLoad("k", () => 7, { ...minute, timeoutMs: 200 })).toBe(
    7,
  );
  expect(t.now - began).toBeWithin(200, 300);
  expect(await t.warnings.count("cache-failing")).toBe(1);
});
