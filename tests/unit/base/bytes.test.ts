/** Tests UTF-8 encoding, and which buffers are freed. */
import { expect, test } from "bun:test";
import {
  encodeUtf8,
  freeBytes,
  freedBytesMinDefault as freedBytesMin,
  setFreedBytesMin,
} from "../../../src/base/bytes.ts";

test("text is encoded as UTF-8, whether or not it is short and ASCII", () => {
  for (const end of ["", "\0", "\x7f", "\x80", "\xff", "€", "\ud800"])
    for (const text of [end, "a".repeat(63) + end, "a".repeat(64) + end])
      expect(encodeUtf8(text)).toEqual(new TextEncoder().encode(text));
});

test.each([
  ["a large buffer", [freedBytesMin, 0, freedBytesMin], true],
  ["a buffer with one spare byte", [freedBytesMin + 1, 0, freedBytesMin], true],
  ["a small buffer", [freedBytesMin - 1, 0, freedBytesMin - 1], false],
  ["the start of a larger buffer", [freedBytesMin + 2, 0, freedBytesMin], false],
  ["the end of a larger buffer", [freedBytesMin + 1, 1, freedBytesMin + 1], false],
])(
  "freeBytes frees only a large buffer that is passed whole: %s %j -> %p",
  (_, [length, from, to], isFreed) => {
    const bytes = new Uint8Array(length);
    setFreedBytesMin(freedBytesMin);
    freeBytes(bytes.subarray(from, to));
    setFreedBytesMin(1);
    expect(bytes.length).toBe(isFreed ? 0 : length);
  },
);

test("a buffer that is freed twice had two owners, which is a bug", () => {
  const bytes = new Uint8Array(freedBytesMin);
  freeBytes(bytes);
  expect(() => freeBytes(bytes)).toThrow("a buffer is freed once");
  freeBytes(new Uint8Array(0));
});
