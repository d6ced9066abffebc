/**
 * A hash table that maps keys to slab pointers, stored in integer arrays. The keys themselves are
 * stored only in the slab records.
 *
 * The high bits of a key's hash select one of 256 shards. Each shard grows and shrinks
 * independently, so no single write has to rehash all keys.
 *
 * A BUCKET is two words: the key's hash (`bucketHash`), and the slab pointer plus 1, or 0 if the
 * bucket is free. Collisions are resolved by linear probing. At least a quarter of the buckets in
 * a shard are always free.
 */
import { assert } from "../../base/assert.ts";
import { type ByteRange, freeBytes, writeBinaryString } from "../../base/bytes.ts";
import { noRecord, type SlabPointer } from "./slab-allocator.ts";

const shardBits = 8;
const shardOf = (hash: number): number => hash >>> (32 - shardBits);
/**
 * An array with a single free bucket, which all empty shards share initially. It is never modified,
 * because a shard gets its own array before its first key is inserted.
 */
const emptyShard = new Int32Array(2);
/**
 * Shards do not shrink below this many words. Otherwise, adding and removing a few keys would
 * reallocate the shard every time.
 */
const shrunkWordsMin = 64;

type HasKey = (record: SlabPointer, key: ByteRange) => boolean;

/** A key as a binary string and as bytes, with its `bucketHash`. */
export type ConvertedKey = ByteRange & { readonly text: string; readonly hash: number };

export class HashIndex {
  readonly #shards = new Array<Int32Array>(1 << shardBits).fill(emptyShard);
  readonly #shardSizes = new Int32Array(1 << shardBits);
  readonly #hasKey: HasKey;
  readonly #seed: number;
  readonly #scratch = new Uint8Array(4096);
  /** The last result of `convert`. A key is usually looked up and then written. */
  #converted: ConvertedKey | null = null;

  /**
   * `seed` should be unpredictable, because a client that knows it could choose keys that all
   * collide. The replicated state does not depend on the seed.
   */
  constructor(hasKey: HasKey, seed = 0x811c9dc5) {
    this.#hasKey = hasKey;
    this.#seed = seed | 0;
  }

  /**
   * Hashes a key with FNV-1a and then mixes the bits. Without the mixing, sequential binary keys
   * would fill all shards at exactly the same rate, so all shards would be resized at the same
   * time.
   */
  bucketHash({ bytes, from, to }: ByteRange): number {
    let hash = this.#seed;
    for (let at = from; at < to; at++) hash = Math.imul(hash ^ bytes[at]!, 0x01000193);
    hash = Math.imul(hash ^ (hash >>> 15), 0x85ebca6b);
    return hash ^ (hash >>> 13);
  }

