/**
 * Cuts the power before each of the 200 disk operations in a journal workload, and opens every
 * directory state that could result.
 */
import { expect, test } from "bun:test";
import {
  bounds,
  bytesLeft,
  type Interrupted,
  imagesOf,
  interruptedAt,
  sameMoment,
  wrongWith,
} from "../../simulation/crash-points.ts";

/**
 * With this seed, the workload rotates segments, truncates entries, takes snapshots, removes old
 * segments and reopens the journal.
 */
const seed = 20;

test(`after a power cut before any of ${bounds.operations} operations, the journal recovers a prefix that includes every durable record`, () => {
  let moments = 0;
  let images = 0;
  let before: Interrupted | null = null;
  for (let cutAt = 1; cutAt <= bounds.operations; cutAt++) {
    const interrupted = interruptedAt(seed, cutAt);
    if (interrupted === null) continue;
    if (before !== null && sameMoment(before, interrupted)) continue;
    before = interrupted;
    moments += 1;
    for (const folder of imagesOf(interrupted)) {
      images += 1;
      const wrong = wrongWith(interrupted.bench, folder);
      if (wrong !== null) expect({ cutAt, image: images, wrong }).toBeNull();
    }
  }
  expect(moments).toBeGreaterThan(100);
  expect(images).toBeGreaterThan(20_000);
  expect(before?.visible.size).toBeGreaterThan(5);
  expect(before?.bench.recovered.openCount).toBeGreaterThan(3);
  expect(before?.bench.removed).toBeGreaterThan(1);
});

test("the generated directories cover losing all unsynced bytes, every prefix, every subset of sectors, and file growth", () => {
  const kept = new Uint8Array(100).fill(1);
  const visible = new Uint8Array(1100).fill(2);
  visible.set(kept);
  const tails = [...bytesLeft(kept, visible)].map((image) => image.subarray(100));
  const has = (what: (rest: Uint8Array) => boolean): void => expect(tails.some(what)).toBe(true);
  for (let length = 0; length < 256; length++) has((rest) => rest.length === length);
  // Bytes 100 to 1099 span three sectors, which gives eight subsets. For each subset, the other
  // sectors are filled once with zeros and once with random bytes.
  const pattern = (rest: Uint8Array): string => [0, 412, 924].map((at) => rest[at]).join();
  const fullLength = new Set(tails.filter((rest) => rest.length === 1000).map(pattern));
  for (const a of [0, 2]) {
    for (const b of [0, 2]) for (const c of [0, 2]) expect(fullLength).toContain(`${a},${b},${c}`);
  }
  has((rest) => rest.length === 412 && rest.every((byte) => byte === 0));
  has((rest) => rest.length === 412 && new Set(rest).size > 50);
});
