/**
 * A sorted set of keys, stored in blocks, so that adding a key moves at most 8 KiB. A block contains the bytes
 * of its keys: with a string for each of a million keys, a garbage collection would stop the node for 50 ms.
 *
 * How the keys are distributed over the blocks depends on the order of insertion and is not part of the replicated state.
 */
import { assert, must } from "../../base/assert.ts";
import { emptyBytes, toBinaryString } from "../../base/bytes.ts";

/** A block is split if its keys are longer in total, unless it has only one key. */
const blockBytesMax = 8192;

export class OrderedKeys {
  /** Blocks are not empty, and all keys of a block are less than those of the next one. */
  readonly #blocks: KeyBlock[] = [];
  /** The `count` of each block. Summing these needs no access to the blocks, each of which would miss the cache. */
  readonly #counts: number[] = [];

  get isEmpty(): boolean {
    return this.#blocks.length === 0;
  }

  has(key: string): boolean {
    return this.keysFrom(key).next().value === key;
  }

  add(key: string): void {
    if (this.isEmpty) this.#blocks.push(new KeyBlock());
    const blockAt = this.#findBlock(key);
    const block = this.#blocks[blockAt]!;
    block.add(key);
    if (block.usedBytes > blockBytesMax && block.count > 1) {
      const second = block.split();
      this.#blocks.splice(blockAt + 1, 0, second);
      this.#counts.splice(blockAt, 1, block.count, second.count);
    } else this.#counts[blockAt] = block.count;
  }

  remove(key: string): void {
    const blockAt = this.#findBlock(key);
    const block = must(this.#blocks[blockAt], "a removed key is in a block");
    block.remove(key);
    if (block.count === 0) {
      this.#blocks.splice(blockAt, 1);
      this.#counts.splice(blockAt, 1);
    } else this.#counts[blockAt] = block.count;
  }

  /** Returns the keys >= `from`, in order. The set must not change before the last one is read. */
  *keysFrom(from: string): Generator<string, undefined> {
    const firstBlock = this.#findBlock(from);
    for (let blockAt = firstBlock; blockAt < this.#blocks.length; blockAt++) {
      const block = this.#blocks[blockAt]!;
      const first = blockAt === firstBlock ? block.lowerBound(from) : 0;
      for (let at = first; at < block.count; at++) yield block.keyAt(at);
    }
  }

  /** Returns the keys < `end`, the last one first. */
  *keysBefore(end: string): Generator<string, undefined> {
    if (this.isEmpty) return;
    const lastBlock = this.#findBlock(end);
    for (let blockAt = lastBlock; blockAt >= 0; blockAt--) {
      const block = this.#blocks[blockAt]!;
      const count = blockAt === lastBlock ? block.lowerBound(end) : block.count;
      for (let at = count - 1; at >= 0; at--) yield block.keyAt(at);
    }
  }

  /** The number of keys >= `from` and < `end`. It takes one step for each block. */
  countBetween(from: string, end: string): number {
    if (this.isEmpty || from >= end) return 0;
    const first = this.#findBlock(from);
    const last = this.#findBlock(end);
    let count = this.#blocks[last]!.lowerBound(end) - this.#blocks[first]!.lowerBound(from);
    for (let blockAt = first; blockAt < last; blockAt++) count += this.#counts[blockAt]!;
    return count;
  }

  /** Returns the position of the last block whose first key is <= `key`, or 0. */
  #findBlock(key: string): number {
    let low = 0;
    let high = this.#blocks.length - 1;
    // A snapshot is restored in the order of its keys, so the last block is tried first.
    for (let middle = high; low < high; middle = (low + high + 1) >>> 1) {
      if (this.#blocks[middle]!.compare(0, key) <= 0) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}

/** Sorted keys, one after the other in a byte array. */
class KeyBlock {
  #bytes = emptyBytes;
  /** The offset of each key in `#bytes`, and then the end of the last key. */
  #offsets = [0];

  get count(): number {
    return this.#offsets.length - 1;
  }

  get usedBytes(): number {
    return this.#offsets[this.count]!;
  }

  keyAt(at: number): string {
    return toBinaryString(this.#bytes, this.#offsets[at], this.#offsets[at + 1]);
  }

  /** The result is negative if the key at this position is less than `key`, and 0 if they are equal. */
  compare(at: number, key: string): number {
    const from = this.#offsets[at]!;
    const length = this.#offsets[at + 1]! - from;
    for (let byte = 0; byte < length && byte < key.length; byte++) {
      const difference = this.#bytes[from + byte]! - key.charCodeAt(byte);
      if (difference !== 0) return difference;
    }
    return length - key.length;
  }

  /** Returns the position of the first key that is >= `key`. Tries the last key first, as `#findBlock` does. */
  lowerBound(key: string): number {
    let low = 0;
    let high = this.count;
    for (let middle = high - 1; low < high; middle = (low + high) >>> 1) {
      if (this.compare(middle, key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  add(key: string): void {
    const { count, usedBytes } = this;
    const at = this.lowerBound(key);
    assert(at === count || this.compare(at, key) !== 0, "a key is added once");
    this.#reserve(usedBytes + key.length);
    const offsets = this.#offsets;
    const from = offsets[at]!;
    this.#bytes.copyWithin(from + key.length, from, usedBytes);
    for (let byte = 0; byte < key.length; byte++) this.#bytes[from + byte] = key.charCodeAt(byte);
    offsets.push(usedBytes + key.length);
    for (let moved = count; moved > at; moved--) offsets[moved] = offsets[moved - 1]! + key.length;
  }

  remove(key: string): void {
    const { count, usedBytes } = this;
    const at = this.lowerBound(key);
    assert(at < count && this.compare(at, key) === 0, "a removed key exists");
    const offsets = this.#offsets;
    this.#bytes.copyWithin(offsets[at]!, offsets[at + 1]!, usedBytes);
    for (let moved = at; moved < count; moved++) offsets[moved] = offsets[moved + 1]! - key.length;
    offsets.pop();
    if (4 * this.usedBytes < this.#bytes.length) this.#keepFirst(this.count);
  }

  /** Moves the second half of the bytes to a new block. Both keep at least one key. */
  split(): KeyBlock {
    const half = this.#offsets.findIndex((offset) => offset >= blockBytesMax / 2);
    const at = Math.min(half, this.count - 1);
    const from = this.#offsets[at]!;
    const second = new KeyBlock();
    second.#bytes = this.#bytes.slice(from, this.usedBytes);
    second.#offsets = this.#offsets.slice(at).map((offset) => offset - from);
    this.#keepFirst(at);
    return second;
  }

  /** Also frees the unused memory. */
  #keepFirst(count: number): void {
    this.#offsets = this.#offsets.slice(0, count + 1);
    this.#bytes = this.#bytes.slice(0, this.usedBytes);
  }

  #reserve(length: number): void {
    if (length <= this.#bytes.length) return;
    const larger = new Uint8Array(length + (length >> 1));
    larger.set(this.#bytes);
    this.#bytes = larger;
  }
}

/** Merges sorted keys. No key is in both. */
export function* mergeKeys(
  left: Iterator<string, undefined>,
  right: Iterator<string, undefined>,
  isDescending = false,
): Generator<string, undefined> {
  let nextLeft = left.next();
  let nextRight = right.next();
  while (nextLeft.done !== true || nextRight.done !== true) {
    if (
      nextRight.done === true ||
      (nextLeft.done !== true && nextLeft.value < nextRight.value !== isDescending)
    ) {
      yield nextLeft.value!;
      nextLeft = left.next();
    } else {
      yield nextRight.value!;
      nextRight = right.next();
    }
  }
}
