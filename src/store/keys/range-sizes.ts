/**
 * Tracks the sizes of selected key ranges, using the quota's size formula. Every write updates the
 * sizes, so a quota on a range can be enforced without a scan. The sizes are derived from the keys
 * and are not stored in snapshots.
 */

import type { ByteRange } from "../../base/bytes.ts";
import { cachesPrefix } from "../../operations/cache-keys.ts";
import { type LeaseId, noLease } from "../../operations/command.ts";
import { isWindowKey } from "../../operations/counter-keys.ts";
import { rateLimitPrefix } from "../../operations/limits.ts";
import { lockPrefixes } from "../../operations/lock-keys.ts";
import { type DropRules, droppableBytesOf } from "../../operations/queues/droppable-parts.ts";
import { type Intervals, isAtLeast, prefixInterval } from "../../operations/rights.ts";
import { entryBytesBy, itemBytesBy, type SizeRules } from "../../operations/sizes/size-rules.ts";
import type { Slices } from "./slices.ts";

/** The sums over a segment's keys. They are valid only if it is tracked and not in `#uncounted`. */
type Sums = {
  /** Total size of the keys. */
  bytes: number;
  /** The part of `bytes` that the store can drop (queues/droppable-parts.ts). */
  droppableBytes: number;
  /** The part of `bytes` in keys that are window counters at feature level 10 (counter-keys.ts). */
  windowItemBytes: number;
  /** What these keys count toward the window counters' share. */
  windowBytes: number;
  /** What the TTLs of all other keys under `rateLimitPrefix` count. */
  rateLimitTtlBytes: number;
};

const noSums: Readonly<Sums> = {
  bytes: 0,
  droppableBytes: 0,
  windowItemBytes: 0,
  windowBytes: 0,
  rateLimitTtlBytes: 0,
};

/** A key under `rateLimitPrefix` that has an expiry. */
export type ExpiringLimit = {
  readonly isWindow: boolean;
  readonly keyLength: number;
  readonly valueLength: number;
};

function addLimit(sums: Sums, rules: SizeRules, limit: ExpiringLimit, by: 1 | -1): void {
  const { isWindow, keyLength, valueLength } = limit;
  if (isWindow) {
    sums.windowItemBytes += by * itemBytesBy(rules, keyLength, valueLength);
    sums.windowBytes += by * entryBytesBy(rules, { keyLength, valueLength, hasTtl: true });
  } else sums.rateLimitTtlBytes += by * rules.ttlBytes;
}

/** A part of the key space that extends from `from` to the start of the next segment. */
type Segment = Sums & {
  readonly from: string;
  /**
   * `covers` is the number of tracked intervals that contain this segment. `bounds` is the number
   * that start or end at `from`.
   */
  covers: number;
  bounds: number;
};

type Keys = {
  readonly sizeRules: SizeRules;
  itemBytes(keyLength: number, valueLength: number): number;
  keysFrom(from: string): Iterator<string, undefined>;
  countBetween(from: string, end: string): number;
  peek(key: string): { readonly value: Uint8Array; readonly lease: LeaseId } | undefined;
};

/** A string that sorts after every key, because keys contain only characters up to U+00FF. */
const afterAllKeys = "\u0100";

export const lockIntervals: Intervals = lockPrefixes.toSorted().map(prefixInterval);
export const rateLimitIntervals: Intervals = [prefixInterval(rateLimitPrefix)];
export const cacheIntervals: Intervals = [prefixInterval(cachesPrefix)];

export class RangeSizes {
  /** What counts as droppable at the store's feature level. `QueueTable.setLevel` changes it. */
  dropRules: DropRules = { dropsErrors: false };
  readonly #segments: Segment[] = [{ from: "", ...noSums, covers: 0, bounds: 1 }];
  readonly #uncounted = new Set<Segment>();

  /** Starts tracking the lock and rate limit ranges. The key table must be empty. */
  constructor() {
    this.track([...lockIntervals, ...rateLimitIntervals]);
    this.#uncounted.clear();
  }

  add(key: ByteRange, bytes: number): void {
    if (bytes !== 0) this.#segmentOf(key).bytes += bytes;
  }

