/** Tests the operating system's random numbers, which are fetched in bulk into a pool. */
import { expect, test } from "bun:test";
import { systemRandom } from "../../../src/platform/system.ts";

test("no number repeats, even after the pool has been refilled several times", () => {
  const random = systemRandom();
  const drawn = Array.from({ length: 1000 }, () => random.below(2 ** 48));
  expect(new Set(drawn).size).toBe(drawn.length);
  expect(drawn.every(Number.isSafeInteger)).toBe(true);
});
