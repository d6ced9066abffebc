/** The read with which a client finds out whether what it knows about a cache entry is current. */
import { type FeatureLevel, featureLevel, type LogIndex, type Revision } from "../base/ids.ts";

/** The first level at which the store refuses outdated loads, and answers "cache-check". */
export const cacheCheckLevel: FeatureLevel = featureLevel(10);

export type CacheCheck = {
  readonly kind: "cache-check";
  readonly key: string;
  /** The revision of the value that the client has, or 0. The reply omits that value. */
  readonly known: Revision;
};

export type CacheChecked<Found> = {
  readonly kind: "cache-checked";
  /** The entry, or null if it does not exist. If its revision is `known`, its value is empty. */
  readonly found: Found | null;
  /** No write other than a fill has named the key after this index (store/caches/write-log.ts). */
  readonly writtenAt: LogIndex;
};
