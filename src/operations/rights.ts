/** Represents the key ranges that a principal may read and write. All bounds are binary strings. */

import type { ByteRange } from "../base/bytes.ts";
import { cachesPrefix } from "./cache-keys.ts";
import { channelsPrefix } from "./channel-keys.ts";
import { lockPrefixes } from "./lock-keys.ts";

/**
 * `Caller.onBehalfOf` starts with this prefix if the caller is an etcd client
 * (store/access/user-table.ts). The name of a named key never starts with this prefix.
 */
export const etcdCallerPrefix = "/";

export const isEtcdCaller = (onBehalfOf: string | undefined): boolean =>
  onBehalfOf !== undefined && onBehalfOf[0] === etcdCallerPrefix;

/** The keys >= `from` and < `to`, as binary strings. `to` is "" if there is no upper bound. */
export type KeyInterval = { readonly from: string; readonly to: string };

/** Permission to access the keys in an interval, like a permission in etcd. */
export type Grant = KeyInterval & {
  readonly access: "read" | "write" | "readwrite";
  /**
   * If true, the grant also covers the locks, elections, semaphores, queues and rate limits whose
   * names fall in the interval. At feature level 9 and above, it covers such caches and channels too.
   */
  readonly coversNames: boolean;
};

/**
 * Key prefixes of locks, elections, semaphores, queues and rate limits. Each key starts with the
 * prefix, followed by the name of the lock, queue or other object. This list is part of the
 * definition of feature level 2.
 */
export const namePrefixes: readonly string[] = [...lockPrefixes, "queue/", "rate-limit/"];

/** The prefixes that feature level 9 reserves, and adds to `namePrefixes`. */
export const reservedPrefixes: readonly string[] = [cachesPrefix, channelsPrefix];

/**
 * A sorted list of key intervals that neither overlap nor touch. An interval without an upper bound
 * ends at `noEnd`.
 */
export type Intervals = readonly KeyInterval[];

export type Rights = { readonly read: Intervals; readonly write: Intervals };

/** An upper bound that sorts after every key. */
const noEnd = "\u0100";
export const endOf = ({ to }: KeyInterval): string => (to === "" ? noEnd : to);

/**
 * Returns the smallest key that sorts after all keys with this prefix, or "" if there is no such
 * key.
 */
function prefixEnd(prefix: string): string {
  let length = prefix.length;
  while (length > 0 && prefix.charCodeAt(length - 1) === 0xff) length -= 1;
  if (length === 0) return "";
  return prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1);
}

export const keyInterval = (key: string): KeyInterval => ({ from: key, to: `${key}\0` });

export const prefixInterval = (prefix: string): KeyInterval => ({
  from: prefix,
  to: prefixEnd(prefix),
});

export function rangeInterval(range: KeyInterval & { readonly prefix: string }): KeyInterval {
  const whole = prefixInterval(range.prefix);
  return {
    from: range.from < range.prefix ? whole.from : range.from,
    to: endOf(range) < endOf(whole) ? range.to : whole.to,
  };
}

/**
 * If the interval consists of exactly the keys that start with some prefix, returns that prefix.
 * Otherwise returns null.
 */
export const prefixOfInterval = ({ from, to }: KeyInterval): string | null =>
  prefixEnd(from) === to ? from : null;

/** Converts a named key's read and write prefixes to grants. Write access implies read access. */
export const prefixGrants = (
  prefixes: Readonly<Record<"read" | "write", readonly string[]>>,
): readonly Grant[] => [
  ...prefixes.write.map((prefix) => prefixGrant("readwrite", prefix)),
  ...prefixes.read.map((prefix) => prefixGrant("read", prefix)),
];

const prefixGrant = (access: Grant["access"], prefix: string): Grant => ({
  access,
  ...prefixInterval(prefix),
  coversNames: true,
});

/**
 * Returns the rights that grants give. Pass `hasCaches` for a store that has caches. Channels begin at
 * the same feature level.
 */
export function rightsOf(
  grants: readonly Grant[],
  { hasCaches }: { readonly hasCaches: boolean } = { hasCaches: false },
): Rights {
  const prefixes = hasCaches ? [...namePrefixes, ...reservedPrefixes] : namePrefixes;
  const without = (excluded: Grant["access"]): Intervals =>
    merge(
      grants
        .filter(({ access }) => access !== excluded)
        .flatMap((grant) => intervalsOf(grant, prefixes)),
    );
  return { read: without("write"), write: without("read") };
}

function intervalsOf(
  { from, to, coversNames }: Grant,
  prefixes: readonly string[],
): readonly KeyInterval[] {
  const names = (coversNames ? prefixes : []).map((prefix) => ({
    from: prefix + from,
    to: to === "" ? prefixEnd(prefix) : prefix + to,
  }));
  return [{ from, to }, ...names];
}

function merge(intervals: readonly KeyInterval[]): Intervals {
  const merged: { from: string; to: string }[] = [];
  for (const interval of intervals.toSorted((a, b) => (a.from < b.from ? -1 : 1))) {
    const last = merged.at(-1);
    const to = endOf(interval);
    if (interval.from >= to) continue;
    if (last === undefined || interval.from > last.to) merged.push({ from: interval.from, to });
    else if (to > last.to) last.to = to;
  }
  return merged;
}

export const intersect = (some: Intervals, others: Intervals): Intervals =>
  some.flatMap((one) =>
    others.flatMap((other) => {
      const from = [one.from, other.from].sort()[1]!;
      const to = [endOf(one), endOf(other)].sort()[0]!;
      return from < to ? [{ from, to }] : [];
    }),
  );

/** Returns true if `intervals` contain all of `wanted`. An empty interval is always covered. */
export function covers(intervals: Intervals, wanted: KeyInterval): boolean {
  const end = endOf(wanted);
  if (wanted.from >= end) return true;
  let low = 0;
  let high = intervals.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (intervals[middle]!.to <= wanted.from) low = middle + 1;
    else high = middle;
  }
  const found = intervals[low];
  return found !== undefined && found.from <= wanted.from && end <= found.to;
}

/** Like `covers` for a single key given as bytes, which avoids allocating a string. */
export function coversKeyBytes(intervals: Intervals, key: ByteRange): boolean {
  let low = 0;
  let high = intervals.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isAtLeast(key, intervals[middle]!.to)) low = middle + 1;
    else high = middle;
  }
  return low < intervals.length && isAtLeast(key, intervals[low]!.from);
}

export function isAtLeast({ bytes, from, to }: ByteRange, bound: string): boolean {
  const shorter = Math.min(to - from, bound.length);
  for (let at = 0; at < shorter; at++) {
    const difference = bytes[from + at]! - bound.charCodeAt(at);
    if (difference !== 0) return difference > 0;
  }
  return to - from >= bound.length;
}

/**
 * Returns the first right in `grants` that `rights` does not cover, or null if they are all
 * covered. Caches and channels are not checked, so that a grant is valid at all feature levels or at
 * none.
 */
export function findExcess(
  rights: Rights,
  grants: readonly Grant[],
): ({ readonly right: keyof Rights } & KeyInterval) | null {
  for (const right of ["write", "read"] as const) {
    const wanted = grants
      .filter(({ access }) => access.includes(right))
      .flatMap((grant) => intervalsOf(grant, namePrefixes));
    const missing = wanted.find((interval) => !covers(rights[right], interval));
    if (missing !== undefined) return { right, ...missing };
  }
  return null;
}

export const anonymousCaller = etcdCallerPrefix;

export const etcdCaller = (name: string, digest = ""): string =>
  `${etcdCallerPrefix}${digest}/${name}`;
