/** Tests the statistics that summarize repeated measurements. */
import { describe, expect, test } from "bun:test";
import { median, quantile, spread, summary } from "../../../scripts/measure/statistics.ts";

describe("the median", () => {
  test("is the middle value of unsorted input, which is left unmodified", () => {
    const numbers = [30, 1, 200];
    expect(median(numbers)).toBe(30);
    expect(numbers).toEqual([30, 1, 200]);
  });

  test("of an even number of values is the mean of the two middle ones", () => {
    expect(median([4, 1, 2, 100])).toBe(3);
  });

  test("sorts numerically", () => {
    expect(median([9, 10, 100])).toBe(10);
  });

  test("of an empty list is NaN", () => {
    expect(median([])).toBeNaN();
  });
});

test("a quantile is always one of the values, with 0 as the minimum and 1 as the maximum", () => {
  const numbers = Array.from({ length: 100 }, (_, at) => 100 - at);
  expect(quantile(numbers, 0.99)).toBe(99);
  expect(quantile(numbers, 0)).toBe(1);
  expect(quantile(numbers, 1)).toBe(100);
  expect(quantile([7], 0.5)).toBe(7);
});

test("the spread is the range relative to the median", () => {
  expect(spread(summary([90, 100, 140]))).toBe(0.5);
  expect(spread(summary([3]))).toBe(0);
  expect(spread(summary([0, 0, 5]))).toBe(0);
});
