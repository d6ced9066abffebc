/**
 * Runs the corruption grid, which covers all 4096 combinations of damage to 4 entries on 3 servers.
 * An undamaged majority serves all values, and an undamaged minority serves no linearizable read.
 */
import { expect, test } from "bun:test";
import { sampled } from "../support/harness/sweep.ts";
import { grid, playCase, writeJournals } from "./corruption-grid.ts";

const goodServers = (of: number): number =>
  [0, 1, 2].filter((server) => ((of >> (server * grid.entries)) & 0xf) === 0).length;

const cases = Map.groupBy(Array(grid.cases).keys(), goodServers);

// Each server is undamaged in 1 of 16 combinations, so the counts are 1, 3 * 15, 3 * 15^2 and 15^3.
test.each([
  { good: 3, outcome: "served", count: 1, stride: 1 },
  { good: 2, outcome: "served", count: 45, stride: 2 },
  { good: 1, outcome: "no-quorum", count: 675, stride: 29 },
  { good: 0, outcome: "no-quorum", count: 3375, stride: 97 },
])(
  "with $good of 3 servers undamaged, the outcome is $outcome [slow]",
  ({ good, outcome, count, stride }) => {
    const journals = writeJournals();
    expect(cases.get(good)).toHaveLength(count);
    for (const of of sampled(cases.get(good), stride))
      expect(playCase(journals, of), `combination ${of}`).toBe(outcome);
  },
);
