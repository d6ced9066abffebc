/**
 * Tests the header that identifies a command's author, against the byte layout that is documented
 * at the top of its source file.
 */
import { expect, test } from "bun:test";
import {
  commandOffset,
  decodeAuthor,
  directSerial,
  encodeAuthor,
  withAuthor,
} from "../../../src/operations/author-header.ts";

const command = Uint8Array.of(0x93, 1, 2);

test.each([
  [null, false, 7],
  [null, true, 0],
  [Uint8Array.of(9, 8), false, 0],
])(
  "an author with the child %j (on behalf: %j) survives a round trip, and a truncated header is rejected",
  (child, isOnBehalf, direct) => {
    const author = { serial: 7, name: "bö", child, isOnBehalf };
    const header = encodeAuthor(author);
    expect([...header]).toEqual([
      ...[0xc1, +isOnBehalf, 7, 0, 0, 0, 0, 0, 3, 0, child?.length ?? 0, 0],
      ...[0x62, 0xc3, 0xb6, ...(child ?? [])],
    ]);
    const bytes = withAuthor(header, command);
    expect([decodeAuthor(bytes), decodeAuthor(header), directSerial(bytes)]).toEqual([
      author,
      author,
      direct,
    ]);
    expect(bytes.subarray(commandOffset(bytes))).toEqual(command);
    for (let length = 0; length < header.length; length++)
      expect(decodeAuthor(header.subarray(0, length))).toBeNull();
    expect(decodeAuthor(bytes.with(1, 2))).toBeNull();
    expect(decodeAuthor(bytes.with(13, 0xff))).toBeNull();
  },
);

test("a command without the marker byte has no author, whatever its other bytes are", () => {
  const bytes = new Uint8Array(20).with(0, 0x93);
  expect([commandOffset(bytes), decodeAuthor(bytes)]).toEqual([0, null]);
  expect([11, 12].map((length) => commandOffset(bytes.with(0, 0xc1).subarray(0, length)))).toEqual([
    0, 12,
  ]);
});
