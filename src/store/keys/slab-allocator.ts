/**
 * A slab allocator for records of any size. Each slab is a large byte array divided into equal
 * slots, so the garbage collector has few objects to scan. Freed slots are reused, and empty slabs
 * are released except for some spares. When many slots are free, the owner of the records moves
 * them out of the emptiest slabs (see `nextRecordsToMove`).
 *
 * Records that will be freed in roughly the order of their creation can be appended instead. An
 * append slab holds records of mixed sizes and is reused only when it is completely empty.
 *
 * A slab pointer is 32 bits wide and consists of the slab number and the offset within the slab, in
 * units of 16 bytes. There are about a million slab numbers, which address 64 GiB of full slabs.
 */
import { assert, must } from "../../base/assert.ts";
import { copyRange, freeBytes } from "../../base/bytes.ts";

export type SlabPointer = number;
/**
 * The null slab pointer. Test for it with `===` and not with `< 0`, because large valid pointers
 * are negative as signed integers.
 */
export const noRecord: SlabPointer = -1;

const slabBytes = 1 << 16;
export const offsetBits = 12;
const slabsMax = 2 ** (32 - offsetBits) - 1;
/** Largest record that always shares a slab with other records. */
const sharedSlabRecordBytesMax = slabBytes / 8;
/**
 * A larger record gets its own slab, whose memory is returned as soon as the record is freed. Each
 * such slab uses up a slab number, though. Beyond this many slabs, which hold at least 1 GiB, large
 * records therefore share slabs too.
 */
const ownSlabsMax = 2 ** 17;
/** The slab numbers (4 GiB) that are kept for the writes that are accepted until the quota falls. */
const reservedSlabs = 2 ** 16;
/** Maximum number of empty append slabs kept for reuse (1 MiB in total). */
const spareSlabsMax = 16;
const noSlot = -1;
/**
 * Thresholds for starting defragmentation. It starts once the free space inside the slabs has grown
 * by more than `max(freedShareMax * total slab size, freedBytesMin)`.
 */
const freedShareMax = 1 / 32;
const freedBytesMin = 4 * slabBytes;

export const slabIndex = (pointer: SlabPointer): number => pointer >>> offsetBits;
export const byteOffset = (pointer: SlabPointer): number =>
  (pointer & ((1 << offsetBits) - 1)) << 4;

/** The `slotBytes` value that marks an append slab, whose records have mixed sizes. */
const anySize = 0;

type SlabInfo = {
  readonly slotBytes: number;
  /**
   * The list of all slabs that have this slot size and at least one free slot. Slabs with the same
   * slot size share one list.
   */
  readonly partial: number[];
  usedSlots: number;
  /**
   * Byte offset of the first slot in the free list, or `noSlot`. Each freed slot stores the offset
   * of the next one.
   */
  firstFreeSlot: number;
  /** Byte offset of the first slot that has never been used. */
  unusedOffset: number;
};

export class SlabAllocator {
  /** The contents of each slab, indexed by slab number. A released slab is a zero-length array. */
  readonly bytes: Uint8Array[] = [];
  /** The same memory as `bytes`, viewed as 32-bit integers. */
  readonly words: Int32Array[] = [];
  readonly #slabInfo: SlabInfo[] = [];
  readonly #freeSlabs: number[] = [];
  /** Slabs with free slots, by slot size. */
  readonly #partialSlabs = new Map<number, number[]>();
  /** The slab that records are currently appended to, or -1 if there is none. */
  #appendSlab = -1;
  /**
   * Empty slabs that previously held appended records. They are kept for reuse, so that appending
   * and freeing records creates no garbage.
   */
  readonly #spareSlabs: number[] = [];
  /** Total size of the slots that have been freed and not yet reused. */
  #freedBytes = 0;
  /** The part of `#freedBytes` that was freed before sparse slabs were last selected. */
  #examinedBytes = 0;
  /** The slab whose records `nextRecordsToMove` last returned, or -1 if there is none. */
  #movedSlab = -1;
  /** Stack of sparsely used slabs whose records are waiting to be moved. */
  #sparseSlabs: number[] = [];

  get allocatedBytes(): number {
    return this.bytes.reduce((sum, { length }) => sum + length, 0);
  }

  /** True if so few slab numbers are left that the store must stop growing. */
  get isNearlyExhausted(): boolean {
    return this.bytes.length - this.#freeSlabs.length >= slabsMax - reservedSlabs;
  }

