/**
 * Defines the keys of the counters that the adapters for rate limiting libraries keep. A counter's
 * key is `rate-limit/NAME~boat-count`, and its value is an integer. The mark follows the name, so
 * that namespaces and named keys cover the name as they cover the name of a rate limit.
 *
 * At feature level 9 and above, incrementing such a key is limited like an "admit" step: it counts
 * toward the rate limits' share of the quota, and may use their part of the reserve. A put is an
 * ordinary write, as it is for a rate limit's key. The share would otherwise refuse a restore.
 *
 * The counter of a limiter's window has a second mark: `rate-limit/NAME~window~boat-count`. At
 * feature level 10 and above, such a key is a *window counter* for as long as it has an expiry. Window
 * counters have a share of their own, and the store evicts them (store/space/eviction.ts). Below
 * that level, they are counters like any other.
 */
import type { ByteRange } from "../base/bytes.ts";
import { rateLimitPrefix } from "./limits.ts";

const counterMark = "~boat-count";
/** A counter's name must not end with this mark, or the counter would be mistaken for a window. */
export const windowMark = "~window";
const windowEnd = windowMark + counterMark;

export const counterKeyOf = (name: string): string => rateLimitPrefix + name + counterMark;

export const isCounterKey = (key: string): boolean =>
  key.startsWith(rateLimitPrefix) && key.endsWith(counterMark);

export const windowKeyOf = (name: string): string => rateLimitPrefix + name + windowEnd;

export const isWindowKey = (key: string): boolean =>
  key.startsWith(rateLimitPrefix) && key.endsWith(windowEnd);

/** Returns true if a key, given as bytes, is under `rateLimitPrefix`. */
export const isRateLimitKeyBytes = (key: ByteRange): boolean =>
  hasTextAt(key, key.from, rateLimitPrefix);

/** Like `isWindowKey` for a key given as bytes, which avoids allocating a string. */
export const isWindowKeyBytes = (key: ByteRange): boolean =>
  isRateLimitKeyBytes(key) && hasTextAt(key, key.to - windowEnd.length, windowEnd);

function hasTextAt({ bytes, from, to }: ByteRange, start: number, text: string): boolean {
  if (start < from || start + text.length > to) return false;
  for (let at = 0; at < text.length; at++)
    if (bytes[start + at] !== text.charCodeAt(at)) return false;
  return true;
}
