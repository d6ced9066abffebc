/** Random distributions on top of base/random.ts. */
import { must } from "../base/assert.ts";
import type { Random } from "../base/random.ts";

export const randomFraction = (random: Random): number => (random.below(2 ** 30) + 1) / 2 ** 30;

/** Returns an exponentially distributed waiting time. */
export const exponential = (random: Random, mean: number): number =>
  -Math.log(randomFraction(random)) * mean;

export const pick = <T>(random: Random, choices: readonly T[]): T =>
  must(choices[random.below(choices.length)], "a choice is one of the choices");

/** Returns `count` random elements in their original order, or all if there are fewer. */
export function sample<T>(random: Random, choices: readonly T[], count: number): readonly T[] {
  const rest = new Set(choices.keys());
  while (rest.size > Math.max(0, choices.length - count)) rest.delete(pick(random, [...rest]));
  return choices.filter((_, at) => !rest.has(at));
}

export const randomBytes = (length: number, random: Random): Uint8Array =>
  new Uint8Array(length).map(() => random.below(256));