  /** Allocates a slot of at least `bytes` bytes. The slot is not initialized. */
  allocate(bytes: number): SlabPointer {
    const slotBytes = sizeClass(bytes);
    const partial = this.#partialSlabsOf(slotBytes);
    const slab =
      partial.length > 0 ? partial[partial.length - 1]! : this.#addSlab(slotBytes, partial);
    const info = must(this.#slabInfo[slab], "a partial slab has info");
    let begin = info.firstFreeSlot;
    if (begin === noSlot) {
      begin = info.unusedOffset;
      info.unusedOffset += slotBytes;
    } else {
      info.firstFreeSlot = this.words[slab]![begin >> 2]!;
      this.#reduceFreed(slotBytes);
    }
    info.usedSlots += 1;
    if (this.#isFull(slab, info)) partial.pop();
    return (slab << offsetBits) | (begin >> 4);
  }

  /** Like `allocate`, but places the record directly after the previously appended record. */
  append(bytes: number): SlabPointer {
    assert(bytes <= sharedSlabRecordBytesMax, "an appended record is small");
    const previous = this.#slabInfo[this.#appendSlab];
    if (previous === undefined || previous.unusedOffset + bytes > slabBytes)
      this.#appendSlab = this.#spareSlabs.pop() ?? this.#addSlab(anySize, []);
    const info = this.#slabInfo[this.#appendSlab]!;
    const begin = info.unusedOffset;
    info.unusedOffset += (bytes + 15) & -16;
    info.usedSlots += 1;
    return (this.#appendSlab << offsetBits) | (begin >> 4);
  }

  /**
   * Prefetches the memory for the next appended records into the CPU cache. The return value is
   * meaningless.
   */
  prefetchAppended(bytes: number): number {
    const words = this.words[this.#appendSlab];
    if (words === undefined) return 0;
    const from = this.#slabInfo[this.#appendSlab]!.unusedOffset >> 2;
    const to = Math.min(words.length, from + (bytes >> 2));
    let sum = 0;
    for (let word = from; word < to; word += 16) sum ^= words[word]!;
    return sum;
  }

  /** Copies the first `length` bytes of one record to another. */
  copy({ from, to, length }: { from: SlabPointer; to: SlabPointer; length: number }): void {
    const begin = byteOffset(from);
    const source = { bytes: this.bytes[slabIndex(from)]!, from: begin, to: begin + length };
    copyRange(source, this.bytes[slabIndex(to)]!, byteOffset(to));
  }

  free(pointer: SlabPointer): void {
    const slab = slabIndex(pointer);
    const info = must(this.#slabInfo[slab], "a freed record is in a slab");
    assert(info.usedSlots > 0, "a record is freed once");
    info.usedSlots -= 1;
    if (info.slotBytes === anySize) return this.#onAppendedFreed(slab, info);
    const { partial } = info;
    if (this.#isFull(slab, info)) partial.push(slab);
    this.words[slab]![byteOffset(pointer) >> 2] = info.firstFreeSlot;
    info.firstFreeSlot = byteOffset(pointer);
    this.#freedBytes += info.slotBytes;
    // For each slot size, keep one slab even if it is empty. Without that slab, repeatedly adding
    // and removing a single key could allocate a new slab every time.
    if (info.usedSlots === 0 && (partial.length > 1 || info.slotBytes > sharedSlabRecordBytesMax)) {
      partial.splice(partial.indexOf(slab), 1);
      if (slab === this.#movedSlab)
        this.#examinedBytes = Math.max(0, this.#examinedBytes - info.unusedOffset);
      this.#reduceFreed(info.unusedOffset);
      this.#releaseSlab(slab);
    }
  }

  #reduceFreed(bytes: number): void {
    this.#freedBytes -= bytes;
    if (this.#freedBytes < this.#examinedBytes) this.#examinedBytes = this.#freedBytes;
  }

  /** True if enough records have been freed to make defragmentation worthwhile. */
  get isFragmented(): boolean {
    if (this.#sparseSlabs.length > 0) return true;
    const slabsBytes = (this.bytes.length - this.#freeSlabs.length) * slabBytes;
    const bytesMax = Math.max(freedBytesMin, slabsBytes * freedShareMax);
    return this.#freedBytes - this.#examinedBytes > bytesMax;
  }

  /**
   * Returns the records in one of the emptiest slabs. The caller should move each record to a newly
   * allocated slot and free the old slot.
   */
  nextRecordsToMove(): readonly SlabPointer[] {
    if (this.#sparseSlabs.length === 0) this.#findSparseSlabs();
    this.#movedSlab = this.#sparseSlabs.pop() ?? -1;
    return this.#movedSlab === -1 ? [] : this.#recordsIn(this.#movedSlab);
  }

  /**
   * Selects the slabs to defragment. For each slot size, this method picks slabs starting with the
   * emptiest. It stops when the records in the picked slabs would no longer fit into the free slots
   * of the remaining slabs.
   */
  #findSparseSlabs(): void {
    const usedSlots = (slab: number): number => this.#slabInfo[slab]!.usedSlots;
    const sparse: (readonly number[])[] = [];
    for (const [slotBytes, partial] of this.#partialSlabs) {
      // The sort puts the fullest slab last, because `allocate` uses the last slab in the list.
      partial.sort((a, b) => usedSlots(a) - usedSlots(b));
      const records = partial.reduce((sum, slab) => sum + usedSlots(slab), 0);
      const slabsNeeded = Math.ceil(records / slotsPerSharedSlab(slotBytes));
      sparse.push(partial.slice(0, partial.length - slabsNeeded));
    }
    this.#sparseSlabs = sparse.flat().reverse();
    this.#examinedBytes = this.#freedBytes;
  }

  #recordsIn(slab: number): readonly SlabPointer[] {
    const { slotBytes, usedSlots, firstFreeSlot, unusedOffset } = this.#slabInfo[slab]!;
    // The slab may have been released after it was selected, and another slab may have reused its
    // number.
    if (usedSlots === 0 || slotBytes === anySize) return [];
    const free = new Set<number>();
    for (let at = firstFreeSlot; at !== noSlot; at = this.words[slab]![at >> 2]!) free.add(at);
    const records: SlabPointer[] = [];
    for (let at = 0; at < unusedOffset; at += slotBytes)
      if (!free.has(at)) records.push((slab << offsetBits) | (at >> 4));
    return records;
  }

  #onAppendedFreed(slab: number, info: SlabInfo): void {
    if (info.usedSlots > 0) return;
    info.unusedOffset = 0;
    if (slab === this.#appendSlab) return;
    if (this.#spareSlabs.length < spareSlabsMax) this.#spareSlabs.push(slab);
    else this.#releaseSlab(slab);
  }

  #releaseSlab(slab: number): void {
    // A large value usually has a slab to itself, so every overwrite of such a value releases a slab.
    // Freeing the slab's buffer explicitly lets the next write reuse the memory. Otherwise, the
    // buffer would stay allocated until the next full garbage collection.
    if (this.#slabInfo[slab]!.slotBytes > sharedSlabRecordBytesMax) freeBytes(this.bytes[slab]!);
    this.bytes[slab] = new Uint8Array(0);
    this.words[slab] = new Int32Array(0);
    this.#freeSlabs.push(slab);
  }

  #isFull(slab: number, { firstFreeSlot, unusedOffset, slotBytes }: SlabInfo): boolean {
    return firstFreeSlot === noSlot && unusedOffset + slotBytes > this.bytes[slab]!.length;
  }

  #partialSlabsOf(slotBytes: number): number[] {
    const known = this.#partialSlabs.get(slotBytes);
    if (known !== undefined) return known;
    const partial: number[] = [];
    this.#partialSlabs.set(slotBytes, partial);
    return partial;
  }

  #addSlab(slotBytes: number, partial: number[]): number {
    const slab = this.#freeSlabs.pop() ?? this.bytes.length;
    assert(slab < slabsMax, "the number of slabs is below the limit");
    const isSmall = slotBytes <= sharedSlabRecordBytesMax;
    const slots = isSmall || slab < ownSlabsMax ? 1 : slotsPerSharedSlab(slotBytes);
    const buffer = new ArrayBuffer(isSmall ? slabBytes : slots * slotBytes);
    this.bytes[slab] = new Uint8Array(buffer);
    this.words[slab] = new Int32Array(buffer);
    this.#slabInfo[slab] = {
      slotBytes,
      partial,
      usedSlots: 0,
      firstFreeSlot: noSlot,
      unusedOffset: 0,
    };
    partial.push(slab);
    return slab;
  }
}

/**
 * Returns the number of slots in a shared slab. A pointer addresses only the start of a slot, so
 * the last large slot may extend beyond `slabBytes`.
 */
const slotsPerSharedSlab = (slotBytes: number): number =>
  slotBytes <= sharedSlabRecordBytesMax
    ? Math.floor(slabBytes / slotBytes)
    : Math.ceil(slabBytes / slotBytes);

/**
 * Returns the slot size for a record. The quota charges a record's exact size, so the classes are
 * fine: a slot wastes less than 16 bytes, or at most 6% and 4 KiB if the record has 512 bytes or
 * more.
 */
export function sizeClass(bytes: number): number {
  const step = 1 << Math.min(12, Math.max(4, 27 - Math.clz32(bytes)));
  return (bytes + step - 1) & -step;
}
