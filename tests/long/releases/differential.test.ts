/**
 * Checks that programs written for the last release produce the same results with this checkout
 * (see tests/support/differential). That release has passed the same check against its
 * predecessor, which only a soak run compares again.
 */
import { expect, test } from "bun:test";
import { releaseNames } from "../../../scripts/shared/releases.ts";
import { kinds as allKinds, compareReleases } from "../../support/differential/compare.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

const seeds = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10];

for (const old of releaseNames.slice(isSoak ? -2 : -1)) {
  test.skipIf(lacksRelease(old))(
    `programs written for ${old} produce the same results`,
    async () => {
      // public-suite.test.ts runs the suite.
      const kinds = allKinds.filter((kind) => kind !== "suite");
      const { breaks, counts } = await compareReleases({ old, new: null, seeds, kinds });
      expect(breaks).toEqual([]);
      // A probe that the release rejects compares nothing, so require a minimum number of
      // comparisons.
      const countsMin = {
        examples: 35,
        types: 500,
        methods: 900,
        programs: 10,
        options: 250,
        cron: 100,
      };
      for (const [kind, count] of Object.entries(countsMin))
        expect(counts[kind]).toBeGreaterThanOrEqual(count);
    },
  );
}

// These tests run only releases, so they are not part of the gate.
test.skipIf(lacksRelease("8616dc7d"))(
  "the comparison detects the breaking changes in 0.4.0 [soak]",
  async () => {
    const kinds = ["types", "options", "cron"];
    const { breaks } = await compareReleases({ old: "8616dc7d", new: "33629a68", seeds, kinds });
    const known = [
      /^cron /,
      /^option work.*backoffMs: a countdown from -1/,
      /^type work of .*TS2322|TS2345/,
    ];
    expect(breaks).toEqual(
      expect.arrayContaining(known.map((pattern) => expect.stringMatching(pattern))),
    );
  },
);

test.skipIf(lacksRelease("33629a68"))(
  "the comparison detects that a new overload breaks mocks and wrappers [soak]",
  async () => {
    const kinds = ["methods"];
    const { breaks } = await compareReleases({ old: "33629a68", new: "ea85b51c", seeds, kinds });
    expect(breaks).toContainEqual(expect.stringMatching(/^method Queue#cancel .* as a mock/));
    expect(breaks).toContainEqual(expect.stringMatching(/^method Queue#cancel .* as a wrapper/));
  },
);
