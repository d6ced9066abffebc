/**
 * The random number interface, and a seeded generator that produces the same sequence on every
 * machine.
 */
import { assert } from "./assert.ts";

export interface Random {
  /** Returns a random integer in the range `[0, exclusiveMax)`. */
  readonly below: (exclusiveMax: number) => number;
}

/** Returns a random integer between `min` and `max`, inclusive. */
export function between(random: Random, range: { min: number; max: number }): number {
  assert(range.min <= range.max, "min is at most max");
  return range.min + random.below(range.max - range.min + 1);
}

/**
 * Creates an sfc32 random number generator from an integer seed of up to 53 bits. The generator is
 * not cryptographically secure. It keeps its state in signed 32-bit integers, the fastest number
 * type in a JavaScript engine.
 */
export function seededRandom(seed: number): Random {
  let a = 0x9e3779b9 | 0;
  let b = seed | 0;
  let c = Math.floor(seed / 2 ** 32) | 0;
  let d = 1;
  const next = (): number => {
    const sum = (a + b + d) | 0;
    d = (d + 1) | 0;
    a = b ^ (b >>> 9);
    b = (c + (c << 3)) | 0;
    c = (((c << 21) | (c >>> 11)) + sum) | 0;
    return sum >>> 0;
  };
  for (let round = 0; round < 16; round++) next();
  return {
    below(exclusiveMax: number): number {
      assert(exclusiveMax >= 1, "exclusiveMax is at least 1");
      if (exclusiveMax <= 2 ** 32) return Math.floor((next() / 2 ** 32) * exclusiveMax);
      return Math.floor(((next() * 2 ** 21 + (next() >>> 11)) / 2 ** 53) * exclusiveMax);
    },
  };
}
