/** Tests UTF-8 encoding, and how much memory stays allocated for received bytes and their slices. */
import { expect, test } from "bun:test";
import { encodeUtf8, freeBytes, freedBytesMin, sliceForKeeping } from "../../../src/base/bytes.ts";

const retainedBytes = (all: number, length: number): number =>
  sliceForKeeping(new Uint8Array(all), 7, 7 + length).buffer.byteLength;

test("text is encoded as UTF-8, whether or not it is short and ASCII", () => {
  for (const end of ["", "\0", "\x7f", "\x80", "\xff", "€", "\ud800"])
    for (const text of [end, "a".repeat(63) + end, "a".repeat(64) + end])
      expect(encodeUtf8(text)).toEqual(new TextEncoder().encode(text));
});

test("a long slice of a datagram is a view, but a short slice is a copy", () => {
  expect(retainedBytes(60_000, 1000)).toBe(60_000);
  expect(retainedBytes(60_000, 100)).toBeLessThan(1000);
});

test("a slice of a large message is a copy", () => {
  expect(retainedBytes(1 << 20, 1000)).toBeLessThan(2000);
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
    freeBytes(bytes.subarray(from, to));
    expect(bytes.length).toBe(isFreed ? 0 : length);
  },
);
