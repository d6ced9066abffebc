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
import { fc } from "../../support/harness/properties.ts";

const size = fc.oneof(
  fc.integer({ min: 1, max: 300 }),
  fc.integer({ min: 8000, max: 9000 }),
  fc.integer({ min: 1, max: 200_000 }),
);

/** Returns an allocator that acts as if it already had `count` slabs. */
function crowded(count = 2 ** 17) {
  const slabs = new SlabAllocator();
  slabs.bytes.length = count;
  return slabs;
}

test("a slot is large enough for its record, and at most a sixteenth of it is wasted", () => {
  for (let bytes = 1; bytes <= 1 << 20; bytes += bytes < 4096 ? 1 : 997) {
    const room = sizeClass(bytes);
    expect(room).toBeGreaterThanOrEqual(bytes);
    expect(room % 16).toBe(0);
    expect(room - bytes).toBeLessThanOrEqual(Math.max(15, room / 16));
  }
});

test("records keep their contents while other records are added and removed", async () => {
  await fc.assert(
    fc.property(fc.array(size, { maxLength: 60 }), fc.integer(), (sizes, seed) => {
      const slabs = seed % 2 === 0 ? new SlabAllocator() : crowded();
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
  const slabs = crowded(2 ** 20 - 2);
  const last = slabs.allocate(70_000);
  expect([slabIndex(last), byteOffset(last)]).toEqual([2 ** 20 - 2, 0]);
  expect(() => slabs.allocate(70_000)).toThrow("below the limit");
});

test("the allocator reports that it is nearly exhausted while 4 GiB of slabs are left", () => {
  const slabs = crowded(2 ** 20 - 2 ** 16 - 2);
  expect(slabs.isNearlyExhausted).toBe(false);
  const record = slabs.allocate(70_000);
  expect(slabs.isNearlyExhausted).toBe(true);
  slabs.free(record);
  expect(slabs.isNearlyExhausted).toBe(false);
});

test.each([8193, 9000, 20_000, 40_000, 65_536, 70_000])(
  "in a large store, each slab number holds at least 64 KiB of records of %d bytes",
  (bytes) => {
    const slabs = crowded();
    const records = Array.from({ length: 96 }, () => slabs.allocate(bytes));
    expect(new Set(records).size).toBe(96);
    const numbers = new Set(records.map(slabIndex)).size;
    expect(numbers).toBeLessThanOrEqual(Math.ceil((96 * sizeClass(bytes)) / 2 ** 16));
    for (const record of records) slabs.free(record);
    expect(slabs.allocatedBytes).toBe(0);
  },
);

test("large records that share slabs are moved together after most of them were freed", () => {
  const slabs = crowded();
  const records = Array.from({ length: 80 }, () => slabs.allocate(9000));
  for (const [at, record] of records.entries()) if (at % 8 !== 0) slabs.free(record);
  for (
    let moving = slabs.nextRecordsToMove();
    moving.length > 0;
    moving = slabs.nextRecordsToMove()
  )
    for (const record of moving) {
      slabs.allocate(9000);
      slabs.free(record);
    }
  expect(slabs.allocatedBytes).toBe(2 * 8 * sizeClass(9000));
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

test("in a smaller store, a large record takes no more memory than its slot", () => {
  const slabs = crowded(2 ** 17 - 1);
  slabs.allocate(9000);
  expect(slabs.allocatedBytes).toBe(sizeClass(9000));
});