  /** The result is valid only until the next call, or the next `findText`. */
  convert(text: string): ConvertedKey {
    if (this.#converted !== null && this.#converted.text === text) return this.#converted;
    const bytes = text.length > this.#scratch.length ? new Uint8Array(text.length) : this.#scratch;
    writeBinaryString(text, bytes);
    const key = { bytes, from: 0, to: text.length, text, hash: 0 };
    key.hash = this.bucketHash(key);
    this.#converted = key;
    return key;
  }

  /** Like `find`, for a binary string. */
  findText(text: string): SlabPointer {
    const key = this.convert(text);
    return this.find(key, key.hash);
  }

  /** Returns the key's record, or `noRecord` if the key is not in the index. */
  find(key: ByteRange, hash = this.bucketHash(key)): SlabPointer {
    const buckets = this.#shards[shardOf(hash)]!;
    for (let bucket = firstBucket(buckets, hash); ; bucket = nextBucket(buckets, bucket)) {
      const record = recordIn(buckets, bucket);
      if (record === noRecord) return noRecord;
      if (buckets[bucket] === hash && this.#hasKey(record, key)) return record;
    }
  }

  /**
   * Returns the first record with this hash, without comparing its key. Returns `noRecord` if no
   * key has this hash.
   */
  firstCandidate(hash: number): SlabPointer {
    const buckets = this.#shards[shardOf(hash)]!;
    let bucket = firstBucket(buckets, hash);
    while (buckets[bucket] !== hash && recordIn(buckets, bucket) !== noRecord)
      bucket = nextBucket(buckets, bucket);
    return recordIn(buckets, bucket);
  }

  /** Returns the records of all keys with this hash. */
  findAll(hash: number): SlabPointer[] {
    const buckets = this.#shards[shardOf(hash)]!;
    const records: SlabPointer[] = [];
    for (let bucket = firstBucket(buckets, hash); ; bucket = nextBucket(buckets, bucket)) {
      const record = recordIn(buckets, bucket);
      if (record === noRecord) return records;
      if (buckets[bucket] === hash) records.push(record);
    }
  }

  /** Inserts or replaces a key's record. `previous` must be the result of `find` for that key. */
  set(hash: number, { previous, record }: { previous: SlabPointer; record: SlabPointer }): void {
    const shard = shardOf(hash);
    if (previous === noRecord) {
      this.#shardSizes[shard]! += 1;
      const old = this.#shards[shard]!;
      if (8 * this.#shardSizes[shard]! > 3 * old.length)
        this.#shards[shard] = resized(old, 2 * old.length);
    }
    const buckets = this.#shards[shard]!;
    const bucket = bucketWith(buckets, hash, previous);
    buckets[bucket] = hash;
    buckets[bucket + 1] = record + 1;
  }

  /**
   * Removes a record returned by `find`. Later colliding entries are shifted back into the gap,
   * because linear probing stops at the first free bucket.
   */
  remove(hash: number, record: SlabPointer): void {
    this.#shardSizes[shardOf(hash)]! -= 1;
    const buckets = this.#shards[shardOf(hash)]!;
    const mask = buckets.length - 1;
    let free = bucketWith(buckets, hash, record);
    let next = nextBucket(buckets, free);
    for (; recordIn(buckets, next) !== noRecord; next = nextBucket(buckets, next)) {
      const home = firstBucket(buckets, buckets[next]!);
      if (((next - home) & mask) < ((next - free) & mask)) continue;
      buckets[free] = buckets[next]!;
      buckets[free + 1] = buckets[next + 1]!;
      free = next;
    }
    buckets[free + 1] = 0;
    if (8 * this.#shardSizes[shardOf(hash)]! < buckets.length && buckets.length > shrunkWordsMin)
      this.#shards[shardOf(hash)] = resized(buckets, buckets.length / 2);
  }

  /** Total size of all shards in bytes. Used only by tests. */
  get allocatedBytes(): number {
    return this.#shards.reduce((sum, { byteLength }) => sum + byteLength, 0);
  }
}

const firstBucket = ({ length }: Int32Array, hash: number): number => (hash << 1) & (length - 1);
const nextBucket = ({ length }: Int32Array, bucket: number): number => (bucket + 2) & (length - 1);
const recordIn = (buckets: Int32Array, bucket: number): SlabPointer =>
  (buckets[bucket + 1]! - 1) | 0;

/** Returns the bucket that holds `record`, or the first free bucket if `record` is `noRecord`. */
function bucketWith(buckets: Int32Array, hash: number, record: SlabPointer): number {
  let bucket = firstBucket(buckets, hash);
  while (recordIn(buckets, bucket) !== record) {
    assert(recordIn(buckets, bucket) !== noRecord, "the index has the record");
    bucket = nextBucket(buckets, bucket);
  }
  return bucket;
}

function resized(old: Int32Array, words: number): Int32Array {
  const buckets = new Int32Array(words);
  for (let from = 0; from < old.length; from += 2) {
    if (recordIn(old, from) === noRecord) continue;
    const to = bucketWith(buckets, old[from]!, noRecord);
    buckets[to] = old[from]!;
    buckets[to + 1] = old[from + 1]!;
  }
  // All shards grow at about the same time, so the old arrays would add up to a lot of garbage.
  if (old !== emptyShard) freeBytes(new Uint8Array(old.buffer));
  return buckets;
}
