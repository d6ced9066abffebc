/**
 * Defines the format of a cache's keys. An entry's key is `~boat-cache/NAME/:KEY`. As with queues, a
 * name cannot contain `/:`, so one cache's keys never fall into another cache's range.
 *
 * At feature level 9 and above, every key under the prefix is an entry, which the store may evict
 * (store/space/eviction.ts). Below that level, these keys are ordinary.
 */
import type { ByteRange } from "../base/bytes.ts";
import { nameEnd } from "./name-end.ts";

export const cachesPrefix = "~boat-cache/";

/** Returns the prefix that all of a cache's keys share. */
export const cachePrefixOf = (name: string): string => cachesPrefix + name + nameEnd;

export const isCacheKey = (key: string): boolean => key.startsWith(cachesPrefix);

/** Like `isCacheKey` for a key given as bytes, which avoids allocating a string. */
export function isCacheKeyBytes({ bytes, from, to }: ByteRange): boolean {
  if (to - from < cachesPrefix.length) return false;
  for (let at = 0; at < cachesPrefix.length; at++)
    if (bytes[from + at] !== cachesPrefix.charCodeAt(at)) return false;
  return true;
}

/** Returns the name of the cache that a key belongs to, or undefined if it is outside all caches. */
export function cacheNameOf(key: string): string | undefined {
  const end = isCacheKey(key) ? key.indexOf(nameEnd, cachesPrefix.length + 1) : -1;
  return end < 0 ? undefined : key.slice(cachesPrefix.length, end);
}
