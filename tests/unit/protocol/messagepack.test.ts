/**
 * Tests our MessagePack encoder and decoder. The encoder must produce the same bytes as msgpackr,
 * and the decoder must reject malformed input and unsupported types.
 */
import { expect, test } from "bun:test";
import { Packr } from "msgpackr";
import { fromHex, toBinaryString } from "../../../src/base/bytes.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { packer, packValue, unpacker, unpackValue } from "../../../src/protocol/messagepack.ts";
import { fc } from "../../support/harness/properties.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { put } from "./samples.ts";

const library = new Packr({ useRecords: false, moreTypes: false });

const bytes = (hex: string): Uint8Array => fromHex(hex.replaceAll(" ", ""))!;

const malformed: readonly (readonly [string, string])[] = [
  ["a record definition", "91 d4 72 40 91 a1 61 01"],
  ["a two-byte record definition", "91 d5 72 40 00 91 a1 61 01"],
  ["a record that is defined and then used", "94 d4 72 40 91 a1 61 01 40 02 40 03 40 04"],
  ["a map", "91 81 a1 61 01"],
  ["a map with __proto__", "91 81 a9 5f 5f 70 72 6f 74 6f 5f 5f 81 a1 61 01"],
  ["a wide map", "91 de 00 01 a1 61 01"],
  ["a wider map", "91 df 00 00 00 01 a1 61 01"],
  ["a date", "91 d6 ff 00 00 00 01"],
  ["a big integer", "91 c7 01 42 05"],
  ["a 64-bit integer", "91 cf 00 00 ff ff ff ff ff ff"],
  ["a set", "91 d4 73 00 91 01"],
  ["a regular expression", "91 d4 78 00 92 a1 61 a1 67"],
  ["an error", "91 d4 65 00 92 a5 45 72 72 6f 72 a1 61"],
  ["a typed array", "91 c7 03 74 01 02 03"],
  ["a bundle of strings", "91 d6 62 00 00 00 01 a1 61 a1 61"],
  ["an ID and a pointer to it", "92 d6 69 00 00 00 01 91 01 d6 70 00 00 00 01"],
  ["the undefined extension", "91 d4 00 00"],
  ["the byte that MessagePack does not use", "91 c1"],
  ["a float 32", "91 ca 3f 80 00 00"],
  ["no bytes", ""],
  ["two values", "91 01 91 01"],
  ["an array with a missing element", "92 01"],
  ["an array of 65,535 elements, of which one exists", "dc ff ff 01"],
  ["an array of 2^32 - 1 elements", "dd ff ff ff ff 01"],
  ["100 nested arrays of 2^32 - 1 elements", "dd ff ff ff ff".repeat(100)],
  ["a binary value of 2^32 - 1 bytes", "91 c6 ff ff ff ff 01"],
  ["a string of 2^32 - 1 bytes", "91 db ff ff ff ff 61"],
  ["a string that extends beyond the end", "91 d9 05 61"],
  ["a truncated number", "91 ce 01 02 03"],
  ["a truncated float", "91 cb 3f f0"],
];

for (const [description, hex] of malformed) {
  test(`the decoder rejects input with ${description}`, () => {
    expect(unpackValue(bytes(hex))).toBeUndefined();
  });
}

test("60,000 nested arrays are rejected without a stack overflow", () => {
  expect(unpackValue(new Uint8Array(60_000).fill(0x91))).toBeUndefined();
});

test("decoding random bytes never throws [slow]", async () => {
  let accepted = 0;
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 12 }), (tail) => {
      if (unpackValue(new Uint8Array([0x91, ...tail])) !== undefined) accepted += 1;
    }),
    // About 6% are accepted. With far fewer runs, the count could miss its minimum by chance.
    { numRuns: 20_000 },
  );
  expect(accepted).toBeGreaterThan(300);
});

const number = fc.oneof(
  fc.nat(),
  fc.constantFrom(0, 127, 128, 255, 256, 65_535, 65_536, 2 ** 32 - 1, 2 ** 32, 2 ** 48 - 1),
  fc.integer({ min: 0, max: 2 ** 48 - 1 }),
);

