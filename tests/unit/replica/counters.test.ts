/** Tests the counter for the durations that a node reports. */
import { expect, test } from "bun:test";
import { DurationCounter } from "../../../src/replica/counters.ts";

test("the total includes the count and the sum of all recorded durations", () => {
  const counter = new DurationCounter();
  for (const ms of [1, 20, 300]) counter.add(ms);
  const { counts, sumMs } = counter.total;
  expect([counts.reduce((sum, count) => sum + count), sumMs]).toEqual([3, 321]);
});
