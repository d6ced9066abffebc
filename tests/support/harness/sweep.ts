/**
 * Lets an expensive test run a sample of its cases in `npm test`. The tier "sweeps"
 * (scripts/verify/tests.ts) runs every test file that imports this module with all cases.
 */
import { test } from "bun:test";
import { posixTest } from "./skip.ts";

const isWholeSweep = process.env["TEST_SWEEPS"] === "1";

/** Chooses between two sizes, counts or lists of cases. */
export const sweep = <Value>({ sample, whole }: { sample: Value; whole: Value }): Value =>
  isWholeSweep ? whole : sample;

/** Returns all cases in a whole sweep, and otherwise every `stride`th one, starting with the first. */
export const sampled = <Case>(cases: readonly Case[], stride: number): Case[] =>
  cases.filter((_, at) => isWholeSweep || at % stride === 0);

/** Defines a test that cannot be made smaller, and so runs only in a whole sweep. */
export function sweepTest(name: string, body: Parameters<typeof test>[1]): void {
  if (isWholeSweep) test(name, body);
}

/** Like `sweepTest`, but the test is skipped on Windows. */
export function posixSweepTest(name: string, body: Parameters<typeof test>[1]): void {
  if (isWholeSweep) posixTest(name, body);
}
