/** Eviction from HPACK's dynamic table (RFC 7541, section 4). */
import { expect, test } from "bun:test";
import { HeaderDecoder, HpackError } from "../../../src/gateway/etcd/grpc/hpack.ts";

/** A literal that is added to the table. Its entry has 33 bytes and those of the value. */
const added = (name: string, value = "") => [
  0x40,
  1,
  ...Buffer.from(name),
  value.length,
  ...Buffer.from(value),
];
/** Sets the size of the table, between 31 and 158 bytes. */
const resized = (bytes: number) => [0x3f, bytes - 31];

/** The names in the dynamic table, the newest first. */
function namesIn(decoder: HeaderDecoder): string {
  let names = "";
  try {
    for (;;) names += decoder.decode(Uint8Array.of(0x80 + 62 + names.length))[0][0];
  } catch (error) {
    expect(error).toBeInstanceOf(HpackError);
    return names;
  }
}

test.each([
  ["three small entries fit", [], "cba"],
  ["a fourth one evicts the oldest", added("d"), "dcb"],
  ["a large one evicts several", added("d", "x".repeat(30)), "dc"],
  ["a smaller table evicts several", resized(40), "c"],
])("in a table of 100 bytes, %s", (_, block, names) => {
  const decoder = new HeaderDecoder();
  decoder.decode(Uint8Array.from([resized(100), added("a"), added("b"), added("c")].flat()));
  decoder.decode(Uint8Array.from(block));
  expect(namesIn(decoder)).toBe(names);
});
