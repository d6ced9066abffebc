/** Tests the adapters for Keyv and unstorage with the option `cache`. */
import { expect, test } from "bun:test";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { errorOf, useBench } from "../library/recipe-support.ts";
import { restartWithQuota } from "../patterns/support.ts";

const t = useBench();
const warnings = useWarnings();
const keys = async () => (await t.boat.list()).map(({ key }) => key);

test("Keyv stores its values in the cache, and clears only its namespace", async () => {
  const store = new KeyvBoat(t.boat.namespace("app/"), { cache: "pages" });
  store.namespace = "a";
  for (const key of ["a:1", "a:2", "ab:1"]) expect(await store.set(key, key)).toBe(true);
  expect([await store.delete("a:2"), await store.get("a:1")]).toEqual([true, "a:1"]);
  expect(await Array.fromAsync(store.iterator())).toEqual([["a:1", "a:1"]]);
  await store.clear();
  expect(await keys()).toEqual(["~boat-cache/app/pages/:ab:1"]);
});

test("Keyv reports a value that the cache cannot store, and forgets the previous one", async () => {
  const store = new KeyvBoat(t.boat, { cache: "pages", prefix: "keyv/" });
  await store.set("k", "old");
  expect(await keys()).toEqual(["~boat-cache/pages/:keyv/k"]);
  expect([await store.set("k", "x".repeat(2 << 20)), await store.get("k")]).toEqual([
    false,
    undefined,
  ]);
});

test.each([
  ["Keyv", (cache, value) => new KeyvBoat(t.boat, { cache }).set("k", value)],
  ["unstorage", (cache, value) => boatDriver({ boat: t.boat, cache }).setItem("k", value)],
  ["put", (cache, value) => t.boat.cache(cache).put("k", value)],
  ["getOrLoad", (cache, value) => t.boat.cache(cache).getOrLoad("k", () => value, { ttlMs: 1000 })],
])("a value that is too large for %s causes one warning", async (name, write) => {
  for (const bytes of [2 << 20, 3 << 20]) await write(`large-${name}`, "x".repeat(bytes));
  expect(warnings).toMatchObject([{ code: "cache-failing" }]);
});

test("unstorage lists, watches, expires and clears the cache's entries", async () => {
  const driver = boatDriver({ boat: t.boat, cache: "pages" });
  const events = [];
  await driver.watch((event, key) => events.push(`${event} ${key}`));
  await t.boat.cache("other").put("a:1", "");
  for (const key of ["a:1", "b:1"]) await driver.setItem(key, key);
  await driver.setItem("b:2", "", { ttl: 1 });
  expect([await driver.getKeys("b:"), await driver.getItem("a:1")]).toEqual([
    ["b:1", "b:2"],
    "a:1",
  ]);
  await t.cluster.advance("2s");
  await driver.clear("a:");
  await t.cluster.advance("1s");
  expect(events).toEqual(["update a:1", "update b:1", "update b:2", "remove b:2", "remove a:1"]);
  expect(await keys()).toEqual(["~boat-cache/other/:a:1", "~boat-cache/pages/:b:1"]);
  await driver.removeItem("b:1");
  expect(await driver.hasItem("b:1")).toBe(false);
  await driver.dispose();
});

test.each([
  ["Keyv", (options) => (key, value) => new KeyvBoat(t.boat, options).set(key, value)],
  ["unstorage", (options) => boatDriver({ boat: t.boat, ...options }).setItem],
])("%s fills the store only without a cache, and the error says so", async (_, setterFor) => {
  await restartWithQuota(t);
  const fill = async (options: object) => {
    for (let at = 0; at < 30; at++) await setterFor(options)(`${at}`, "x".repeat(10_000));
  };
  await fill({ cache: "pages" });
  expect((await errorOf(fill({}))).message).toContain("pass the option `cache`");
});

test("a value that exceeds the caches' share of a small quota causes a warning", async () => {
  await restartWithQuota(t);
  expect(await t.boat.cache("small").put("k", "x".repeat(1 << 20))).toBe(false);
  expect(warnings).toMatchObject([{ code: "cache-failing" }]);
});

test.each([
  ["KeyvBoat", (options) => new KeyvBoat(t.boat, options)],
  ["boatDriver", (options) => boatDriver({ boat: t.boat, ...options })],
])("%s refuses a prefix whose `clear` would delete its neighbors' keys", (name, create) => {
  for (const cache of [undefined, "pages"]) {
    expect(() => create({ cache, prefix: "app" })).toThrow(`${name}: the prefix "app" also covers`);
    expect(create({ cache, prefix: "app", widePrefixes: true })).toBeDefined();
  }
});
