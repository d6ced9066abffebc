/** Tests the progress that is reported while a journal is being opened. */
import { expect, test } from "bun:test";
import { storeDefinition } from "../../../src/store/machine.ts";
import { recordings } from "../../support/harness/application-data.ts";
import { replayRecording } from "../../support/harness/replay-recording.ts";

test("the progress of each stage of a start rises to about 100 %, and never beyond", () => {
  const steps = replayRecording(recordings.at(-1)!, storeDefinition());
  const stages = Map.groupBy(steps, (progress) => progress?.activity);
  expect([...stages.keys()]).toEqual([
    "checking its log",
    "loading its snapshot",
    "applying its log",
  ]);
  for (const [activity, reports] of stages) {
    const shares = reports.map(({ done, total }) => done / total);
    expect(shares, activity).toEqual(shares.toSorted((a, b) => a - b));
    expect(shares[0], activity).toBeGreaterThanOrEqual(0);
    expect(shares.at(-1), activity).toBeGreaterThan(0.9);
    expect(shares.at(-1), activity).toBeLessThanOrEqual(1);
  }
});
