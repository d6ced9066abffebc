/**
 * Owns the format of kept messages (feature level 12). A "publish" with `keepMs` is recorded like any
 * message (channel-keys.ts), and also stores its value as a cache entry with a TTL:
 *
 *     ~boat-cache/NAME/ 0xff REVISION COUNT
 *
 * REVISION has 12 hexadecimal digits. COUNT has 3, and is the number of messages in the value
 * (joined-messages.ts). The byte 0xff does not occur in UTF-8, so no cache or other channel has such a
 * key. The rights and the quota of a named key cover it as they cover the channel.
 *
 * An entry with a COUNT of 0 is a *hole*. It records that one or more messages without `keepMs` were
 * published after the previous entry. A subscriber that catches up learns from it what it has missed.
 */

import type { Revision } from "../base/ids.ts";
import { cachesPrefix, isCacheKey } from "./cache-keys.ts";
import { channelEnd, channelsPrefix, isChannelKey } from "./channel-keys.ts";
import { type KeyVersion, type LeaseId, noLease } from "./command.ts";

const nameEndMark = "\xff";
/** A tag key has the same mark, but after a colon (cache-tags.ts). */
const prefixEnd = channelEnd + nameEndMark;
const revisionDigits = 12;
const countDigits = 3;
const suffixPattern = /^[0-9a-f]{15}$/;

/** The limit leaves space for the longest name that the library accepts. */
const channelKeyBytesMax = 8192;

/**
 * The `lease` in the put of a message with `keepMs`, which tells a subscriber that the message has an
 * ID. It does not refer to a lease. The put of any other message has none.
 */
export const keptMark: LeaseId = 1;

/** Returns true if a change is the put of messages with `keepMs`, provided that it carries messages. */
export const hasKeptMark = ({ key, lease }: KeyVersion): boolean =>
  lease !== noLease && isChannelKey(key);

/** Returns true if the channel with this key can have kept messages. */
export const canKeep = (channelKey: string): boolean =>
  channelKey.length <= channelKeyBytesMax && !channelKey.includes(nameEndMark);

/** Returns the prefix that the keys of a channel's kept messages share. */
export const keptPrefixOf = (channelKey: string): string =>
  cachesPrefix + channelKey.slice(channelsPrefix.length) + nameEndMark;

/** Returns true if a key is under the `keptPrefixOf` of any channel. */
export const isKeptKey = (key: string): boolean => isCacheKey(key) && key.includes(prefixEnd);

/** Returns the name of the channel that has this kept key. */
export const channelOfKeptKey = (key: string): string =>
  key.slice(cachesPrefix.length, key.indexOf(nameEndMark) - channelEnd.length);

/** Returns a bound that follows the keys of all earlier revisions, and precedes this revision's. */
export const keptBoundOf = (prefix: string, revision: Revision): string =>
  prefix + revision.toString(16).padStart(revisionDigits, "0");

export type KeptWrite = { readonly revision: Revision; readonly count: number };

export const keptKeyOf = (prefix: string, { revision, count }: KeptWrite): string =>
  keptBoundOf(prefix, revision) + count.toString(16).padStart(countDigits, "0");

/** Parses a key that has the prefix. Returns null if it is malformed. */
export function parseKeptKey(prefix: string, key: string): KeptWrite | null {
  const suffix = key.slice(prefix.length);
  if (!suffixPattern.test(suffix)) return null;
  return {
    revision: Number.parseInt(suffix.slice(0, revisionDigits), 16) as Revision,
    count: Number.parseInt(suffix.slice(revisionDigits), 16),
  };
}
