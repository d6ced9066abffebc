import { expect, test } from "bun:test";
import { timeRange } from "../../../src/page/model/time-axis.ts";

const start = Date.UTC(2030, 0, 1);

test("the time axis starts at the first sample and spans at least ten seconds", () => {
  expect(timeRange([start])).toEqual([start, start + 10_000]);
  expect(timeRange([start, start + 1500])).toEqual([start, start + 10_000]);
  expect(timeRange([start, start + 60_000])).toEqual([start, start + 60_000]);
});

test("a chart without samples has no time range", () => {
  expect(timeRange([])).toEqual([null, null]);
});
