/** Converts between the tags that callers name and those that are stored (operations/cache-tags.ts). */
import { ownString } from "../../base/bytes.ts";
import { noRevision, type Revision } from "../../base/ids.ts";
import {
  decodeTagHeader,
  encodeTaggedValue,
  tagHeaderBytes,
  tagKeyInCache,
  tagLimits,
} from "../../operations/cache-tags.ts";
import type { StoredValue } from "../../operations/command.ts";
import { type Argument, checkValue, fieldError, tooLongError } from "../arguments.ts";
import { checkedKey, isLongerThan } from "../entry.ts";

/** @internal The revision at which an entry was written, and the keys of its tags within the cache. */
export type Tagging = { readonly revision: Revision; readonly keys: readonly string[] };

/** @internal An entry whose value no longer has the header of its tags. */
export type CacheEntry = StoredValue & { readonly tagging?: Tagging | undefined };

/** @internal */
export const noTags: readonly string[] = [];

/** @internal Returns the tag as a binary string. */
export function checkedTag(tag: string, argument: Argument): string {
  if (isLongerThan(tag, tagLimits.bytesMax))
    throw tooLongError(argument, `at most ${tagLimits.bytesMax} bytes long`, tag);
  return checkedKey(tag, argument);
}

/** @internal Checks only the type of the option, which is cheap enough for a hit. */
export function checkTagList(tags: readonly string[], call: string): void {
  checkValue(tags, Array.isArray(tags), "`tags` must be an array of strings", call);
}

/** @internal Returns the distinct tags as binary strings. */
export function checkedTags(tags: readonly string[], call: string): readonly string[] {
  checkTagList(tags, call);
  if (tags.length === 0) return noTags;
  const distinct = new Set(
    Array.from(tags, (tag, at) => checkedTag(tag, { call, name: `tags[${at}]` })),
  );
  if (distinct.size <= tagLimits.countMax) return [...distinct];
  const rule = `at most ${tagLimits.countMax} different tags; received ${distinct.size}`;
  throw fieldError({ call, name: "tags" }, rule);
}

/** @internal Separates a stored value from its tags. */
export function toCacheEntry(stored: StoredValue): CacheEntry {
  const header = decodeTagHeader(stored.value);
  if (header === null) return stored;
  const { revision, tags } = header;
  const tagging = { revision, keys: tags.map((tag) => ownString(tagKeyInCache(tag))) };
  // Callers get this value, so its buffer must not contain the header.
  return { ...stored, value: stored.value.slice(tagHeaderBytes(tags)), tagging };
}

/** @internal Gives a value without tags an empty header if it could be mistaken for one with tags. */
export const escapeValue = (value: Uint8Array): Uint8Array =>
  decodeTagHeader(value) === null
    ? value
    : encodeTaggedValue({ revision: noRevision, tags: noTags }, value);
