/**
 * A copy of the start of each leaf's first key (sorted-records.ts). The records themselves are
 * scattered over the whole store, so reading them would cost several cache misses in each step of
 * the search for a leaf. The copies lie side by side in one array.
 */
import type { ByteRange } from "../../base/bytes.ts";

/** A slot is one cache line: the number of copied bytes, followed by these bytes. */
const slotBytes = 64;

export class FirstKeys {
  #slots = new Uint8Array(0);

  get allocatedBytes(): number {
    return this.#slots.length;
  }

  set(leaf: number, { bytes, from, to }: ByteRange): void {
    const slot = leaf * slotBytes;
    if (slot >= this.#slots.length) {
      const larger = new Uint8Array((leaf + 1 + (leaf >> 2)) * slotBytes);
      larger.set(this.#slots);
      this.#slots = larger;
    }
    const slots = this.#slots;
    const length = Math.min(to - from, slotBytes - 1);
    slots[slot] = length;
    for (let byte = 0; byte < length; byte++) slots[slot + 1 + byte] = bytes[from + byte]!;
  }

  /** Like `compareKey`, but returns 0 whenever the copied bytes show no difference. */
  compare(leaf: number, { bytes, from, to }: ByteRange, sharedBytes: number): number {
    const slots = this.#slots;
    const slot = leaf * slotBytes;
    const end = Math.min(slots[slot]!, to - from);
    for (let byte = sharedBytes; byte < end; byte++) {
      const difference = slots[slot + 1 + byte]! - bytes[from + byte]!;
      if (difference !== 0) return difference < 0 ? ~byte : byte + 1;
    }
    return 0;
  }
}
