/** Tests the table of pending writes. */
import { expect, test } from "bun:test";
import { logIndex, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { PendingWrites } from "../../../src/replica/pending-writes.ts";

const origin = { from: { host: "127.0.0.1", port: 30_000 }, id: 1 };
const write = (
  index: number,
  sequence: number,
  parts: { readonly term: number; readonly bytes: number },
) => ({
  index: logIndex(index),
  ...{ origin, session: 2, sequence, command: null },
  ...{ term: term(parts.term), bytes: parts.bytes },
});

test("a write is released once, whether it is answered, replaced or dropped", () => {
  const released = [];
  const pendingWrites = new PendingWrites(({ sequence }) => released.push(sequence));
  for (const index of [3, 4, 5]) pendingWrites.addWrite(write(index, index, { term: 1, bytes: 1 }));
  pendingWrites.removeWrite(logIndex(3));
  pendingWrites.addWrite(write(5, 9, { term: 2, bytes: 1 }));
  pendingWrites.dropWrites(logIndex(4));
  expect(released).toEqual([3, 5, 4]);
});

test("installing a snapshot drops only the pending writes that it covers", () => {
  const pendingWrites = new PendingWrites(() => {});
  for (const index of [3, 4, 5]) pendingWrites.addWrite(write(index, index, { term: 1, bytes: 1 }));
  pendingWrites.dropWrites(logIndex(4));
  expect(pendingWrites.count).toBe(1);
  expect(pendingWrites.removeWrite(logIndex(5))).not.toBeNull();
});

test("a retry is not attached to a write that was proposed in an earlier term", () => {
  const pendingWrites = new PendingWrites(() => {});
  pendingWrites.addWrite(write(3, 1, { term: 1, bytes: 1 }));
  const attach = (now: number) =>
    pendingWrites.attachRetry(origin, { session: 2, sequence: 1 }, term(now));
  expect([attach(1), attach(3)]).toEqual([true, false]);
});

test("a retry is attached exactly if the newest write with its request ID is pending", () => {
  const random = seededRandom(1);
  const pendingWrites = new PendingWrites(() => {});
  const indexOf = new Map<number, number>();
  const sequenceAt = new Map<number, number>();
  const remove = (index: number) => {
    if (indexOf.get(sequenceAt.get(index)) === index) indexOf.delete(sequenceAt.get(index));
    sequenceAt.delete(index);
  };
  for (let step = 0; step < 2000; step++) {
    const index = 1 + random.below(3);
    remove(index);
    if (random.below(3) === 0) {
      const sequence = 1 + random.below(3);
      pendingWrites.addWrite(write(index, sequence, { term: 1, bytes: 1 }));
      indexOf.set(sequence, index);
      sequenceAt.set(index, sequence);
    } else pendingWrites.removeWrite(logIndex(index));
    for (const sequence of [1, 2, 3]) {
      const isAttached = pendingWrites.attachRetry(origin, { session: 2, sequence }, term(1));
      expect(isAttached).toBe(indexOf.has(sequence));
    }
  }
});
