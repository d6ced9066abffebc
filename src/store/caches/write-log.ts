/**
 * Remembers the log index at which each cache entry was last named by a write, so that the store can
 * refuse a *fill*, the put with which `getOrLoad` stores a load, if the load began before that write.
 * The key's revision is not enough, because deleting an absent key changes nothing, and because a
 * newer value may have been evicted. Fills themselves are not recorded.
 *
 * The log holds 32-bit hashes of keys and prefixes, in two generations. When the newer one is full,
 * the older one is dropped, and every key then counts as written at the *horizon*. A collision or a
 * forgotten write can therefore only refuse a fill. The log is part of the replicated state.
 *
 * Its snapshot block has this layout:
 *
 *     0  u48  horizon     6  u32  number of items in the older generation
 *    10  items of both generations, each a u32 hash and a u48 log index
 */
import { type LogIndex, noIndex } from "../../base/ids.ts";
import { readU32, readU48, writeU32, writeU48 } from "../../base/little-endian.ts";
import { cachesPrefix } from "../../operations/cache-keys.ts";
import type { Operation } from "../../operations/command.ts";
import { visitWrittenEntries } from "../../operations/entry-targets.ts";
import type { KeyFilter } from "../../operations/key-filter.ts";

export const generationItemsMax = 16_384;
/** A longer prefix is recorded by its beginning, which bounds the lookups for one key. */
const prefixLengthMax = 256;
const headerBytes = 10;
const itemBytes = 10;

/** The hash is FNV-1a, which yields the hashes of all prefixes of a key in one pass. */
const emptyHash = 0x811c9dc5 | 0;
const extendHash = (hash: number, code: number): number => Math.imul(hash ^ code, 0x01000193);
/** Ends a whole key. No byte has this code, so a key does not stand for the keys that it begins. */
const endOfKey = 0x100;

function hashOf({ prefix, isExact }: KeyFilter): number {
  const length = isExact ? prefix.length : Math.min(prefix.length, prefixLengthMax);
  let hash = emptyHash;
  for (let at = 0; at < length; at++) hash = extendHash(hash, prefix.charCodeAt(at));
  return isExact ? extendHash(hash, endOfKey) : hash;
}

export class WriteLog {
  #horizon: LogIndex = noIndex;
  #older = new Map<number, LogIndex>();
  #newer = new Map<number, LogIndex>();

  /** Records an operation that the store is about to run, whatever its outcome will be. */
  addOperation(operation: Operation, index: LogIndex): void {
    const isFill =
      (operation.kind === "put" || operation.kind === "tagged-put") &&
      operation.condition.kind === "revision" &&
      operation.condition.unwrittenSince !== undefined;
    if (operation.kind === "restore-begin")
      this.add({ prefix: cachesPrefix, isExact: false }, index);
    else if (!isFill) visitWrittenEntries(operation, (entries) => this.add(entries, index));
  }

  add(entries: KeyFilter, index: LogIndex): void {
    this.#newer.set(hashOf(entries), index);
    if (this.#newer.size < generationItemsMax) return;
    for (const dropped of this.#older.values())
      if (dropped > this.#horizon) this.#horizon = dropped;
    this.#older = this.#newer;
    this.#newer = new Map();
  }

  /** Returns an index after which no write has named the key. */
  writtenAt(key: string): LogIndex {
    let last: number = this.#horizon;
    let hash = emptyHash;
    for (let length = 1; length <= key.length; length++) {
      hash = extendHash(hash, key.charCodeAt(length - 1));
      if (length >= cachesPrefix.length && length <= prefixLengthMax)
        last = Math.max(last, this.#indexOf(hash));
    }
    return Math.max(last, this.#indexOf(extendHash(hash, endOfKey))) as LogIndex;
  }

  #indexOf(hash: number): LogIndex {
    return this.#newer.get(hash) ?? this.#older.get(hash) ?? noIndex;
  }

  get #size(): number {
    return this.#older.size + this.#newer.size;
  }

  /** Returns the snapshot block, or no block if nothing was ever recorded. */
  serialize(): readonly Uint8Array[] {
    if (this.#size === 0) return [];
    const block = new Uint8Array(headerBytes + itemBytes * this.#size);
    writeU48(block, 0, this.#horizon);
    writeU32(block, 6, this.#older.size);
    let at = headerBytes;
    for (const generation of [this.#older, this.#newer])
      generation.forEach((index, hash) => {
        writeU32(block, at, hash);
        writeU48(block, at + 4, index);
        at += itemBytes;
      });
    return [block];
  }

  /** Loads the snapshot block. Returns false if it is malformed. */
  deserialize(block: Uint8Array): boolean {
    const count = (block.length - headerBytes) / itemBytes;
    if (this.#size > 0 || !Number.isInteger(count) || count < 1) return false;
    this.#horizon = readU48(block, 0) as LogIndex;
    const olderCount = readU32(block, 6);
    for (let item = 0; item < count; item++) {
      const at = headerBytes + itemBytes * item;
      const generation = item < olderCount ? this.#older : this.#newer;
      generation.set(readU32(block, at) | 0, readU48(block, at + 4) as LogIndex);
    }
    return this.#size === count && this.#older.size === olderCount;
  }
}
