/** Which keys a principal may read and write. All bounds are binary strings. */
import type { ByteRange } from "../../base/bytes.ts";

/** `Caller.onBehalfOf` begins with it for a client of etcd (store/access/user-table.ts). No name of a key does. */
export const etcdCallerPrefix = "/";

export const isEtcdCaller = (onBehalfOf: string | undefined): boolean =>
  onBehalfOf !== undefined && onBehalfOf[0] === etcdCallerPrefix;

/** The keys >= `from` and < `to`, as binary strings. `to` is "" if there is no end. */
export type KeyInterval = { readonly from: string; readonly to: string };

/** A right to the keys of an interval, as in etcd. */
export type Grant = KeyInterval & {
  readonly access: "read" | "write" | "readwrite";
  /** The grant also covers the locks, elections, semaphores, queues and rate limits whose names are in the interval. */
  readonly coversNames: boolean;
};

/** The keys of each of these begin with such a prefix and their name. The list is part of feature level 2. */
export const namePrefixes = ["lock/", "elect/", "semaphore/", "queue/", "rate-limit/"] as const;

/** Sorted, and neither adjacent nor overlapping. An interval without an end has `noEnd`. */
export type Intervals = readonly KeyInterval[];

export type Rights = { readonly read: Intervals; readonly write: Intervals };

/** Greater than every key. */
const noEnd = "\u0100";
const endOf = ({ to }: KeyInterval): string => (to === "" ? noEnd : to);

/** The first key after all those with the prefix; "" if there is none. */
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

/** Returns null unless the interval has exactly the keys with one prefix. */
export const prefixOfInterval = ({ from, to }: KeyInterval): string | null =>
  prefixEnd(from) === to ? from : null;

/** The grants of a named key: it may read what it may write. */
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

export const rightsOf = (grants: readonly Grant[]): Rights => ({
  read: merge(grants.filter(({ access }) => access !== "write").flatMap(intervalsOf)),
  write: merge(grants.filter(({ access }) => access !== "read").flatMap(intervalsOf)),
});

function intervalsOf({ from, to, coversNames }: Grant): readonly KeyInterval[] {
  const names = (coversNames ? namePrefixes : []).map((prefix) => ({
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

/** An empty interval is always covered. */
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

/** Like `covers` for one key, without creating a string. */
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

/** Returns a right of the grants that is not among `rights`, or null. */
export function findExcess(
  rights: Rights,
  grants: readonly Grant[],
): ({ readonly right: keyof Rights } & KeyInterval) | null {
  for (const right of ["write", "read"] as const) {
    const wanted = grants.filter(({ access }) => access.includes(right)).flatMap(intervalsOf);
    const missing = wanted.find((interval) => !covers(rights[right], interval));
    if (missing !== undefined) return { right, ...missing };
  }
  return null;
}

export const anonymousCaller = etcdCallerPrefix;

export const etcdCaller = (name: string, digest = ""): string =>
  `${etcdCallerPrefix}${digest}/${name}`;
