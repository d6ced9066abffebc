/** Tests how the web UI formats times. */
import { expect, test } from "bun:test";
import { formatTime } from "../../../src/page/format.ts";

test("a formatted time always has three digits for milliseconds", () => {
  const second = Date.parse("2030-01-01T00:00:07Z");
  expect([5, 50, 500].map((ms) => formatTime(second + ms).slice(-6))).toEqual([
    "07.005",
    "07.050",
    "07.500",
  ]);
});
