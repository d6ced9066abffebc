/** Tests that this build's store computes exactly what the store of the latest release computes. */
import { beforeAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import { buildRelease } from "../../../scripts/shared/releases.ts";
import { runAllSteps } from "../../../src/base/steps.ts";
import { recordings } from "../../support/harness/application-data.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";
import { replayRecording } from "../../support/harness/replay-recording.ts";
import { lacksRelease } from "../../support/harness/skip.ts";
import { snapshotBlocks } from "../../support/harness/snapshot-blocks.ts";
import { drawProgram } from "../../support/model/programs/draw.ts";
import { features } from "../../support/model/programs/features.ts";
import { play } from "../../support/model/programs/play.ts";
import { latestRelease, loadRelease } from "../../support/model/programs/released.ts";
import { compareStores, loadStoreBuild } from "./compare-stores.ts";

describe.skipIf(lacksRelease(latestRelease))(`next to the store of ${latestRelease}`, () => {
  const builds = [];
  beforeAll(async () => {
    const { tree } = await buildRelease(latestRelease);
    for (const one of [tree, join(import.meta.dir, "../../..")])
      builds.push(await loadStoreBuild(one));
  });

  test.each([...recordings])("the log of level $level replays to the same hash", (recording) => {
    const [old, own] = builds.map(({ definition }) => {
      const { replayed, commitIndex } = runAllSteps(replayRecording(recording, definition));
      expect(replayed.applied).toBe(commitIndex);
      return { hash: replayed.content.hash, blocks: snapshotBlocks(replayed.content) };
    });
    expect(own).toEqual(old);
  });

  const levels = [1, ...recordings.map(({ level }) => level)];
  test.each(levels)("a random log that starts at level %d has the same results", (level) => {
    const kinds = compareStores(builds, { seed: level, level, writes: isSoak ? 10_000 : 600 });
    expect(kinds).toContain("transacted");
    if (level > 1) expect(kinds).toContain("store-full");
  });

  test("a mixed cluster agrees with the model, and its nodes do not diverge", async () => {
    await loadRelease();
    let completeCount = 0;
    for (let seed = 1; seed <= (isSoak ? 100 : 8); seed++) {
      const { setup, steps } = drawProgram(seed, features);
      const releasedNodes = 1 + (seed % 2);
      const { failure, end } = play({ setup: { ...setup, nodes: 3, releasedNodes }, steps });
      expect(failure, `seed ${seed}`).toBeNull();
      if (end === "complete") completeCount += 1;
    }
    expect(completeCount).toBeGreaterThan(4);
  });
});
