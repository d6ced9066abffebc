/**
 * Lets an expensive test run a sample of its cases in `npm test`. The tier "sweeps"
 * (scripts/verify/tests.ts) runs every test file that imports this module with all cases.
 */

const isWholeSweep = process.env["TEST_SWEEPS"] === "1";

/** Chooses between two sizes, counts or lists of cases. */
export const sweep = <Value>({ sample, whole }: { sample: Value; whole: Value }): Value =>
  isWholeSweep ? whole : sample;

/** Returns all cases in a whole sweep, and otherwise every `stride`th one, starting with the first. */
export const sampled = <Case>(cases: readonly Case[], stride: number): Case[] =>
  cases.filter((_, at) => isWholeSweep || at % stride === 0);
