/**
 * A sorted set of keys. The keys are stored in blocks, so an insertion moves at most 8 KiB. Blocks
 * hold raw bytes instead of strings, because with a million strings a garbage collection would
 * pause the node for 50 ms.
 *
 * The distribution of keys across blocks depends on insertion order and is not part of the
 * replicated state.
 */
import { assert, must } from "../../base/assert.ts";
import { copyRange, emptyBytes, toBinaryString } from "../../base/bytes.ts";
import { type Sought, soughtBound, soughtKey } from "./sought.ts";

/**
 * A block is split when the total length of its keys exceeds this size, unless it holds only one
 * key.
 */
const blockBytesMax = 8192;

/** The key that is currently being searched for. It starts at the beginning of `bytes`. */
const sought = { bytes: emptyBytes, from: 0, to: 0, isAfterPrefix: false };

/** Decides on the key that lies between the positions `from` and `to` of `bytes`. */
type KeyTest = (bytes: Uint8Array, from: number, to: number) => boolean;

export class OrderedKeys {
  /**
   * The blocks in key order. No block is empty, and every key in a block is less than all keys in
   * the next block.
   */
  readonly #blocks: KeyBlock[] = [];
  /** A copy of each block's `count`. Summing this array avoids a cache miss per block. */
  readonly #counts: number[] = [];
  /** The block in which a recent search ended. It is only a hint, and may be out of range. */
  #lastFound = 0;

  get isEmpty(): boolean {
    return this.#blocks.length === 0;
  }

  has(key: string): boolean {
    return this.firstWithPrefix(key) === key;
  }

  /** Returns the first key that starts with `prefix`, if there is one. */
  firstWithPrefix(prefix: string): string | undefined {
    if (this.isEmpty) return undefined;
    const blockAt = this.#findBlock(soughtKey(prefix));
    const block = this.#blocks[blockAt]!;
    const at = block.lowerBound();
    return at < block.count ? block.keyWithPrefix(at) : this.#blocks[blockAt + 1]?.keyWithPrefix(0);
  }

  /** Replaces a key in place. The new key must have the same length and the same neighbors. */
  replace(key: string, replacement: string): void {
    must(this.#blocks[this.#findBlock(soughtKey(key))], "a replaced key is in a block").replace(
      replacement,
    );
  }

  add(key: string): void {
    if (this.isEmpty) this.#blocks.push(new KeyBlock());
    const blockAt = this.#findBlock(soughtKey(key));
    const block = this.#blocks[blockAt]!;
    block.add();
    if (block.usedBytes > blockBytesMax && block.count > 1) {
      const second = block.split();
      this.#blocks.splice(blockAt + 1, 0, second);
      this.#counts.splice(blockAt, 1, block.count, second.count);
    } else this.#counts[blockAt] = block.count;
  }

  remove(key: string): void {
    const blockAt = this.#findBlock(soughtKey(key));
    const block = must(this.#blocks[blockAt], "a removed key is in a block");
    block.remove();
    if (block.count === 0) {
      this.#blocks.splice(blockAt, 1);
      this.#counts.splice(blockAt, 1);
    } else this.#counts[blockAt] = block.count;
  }

  /**
   * Iterates over the keys >= `from` in ascending order. The set must not change during the
   * iteration.
   */
  *keysFrom(from: string): Generator<string, undefined> {
    const firstBlock = this.#findBlock(soughtBound(from));
    for (let blockAt = firstBlock; blockAt < this.#blocks.length; blockAt++) {
      const block = this.#blocks[blockAt]!;
      const first = blockAt === firstBlock ? block.lowerBound() : 0;
      for (let at = first; at < block.count; at++) yield block.keyAt(at);
    }
  }

  /**
   * Iterates over the wanted keys that start with `prefix`, in ascending order. No string is created
   * for the others. The set must not change during the iteration.
   */
  *select(prefix: string, isWanted: KeyTest): Generator<string, undefined> {
    if (this.isEmpty) return;
    const firstBlock = this.#findBlock(soughtKey(prefix));
    const first = this.#blocks[firstBlock]!.lowerBound();
    const lastBlock = this.#findBlock(soughtKey(prefix, true));
    const end = this.#blocks[lastBlock]!.lowerBound();
    for (let at = firstBlock; at <= lastBlock; at++) {
      const block = this.#blocks[at]!;
      yield* block.select(
        at === firstBlock ? first : 0,
        at === lastBlock ? end : block.count,
        isWanted,
      );
    }
  }

  /** Iterates over the keys < `end` in descending order. */
  *keysBefore(end: string): Generator<string, undefined> {
    if (this.isEmpty) return;
    const lastBlock = this.#findBlock(soughtBound(end));
    for (let blockAt = lastBlock; blockAt >= 0; blockAt--) {
      const block = this.#blocks[blockAt]!;
      const count = blockAt === lastBlock ? block.lowerBound() : block.count;
      for (let at = count - 1; at >= 0; at--) yield block.keyAt(at);
    }
  }

  /**
   * Returns the number of keys >= `from` and < `end`. The cost is linear in the number of blocks in
   * the range.
   */
  countBetween(from: string, end: string): number {
    if (this.isEmpty || from >= end) return 0;
    const first = this.#findBlock(soughtBound(from));
    const skipped = this.#blocks[first]!.lowerBound();
    const last = this.#findBlock(soughtBound(end));
    let count = this.#blocks[last]!.lowerBound() - skipped;
    for (let blockAt = first; blockAt < last; blockAt++) count += this.#counts[blockAt]!;
    return count;
  }

  /**
   * Returns the index of the last block whose first key is <= `key`, or 0 if there is none. As a
   * side effect, it stores `key` in `sought`, where the `KeyBlock` methods expect to find the
   * search key.
   */
  #findBlock(key: Sought): number {
    sought.bytes = key.bytes;
    sought.to = key.to;
    sought.isAfterPrefix = key.isAfterPrefix === true;
    let low = 0;
    let high = this.#blocks.length - 1;
    let sharedBelow = 0;
    let sharedAbove = 0;
    // Consecutive searches often end in the same block, so its two borders are probed first.
    const guess = this.#lastFound;
    while (low < high) {
      const isGuessOpen = low <= guess && guess <= high;
      const middle = isGuessOpen ? Math.max(guess, low + 1) : (low + high + 1) >>> 1;
      const order = this.#blocks[middle]!.compare(0, Math.min(sharedBelow, sharedAbove));
      if (order === 0) return middle;
      if (order < 0) {
        low = middle;
        sharedBelow = ~order;
      } else {
        high = middle - 1;
        sharedAbove = order - 1;
      }
    }
    this.#lastFound = low;
    return low;
  }
}

