/** Runs the suite of public behavior against the last release, and its copy against this build. */
import { expect, test } from "bun:test";
import { lastRelease } from "../../../scripts/shared/releases.ts";
import { findBreaks } from "../../support/differential/accepted.ts";
import { compareWithSuite } from "../../support/differential/suite.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

/** The test runs the whole suite twice, in a soak with every setup, and shares the machine. */
const timeoutMs = 30 * 60_000;

test.skipIf(lacksRelease(lastRelease))(
  "every difference from the last release is marked, and every break has an upgrade step",
  async () => {
    const { differences, passedCount } = await compareWithSuite();
    expect(findBreaks(differences)).toEqual([]);
    expect(passedCount).toBeGreaterThan(180);
  },
  timeoutMs,
);