test("every kind of value encodes to the same bytes as in msgpackr and decodes back", async () => {
  const { value } = fc.letrec((self) => ({
    value: fc.oneof(
      { maxDepth: 3 },
      number,
      fc.integer(),
      fc.constantFrom(null, true, false, -1, -32, -33, -128, -129, -32_769, -(2 ** 40), 1.5),
      fc.string({ unit: "grapheme", maxLength: 40 }),
      fc.constantFrom(0, 31, 32, 255, 256, 65_536).map((length) => "a".repeat(length)),
      fc.constantFrom(0, 255, 256, 65_536).map((length) => new Uint8Array(length).fill(7)),
      fc.array(self("value"), { maxLength: 17, size: "max" }),
    ),
  }));
  await fc.assert(
    fc.property(value, (some) => {
      const packed = packValue(some);
      expect(packed).toEqual(new Uint8Array(library.pack(some)));
      expect(unpackValue(packed)).toEqual(some);
    }),
    { numRuns: sweep({ sample: 130, whole: 500 }) },
  );
});

test("arrays can be nested up to 300 levels deep", () => {
  const nested = (depth: number): unknown => unpackValue(bytes(`${"91".repeat(depth)}00`));
  expect([nested(300) !== undefined, nested(301)]).toEqual([true, undefined]);
});

test("packValue can be called while the packer is in the middle of a message", () => {
  packer.begin();
  packer.array(2, [1]);
  packer.binary(packValue([2]));
  expect(packer.toBytes()).toEqual(bytes("92 01 c4 02 91 02"));
});

test("the packer produces the same bytes as packValue, and the unpacker reads them back", async () => {
  const numbers = fc.array(number, { maxLength: 20 });
  const lengths = fc.constantFrom(0, 1, 31, 32, 255, 256, 65_535, 65_536);
  await fc.assert(
    fc.property(numbers, lengths, fc.nat(255), (some, length, byte) => {
      const binary = new Uint8Array(length).fill(byte);
      const text = toBinaryString(binary);
      packer.begin();
      packer.array(some.length + 3, some);
      packer.binary(binary);
      packer.byteString(text);
      const from = packer.beginBinary();
      packer.byteString(text);
      packer.endBinary(from);
      const body = packer.toBytes();
      expect(body).toEqual(packValue([...some, binary, binary, packValue(binary)]));
      expect(unpacker.begin(body)).toBe(some.length + 3);
      expect(some.map(() => unpacker.uint48())).toEqual(some);
      expect(unpacker.binary()).toEqual(binary);
      expect(unpacker.byteString()).toBe(text);
      expect(unpacker.value()).toEqual(packValue(binary));
      expect(unpacker.isAtEnd()).toBe(true);
    }),
    { numRuns: sweep({ sample: 130, whole: 500 }) },
  );
});

test("decoded binary values are copies, even if the input is a Buffer", () => {
  for (const body of [bytes("91 c4 02 01 02"), Buffer.from(bytes("91 c4 02 01 02"))]) {
    const value = unpackValue(body);
    body.fill(0);
    expect(value).toEqual([new Uint8Array([1, 2])]);
  }
});

test("encoding more messages does not overwrite the bytes of an earlier one", () => {
  for (const first of [encodeCommand(put), packValue([1, "first"])]) {
    const copy = new Uint8Array(first);
    for (let more = 0; more < 1000; more++) packValue([more, "other", new Uint8Array(100)]);
    expect(first).toEqual(copy);
    expect(first.buffer.byteLength).toBe(first.length);
  }
});

test.each([
  "dc 0000",
  "dd 00000000",
  "91 dc 0000",
  "c5 0000",
  "db 00000000",
  "cc 01",
  "cd 0001",
  "ce 00000001",
  "d0 80",
  "d1 8000",
  "d9 01 61",
  "da 0001 61",
  "d2 00000001",
  "cb 41f0000000000000",
])("the value %s decodes at the end of a batch, but not if it is truncated", (hex) => {
  const body = bytes(`91 ${hex}`);
  for (let length = 1; length <= body.length; length++) {
    unpacker.begin(body.slice(0, length));
    expect(unpacker.value() !== undefined).toBe(length === body.length);
  }
});
