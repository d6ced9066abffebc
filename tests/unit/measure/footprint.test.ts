/**
 * Tests the footprint measurements: memory usage reported by the operating system, growth over
 * time, and the results table.
 */
import { describe, expect, test } from "bun:test";
import { growth } from "../../../scripts/measure/footprint/growth.ts";
import { memoryOf, parseRollup } from "../../../scripts/measure/footprint/memory.ts";
import { notMeasured, row, rowsTable } from "../../../scripts/measure/footprint/row.ts";

const rollup = [
  "00200000-7fff01234000 ---p 00000000 00:00 0                              [rollup]",
  "Rss:               58368 kB",
  "Pss:               25088 kB",
  "Pss_Dirty:         14000 kB",
  "Shared_Clean:      44032 kB",
  "Private_Clean:       512 kB",
  "Private_Dirty:     13824 kB",
  "",
].join("\n");

describe("a process's memory usage", () => {
  test("is parsed into bytes, with private memory as the sum of clean and dirty", () => {
    const memory = { rss: 58_368 * 1024, pss: 25_088 * 1024, own: 14_336 * 1024 };
    expect(parseRollup(rollup)).toEqual(memory);
  });

  test("is null if a value is missing", () => {
    expect(parseRollup(rollup.replace("Private_Dirty", "Private"))).toBeNull();
    expect(parseRollup("")).toBeNull();
  });

  test("is null for a process that does not exist", () => {
    expect(memoryOf(2 ** 30)).toBeNull();
  });
});

describe("the growth of a series", () => {
  test("compares the minimums of its two halves", () => {
    expect(growth([50, 40, 90, 80, 60, 120])).toBe(1.5);
    expect(growth([40, 50, 60, 70, 80, 90])).toBe(1.75);
  });

  test("ignores temporary peaks", () => {
    expect(growth([40, 90, 50, 120, 40, 170])).toBe(1);
  });

  test("ignores the middle value if the length is odd", () => {
    expect(growth([10, 1, 20])).toBe(2);
  });

  test("is 1 for a series that is too short", () => {
    expect(growth([1])).toBe(1);
    expect(growth([])).toBe(1);
  });
});

test("the table shows each result, or the reason it was not measured", () => {
  const rows = [row("start", "7 ms"), notMeasured("memory", "needs /proc")];
  expect(rowsTable(rows).split("\n").slice(2)).toEqual([
    "| start | 7 ms |",
    "| memory | not measured: needs /proc |",
  ]);
});
