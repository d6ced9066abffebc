/** Tests Markdown tables and human-readable number formatting. */
import { expect, test } from "bun:test";
import { bytes, counted, markdownTable, number } from "../../../scripts/measure/table.ts";

test("number columns are right-aligned, text columns left-aligned, and | is escaped", () => {
  expect(markdownTable(["what:", "ms"], [["a | b", "1.5"]])).toBe(
    "| what | ms |\n|---|---:|\n| a \\| b | 1.5 |",
  );
});

test.each([
  [0, "0"],
  [0.0123, "0.0123"],
  [1.234, "1.23"],
  [56.78, "56.8"],
  [99.96, "100"],
  [1234.4, "1,234"],
  [1_234_567, "1,234,567"],
  [Number.NaN, "-"],
])("%p is shown as %p", (value, shown) => {
  expect(number(value)).toBe(shown);
});

test.each([
  [0, "0 B"],
  [1023, "1023 B"],
  [1024, "1 KiB"],
  [1536, "1.5 KiB"],
  [150 * 1024 + 1, "150 KiB"],
  [64 << 20, "64 MiB"],
  [-2048, "-2 KiB"],
])("%p bytes is shown as %p", (value, shown) => {
  expect(bytes(value)).toBe(shown);
});

test("counted() picks the singular or plural form", () => {
  expect([counted(1, "turn"), counted(1200, "turn")]).toEqual(["1 turn", "1,200 turns"]);
});
