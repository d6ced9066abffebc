/**
 * Orders keys by age, so that the store can free the oldest ones first (space/).
 * Keys of the same age are in alphabetical order.
 */
import { accessLimits } from "../../operations/access-commands.ts";
import { digits, formatDue } from "../../operations/queues/timed-steps.ts";
import { covers, type Intervals, keyInterval } from "../../operations/rights.ts";
import { OrderedKeys } from "./ordered-keys.ts";

export class KeysByAge {
  /** One item for each key, made of its time and the key. */
  readonly #items = new OrderedKeys();
  /**
   * For the key ranges of a named key, an item before which no key is in these ranges. Without this
   * cache, every search for the named key's oldest key would pass the older keys of all other
   * applications again.
   */
  readonly #cursors = new Map<Intervals, string>();
  #highestCursor = "";

  /** `time` is a timestamp or a revision, and must be less than 2^48. */
  add(key: string, time: number): void {
    const item = formatDue(time) + key;
    this.#items.add(item);
    if (item >= this.#highestCursor) return;
    this.#highestCursor = item;
    for (const [intervals, cursor] of this.#cursors)
      if (cursor > item) this.#cursors.set(intervals, item);
  }

  remove(key: string, time: number): void {
    this.#items.remove(formatDue(time) + key);
  }

  /** Yields the keys, starting with the oldest. With `intervals`, yields only the keys in them. */
  *oldest(intervals?: Intervals): Generator<string, undefined> {
    if (intervals !== undefined) yield* this.#oldestIn(intervals);
    else for (const item of this.#items.keysFrom("")) yield item.slice(digits);
  }

  *#oldestIn(intervals: Intervals): Generator<string, undefined> {
    let isFirst = true;
    for (const item of this.#items.keysFrom(this.#cursors.get(intervals) ?? "")) {
      const key = item.slice(digits);
      if (!covers(intervals, keyInterval(key))) continue;
      if (isFirst) this.#setCursor(intervals, item);
      isFirst = false;
      yield key;
    }
  }

  #setCursor(intervals: Intervals, item: string): void {
    // The cursors of revoked and changed named keys are removed only here.
    if (this.#cursors.size > accessLimits.principalsMax) this.#cursors.clear();
    this.#cursors.set(intervals, item);
    if (item > this.#highestCursor) this.#highestCursor = item;
  }
}
