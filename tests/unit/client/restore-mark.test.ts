/** The texts in the mark of an unfinished restore. */
import { expect, test } from "bun:test";
import { shortenForMark } from "../../../src/client/restore-mark.ts";

test.each(["a", "é", "😀", "\u0001"])(
  "a long text of %j keeps its end, within 400 bytes of JSON",
  (character) => {
    const shortened = shortenForMark(`${character.repeat(1000)}end`);
    expect(shortened).toEndWith(`${character}end`);
    expect(Buffer.byteLength(JSON.stringify(shortened))).toBeWithin(394, 401);
  },
);
