/**
 * Tests that the slab allocator's slots do not overlap, that freed slots are reused, and that empty
 * slabs are released.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import {
  byteOffset,
  SlabAllocator,
  type SlabPointer,
  sizeClass,
  slabIndex,
} from "../../../src/store/keys/slab-allocator.ts";
import { fc } from "../../harness/properties.ts";

const size = fc.oneof(
  fc.integer({ min: 1, max: 300 }),
  fc.integer({ min: 8000, max: 9000 }),
  fc.integer({ min: 1, max: 200_000 }),
);

test("a slot is large enough for its record, and at most a sixteenth of it is wasted", () => {
  for (let bytes = 1; bytes <= 1 << 20; bytes += bytes < 4096 ? 1 : 997) {
    const room = sizeClass(bytes);
    expect(room).toBeGreaterThanOrEqual(bytes);
    expect(room % 16).toBe(0);
    expect(room - bytes).toBeLessThanOrEqual(Math.max(15, room / 16));
  }
});

test("records keep their contents while other records are added and removed", () => {
  fc.assert(
    fc.property(fc.array(size, { maxLength: 60 }), fc.integer(), (sizes, seed) => {
      const slabs = new SlabAllocator();
      const random = seededRandom(seed);
      const held: { readonly pointer: SlabPointer; readonly content: Uint8Array }[] = [];
      const records = (): Uint8Array[] =>
        held.map(({ pointer, content }) => {
          const start = byteOffset(pointer);
          return slabs.bytes[slabIndex(pointer)]!.subarray(start, start + content.length);
        });
      for (const [mark, bytes] of sizes.entries()) {
        const content = new Uint8Array(bytes).fill(mark);
        held.push({ pointer: slabs.allocate(bytes), content });
        records().at(-1)!.set(content);
        if (random.below(3) === 0) {
          slabs.free(held.splice(random.below(held.length), 1)[0]!.pointer);
        }
        for (const [at, record] of records().entries()) {
          expect(Buffer.compare(record, held[at]!.content)).toBe(0);
        }
      }
    }),
    { numRuns: 200 },
  );
});

test("appended records keep their contents, and a history of constant size reuses its slabs", () => {
  const slabs = new SlabAllocator();
  const random = seededRandom(1);
  const view = ({ pointer, length }: { pointer: SlabPointer; length: number }) =>
    slabs.bytes[slabIndex(pointer)]!.subarray(byteOffset(pointer), byteOffset(pointer) + length);
  const history: { pointer: SlabPointer; length: number; mark: number }[] = [];
  for (let at = 0; at < 20_000; at++) {
    const length = 1 + random.below(512);
    history.push({ pointer: slabs.append(length), length, mark: at % 251 });
    view(history.at(-1)!).fill(at % 251);
    // Occasionally the whole history is compacted.
    while (history.length > (at % 3000 === 1500 ? 0 : 1000)) {
      const oldest = history.shift()!;
      expect(view(oldest)).toEqual(new Uint8Array(oldest.length).fill(oldest.mark));
      slabs.free(oldest.pointer);
    }
  }
  // 1,000 records fill about four slabs.
  expect(slabs.allocatedBytes).toBeLessThanOrEqual(6 << 16);
});

test("freed slots are reused, and empty slabs are released", () => {
  const slabs = new SlabAllocator();
  const take = (): SlabPointer[] => Array.from({ length: 10_000 }, () => slabs.allocate(100));
  let pointers = take();
  const full = slabs.allocatedBytes;
  expect(full).toBeLessThan(1.2 * 10_000 * sizeClass(100));
  for (let round = 0; round < 3; round++) {
    for (const pointer of pointers) slabs.free(pointer);
    expect(slabs.allocatedBytes).toBeLessThanOrEqual(1 << 16);
    pointers = take();
    expect(slabs.allocatedBytes).toBe(full);
  }
  const large = slabs.allocate(1 << 20);
  expect(slabs.allocatedBytes).toBe(full + (1 << 20));
  slabs.free(large);
  expect(slabs.allocatedBytes).toBe(full);
});

test("the number of slabs is limited", () => {
  const slabs = new SlabAllocator();
  slabs.bytes.length = 2 ** 20 - 2;
  const last = slabs.allocate(9000);
  expect([slabIndex(last), byteOffset(last)]).toEqual([2 ** 20 - 2, 0]);
  expect(() => slabs.allocate(9000)).toThrow("below the limit");
});

test("replacing large records leaves no memory for the garbage collector", () => {
  const slabs = new SlabAllocator();
  const buffers: ArrayBufferLike[] = [];
  const allocate = (): SlabPointer => {
    const pointer = slabs.allocate(1 << 16);
    buffers.push(slabs.bytes[slabIndex(pointer)]!.buffer);
    return pointer;
  };
  let current = allocate();
  for (let count = 0; count < 10; count++) {
    const next = allocate();
    slabs.free(current);
    current = next;
  }
  expect(buffers.reduce((sum, { byteLength }) => sum + byteLength, 0)).toBe(1 << 16);
});
