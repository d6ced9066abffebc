/** Runs the suite of public behavior against releases, and their copies of it against this build. */
import { expect, test } from "bun:test";
import { releaseNames } from "../../../scripts/shared/releases.ts";
import {
  canRunSuite,
  compareWithSuite,
  runReleasedSuite,
} from "../../support/differential/suite.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";
import { oldestAndNewest } from "../../support/harness/soak.ts";

// Releases before 0.5.0 contain no suite that could run against this build.
const withOwnSuite = releaseNames.slice(releaseNames.indexOf("f4ce60a5"));
const latest = releaseNames.at(-1)!;

for (const old of oldestAndNewest(withOwnSuite))
  test.skipIf(lacksRelease(old))(`the suite of ${old} passes with this build`, async () => {
    expect(await runReleasedSuite(old, { later: null, marksFrom: latest })).toEqual([]);
  });

for (const old of isSoak ? releaseNames.filter(canRunSuite) : [latest])
  test.skipIf(lacksRelease(old))(`every difference from ${old} is marked`, async () => {
    const { breaks, passedCount } = await compareWithSuite(old, null);
    expect(breaks).toEqual([]);
    expect(passedCount).toBeGreaterThan(180);
  });

// This test runs only releases, so it is not part of the gate.
test.skipIf(lacksRelease("33629a68") || lacksRelease("ea85b51c"))(
  "the suite detects the breaking changes in ea85b51c [soak]",
  async () => {
    const { breaks } = await compareWithSuite("33629a68", "ea85b51c");
    for (const subject of [
      "is nearly full",
      "still counts toward `concurrency`",
      "`dispose` waits for a handler",
      "unless it runs alone",
      "`inspect` still shows",
    ])
      expect(breaks).toContainEqual(expect.stringContaining(subject));
  },
);
