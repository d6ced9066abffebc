/**
 * Failures are identified by their seeds, so a seed must produce the same run on every machine and
 * in later versions.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";

const firstNumbers: readonly (readonly [number, readonly number[]])[] = [
  [1, [463, 1483619830, 227407032978620, 4]],
  [17, [240, 2592347317, 196989245001668, 4]],
  [2 ** 48 - 1, [797, 153451927, 207221042833972, 2]],
];

for (const [seed, numbers] of firstNumbers) {
  test(`the first numbers generated from seed ${seed} never change`, () => {
    const random = seededRandom(seed);
    expect([1000, 2 ** 32, 2 ** 48, 6].map((max) => random.below(max))).toEqual([...numbers]);
  });
}
