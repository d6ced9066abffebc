/** Random choices that only faults and workloads need, beside src/simulator/distributions.ts. */
import { must } from "../../src/base/assert.ts";
import type { Random } from "../../src/base/random.ts";
import { randomFraction } from "../../src/simulator/distributions.ts";

/** Returns true with the given probability. */
export const bernoulli = (random: Random, probability: number): boolean =>
  probability > 0 && randomFraction(random) <= probability;

/** Returns a random choice; its probability is proportional to its weight. */
export function pickWeighted<T extends string | number>(
  random: Random,
  weights: readonly (readonly [T, number])[],
): T {
  let sum = 0;
  for (const [, weight] of weights) sum += weight;
  let left = randomFraction(random) * sum;
  for (const [choice, weight] of weights) {
    left -= weight;
    if (left <= 0 && weight > 0) return choice;
  }
  return must(weights.at(-1), "there is a choice")[0];
}

/** Returns a copy in which one random bit differs. */
export function withFlippedBit(bytes: Uint8Array, random: Random): Uint8Array {
  const bit = random.below(bytes.length * 8);
  return bytes.with(bit >>> 3, bytes[bit >>> 3]! ^ (1 << (bit & 7)));
}
