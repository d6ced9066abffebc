/** Tests when a BullMQ schedule needs no replacement. */
import { expect, test } from "bun:test";
import { describeBounds } from "../../../src/adapters/bullmq/bounds.ts";

test.each([
  [{ endDate: 1000 }, true],
  [{ endDate: 1001 }, false],
  [{ limit: 2, count: 2 }, true],
  [{ limit: 2, count: 1 }, false],
])("at time 1000, a due schedule with %j has ended: %p", (repeat, hasEnded) => {
  const next = { dueAt: 900, isDelayed: false };
  const schedule = { name: "s", repeat, timing: { everyMs: 100 }, next };
  expect(describeBounds(schedule, 1000).hasEnded).toBe(hasEnded);
});
