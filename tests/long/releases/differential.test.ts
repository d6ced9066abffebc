/**
 * Checks that programs written for the last release produce the same results with this checkout
 * (see tests/support/differential).
 */
import { expect, test } from "bun:test";
import { lastRelease } from "../../../scripts/shared/releases.ts";
import { kinds as allKinds, compareWithRelease } from "../../support/differential/compare.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

const seeds = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10];

/** A probe that the release rejects compares nothing, so each kind needs this many comparisons. */
const countsMin = { examples: 35, types: 500, programs: 10, options: 250, cron: 100 };

test.skipIf(lacksRelease(lastRelease))(
  "programs written for the last release produce the same results",
  async () => {
    // public-suite.test.ts runs the suite.
    const kinds = allKinds.filter((kind) => kind !== "suite");
    const { breaks, counts } = await compareWithRelease({ seeds, kinds });
    expect(breaks).toEqual([]);
    for (const [kind, count] of Object.entries(countsMin))
      expect(counts[kind]).toBeGreaterThanOrEqual(count);
  },
);
