import { expect, test } from "bun:test";
import { unpacker } from "../../../src/protocol/messagepack.ts";

function readFloat(value: number): number | null {
  const bytes = Uint8Array.of(0x91, 0xcb, ...new Uint8Array(8));
  new DataView(bytes.buffer).setFloat64(2, value);
  unpacker.begin(bytes);
  return unpacker.uint48();
}

test("a float decodes as a uint48 if and only if it is an unsigned integer of at most 48 bits", () => {
  const values = [0, -0, Number.NaN, Number.POSITIVE_INFINITY];
  for (let bits = 0; bits < 54; bits++)
    for (const base of [2 ** bits, Math.floor(2 ** bits * Math.SQRT2)])
      values.push(base, base - 1, base + 1, base + 0.5, base * (1 + Number.EPSILON), -base);
  const isValid = (value: number): boolean =>
    Number.isInteger(value) && value >= 0 && value < 2 ** 48 && !Object.is(value, -0);
  expect(values.map(readFloat)).toEqual(values.map((value) => (isValid(value) ? value : null)));
});
