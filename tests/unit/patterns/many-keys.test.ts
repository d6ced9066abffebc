/** Runs docs/patterns/many-keys.md, and checks its claims. */
import { expect, test } from "bun:test";
import { sampled } from "../../support/harness/sweep.ts";
import { errorOf, useBench } from "../library/recipe-support.ts";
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

test.each([
  ["getMany", getMany, [1, 2]],
  ["getTogether", getTogether, [1, 1]],
])("`%s` treats a write between two reads as the page says", async (_, read, expected) => {
  await putTogether(t.boat, { a: 1, b: 1 });
  // These keys delay the second read until another client has changed both values.
  const keys = {
    map(get) {
      const first = get("a");
      const written = first.then(() => putTogether(t.other, { a: 2, b: 2 }));
      return [first, written.then(() => get("b"))];
    },
  };
  expect(valuesOf(await read(t.boat, keys))).toEqual(expected);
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
