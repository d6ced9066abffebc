/**
 * The store's limits at each feature level. Replaying a log applies the limits of the log's level,
 * so the limits of a released level must never change. To change a limit at a new level, add a new
 * limits object, assign the object to `storeLimits`, and list the object in levels.ts.
 */

export const secondLevelLimits = {
  /**
   * Maximum key size. Keys and values are each limited to 1.5 MiB, which matches etcd's request
   * limit.
   */
  keyBytesMax: 3 << 19,
  valueBytesMax: 3 << 19,
  /**
   * Maximum size of a request. For a transaction, the size is the total of its keys and values. For
   * a `cas`, it is the total of the two values and, above feature level 1, the key. For a range, it
   * is the total of the prefix and the bounds.
   */
  requestBytesMax: 3 << 20,
  /** Maximum number of keys in one page of a list. */
  listKeysMax: 1000,
  /** Maximum total size of the keys and values in one page of a list. */
  listBytesMax: 1 << 20,
  /**
   * Maximum number of keys that a "list" operation may skip while reading one page. The operation
   * skips keys that do not exist at the requested revision. Skipping this many keys takes about
   * 10 ms.
   *
   * Inside a transaction, a "list" also skips the keys that the transaction has deleted. However, a
   * transaction cannot delete this many keys, so such a "list" never reaches the limit.
   */
  listSkippedKeysMax: 25_000,
  /**
   * Maximum number of keys that one "count" operation scans, including keys that do not exist at
   * the requested revision. Most "count" operations need no scan (count.ts).
   */
  countKeysMax: 25_000,
  /**
   * Maximum number of keys that one `delete-range` may delete, unless the operation sets
   * `isUnbounded`. `deletedKeyBytesMax` limits the total length of the deleted keys.
   */
  rangeKeysMax: 10_000,
  deletedKeyBytesMax: 512 << 10,
  /**
   * Maximum total size of a transaction's changes. The limit does not apply to an `isUnbounded`
   * transaction. A change's size is the length of its key and value plus `changeHeaderBytes`.
   */
  changeBytesMax: (3 << 20) + 640_000,
  changeHeaderBytes: 64,
  /** Maximum number of operations in a transaction, counting both branches. */
  txnOperationsMax: 10_000,
  /**
   * Maximum number of comparisons and logical operators in a transaction's condition.
   * `compareDepthMax` limits their nesting.
   */
  compareNodesMax: 10_000,
  compareDepthMax: 8,
  /**
   * Maximum total number of keys in a transaction's ranges. Does not apply to transactions that set
   * `isUnbounded`.
   */
  txnRangeKeysMax: 20_000,
  /**
   * Maximum total number of keys that an `isUnbounded` transaction may scan to evaluate its
   * comparisons. Scanning this many keys takes about 300 ms.
   */
  comparedKeysMax: 200_000,
  /** Maximum nesting depth of transactions. */
  txnDepthMax: 130,
  /**
   * Approximate limit on the total size of a transaction's replies (`replyBytes`). It is enough to
   * read a value of the maximum size.
   */
  txnReplyBytesMax: 9 << 18,
  /** Maximum absolute value of `by` in an `incr` operation. */
  incrementMax: 2 ** 48 - 1,
  /**
   * Highest revision that a jump may target. It leaves 2^44 revisions and lease IDs for later use.
   */
  jumpRevisionMax: 2 ** 48 - 2 ** 44,
  sessionsMax: 10_000,
  /**
   * Maximum number of unacknowledged requests per session. The store caches the replies to all of
   * them.
   */
  sessionWindow: 1024,
  /** A session expires after this much cluster time without a write. */
  sessionIdleMs: 24 * 60 * 60 * 1000,
  /**
   * Limits on the history that the store keeps for reads at past revisions. `historyChangesMax`
   * limits the number of changes, and `historyBytesMax` limits the approximate size of the replaced
   * or deleted versions. The limits determine what is compacted, so they must be the same on all
   * nodes. The "keep-history" operation extends both limits (retention.ts).
   */
  historyChangesMax: 500_000,
  historyBytesMax: 32 << 20,
  retainedBytesMax: 512 << 20,
  /**
   * Approximate limit on the size of one session's cached replies. `replyBytesMax` is the limit for
   * all sessions together.
   */
  sessionReplyBytesMax: 2 << 20,
  replyBytesMax: 8 << 20,
  leasesMax: 100_000,
  /** Maximum number of keys attached to one lease. `leaseKeyBytesMax` limits their total length. */
  leaseKeysMax: Number.POSITIVE_INFINITY,
  leaseKeyBytesMax: Number.POSITIVE_INFINITY,
  /** Maximum number of leases in one `leases-keep-alive`. */
  renewedLeasesMax: 1000,
  /** Minimum and maximum TTL of a lease. */
  leaseMsMin: 100,
  leaseMsMax: 9e12,
  /**
   * Maximum number of leases that one log entry may expire. `expiryKeysMax` is the maximum number
   * of keys that the entry may delete. The remaining leases expire in later entries.
   */
  expiryLeasesMax: 256,
  expiryKeysMax: 10_000,
} as const;

export type StoreLimits = { readonly [Name in keyof typeof secondLevelLimits]: number };

/** The limits at feature level 1. Releases at that level cannot decode anything larger. */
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

/**
 * The limits of the latest feature level, used by clients and encodings. `apply` uses the limits of
 * the store's current level instead.
 */
export const storeLimits = secondLevelLimits;

/**
 * Maximum number of key TTLs that one log entry may expire, in addition to `expiryLeasesMax`
 * leases. Deleting this many keys in one go would block the node for too long, so the node applies
 * such an entry in several steps (keys/slices.ts).
 */
export const expiryTtlsMax = 4000;
/**
 * Valid range of a key's `expiresAt`, in milliseconds since the Unix epoch (1973 to 3999). A
 * timestamp mistakenly given in seconds falls below the minimum.
 */
export const expiryRange = { min: 1e11, max: Date.UTC(4000, 0) } as const;

/** Returns the size of the reserve (space/reserve.ts) above a quota. */
export const reserveBytesOf = (quotaBytes: number): number =>
  Math.min(16 << 20, Math.max(256 << 10, Math.floor(quotaBytes / 16)));

/**
 * Once the store has `leasesMax` leases, it still grants some extra leases for locks. This is the
 * size of that allowance, as a fraction of `leasesMax`.
 */
export const lockLeasesShare = 1 / 10;

/**
 * Caps on the total size of the rate limit keys other than window counters, as fractions of a quota.
 * `all` is the hard cap. Once the total exceeds `newNames`, no new rate limits can be created.
 */
export const rateLimitShares = { all: 1 / 4, newNames: 1 / 5 } as const;

/** The fraction of a quota that the limiters' window counters may use (counter-keys.ts). */
export const windowCounterShare = 1 / 5;

/**
 * The share of a reserve for routine writes (store/space/allowances.ts). Window counters keep the
 * same amount of space in addition (sizes/window-share.ts).
 */
export const routineShare = 1 / 8;

/** The fraction of the store's quota that all caches together may use. */
export const cacheShare = 3 / 4;

export const rateLimitPrefix = "rate-limit/";
