/** Tests the formatting and parsing of request IDs. */
import { expect, test } from "bun:test";
import { formatRequestId, parseRequestId } from "../../../src/client/request.ts";

test("request IDs can be formatted and parsed, and malformed strings are rejected", () => {
  expect(formatRequestId({ session: 12, sequence: 3 })).toBe("12-3");
  expect(parseRequestId("12-3")).toEqual({ session: 12, sequence: 3 });
  for (const text of [
    "",
    "12",
    "0-1",
    "1-0",
    "-1-2",
    "1-2-3",
    " 1-2",
    "1.5-2",
    "1-9999999999999999",
    "1-281474976710656",
  ]) {
    expect(parseRequestId(text)).toBeNull();
  }
});
