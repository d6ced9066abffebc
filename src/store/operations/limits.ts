/**
 * The limits of each feature level. Those of a released level never change, because logs are replayed with them. A level that
 * changes a limit gets its own object, which then becomes `storeLimits` and is listed in levels.ts.
 */

export const secondLevelLimits = {
  /** As in etcd, whose requests have up to 1.5 MiB. */
  keyBytesMax: 3 << 19,
  valueBytesMax: 3 << 19,
  /** The keys and values of a transaction together; the values of a `cas`; the prefix and the bounds of a range. */
  requestBytesMax: 3 << 20,
  /** Keys in one page of a list. */
  listKeysMax: 1000,
  /** Bytes of keys and values in one page of a list. */
  listBytesMax: 1 << 20,
  /**
   * Keys without a version at the requested revision that one page passes, which takes about 10 ms. More than one
   * transaction deletes, so its lists are complete.
   */
  listSkippedKeysMax: 25_000,
  /** Keys that one `count` passes, with or without a version at the requested revision. Most counts pass none (count.ts). */
  countKeysMax: 25_000,
  /** Keys that one `delete-range` deletes, and their total length, unless it is `isUnbounded`. */
  rangeKeysMax: 10_000,
  deletedKeyBytesMax: 512 << 10,
  /** Size of the changes of a transaction that is not `isUnbounded`: keys, values, and `changeHeaderBytes` for each. */
  changeBytesMax: (3 << 20) + 640_000,
  changeHeaderBytes: 64,
  /** Operations of both branches of a transaction together. */
  txnOperationsMax: 10_000,
  /** Comparisons and logical operators in the condition of a transaction, and their nesting depth. */
  compareNodesMax: 10_000,
  compareDepthMax: 8,
  /** Keys that the ranges of one transaction contain together, unless it is `isUnbounded`. */
  txnRangeKeysMax: 20_000,
  /** Keys that the comparisons of an unbounded one pass together, in about 300 ms. */
  comparedKeysMax: 200_000,
  /** Nesting depth of transactions. */
  txnDepthMax: 130,
  /** Approximate size of the replies of one transaction (`replyBytes`). It can read the largest value. */
  txnReplyBytesMax: 9 << 18,
  /** Largest amount of one `incr`. */
  incrementMax: 2 ** 48 - 1,
  /** Highest target of a jump. It leaves 2^44 revisions and lease ids. */
  jumpRevisionMax: 2 ** 48 - 2 ** 44,
  sessionsMax: 10_000,
  /** Unacknowledged requests per session. The store keeps the replies to all of them. */
  sessionWindow: 1024,
  /** A session without a write for this long (in cluster time) expires. */
  sessionIdleMs: 24 * 60 * 60 * 1000,
  /**
   * How far the store can be read in the past: number of changes, and approximate size of the versions that were replaced
   * or deleted. The same on all nodes, because it decides what is compacted. "keep-history" extends both (retention.ts).
   */
  historyChangesMax: 500_000,
  historyBytesMax: 32 << 20,
  retainedBytesMax: 512 << 20,
  /** Approximate size of the cached replies, of one session and of all. */
  sessionReplyBytesMax: 2 << 20,
  replyBytesMax: 8 << 20,
  leasesMax: 100_000,
  /** Keys attached to one lease, and their total length. */
  leaseKeysMax: Number.POSITIVE_INFINITY,
  leaseKeyBytesMax: Number.POSITIVE_INFINITY,
  /** Leases that one `leases-keep-alive` renews. */
  renewedLeasesMax: 1000,
  /** Range of the TTL of a lease. */
  leaseMsMin: 100,
  leaseMsMax: 9e12,
  /** Leases that one log entry expires, and the keys that it deletes. Further leases follow in later entries. */
  expiryLeasesMax: 256,
  expiryKeysMax: 10_000,
} as const;

export type StoreLimits = { readonly [Name in keyof typeof secondLevelLimits]: number };

/** Its releases decode nothing larger. */
export const firstLevelLimits: StoreLimits = {
  keyBytesMax: 1024,
  valueBytesMax: 1 << 20,
  requestBytesMax: 1 << 20,
  listKeysMax: 1000,
  listBytesMax: 1 << 20,
  listSkippedKeysMax: 25_000,
  countKeysMax: 25_000,
  rangeKeysMax: 10_000,
  deletedKeyBytesMax: 512 << 10,
  changeBytesMax: 1_170_000,
  changeHeaderBytes: 64,
  txnOperationsMax: 512,
  compareNodesMax: 128,
  compareDepthMax: 8,
  txnRangeKeysMax: 20_000,
  comparedKeysMax: 200_000,
  txnDepthMax: 8,
  txnReplyBytesMax: (1 << 20) + (1 << 16),
  incrementMax: 2 ** 48 - 1,
  jumpRevisionMax: 2 ** 48 - 2 ** 44,
  sessionsMax: 10_000,
  sessionWindow: 1024,
  sessionIdleMs: 24 * 60 * 60 * 1000,
  historyChangesMax: 500_000,
  historyBytesMax: 32 << 20,
  retainedBytesMax: 512 << 20,
  sessionReplyBytesMax: 2 << 20,
  replyBytesMax: 8 << 20,
  leasesMax: 100_000,
  leaseKeysMax: 10_000,
  leaseKeyBytesMax: 512 << 10,
  renewedLeasesMax: 1000,
  leaseMsMin: 100,
  leaseMsMax: 365 * 24 * 60 * 60 * 1000,
  expiryLeasesMax: 256,
  expiryKeysMax: 10_000,
};

/** The limits of the latest level, for clients and encodings. `apply` uses those of the level of its store. */
export const storeLimits = secondLevelLimits;

/** Roughly the memory that a key and a lease take besides their contents. */
export const keyOverheadBytes = 160;
export const leaseBytes = 512;
/** From feature level 3 on, a key with a TTL takes this instead of a lease (leases/ttl-table.ts). */
export const ttlBytes = 40;
/** TTLs that one log entry ends, besides `expiryLeasesMax` leases. Their keys are more than one slice. */
export const expiryTtlsMax = 4000;
/** Of the moment at which a key expires, in milliseconds since 1970: 1974 to 3999. A number of seconds is below it. */
export const expiryRange = { min: 1e11, max: Date.UTC(4000, 0) } as const;

/** A key is in memory twice: in its record, and in the sorted index. */
export const itemBytes = (keyLength: number, valueLength: number): number =>
  keyOverheadBytes + 2 * keyLength + valueLength;

/** From this level on, a full store has a reserve, and rate limits have a share of the quota (keys/quota.ts). */
export const reserveLevel = 3;

export const reserveBytesOf = (quotaBytes: number): number =>
  Math.min(16 << 20, Math.max(256 << 10, Math.floor(quotaBytes / 16)));

/** Locks may have this share of `leasesMax` in addition. */
export const lockLeasesShare = 1 / 10;

/** Of the quota: what all rate limits may take, and up to where a new name is accepted. */
export const rateLimitShares = { all: 1 / 4, newNames: 1 / 5 } as const;

export const rateLimitPrefix = "rate-limit/";
export const lockPrefixes: readonly string[] = ["lock/", "elect/", "semaphore/"];

/** The key of a holder or a waiter (client/locks/lock-queue.ts), in all releases. */
export const isLockEntry = (key: string): boolean =>
  isLockKey(key) && /^\/[0-9a-f]{12}$/.test(key.slice(-13));

export const isLockKey = (key: string): boolean =>
  lockPrefixes.some((prefix) => key.startsWith(prefix));
