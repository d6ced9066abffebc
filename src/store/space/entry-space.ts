/**
 * Decides whether a cache entry can be stored. It can if it would fit after all other entries were
 * evicted and the data of jobs had given way (eviction-order.ts), which eviction.ts does as far as
 * necessary. Entries never use the reserve, or the space that window counters keep.
 */
import { quotaBytesOf } from "../../machine/quota.ts";
import { noLease } from "../../operations/command.ts";
import { reserveBytesOf } from "../../operations/limits.ts";
import { entryBytesBy } from "../../operations/sizes/size-rules.ts";
import { keptWindowBytes } from "../../operations/sizes/window-share.ts";
import type { KeyWrite } from "../keys/key-writes.ts";
import { spaceForEntries } from "./eviction-order.ts";
import { refusalByKey, refusalByStore, type StoreFull } from "./quota.ts";
import {
  bytesOfKey,
  cacheShareBytesOf,
  type Growth,
  type SizedKeys,
  usedBytes,
  windowCounterBytes,
} from "./usage.ts";

const noGrowth: Growth = { ofStore: 0, ofKey: 0 };

/** The space that is left for the entries that one command writes. */
export class EntrySpace {
  readonly #store: SizedKeys;
  #storeBytes = Number.POSITIVE_INFINITY;
  #keyBytes = Number.POSITIVE_INFINITY;

  /** `growth` is what the same command adds in other keys, which take precedence. */
  constructor(store: SizedKeys, growth: Growth = noGrowth) {
    const { keys, queues, quota, keyQuota } = store;
    this.#store = store;
    if (quota !== null) {
      const droppableBytes = queues.droppable.bytes;
      const keptBytes = usedBytes(store) + growth.ofStore - droppableBytes;
      const quotaBytes = quotaBytesOf(quota);
      const windowBytes = keptWindowBytes(keys.sizeRules, {
        windowBytes: windowCounterBytes(store),
        quotaBytes,
        reserveBytes: reserveBytesOf(quota.memoryBytes),
      });
      const sharedBytes = quotaBytes - keptBytes - windowBytes;
      const bytes = spaceForEntries(keys.sizeRules, { sharedBytes, droppableBytes });
      this.#storeBytes = Math.min(cacheShareBytesOf(quota), bytes);
    }
    if (keyQuota !== null) {
      const droppableBytes = keys.sizes.droppableBytesIn(keyQuota.intervals);
      const keptBytes = bytesOfKey(store, keyQuota) + growth.ofKey - droppableBytes;
      const windowBytes = keptWindowBytes(keys.sizeRules, {
        windowBytes: windowCounterBytes(store, keyQuota.intervals),
        quotaBytes: keyQuota.bytes,
        reserveBytes: reserveBytesOf(keyQuota.bytes),
      });
      const sharedBytes = keyQuota.bytes - keptBytes - windowBytes;
      this.#keyBytes = spaceForEntries(keys.sizeRules, { sharedBytes, droppableBytes });
    }
  }

  /** Takes the space for an entry, or returns a "store-full" reply if too little is left. */
  take(key: string, { value, lease }: NonNullable<KeyWrite>): StoreFull | null {
    const { keys, quota, keyQuota } = this.#store;
    const keyBytes = keys.itemBytes(key.length, value.length);
    if (keyBytes > this.#keyBytes) return refusalByKey(keyQuota!);
    const storeBytes = entryBytesBy(keys.sizeRules, {
      keyLength: key.length,
      valueLength: value.length,
      hasTtl: lease !== noLease,
    });
    if (storeBytes > this.#storeBytes) return refusalByStore(quota!);
    this.#keyBytes -= keyBytes;
    this.#storeBytes -= storeBytes;
    return null;
  }
}
