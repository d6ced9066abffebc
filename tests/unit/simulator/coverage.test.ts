/** Tests when a set of simulator runs counts as having lost coverage. */
import { expect, test } from "bun:test";
import { Coverage, coverageCounters, findLostCoverage } from "../../support/simulator/coverage.ts";

test.each([
  ["repairs-finished", 0, 99, false],
  ["repairs-finished", 2, 100, true],
  ["repairs-finished", 3, 100, false],
  ["snapshots-over-conflict", 5, 200, true],
  ["changes-rolled-back", 15, 500, true],
  ["changes-rolled-back", 16, 500, false],
  ["elections", 0, 199, false],
  ["elections", 0, 200, true],
  ["elections", 1, 5000, false],
  ["repairs-refused", 0, 4999, false],
  ["repairs-refused", 0, 5000, true],
])("%s in %d of %d seeds is lost coverage: %p", (name, found, seeds, isLost) => {
  const seedCounts = new Coverage();
  for (const other of Object.keys(coverageCounters))
    seedCounts.addIfKnown(other, other === name ? found : seeds);
  expect(findLostCoverage(seedCounts, seeds)).toEqual(
    isLost ? [expect.stringContaining(name)] : [],
  );
});
