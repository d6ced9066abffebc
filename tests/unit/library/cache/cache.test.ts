/** Tests a cache's arguments and feature level. The public suite has its ordinary use. */
import { describe, expect, test } from "bun:test";
import { storeLimits } from "../../../../src/operations/command.ts";
import { fillStore, restartWithQuota } from "../../patterns/support.ts";
import { atLevel, useWarnings } from "../jobs/support.ts";
import { errorOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
const minute = { ttlMs: 60_000 };
const load = () => expect.unreachable();

test.each([
  [() => t.boat.cache(""), "name-empty", "cache: `name` is empty"],
  [() => t.boat.cache(7), "invalid-argument", "cache: `name` must be a string"],
  [() => t.boat.cache("a/:b"), "invalid-argument", 'cache: `name` must be a string without "/:"'],
  [() => t.boat.namespace("a/").cache(":b"), "invalid-argument", 'without "/:"'],
  [() => t.boat.cache("c").get(""), "key-empty", "cache.get: `key`"],
  [() => t.boat.cache("c").delete({ prefix: "" }), "invalid-argument", "cache.delete: `key`"],
  [() => t.boat.cache("c").get("k", { at: 1 }), "invalid-argument", "cache.get: `at` is unknown"],
  [() => t.boat.cache("c").delete("k", { ifRevision: 1 }), "invalid-argument", "is unknown"],
  [() => t.boat.cache("c").clear({ inParts: true }), "invalid-argument", "cache.clear: `inParts`"],
  [() => t.boat.cache("c").put("k", "", { ifAbsent: true }), "invalid-argument", "is unknown"],
  [() => t.boat.cache("c").put("k", "", { ttl: 5 }), "invalid-argument", "use `ttlMs`"],
  [() => t.boat.cache("c").put("k", "", { ttlMs: 0 }), "ttl-out-of-range", "cache.put: `ttlMs`"],
  [() => t.boat.cache("c").put("k", new Map()), "value-not-json", "cache.put: `value` is a Map"],
  [() => t.boat.cache("c").getOrLoad("k", load), "invalid-argument", "`ttlMs` is required"],
  [() => t.boat.cache("c").getOrLoad("k", load, {}), "invalid-argument", "`ttlMs` is required"],
  [() => t.boat.cache("c").getOrLoad("k", load, { ttl: 5 }), "invalid-argument", "use `ttlMs`"],
  [() => t.boat.cache("c").getOrLoad("k", load, 5000), "invalid-argument", "must be an object"],
  [
    () => t.boat.cache("c").getOrLoad("k", 1, minute),
    "invalid-argument",
    "cache.getOrLoad: `load`",
  ],
])("bad argument %# is rejected", async (call, code, text) => {
  expect(await errorOf(call)).toMatchObject({ code, message: expect.stringContaining(text) });
});

test("a name and a key can be as long together as a stored key allows", async () => {
  const name = "n".repeat(storeLimits.keyBytesMax - "~boat-cache//:k".length);
  expect(await t.boat.cache(name).get("k")).toBeNull();
  expect((await errorOf(t.boat.cache(name).get("kk"))).message).toContain("at most 1 bytes");
  expect(await errorOf(() => t.boat.cache(`${name}n`))).toMatchObject({
    code: "key-too-long",
    message: expect.stringContaining("cache: `name` must be at most"),
  });
});

test("an entry is listed like any other key, and expires after its TTL", async () => {
  const cache = t.boat.namespace("äpp/").cache("pages");
  await cache.put("short", "", { ttlMs: 1000 });
  await cache.put("long", "");
  await t.cluster.advance("2s");
  expect((await t.boat.list()).map(({ key }) => key)).toEqual(["~boat-cache/äpp/pages/:long"]);
});

test("`clear` deletes a large cache in parts, and later reads see none of its entries", async () => {
  const [cache, other] = [t.boat.cache("app/c"), t.boat.cache("other")];
  // Long keys reach the limit of one range delete sooner.
  const keys = times(30, (at) => `${at}`.padStart(storeLimits.deletedKeyBytesMax / 8, "0"));
  await Promise.all([other.put("k", "kept"), ...keys.map((key) => cache.put(key, '"old"'))]);
  const { revision } = await t.boat.put("before", "");
  const cleared = cache.clear();
  const reads = [
    t.boat.namespace("app/").cache("c").get(keys.at(-1)),
    cache.getOrLoad(keys.at(-1), () => undefined, minute),
    other.get("k").then((entry) => entry.text()),
  ];
  expect(await Promise.all(reads)).toEqual([null, undefined, "kept"]);
  for (let read = 0; read < 10; read++) expect(await cache.get(keys.at(-1))).toBeNull();
  await cleared;
  expect(await t.boat.count({ prefix: "~boat-cache/app/" })).toBe(0);
  expect((await t.boat.put("after", "")).revision).toBeGreaterThan(revision + 2);
  await cache.put("k", "new");
  expect((await cache.get("k")).text()).toBe("new");
});

test("an entry that is written right after the `clear` of a small cache can be read", async () => {
  const cache = t.boat.cache("c");
  const [, , entry] = await Promise.all([cache.clear(), cache.put("k", "new"), cache.get("k")]);
  expect(entry.text()).toBe("new");
});

test("if other data fills the store, `put` returns false, and `getOrLoad` still answers", async () => {
  await restartWithQuota(t);
  const cache = t.boat.cache("c");
  await cache.put("k", "old");
  await fillStore(t.boat);
  expect(await cache.put("k", "new")).toBe(false);
  expect(await cache.getOrLoad("k", () => "loaded", minute)).toBe("loaded");
  expect(await cache.get("k")).toBeNull();
});

test("a `get` between writes never sees a later value [slow]", async () => {
  const cache = t.boat.cache("c");
  const calls = times(300, (at) => [cache.put("k", `${at}`.padEnd(20_000)), cache.get("k")]);
  for (const [at, [, read]] of calls.entries())
    expect([at, undefined]).toContain(await read.then((entry) => entry?.json()));
  await Promise.all(calls.flat());
});

describe("below feature level 9", () => {
  useWarnings();
  const key = "~boat-cache/c/:k";

  async function expectRefusals(): Promise<void> {
    await t.boat.put(key, '"ordinary"');
    const cache = t.boat.cache("c");
    const began = t.cluster.now;
    const calls = [
      cache.get("k"),
      cache.put("k", "v"),
      cache.put("k", new Uint8Array(2 << 20)),
      cache.delete("k"),
      cache.clear(),
      cache.getOrLoad("k", load, minute),
      cache.entries().list({}),
    ];
    for (const error of await Promise.all(calls.map(errorOf)))
      expect(error).toMatchObject({
        code: "level-too-low",
        applied: "no",
        message: expect.stringMatching(/feature level 9.*`rusty-boat cluster upgrade/),
      });
    expect(t.cluster.now - began).toBeLessThan(50);
    expect((await t.boat.get(key))?.text()).toBe('"ordinary"');
  }

  async function startOne(level: number) {
    const servers = [];
    await t.restart({ prepare: (one) => servers.push(one) && one.changeRelease(level) });
    return servers[0];
  }

  /** Starts three nodes at level 8, and then upgrades them without raising the level. */
  async function startUpgraded(): Promise<void> {
    const servers = [];
    await t.restart({ nodes: 3, prepare: (one) => servers.push(one) && one.changeRelease(8) });
    await t.boat.put("k", "");
    for (const server of servers) {
      t.cluster.kill(server.id);
      server.changeRelease(9);
      t.cluster.restart(server.id);
      await t.cluster.advance("3s");
    }
  }

  test("on an earlier release, all calls say what to upgrade and change nothing", async () => {
    await t.restart(atLevel(8));
    await expectRefusals();
  });

  test("so they do on upgraded nodes", async () => {
    await startUpgraded();
    await expectRefusals();
  });

  test("a client uses the cache as soon as the level has been raised", async () => {
    const server = await startOne(8);
    expect((await errorOf(t.boat.cache("c").put("k", "v"))).code).toBe("level-too-low");
    t.cluster.kill(1);
    server.changeRelease(9);
    t.cluster.restart(1);
    await t.boat.put("k", "");
    server.push({ kind: "raise-level" });
    await t.cluster.advance(50);
    expect(await t.boat.cache("c").put("k", "v")).toBe(true);
  });

  test("a store that replaces one with caches gets no entry", async () => {
    const server = await startOne(9);
    await t.boat.cache("c").put("k", "v");
    t.cluster.kill(1);
    server.changeRelease(8);
    t.cluster.reinstall();
    await t.cluster.leader();
    await errorOf(t.boat.cache("c").put("k", "v"));
    expect((await errorOf(t.boat.cache("c").put("k", "v"))).code).toBe("level-too-low");
    expect(await t.boat.count()).toBe(0);
  });

  test("a client that only uses a cache finds the leader that knows the level", async () => {
    await startUpgraded();
    for (let round = 0; round < 3; round++) {
      const boat = await t.cluster.connect();
      expect((await errorOf(boat.cache("c").get("k"))).code).toBe("level-too-low");
      const leader = await t.cluster.killLeader();
      await t.cluster.advance("3s");
      t.cluster.restart(leader);
      expect((await errorOf(boat.cache("c").get("k"))).code).toBe("level-too-low");
    }
  });
});

test("a call waits for restarted nodes, whose level is outdated at first", async () => {
  await t.restart({ nodes: 3 });
  for (const id of [1, 2, 3]) t.cluster.kill(id);
  const boat = await t.cluster.connect();
  const put = boat.cache("c").put("k", "v");
  for (const id of [1, 2, 3]) t.cluster.restart(id);
  expect(await put).toBe(true);
});

test("a call waits for a new cluster to choose its level", async () => {
  await t.restart({ nodes: 3 });
  t.cluster.reinstall();
  const boat = await t.cluster.connect();
  const calls = [];
  for (let ms = 0; ms < 1500; ms += 5) {
    calls.push(boat.cache("c").get("k"));
    await t.cluster.advance(5);
  }
  expect(await Promise.all(calls)).toEqual(calls.map(() => null));
});

test("a revoked key is denied, even before the client knows the level", async () => {
  const secret = await t.boat.createKey("app", { write: "app/" });
  await t.boat.revokeKey("app");
  const cache = (await t.cluster.connect({ secret })).cache("app/c");
  expect((await errorOf(cache.getOrLoad("k", load, minute))).code).toBe("not-permitted");
});
