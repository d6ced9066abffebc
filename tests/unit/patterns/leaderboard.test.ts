/** Runs docs/patterns/leaderboard.md, and checks its claims. */
import { expect, test } from "bun:test";
import { sampled } from "../../support/harness/sweep.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { fillStore, loadRecipe, restartWithQuota, setupsOf } from "./support.ts";

const t = useBench();
const { addPoints, top, rankOf } = await loadRecipe("leaderboard");

test.each(sampled(setupsOf(t, "board/"), 2))(
  "%s, players are sorted by score, and ties share a rank",
  async (_, connect) => {
    const boat = await connect();
    const scores = { max: 1e15, ann: 10, bob: 10, cy: 9, zero: 0, di: -2, min: -1e15 };
    const expected = Object.entries(scores).map(([player, score]) => ({ player, score }));
    for (const { player, score } of expected.toReversed()) await addPoints(boat, player, score);
    await addPoints(boat, "ann", 0);
    for (const points of [0.5, 1e15])
      expect(await errorOf(addPoints(boat, "ann", points))).toBeInstanceOf(RangeError);
    expect(await top(boat, 10)).toEqual(expected);
    expect(await top(boat, 2)).toEqual(expected.slice(0, 2));
    const ranks = [...Object.keys(scores), "unknown"].map((player) => rankOf(boat, player));
    expect(await Promise.all(ranks)).toEqual([1, 2, 2, 4, 5, 6, 7, null]);
  },
);

test("concurrent updates in a namespace all count, and leave one entry", async () => {
  const boards = [t.boat, t.other].map((boat) => boat.namespace("week/"));
  await Promise.all(times(20, (at) => addPoints(boards[at % 2], "ann", 1)));
  expect(await top(boards[0], 10)).toEqual([{ player: "ann", score: 20 }]);
  expect([await rankOf(boards[0], "ann"), await rankOf(t.boat, "ann")]).toEqual([1, null]);
});

test("a full store rejects a new player, and keeps the board consistent", async () => {
  await restartWithQuota(t);
  await addPoints(t.boat, "ann", 1);
  await fillStore(t.boat);
  expect((await errorOf(addPoints(t.boat, "bob", 2))).code).toBe("store-full");
  expect(await top(t.boat, 10)).toEqual([{ player: "ann", score: 1 }]);
  expect(await rankOf(t.boat, "bob")).toBeNull();
});
