/**
 * Random mutations of bytes and text, and the random-choice helpers that all input generators
 * share.
 */
import * as fc from "fast-check";
import { xorshift128plus } from "pure-rand/generator/xorshift128plus";
import { concat } from "../../../src/base/bytes.ts";
import type { Random } from "../../../src/base/random.ts";
import { randomBytes } from "../../../src/simulator/distributions.ts";

export const oneIn = (random: Random, count: number): boolean => random.below(count) === 0;

/** Returns a random element of `choices`, which may include null. */
export const pick = <Value>(random: Random, choices: readonly Value[]): Value =>
  choices[random.below(choices.length)] as Value;

export const times = <Item>(count: number, create: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => create(at));

/** Calls one of the functions, chosen at random, and returns its result. */
export const anyOf = <Value>(random: Random, ...choices: readonly (() => Value)[]): Value =>
  pick(random, choices)();

/** Returns a random size from 1 to `max`. Every order of magnitude is equally likely. */
export const anySize = (random: Random, max: number): number =>
  Math.round(max ** (random.below(1001) / 1000));

/** fast-check prefers small and extreme values in one of this many choices. */
const edgeCaseOdds = 2;

export const sampleOf = <Value>(random: Random, arbitrary: fc.Arbitrary<Value>): Value =>
  arbitrary.generate(new fc.Random(xorshift128plus(random.below(2 ** 31))), edgeCaseOdds).value;

/**
 * Returns a power of two at which a numeric type or size limit typically ends, or a number that is
 * off by one from it.
 */
export const edgeNumber = (random: Random): number =>
  2 ** pick(random, [0, 1, 7, 8, 14, 16, 20, 24, 31, 32, 47, 48]) + random.below(3) - 1;

/**
 * Picks the total length, in bytes, of a repeated section of input. It can be up to 1 MiB, because
 * superlinear parsing time only shows up on long inputs.
 */
export const floodBytes = (random: Random): number =>
  anySize(random, oneIn(random, 8) ? 1 << 20 : 1 << 12);

export function repeatBytes(part: Uint8Array, count: number): Uint8Array {
  return part.length === 0 ? part : new Uint8Array(Buffer.alloc(part.length * count, part));
}

/**
 * Applies one to three random mutations to a copy of `original`. Some mutations splice in bytes
 * from `other`.
 */
export function mutateBytes(random: Random, original: Uint8Array, other = original): Uint8Array {
  let bytes = original;
  for (let left = oneIn(random, 3) ? 2 + random.below(2) : 1; left > 0; left--) {
    const at = random.below(bytes.length + 1);
    const length = Math.min(anySize(random, 64), bytes.length - at);
    const replace = (count: number, part: ArrayLike<number>): Uint8Array =>
      concat([bytes.subarray(0, at), Uint8Array.from(part), bytes.subarray(at + count)]).slice();
    const overwrite = (part: readonly number[]): Uint8Array =>
      replace(part.length, part).slice(0, bytes.length);
    const number = (): number[] => {
      const value = edgeNumber(random);
      const digits = times(pick(random, [1, 2, 3, 4, 6]), (at) => (value / 256 ** at) & 0xff);
      return oneIn(random, 2) ? digits : digits.reverse();
    };
    bytes = anyOf(
      random,
      () => overwrite([(bytes[at] ?? 0) ^ (1 << random.below(8))]),
      () => overwrite([(bytes[at] ?? 0) + pick(random, [-2, -1, 1, 2])]),
      () => overwrite(times(length, () => 0)),
      () => overwrite(number()),
      () => overwrite(number()),
      () => replace(bytes.length, []),
      () => replace(length, []),
      () => replace(0, randomBytes(anySize(random, 16), random)),
      () => replace(length, other.subarray(random.below(other.length + 1)).subarray(0, 64)),
      () => {
        const count = Math.ceil(floodBytes(random) / (length || 1));
        return replace(0, repeatBytes(bytes.subarray(at, at + length), count));
      },
    );
  }
  return bytes;
}

/**
 * Applies one to three random mutations to a string. Some mutations insert `tokens`, which are
 * pieces of the format's syntax.
 */
export function mutateText(random: Random, original: string, tokens: readonly string[]): string {
  let text = original;
  for (let left = 1 + random.below(3); left > 0; left--) {
    const at = random.below(text.length + 1);
    const part = text.slice(at, at + anySize(random, 24));
    const replace = (count: number, by: string): string =>
      text.slice(0, at) + by + text.slice(at + count);
    const flood = (unit: string): string =>
      unit.repeat(Math.ceil(floodBytes(random) / (unit.length || 1)));
    text = anyOf(
      random,
      () => replace(0, pick(random, tokens)),
      () => replace(part.length, pick(random, tokens)),
      () => replace(part.length, ""),
      () => replace(text.length, ""),
      () => replace(1, String.fromCharCode(anySize(random, 0xffff))),
      () => replace(0, flood(part)),
      () => replace(0, flood(times(1 + random.below(3), () => pick(random, tokens)).join(""))),
    );
  }
  return text;
}

/** Splits the bytes into up to 16 random chunks, as a socket or a file might deliver them. */
export function cut(random: Random, bytes: Uint8Array): readonly Uint8Array[] {
  const ends = times(anySize(random, 16) - 1, () => random.below(bytes.length + 1));
  const sorted = [...new Set([...ends, bytes.length])].sort((a, b) => a - b);
  return sorted.map((end, at) => bytes.slice(sorted[at - 1] ?? 0, end));
}
