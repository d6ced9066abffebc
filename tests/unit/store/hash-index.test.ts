import { expect, test } from "bun:test";
import { type ByteRange, emptyBytes } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { HashIndex } from "../../../src/store/keys/hash-index.ts";
import { noRecord } from "../../../src/store/keys/slab-allocator.ts";

/**
 * In these tests, a key is a number below 256, which is also stored in the low byte of its records.
 */
const rangeOf = (key: number): ByteRange => ({ bytes: emptyBytes, from: key, to: key });

test.each<[string, (key: number) => number]>([
  ["are spread over the shards", (key) => Math.imul(key, 0x9e3779b1)],
  ["are equal", () => 7],
  ["collide at the end of a shard", (key) => -1 - (key % 20)],
])("the index behaves like a Map if the hashes %s", (_, hashOf) => {
  const random = seededRandom(3);
  const index = new HashIndex((record, { from }) => (record & 0xff) === from);
  const expected = new Map<number, number>();
  for (let step = 0; step < 5000; step++) {
    const key = random.below(200);
    const previous = index.find(rangeOf(key), hashOf(key));
    expect(previous).toBe(expected.get(key) ?? noRecord);
    if (previous !== noRecord && random.below(2) === 0) {
      index.remove(hashOf(key), previous);
      expected.delete(key);
    } else {
      // Half of these record pointers are negative.
      const record = (random.below(2 ** 24) << 8) | key;
      index.set(hashOf(key), { previous, record });
      expected.set(key, record);
    }
  }
});

test("keys that are binary counters fill the shards unevenly, so the shards do not all grow in the same turn", () => {
  const index = new HashIndex(() => false);
  const sizes = new Array<number>(256).fill(0);
  const bytes = new Uint8Array(8);
  for (let counter = 0; counter < 256 * 256; counter++) {
    new DataView(bytes.buffer).setUint32(4, counter);
    sizes[index.bucketHash({ bytes, from: 0, to: bytes.length }) >>> 24]! += 1;
  }
  // With random hashes, the shard sizes have a standard deviation of 16.
  expect(Math.max(...sizes) - Math.min(...sizes)).toBeGreaterThan(3 * 16);
});
