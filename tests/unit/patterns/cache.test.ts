/** Runs the recipe for a cache that the manual of 0.10.0 had, and checks the claims that it made. */
import { expect, mock, test } from "bun:test";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { call, hourMs, lasting } from "../adapters/session-support.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { fillStore, loadRecipe, openTemporary, restartWithQuota } from "./support.ts";

const t = useBench();
const recipe = "../../tests/support/fixtures/cache-recipe";
const createKey = () => t.boat.createKey("cache", { write: "cache/", quotaBytes: 50_000 });
const startProcess = (secret: string, log = (error) => expect.unreachable(error)) =>
  loadRecipe(
    recipe,
    { connect: () => t.cluster.connect({ secret }), console: { error: log } },
    [0, 2, 3],
  );

async function overfill({ cache, cached }, valueBytes: number): Promise<void> {
  const value = "x".repeat(valueBytes);
  for (let at = 0; at < 40; at++) expect(await cached(`${at}`, hourMs, () => value)).toBe(value);
  expect(await cache.count({ prefix: "cache/" })).toBeWithin(1, 40);
  expect(await cached("0", hourMs, () => "missed")).toBe(value);
}

test("a full cache leaves space for sessions and jobs, and stores again after the TTL", async () => {
  await restartWithQuota(t);
  const app = await startProcess(await createKey());
  await overfill(app, 10_000);
  const large = "x".repeat(20_000);
  await call(new BoatStore(t.boat), "set", "id", { ...lasting(hourMs), large });
  expect(await t.boat.queue("mail").add(large)).toMatchObject({ added: true });
  await t.cluster.skip("2h");
  await app.cached("new", hourMs, () => large);
  expect(await app.cached("new", hourMs, () => "missed")).toBe(large);
});

test("an embedded cache serves hits [slow]", async () => {
  const { cached } = await loadRecipe(recipe, { open: openTemporary }, [1, 2]);
  for (const value of [1, 2]) expect(await cached("k", hourMs, () => value)).toBe(1);
});

test("an embedded cache fills only its own store [slow]", async () => {
  const boat = await openTemporary({ memoryBytes: 128 << 20 });
  await overfill(await loadRecipe(recipe, { open: openTemporary }, [1, 2]), 1 << 20);
  expect(await boat.queue("mail").add("ann")).toMatchObject({ added: true });
});

test("a full store is a miss, and its error leads to the guide", async () => {
  await restartWithQuota(t);
  const { cached } = await startProcess(await createKey());
  await fillStore(t.boat);
  for (const value of [1, 2]) expect(await cached("k", hourMs, () => value)).toBe(value);
  expect(await errorOf(t.boat.put("session", "x".repeat(100)))).toMatchObject({
    code: "store-full",
    message: expect.stringContaining("docs/guides/cache.md"),
  });
});

test.each([null, undefined, 0, "text"])(
  "concurrent misses load %p once, until it is deleted",
  async (value) => {
    const { cache, cached } = await startProcess(await createKey());
    const load = mock(async () => value);
    const read = () => cached("k", hourMs, load);
    expect([...(await Promise.all(times(50, read))), await read()]).toEqual(times(51, () => value));
    expect(load).toHaveBeenCalledTimes(1);
    await cache.delete("cache/k");
    await read();
    expect(load).toHaveBeenCalledTimes(2);
  },
);

test("with `cachedOnce`, several processes load once, or once each if the cache is full", async () => {
  const secret = await createKey();
  const processes = await Promise.all(times(3, () => startProcess(secret)));
  const value = "x".repeat(10_000);
  const load = mock(() => t.cluster.advance(50).then(() => value));
  const readAll = (key: string) =>
    Promise.all(processes.flatMap((one) => times(5, () => one.cachedOnce(key, hourMs, load))));
  await readAll("first");
  expect(load).toHaveBeenCalledTimes(1);
  await using _lock = await processes[0].cache.lock("cache/first");
  expect(await readAll("first")).toEqual(times(15, () => value));
  await overfill(processes[0], 10_000);
  expect(await readAll("second")).toEqual(times(15, () => value));
  expect(load).toHaveBeenCalledTimes(1 + processes.length);
});

test("a failed load is not cached, a huge value is a miss, and an outage is an error", async () => {
  const logged = [];
  const { cached } = await startProcess(await createKey(), ({ code }) => logged.push(code));
  expect(await errorOf(cached("k", hourMs, () => Promise.reject("failed")))).toBe("failed");
  expect(await cached("k", hourMs, () => "x".repeat(2 << 20))).toHaveLength(2 << 20);
  expect(logged).toEqual(["value-too-long"]);
  t.cluster.kill(1);
  expect(await errorOf(cached("k", hourMs, () => 1))).toMatchObject({ name: "TimeoutError" });
});

test("the adapters for Keyv and unstorage stay within the cache's quota", async () => {
  const { cache } = await startProcess(await createKey());
  const prefix = "cache/";
  const { getItem, setItem } = boatDriver({ boat: cache, prefix });
  for (const store of [new KeyvBoat(cache, { prefix }), { get: getItem, set: setItem }]) {
    await store.set("k", "small");
    expect((await errorOf(store.set("k", "x".repeat(60_000)))).code).toBe("store-full");
    expect(await store.get("k")).toBe("small");
  }
});
