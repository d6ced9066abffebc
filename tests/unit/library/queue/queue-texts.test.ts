/** Tests the messages that describe a queue's state and limits. */
import { expect, test } from "bun:test";
import {
  describeBlock,
  describeLimits,
  describeOverlap,
  labelOfQueue,
} from "../../../../src/library/recipes/queue/queue-texts.ts";

test.each([
  [{}, undefined, undefined],
  [{ isPaused: true }, "paused", undefined],
  [{ blockedBy: "pause", isPaused: true }, "paused", "the queue is paused"],
  [{ blockedBy: "pause" }, "groups paused", "every group with waiting jobs is paused"],
  [{ blockedBy: "no-worker" }, "no worker", "no worker is taking jobs"],
  [{ blockedBy: "rate" }, "rate limit", "a worker's rate limit has been reached"],
  [{ blockedBy: "rate", limits: { rate: {} } }, "rate limit", "the rate limit has been reached"],
  [
    { blockedBy: "running", limits: { running: 2 } },
    "running limit",
    "the queue's limit on running jobs has been reached",
  ],
  ...[{ running: 3 }, undefined].map((limits) => [
    { blockedBy: "running", limits },
    "running limit",
    "every group with waiting jobs has reached its limit on running jobs",
  ]),
])("a queue summary with %j gets the right label and blocking reason", (fields, label, reason) => {
  const summary = { running: 2, ...fields };
  expect([labelOfQueue(summary), describeBlock(summary)]).toEqual([label, reason]);
});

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
    [{}, { overlap: "skip" }, { overlap: "wait" }, { overlap: "wait", skipped: 2 }].map(
      describeOverlap,
    ),
  ).toEqual([
    undefined,
    "skips a scheduled run while a run is unfinished; 0 skipped",
    "delays its next job while a run is unfinished",
    "delays its next job while a run is unfinished; 2 skipped",
  ]);
});