/** A block of sorted keys, stored back to back in a byte array. */
class KeyBlock {
  #bytes = emptyBytes;
  /** The start offset of each key in `#bytes`, followed by the end offset of the last key. */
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

  /** Returns the key at `at` if it starts with `sought`. That key must be >= `sought`. */
  keyWithPrefix(at: number): string | undefined {
    const order = this.compare(at);
    return order === 0 || order > sought.to ? this.keyAt(at) : undefined;
  }

  /** Implements `OrderedKeys.select` for the keys from the index `first` to `end` (exclusive). */
  *select(first: number, end: number, isWanted: KeyTest): Generator<string, undefined> {
    const offsets = this.#offsets;
    for (let at = first; at < end; at++)
      if (isWanted(this.#bytes, offsets[at]!, offsets[at + 1]!)) yield this.keyAt(at);
  }

  /**
   * Compares the key at index `at` with the `sought` key. The result is negative if the stored key
   * is less, 0 if the two keys are equal, and positive otherwise. The magnitude of a nonzero result
   * is the length of the keys' common prefix plus one.
   *
   * The first `sharedBytes` bytes are known to match and are skipped. A binary search passes the
   * length of the prefix that the sought key shares with both the lower and the upper bound of the
   * search.
   *
   * `~n` computes `-n - 1` without ever producing a negative zero. A negative zero would make the
   * runtime use floating-point indexes.
   */
  compare(at: number, sharedBytes = 0): number {
    const bytes = this.#bytes;
    const characters = sought.bytes;
    const from = this.#offsets[at]!;
    const length = this.#offsets[at + 1]! - from;
    const end = Math.min(length, sought.to);
    for (let byte = sharedBytes; byte < end; byte++) {
      const difference = bytes[from + byte]! - characters[byte]!;
      if (difference !== 0) return difference < 0 ? ~byte : byte + 1;
    }
    if (length < sought.to || sought.isAfterPrefix) return ~end;
    return length === end ? 0 : end + 1;
  }

  /**
   * Returns the index of the first key that is >= `sought`. Keys often arrive in order, so the
   * binary search starts by checking the last key.
   */
  lowerBound(): number {
    let low = 0;
    let high = this.count;
    let sharedBelow = 0;
    let sharedAbove = 0;
    for (let middle = high - 1; low < high; middle = (low + high) >>> 1) {
      const order = this.compare(middle, Math.min(sharedBelow, sharedAbove));
      if (order === 0) return middle;
      if (order < 0) {
        low = middle + 1;
        sharedBelow = ~order;
      } else {
        high = middle;
        sharedAbove = order - 1;
      }
    }
    return low;
  }

  add(): void {
    const { count, usedBytes } = this;
    const at = this.lowerBound();
    assert(at === count || this.compare(at) !== 0, "a key is added once");
    this.#reserve(usedBytes + sought.to);
    const offsets = this.#offsets;
    const from = offsets[at]!;
    if (at < count) this.#bytes.copyWithin(from + sought.to, from, usedBytes);
    copyRange(sought, this.#bytes, from);
    offsets.push(usedBytes + sought.to);
    for (let moved = count; moved > at; moved--) offsets[moved] = offsets[moved - 1]! + sought.to;
  }

  replace(replacement: string): void {
    const at = this.lowerBound();
    assert(at < this.count && this.compare(at) === 0, "a replaced key exists");
    assert(replacement.length === sought.to, "a replaced key keeps its length");
    const from = this.#offsets[at]!;
    for (let byte = 0; byte < replacement.length; byte++)
      this.#bytes[from + byte] = replacement.charCodeAt(byte);
  }

  remove(): void {
    const { count, usedBytes } = this;
    const at = this.lowerBound();
    assert(at < count && this.compare(at) === 0, "a removed key exists");
    const offsets = this.#offsets;
    this.#bytes.copyWithin(offsets[at]!, offsets[at + 1]!, usedBytes);
    for (let moved = at; moved < count; moved++) offsets[moved] = offsets[moved + 1]! - sought.to;
    offsets.pop();
    if (4 * this.usedBytes < this.#bytes.length) this.#keepFirst(this.count);
  }

  /**
   * Splits the block in half by size in bytes, and moves the upper half of the keys to a new block.
   * Both blocks keep at least one key.
   */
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

  /** Truncates the block to its first `count` keys and frees the unused memory. */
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

/** Merges two sorted sequences of keys, which must have no key in common. */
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
