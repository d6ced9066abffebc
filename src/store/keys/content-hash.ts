/**
 * Hashes the store's contents as the sum of the hashes of all items (key, value and revision). The
 * sum depends only on the current contents and not on their history, so replicas can compare their
 * sums. When a key changes, the sum can be updated in constant time.
 *
 * 32 bits are enough to detect errors. The hash does not protect against attacks.
 */
import type { ByteRange } from "../../base/bytes.ts";
import { crc32OfRange, crc32OfText } from "../../base/checksum.ts";
import type { Revision } from "../../base/ids.ts";

/**
 * Returns the hash of a key, which `hashItem` uses as its seed. The key's CRC is passed through
 * `finalizeHash` first. With the plain CRC as the seed, `hashItem` would just compute the checksum
 * of the concatenated key and value.
 */
export const hashKey = (key: string): number => finalizeHash(crc32OfText(key));

/** Returns an item's contribution to the content hash. `keyHash` is the result of `hashKey`. */
export function hashItem(keyHash: number, value: ByteRange, revision: Revision): number {
  const high = Math.floor(revision / 2 ** 32);
  return finalizeHash(crc32OfRange(value, keyHash) ^ Math.imul(revision, 0x9e3779b1) ^ high);
}

/** Returns one key's contribution to the hash of all TTLs (ttl-table.ts). */
export const hashTtl = (lease: number, ttl: { deadline: number; ttlMs: number }): number =>
  mixNumber(mixNumber(mixNumber(0, lease), ttl.deadline), ttl.ttlMs);

const mixNumber = (hash: number, number: number): number =>
  finalizeHash(hash ^ number ^ Math.imul(number / 2 ** 32, 0x9e3779b1));

/** Applies the MurmurHash3 finalizer, so that every input bit affects every output bit. */
function finalizeHash(bits: number): number {
  let h = bits ^ (bits >>> 16);
  h = Math.imul(h, 0x85ebca6b);
  h ^= h >>> 13;
  h = Math.imul(h, 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

export const addToHash = (sum: number, item: number): number => (sum + item) >>> 0;
export const removeFromHash = (sum: number, item: number): number => (sum - item) >>> 0;
