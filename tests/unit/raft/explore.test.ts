/**
 * Runs the Raft core through random schedules. `SEEDS=5000 bun test explore` runs more seeds, and
 * `SEED=17` runs a single seed.
 */
import { expect, test } from "bun:test";
import type { ExplorationCounts } from "../../support/harness/explore.ts";
import { explore } from "../../support/harness/explore.ts";
import { sweep } from "../../support/harness/sweep.ts";

const steps = 1200;
const only = process.env["SEED"];
const count = Number(process.env["SEEDS"] ?? sweep({ sample: 80, whole: 200 }));
/** The sample must include one of the few runs that keep their log when they install a snapshot. */
const firstSeed = 201;
const seeds =
  only === undefined ? Array.from({ length: count }, (_, at) => firstSeed + at) : [Number(only)];

/** Returns a failure message with the smallest number of steps at which the seed still fails. */
function shortest(seed: number): string {
  for (let length = 0; length <= steps; length++) {
    try {
      explore({ seed, steps: length });
    } catch (error) {
      return `SEED=${seed}, already after ${length} steps: ${(error as Error).message}`;
    }
  }
  return `SEED=${seed} fails no more: the run is not deterministic`;
}

function exploreAll(): ExplorationCounts[] {
  const all: ExplorationCounts[] = [];
  for (const seed of seeds) {
    try {
      all.push(explore({ seed, steps }));
    } catch (error) {
      throw new Error(shortest(seed), { cause: error });
    }
  }
  return all;
}

test("all invariants hold in random runs, and the clusters converge", () => {
  const all = exploreAll();
  if (only !== undefined) return;
  const sum = (mark: keyof ExplorationCounts): number =>
    all.reduce((total, marks) => total + marks[mark], 0);
  // Check that the runs exercised every kind of event.
  expect(sum("elections")).toBeGreaterThan(4 * count);
  expect(sum("committed")).toBeGreaterThan(10 * count);
  expect(sum("truncations")).toBeGreaterThan(count / 10);
  expect(sum("crashes")).toBeGreaterThan(4 * count);
  expect(sum("duplicates")).toBeGreaterThan(4 * count);
  expect(sum("readsConfirmed")).toBeGreaterThan(2 * count);
  expect(sum("readsFailed")).toBeGreaterThan(count / 4);
  expect(sum("changesStarted")).toBeGreaterThan(2 * count);
  expect(sum("changesCommitted")).toBeGreaterThan(2 * count);
  expect(sum("changesRolledBack")).toBeGreaterThan(0);
  expect(sum("leadersRemoved")).toBeGreaterThan(count / 10);
  expect(sum("compactions")).toBeGreaterThan(4 * count);
  expect(sum("installedKeepingLog")).toBeGreaterThan(0);
  expect(sum("installedDiscardingLog")).toBeGreaterThan(count / 4);
});

test("the same seed gives the same run", () => {
  const [seed = 1] = seeds;
  expect(explore({ seed, steps })).toEqual(explore({ seed, steps }));
});
