/** Tests how the web UI splits a long value into parts. */
import { expect, test } from "bun:test";
import { partAround, partFrom, partLimits } from "../../../src/page/model/text-parts.ts";

test.each([
  ["short lines", "a\n".repeat(30_000)],
  ["one line of surrogate pairs", `a${"😀".repeat(60_000)}`],
  ["lines of all lengths", `a\n${"b".repeat(120_000)}\n${"c".repeat(40_000)}\nd`],
])("text with %s is split into small, well-formed parts that cover all of it", (_, text) => {
  const parts = [];
  for (let from = 0; from < text.length; from += parts.at(-1).length)
    parts.push(text.slice(from, partFrom(text, from).to));
  expect(parts.join("")).toBe(text);
  for (const part of parts) {
    expect(part.isWellFormed() && part.length <= partLimits.characters).toBe(true);
    expect(part.split("\n").length).toBeLessThanOrEqual(partLimits.lines + 1);
  }
  for (const at of [0, 3999, 4000, 50_001, text.length]) {
    const { from, to } = partAround(text, at);
    expect(from <= at && at <= to, `${at}`).toBe(true);
  }
});
