/** Tests eviction from HPACK's dynamic table (RFC 7541, section 4). */
import { expect, test } from "bun:test";
import { HeaderDecoder, HpackError } from "../../../src/gateway/etcd/grpc/hpack.ts";

/**
 * Encodes a literal header that is added to the dynamic table. With a one-character name, its entry
 * takes 33 bytes plus the length of the value.
 */
const added = (name: string, value = "") => [
  0x40,
  1,
  ...Buffer.from(name),
  value.length,
  ...Buffer.from(value),
];
/** Encodes a dynamic table size update. `bytes` must be between 31 and 158. */
const resized = (bytes: number) => [0x3f, bytes - 31];

/** Returns the header names in the dynamic table, newest first. */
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
  ["a fourth entry evicts the oldest", added("d"), "dcb"],
  ["a large entry evicts several", added("d", "x".repeat(30)), "dc"],
  ["shrinking the table evicts several entries", resized(40), "c"],
])("in a table of 100 bytes, %s", (_, block, names) => {
  const decoder = new HeaderDecoder();
  decoder.decode(Uint8Array.from([resized(100), added("a"), added("b"), added("c")].flat()));
  decoder.decode(Uint8Array.from(block));
  expect(namesIn(decoder)).toBe(names);
});
