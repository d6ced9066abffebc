/**
 * Runs a few simulator seeds with all faults and checkers. tests/long/simulation/seeds.test.ts runs
 * more.
 */
import { expect, test } from "bun:test";
import { checkOverlaps, drawOverlapPlan } from "../support/simulator/overlaps.ts";
import { runAndVerify, runSeed } from "../support/simulator/run.ts";

const steps = 900;

test.each([41, 42, 43, 44, 45, 46, 47, 48])(
  "seed %d violates no invariant and converges",
  (seed) => {
    expect(runAndVerify(seed, { steps }).failure).toBeNull();
  },
);

test.each([
  ["delete-range", false],
  ["lease-revoke", true],
])(
  "a member installs a snapshot during a sliced %s and then leads (loads from a file: %p)",
  (command, loadsFromFile) => {
    const plans = Array.from({ length: 50 }, (_, seed) => drawOverlapPlan(seed));
    const plan = plans.find(
      (one) => one.command === command && one.loadsFromFile === loadsFromFile,
    );
    expect(() => checkOverlaps(plan.seed)).not.toThrow();
  },
);

test("the same seed produces the same events [slow]", () => {
  const hashes = new Set();
  for (const seed of [3, 8]) {
    const [one, other] = [runSeed(seed, { steps }), runSeed(seed, { steps })];
    hashes.add(one.hash);
    expect(other.hash).toBe(one.hash);
    expect(other.steps).toBe(one.steps);
    expect([...other.coverage.entries()]).toEqual([...one.coverage.entries()]);
  }
  expect(hashes.size).toBe(2);
});
