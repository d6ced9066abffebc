/**
 * Random helpers that only faults and workloads need. They supplement
 * src/simulator/distributions.ts.
 */
import { must } from "../../../src/base/assert.ts";
import type { Random } from "../../../src/base/random.ts";
import { pick } from "../../../src/simulator/distributions.ts";

export const randomFraction = (random: Random): number => (random.below(2 ** 30) + 1) / 2 ** 30;

/** Returns an exponentially distributed waiting time. */
export const exponential = (random: Random, mean: number): number =>
  -Math.log(randomFraction(random)) * mean;

/** Returns `count` random elements in their original order, or all elements if there are fewer. */
export function sample<T>(random: Random, choices: readonly T[], count: number): readonly T[] {
  const rest = new Set(choices.keys());
  while (rest.size > Math.max(0, choices.length - count)) rest.delete(pick(random, [...rest]));
  return choices.filter((_, at) => !rest.has(at));
}

/** Returns true with the given probability. */
export const bernoulli = (random: Random, probability: number): boolean =>
  probability > 0 && randomFraction(random) <= probability;

/** Picks one of the choices at random, with a probability proportional to its weight. */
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

/** Returns a copy of `bytes` with one random bit flipped. */
export function withFlippedBit(bytes: Uint8Array, random: Random): Uint8Array {
  const bit = random.below(bytes.length * 8);
  return bytes.with(bit >>> 3, bytes[bit >>> 3]! ^ (1 << (bit & 7)));
}
