/**
 * Tests how strings are shortened to fit in the restore mark, which flags an unfinished restore.
 */
import { expect, test } from "bun:test";
import { shortenForMark } from "../../../src/client/restore-mark.ts";

test.each(["a", "é", "😀", "\u0001"])(
  "a long string of %j is shortened to at most 400 bytes of JSON and keeps its ending",
  (character) => {
    const shortened = shortenForMark(`${character.repeat(1000)}end`);
    expect(shortened).toEndWith(`${character}end`);
    expect(Buffer.byteLength(JSON.stringify(shortened))).toBeWithin(394, 401);
  },
);