  /** Adds (`by` is 1) or removes (`by` is -1) what a key counts in addition to its size. */
  addExpiringLimit(key: ByteRange, rules: SizeRules, limit: ExpiringLimit, by: 1 | -1): void {
    addLimit(this.#segmentOf(key), rules, limit, by);
  }

  #segmentOf(key: ByteRange): Segment {
    const segments = this.#segments;
    let low = 0;
    for (let high = segments.length - 1; low < high;) {
      const middle = (low + high + 1) >>> 1;
      if (isAtLeast(key, segments[middle]!.from)) low = middle;
      else high = middle - 1;
    }
    return segments[low]!;
  }

  /**
   * Returns the total size of the keys in `intervals`. Each interval must be tracked, or be an
   * intersection of tracked intervals.
   */
  bytesIn(intervals: Intervals): number {
    return this.sumIn(intervals, "bytes");
  }

  addDroppable(key: string, bytes: number): void {
    this.#segments[this.#find(key)]!.droppableBytes += bytes;
  }

  /** Like `bytesIn`, but counts only the data that the store can drop. */
  droppableBytesIn(intervals: Intervals): number {
    return this.sumIn(intervals, "droppableBytes");
  }

  /** Like `bytesIn`, for any of the sums. */
  sumIn(intervals: Intervals, field: keyof Sums): number {
    let bytes = 0;
    for (const { from, to } of intervals)
      for (let at = this.#find(from), end = this.#find(to); at < end; at++)
        bytes += this.#segments[at]![field];
    return bytes;
  }

  /**
   * Starts tracking the sizes of the given intervals. After this call, call `count` before calling
   * `bytesIn` again.
   */
  track(intervals: Intervals): void {
    for (const { from, to } of intervals) {
      const first = this.#addBound(from);
      const end = this.#addBound(to);
      for (const segment of this.#segments.slice(first, end))
        if (segment.covers++ === 0) this.#uncounted.add(segment);
    }
  }

  untrack(intervals: Intervals): void {
    for (const { from, to } of intervals) {
      const first = this.#find(from);
      const end = this.#find(to);
      for (const segment of this.#segments.slice(first, end)) segment.covers -= 1;
      this.#removeBound(end);
      this.#removeBound(first);
    }
  }

  /** Computes the sizes of the segments that `track` has added or split, by scanning their keys. */
  count(keys: Keys, slices: Slices): void {
    for (const segment of this.#uncounted) {
      const end = this.#segments[this.#find(segment.from) + 1]?.from ?? afterAllKeys;
      const remaining = keys.keysFrom(segment.from);
      // Earlier slices can still add to the sums, so reset them only after those have run.
      slices.add(1, () => Object.assign(segment, noSums));
      slices.add(keys.countBetween(segment.from, end), () => {
        const key = remaining.next().value!;
        const { value, lease } = keys.peek(key)!;
        segment.bytes += keys.itemBytes(key.length, value.length);
        segment.droppableBytes += droppableBytesOf(key, value, this.dropRules);
        if (lease === noLease || !key.startsWith(rateLimitPrefix)) return;
        const limit = {
          isWindow: isWindowKey(key),
          keyLength: key.length,
          valueLength: value.length,
        };
        addLimit(segment, keys.sizeRules, limit, 1);
      });
    }
    this.#uncounted.clear();
  }

  /** Computes the sizes of all tracked segments again, after the size formula has changed. */
  recount(keys: Keys, slices: Slices): void {
    for (const segment of this.#segments) if (segment.covers > 0) this.#uncounted.add(segment);
    this.count(keys, slices);
  }

  /**
   * Adds an interval bound at `from`, splitting a segment if necessary. Returns the index of the
   * segment that starts there.
   */
  #addBound(from: string): number {
    let at = this.#find(from);
    const found = this.#segments[at]!;
    if (found.from !== from) {
      const second = { from, ...noSums, covers: found.covers, bounds: 0 };
      this.#segments.splice(++at, 0, second);
      if (found.covers > 0) this.#uncounted.add(found).add(second);
    }
    this.#segments[at]!.bounds += 1;
    return at;
  }

  #removeBound(at: number): void {
    const segment = this.#segments[at]!;
    if (--segment.bounds > 0) return;
    for (const field of Object.keys(noSums) as (keyof Sums)[])
      this.#segments[at - 1]![field] += segment[field];
    this.#segments.splice(at, 1);
  }

  /** Returns the index of the segment that contains the key. */
  #find(key: string): number {
    let low = 0;
    for (let high = this.#segments.length - 1; low < high;) {
      const middle = (low + high + 1) >>> 1;
      if (key >= this.#segments[middle]!.from) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}
