/** Runs docs/patterns/many-keys.md, and checks its claims. */
import { expect, test } from "bun:test";
import { sampled } from "../../support/harness/sweep.ts";
import { errorOf, requestsOf, times, useBench } from "../library/recipe-support.ts";
import { fillStore, loadRecipe, restartWithQuota, setupsOf } from "./support.ts";

const t = useBench();
const { getMany, getTogether, putTogether } = await loadRecipe("many-keys");
const valuesOf = (entries) => entries.map((entry) => (entry === null ? null : entry.json()));

test.each(sampled(setupsOf(t, "k/"), 2))(
  "%s, entries are in the order of the keys",
  async (_, connect) => {
    const boat = await connect();
    await putTogether(boat, { "k/a": 1, "k/b": 2 });
    for (const read of [getMany, getTogether])
      expect(valuesOf(await read(boat, ["k/b", "k/missing", "k/a"]))).toEqual([2, null, 1]);
  },
);

test("`getTogether` reads at one revision, with one request", async () => {
  await putTogether(t.boat, { a: 0, b: 0 });
  const writes = times(20, (at) => putTogether(t.other, { a: at, b: at }));
  for (const write of writes) {
    const [a, b] = valuesOf(await getTogether(t.boat, ["a", "b"]));
    expect(a).toBe(b);
    await write;
  }
  expect(await requestsOf(() => getTogether(t.boat, ["a", "b", "a"]))).toHaveLength(1);
  expect(await getTogether(t.boat, [])).toEqual([]);
});

test("a transaction reads each key with a TTL once", async () => {
  const keys = times(100, (at) => `session/${at}`);
  await Promise.all(keys.map((key) => t.boat.put(key, 1, { ttlMs: 3_600_000 })));
  const requests = await requestsOf(() => t.boat.transact((tx) => getMany(tx, keys)));
  expect([requests.length, requests.filter((name) => name === "get").length]).toEqual([101, 99]);
});

test("a transaction's later reads return what a first read would have returned", async () => {
  const boat = t.boat.namespace("app/");
  const keys = ["plain", "expiring", "leased", "é".repeat(200), "missing"];
  await boat.put(keys[0], "a");
  await boat.put(keys[1], "b", { ttlMs: 3_600_000 });
  await boat.put(keys[2], "c", { lease: await boat.lease({ ttlMs: 60_000 }) });
  await boat.put(keys[3], "d");
  await boat.put("missing/child", "e");
  const fieldsOf = (entry) => entry && { ...entry, text: entry.text(), json: undefined };
  const asFirst = await Promise.all(keys.map((key) => boat.transact((tx) => tx.get(key))));
  const asLater = await boat.transact(async (tx) => {
    await tx.get("first");
    await Promise.all(keys.map((key) => boat.put(key, "changed")));
    return await getMany(tx, keys);
  });
  expect(asLater.map(fieldsOf)).toEqual(asFirst.map(fieldsOf));
});

test("a full store serves the reads, and rejects the whole write", async () => {
  await restartWithQuota(t);
  await putTogether(t.boat, { a: 1 });
  await fillStore(t.boat);
  expect((await errorOf(putTogether(t.boat, { a: 2, b: "x".repeat(100) }))).code).toBe(
    "store-full",
  );
  for (const read of [getMany, getTogether])
    expect(valuesOf(await read(t.boat, ["a", "b"]))).toEqual([1, null]);
});

test("only a `get` with an array leads to the recipe", async () => {
  const page = "docs/patterns/many-keys.md";
  for (const call of [
    () => t.boat.get(["a"]),
    () => t.boat.namespace("n/").get(["a"]),
    () => t.boat.transact((tx) => tx.get(["a"])),
  ])
    expect(await errorOf(call)).toMatchObject({
      code: "invalid-argument",
      message: expect.stringContaining(page),
    });
  for (const call of [() => t.boat.get(7), () => t.boat.put(["a"], "")])
    expect((await errorOf(call)).message).not.toContain(page);
});
