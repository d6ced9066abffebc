/** Reproduces Figure 16 of the Raft paper, with fewer trials than `bun run measure figure-16`. */
import { describe, expect, test } from "bun:test";
import type { DiskDiscipline } from "../../scripts/measure/figure-16/disk.ts";
import { downtimeMs, type Range, syncMs } from "../../scripts/measure/figure-16/election.ts";
import { quantile, rangeName, wideLines } from "../../scripts/measure/figure-16/paper.ts";

/**
 * For nearly all curves, this many trials give a median within 5% of the median of a much larger
 * run.
 */
const trials = 400;

function sortedTrials(
  timeoutMs: Range,
  how: { readonly preVote: boolean; readonly disk: DiskDiscipline },
): readonly number[] {
  return Array.from({ length: trials }, (_, at) =>
    downtimeMs({ timeoutMs, ...how, syncMs }, at + 1),
  ).sort((a, b) => a - b);
}

describe("a crashed leader is replaced as fast as in the paper's Figure 16", () => {
  for (const line of wideLines) {
    test(`with timeouts of ${rangeName(line.timeoutMs)} ms, the median is within 10 percent`, () => {
      const sorted = sortedTrials(line.timeoutMs, { preVote: false, disk: "locked" });
      const median = quantile(sorted, 0.5);
      expect(median).toBeGreaterThan(line.p50 * 0.9);
      expect(median).toBeLessThan(line.p50 * 1.1);
      // Check the shape of the distribution as well as its median. Every election takes at least
      // half a timeout.
      expect(sorted[0]).toBeGreaterThan(line.timeoutMs.min / 2);
      expect(Math.abs(quantile(sorted, 0.1) / line.p10 - 1)).toBeLessThan(0.15);
    });
  }
});

test("with a narrow timeout range, pre-vote makes elections at least 1.5 times faster [slow]", () => {
  const timeoutMs = { min: 150, max: 155 };
  const without = sortedTrials(timeoutMs, { preVote: false, disk: "gated" });
  const withPreVote = sortedTrials(timeoutMs, { preVote: true, disk: "gated" });
  expect(quantile(withPreVote, 0.5)).toBeLessThan(quantile(without, 0.5) / 1.5);
});

test("with a wide timeout range, pre-vote costs less than 10 ms", () => {
  const timeoutMs = { min: 150, max: 300 };
  const without = sortedTrials(timeoutMs, { preVote: false, disk: "gated" });
  const withPreVote = sortedTrials(timeoutMs, { preVote: true, disk: "gated" });
  expect(Math.abs(quantile(withPreVote, 0.5) - quantile(without, 0.5))).toBeLessThan(10);
});

test("with timeouts of 150-151 ms, split votes are frequent, but a leader is always elected [slow]", () => {
  const sorted = sortedTrials({ min: 150, max: 151 }, { preVote: false, disk: "locked" });
  expect(quantile(sorted, 0.5)).toBeGreaterThan(1000);
  expect(sorted.at(-1)).toBeLessThan(30_000);
});

test("the same seed gives the same election", () => {
  const timeoutMs = { min: 150, max: 155 };
  const how = { timeoutMs, preVote: false, disk: "locked", syncMs } as const;
  expect(downtimeMs(how, 7)).toBe(downtimeMs(how, 7));
  expect(downtimeMs(how, 7)).not.toBe(downtimeMs(how, 8));
});
