/**
 * Tests the parsing of durations, sizes, counts and node IDs, and the suggestions for misspelled
 * words.
 */
import { expect, test } from "bun:test";
import { formatDuration, parseDuration } from "../../../src/base/duration.ts";
import {
  duration,
  durationIn,
  formatSize,
  moment,
  parseCount,
  parseNodeList,
  parseNodeName,
  parseSize,
  parseValue,
} from "../../../src/cli/args/flag-values.ts";
import { closestMatch, editDistance } from "../../../src/cli/args/usage-errors.ts";
import { fc } from "../../support/harness/properties.ts";

test.each([
  ["250ms", 250],
  ["2s", 2000],
  ["1.5s", 1500],
  ["1m", 60_000],
  ["2h", 7_200_000],
  ["0", 0],
  ["0.001s", 1],
  ["1.1s", 1100],
  ["4.35m", 261_000],
  [".5s", 500],
  ["1h30m", 5_400_000],
  ["1h 30min", 5_400_000],
  ["1H30M", 5_400_000],
  ["1h0m0s", 3_600_000],
  ["1m30.5s", 90_500],
  ["1s500ms", 1500],
  ["2000µs", 2],
  ["7d", 604_800_000],
  ["1w", 604_800_000],
  ["30 s", 30_000],
  ["30\u00a0s", 30_000],
  ["30S", 30_000],
  [" 5sec\r", 5000],
  ["2 hours", 7_200_000],
  ["1 day 1 minute", 86_460_000],
  ["PT1M30S", 90_000],
  ["P1DT2H", 93_600_000],
] as const)("the duration %j is %d ms", (text, ms) => {
  expect(parseDuration(text)).toBe(ms);
});

test.each([
  "",
  "5",
  "-5s",
  "1h30",
  "1 2s",
  "1,5s",
  "1e3ms",
  "s",
  "0.5ms",
  "1µs",
  "1M",
  "1M 2w",
  "6M1d",
  "1M 30m",
  "P1M",
  "P",
  "1y",
  "1h-5m",
  "999999999999w",
  "9e99s",
  "Infinitys",
])("%p is not a duration", (text) => {
  expect(parseDuration(text)).toBeNull();
});

test.each([
  ["64KiB", 65_536],
  ["1MiB", 1_048_576],
  ["1.5kib", 1536],
  ["1 MiB", 1_048_576],
  ["512", 512],
  ["512B", 512],
  ["4GiB", 4_294_967_296],
] as const)("the size %s is %d bytes", (text, bytes) => {
  expect(parseSize(text)).toBe(bytes);
});

test.each(["", "1KB", "1M", "-1", "0.5", "0.3KiB"])("%p is not a size", (text) => {
  expect(parseSize(text)).toBeNull();
});

test("formatted durations and sizes are parsed back exactly", async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 0, max: 1e12 }), (n) => {
      expect(parseDuration(formatDuration(n))).toBe(n);
      expect(parseSize(formatSize(n))).toBe(n);
    }),
  );
});

test("a count must consist of digits only and be a safe integer", () => {
  expect(parseCount("42")).toBe(42);
  for (const text of ["", "-1", "1.0", "0x10", "1e3", " 1", "99999999999999999999"]) {
    expect(parseCount(text)).toBeNull();
  }
});

test("a node ID can be written as 3 or node3", () => {
  expect(parseNodeName("3")).toBe(parseNodeName("node3"));
  expect(parseNodeName("3") as number).toBe(3);
  for (const text of ["0", "03", "node", "node0", "Node3", "3 ", "65536", "-1", ""]) {
    expect(parseNodeName(text)).toBeNull();
  }
});

test("a list of nodes must not contain duplicates", () => {
  expect(parseNodeList("1, node2") as number[] | null).toEqual([1, 2]);
  expect(parseNodeList("1,1")).toBeNull();
  expect(parseNodeList("1,,2")).toBeNull();
});

test("a misspelled word gets a suggestion, but an unrelated word does not", () => {
  const known = ["status", "stop", "restart", "partition"];
  expect(closestMatch("statsu", known)).toBe("status");
  expect(closestMatch("part", known)).toBe("partition");
  expect(closestMatch("tsop", known)).toBe("stop");
  expect(closestMatch("explode", known)).toBeNull();
});

test("swapping two adjacent characters has an edit distance of 1", () => {
  expect(editDistance("ab", "ba")).toBe(1);
  expect(editDistance("kitten", "sitting")).toBe(3);
  expect(editDistance("", "abc")).toBe(3);
});

test.each([
  ["30", "the number needs a unit"],
  ["-5s", "a duration cannot be negative"],
  ["1M", "M could mean minutes or months; use"],
  ["1M 12h", "M could mean minutes or months; use"],
  ["2 months", "months and years vary in length"],
  ["1y", "months and years vary in length"],
  ["P1M", "months and years vary in length"],
  ["1,5s", "a comma could be a thousands separator or a decimal mark; omit"],
  ["1:30", "a colon is ambiguous; use"],
  ["soon", "expected a duration"],
])("a flag rejects the duration %p: %s", (value, cause) => {
  for (const type of [duration, durationIn({ min: 1, max: 1000 })])
    expect(() => parseValue(type, { source: "--ttl", value })).toThrow(`(${cause}`);
});

test.each([
  ["10m", "it is a duration"],
  ["2040-02-30 12:00Z", "there is no such day"],
  ["1970-01-02 12:00Z", "expected a date and time from 1974 to 3999"],
])("a flag rejects the timestamp %p: %s", (value, cause) => {
  expect(() => parseValue(moment, { source: "--expires-at", value })).toThrow(`(${cause}`);
});
