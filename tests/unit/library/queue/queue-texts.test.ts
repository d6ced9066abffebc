/** Tests the messages that describe a queue's limits and schedules. */
import { expect, test } from "bun:test";
import { describeLimits, describeOverlap } from "../../../../src/library/queue/queue-texts.ts";

test("limits and overlap settings are described in words", () => {
  expect(describeLimits({})).toEqual([]);
  expect(
    describeLimits({
      limits: { running: 9, runningPerGroup: 2, rate: { jobs: 5, windowMs: 1000 } },
    }),
  ).toEqual(["9 running", "2 running per group", "5 starts in 1s"]);
  expect(describeLimits({ limits: { rate: { jobs: 1, windowMs: 100 } } })).toEqual([
    "1 start in 100ms",
  ]);
  expect(
    [
      {},
      { overlap: "skip" },
      { overlap: "wait" },
      { overlap: "wait", skipped: 1, group: "g" },
      { overlap: "wait", skipped: 2 },
    ].map((fields) => describeOverlap({ name: "s", ...fields })),
  ).toEqual([
    "lets its runs overlap",
    "skips a scheduled run while a run is unfinished; 0 skipped",
    undefined,
    "adds no job while its previous job waits; 1 skipped",
    "delays its next job while a run is unfinished; 2 skipped",
  ]);
});
