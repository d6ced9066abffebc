/**
 * Defines how the tags of cache entries are stored (docs/internals/store.md, "Tags").
 *
 * Each tag has a *tag key* in its cache, `~boat-cache/NAME/:\xffTAG`, whose value is empty. No key of
 * an entry starts with that byte, because it does not occur in UTF-8. To invalidate a tag, a client
 * deletes its tag key. An entry is valid while all its tag keys have existed since it was written.
 *
 * The value of a tagged entry starts with this header:
 *
 *     0  the bytes "\xffboattag"     8  u48  revision of the write     14  u16  number of tags
 *    16  for each tag, a u16 length and its bytes
 */
import { toBinaryString } from "../base/bytes.ts";
import type { Revision } from "../base/ids.ts";
import { readU16, readU48, writeU16, writeU48 } from "../base/little-endian.ts";
import { cacheNameOf, cachePrefixOf } from "./cache-keys.ts";
import type { TaggedPut } from "./command.ts";

export const tagLimits = { countMax: 256, bytesMax: 1024 } as const;

export type TagHeader = { readonly revision: Revision; readonly tags: readonly string[] };

/** It sorts after all entries, so of the keys that one command writes, the entry is evicted first. */
const tagMark = "\xff";
const magic = "\xffboattag";
const fixedBytes = 16;

/** Returns a tag's key within its cache. */
export const tagKeyInCache = (tag: string): string => tagMark + tag;

export const tagOfKeyInCache = (keyInCache: string): string => keyInCache.slice(tagMark.length);

/** Returns the name of a tag key's cache, or undefined for any other key. */
export function cacheOfTagKey(key: string): string | undefined {
  const name = cacheNameOf(key);
  return name !== undefined && key.startsWith(tagMark, cachePrefixOf(name).length)
    ? name
    : undefined;
}

/** Returns the keys of a put's tags in the store, or none if its key is outside all caches. */
export function tagKeysOf({ key, tags }: Pick<TaggedPut, "key" | "tags">): readonly string[] {
  const name = cacheNameOf(key);
  if (name === undefined) return [];
  const prefix = cachePrefixOf(name);
  return tags.map((tag) => prefix + tagKeyInCache(tag));
}

/** Returns true if the key is an entry that can have tags, and the put has distinct tags. */
export function hasValidTags({ key, tags }: TaggedPut): boolean {
  // The entry must sort before its tag keys.
  if (cacheNameOf(key) === undefined || cacheOfTagKey(key) !== undefined) return false;
  return tags.length > 0 && new Set(tags).size === tags.length;
}

/** Returns true if a tag key that was created at this revision shows that the entry is valid. */
export const isUninvalidated = (entry: Pick<TagHeader, "revision">, created: Revision): boolean =>
  created <= entry.revision;

export const tagHeaderBytes = (tags: readonly string[]): number =>
  tags.reduce((sum, tag) => sum + 2 + tag.length, fixedBytes);

export function encodeTaggedValue({ revision, tags }: TagHeader, value: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(tagHeaderBytes(tags) + value.length);
  writeText(bytes, 0, magic);
  writeU48(bytes, 8, revision);
  writeU16(bytes, 14, tags.length);
  let at = fixedBytes;
  for (const tag of tags) {
    writeU16(bytes, at, tag.length);
    writeText(bytes, at + 2, tag);
    at += 2 + tag.length;
  }
  bytes.set(value, at);
  return bytes;
}

function writeText(bytes: Uint8Array, from: number, text: string): void {
  for (let at = 0; at < text.length; at++) bytes[from + at] = text.charCodeAt(at);
}

/** Returns the header of a stored value, or null if it has none. The value follows the header. */
export function decodeTagHeader(bytes: Uint8Array): TagHeader | null {
  if (bytes.length < fixedBytes) return null;
  for (let at = 0; at < magic.length; at++) if (bytes[at] !== magic.charCodeAt(at)) return null;
  const count = readU16(bytes, 14);
  if (count > tagLimits.countMax) return null;
  const tags: string[] = [];
  for (let at = fixedBytes; tags.length < count;) {
    if (at + 2 > bytes.length) return null;
    const end = at + 2 + readU16(bytes, at);
    if (end > bytes.length) return null;
    tags.push(toBinaryString(bytes.subarray(at + 2, end)));
    at = end;
  }
  return { revision: readU48(bytes, 8) as Revision, tags };
}
