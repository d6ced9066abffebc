/**
 * The leader's list of the entries that were recently replaced or deleted, from which it tells
 * clients what to drop from their copies. The store's history has these changes too, but each check
 * would have to scan the changes to all other keys there.
 */
import { assert } from "../../base/assert.ts";
import type { LogIndex } from "../../base/ids.ts";

/** The first limit also bounds the size of a check's reply. */
export const replacedLimits = { cacheBytesMax: 64 << 10, bytesMax: 1 << 20 } as const;
const overheadBytes = { change: 64, cache: 256 } as const;

type Change = { readonly index: LogIndex; readonly key: string };

/** `changes` is in log order, and complete after the index `horizon`. */
type CacheChanges = { readonly changes: Change[]; bytes: number; horizon: LogIndex };

const bytesOf = ({ key }: Change): number => overheadBytes.change + key.length;

export class ReplacedEntries {
  readonly #caches = new Map<string, CacheChanges>();
  #bytes = 0;
  /** No cache's changes are known up to this index. */
  #horizon: LogIndex;

  constructor(horizon: LogIndex) {
    this.#horizon = horizon;
  }

  add(name: string, change: Change): void {
    let cache = this.#caches.get(name);
    if (cache === undefined) {
      cache = { changes: [], bytes: 0, horizon: this.#horizon };
      this.#caches.set(name, cache);
      this.#bytes += overheadBytes.cache + name.length;
    }
    if (change.index <= cache.horizon) return;
    cache.changes.push(change);
    cache.bytes += bytesOf(change);
    this.#bytes += bytesOf(change);
    while (cache.bytes > replacedLimits.cacheBytesMax)
      this.#forget(cache, cache.changes[cache.changes.length >> 1]!.index);
    if (this.#bytes > replacedLimits.bytesMax) this.#shrink(change.index);
  }

  /** Returns the entries of a cache that were replaced after `since`, or null if that is unknown. */
  keysSince(name: string, since: LogIndex): readonly string[] | null {
    const { changes = [], horizon = this.#horizon } = this.#caches.get(name) ?? {};
    if (since < horizon) return null;
    const first = changes.findLastIndex(({ index }) => index <= since) + 1;
    return changes.slice(first).map(({ key }) => key);
  }

  /** Forgets the older changes of all caches, until half of the space is free. */
  #shrink(lastIndex: LogIndex): void {
    while (this.#bytes > replacedLimits.bytesMax / 2) {
      this.#horizon = Math.ceil((this.#horizon + lastIndex) / 2) as LogIndex;
      for (const [name, cache] of this.#caches) {
        if (cache.horizon < this.#horizon) this.#forget(cache, this.#horizon);
        if (cache.changes.length > 0 || cache.horizon > this.#horizon) continue;
        this.#caches.delete(name);
        this.#bytes -= overheadBytes.cache + name.length;
      }
      assert(this.#horizon < lastIndex || this.#bytes === 0, "nothing is kept behind the horizon");
    }
  }

  #forget(cache: CacheChanges, horizon: LogIndex): void {
    const count = cache.changes.findLastIndex(({ index }) => index <= horizon) + 1;
    for (const change of cache.changes.splice(0, count)) {
      cache.bytes -= bytesOf(change);
      this.#bytes -= bytesOf(change);
    }
    cache.horizon = horizon;
  }
}
