/**
 * The read with which a client finds out whether what it knows about a cache entry is current. It
 * can also open a *read window*, in which the client serves that cache's hits from its own memory
 * (docs/internals/store.md, "Hits from memory").
 */
import { type FeatureLevel, featureLevel, type LogIndex, type Revision } from "../base/ids.ts";

/** The first level at which the store refuses outdated loads, and answers "cache-check". */
export const cacheCheckLevel: FeatureLevel = featureLevel(10);

/**
 * A client trusts its copy for `trustMs` after it has sent a check. A server counts `holdMs` from a
 * later time, so its clock may run a tenth faster than the client's. Clients and servers of
 * different releases rely on both numbers, so they belong to the feature level.
 */
export const windowTiming = { trustMs: 10, holdMs: 11 } as const;

export type CacheCheck = {
  readonly kind: "cache-check";
  readonly key: string;
  /** The revision of the value that the client has, or 0. The reply omits that value. */
  readonly known: Revision;
  /** Asks for a window. The client's copy of the key's cache was current at this log index. */
  readonly since?: LogIndex | undefined;
};

export type GrantedWindow = {
  /** The store's wall-clock time, against which the client compares the expiry of its entries. */
  readonly unixMs: number;
  /** The entries that were replaced or deleted after `since`, or null if they are not all known. */
  readonly replaced: readonly string[] | null;
};

export type CacheChecked<Found> = {
  readonly kind: "cache-checked";
  /** The entry, or null if it does not exist. If its revision is `known`, its value is empty. */
  readonly found: Found | null;
  /** No write other than a fill has named the key after this index (store/caches/write-log.ts). */
  readonly writtenAt: LogIndex;
  /**
   * Only the leader grants a window, and only for a linearizable read by a caller that may read the
   * whole cache.
   */
  readonly window?: GrantedWindow | undefined;
};
