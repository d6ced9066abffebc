/** How the web UI writes times. */
import { expect, test } from "bun:test";
import { formatTime } from "../../../src/page/format.ts";

test("a time of day always has three digits for its milliseconds", () => {
  const second = Date.parse("2030-01-01T00:00:07Z");
  expect([5, 50, 500].map((ms) => formatTime(second + ms).slice(-6))).toEqual([
    "07.005",
    "07.050",
    "07.500",
  ]);
});
