/** Helpers for generating random values, built on base/random.ts. */
import { must } from "../base/assert.ts";
import type { Random } from "../base/random.ts";

export const pick = <T>(random: Random, choices: readonly T[]): T =>
  must(choices[random.below(choices.length)], "a choice is one of the choices");

export const randomBytes = (length: number, random: Random): Uint8Array =>
  new Uint8Array(length).map(() => random.below(256));
