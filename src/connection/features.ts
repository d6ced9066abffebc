/**
 * The features that a cluster supports at each feature level. No other client code uses the level
 * to choose a fallback.
 *
 * Support for a write depends on the cluster's level, which the client tracks in
 * `ClientCore.levelMax`. In contrast, support for a read depends on the release of the answering
 * node. If a node's status shows that the node's release is too old, the client rejects the read
 * instead of sending it.
 */

/** The minimum feature level for each kind of write that has a fallback. */
export const featureLevels = {
  /** One request can renew many leases. */
  "shared-renewals": 2,
  /** A delete or a transaction can change any number of keys. */
  "unbounded-writes": 2,
  /** Revisions and lease IDs can jump ahead after a restore. */
  jump: 2,
  /** Queues and rate limits are available, and transactions can use TTLs. */
  "timed-steps": 2,
  /** Named keys and etcd users. */
  principals: 2,
  /** The store can record that a restore is in progress. */
  "restore-mark": 3,
  /** A named key can have a quota. */
  "key-quotas": 3,
  /** The store tracks wall-clock time, so delays keep counting during downtime. */
  "time-of-day": 3,
  /**
   * Job priorities, pausing of queues, and recording the worker's name in the key of a running job.
   */
  "ranked-jobs": 3,
  /**
   * A rate limit can have several windows, can be checked without using up capacity, and supports
   * refunds.
   */
  "rate-windows": 3,
  /** Queue limits and groups, which the "take" step enforces. */
  "queue-limits": 4,
  /** A job or schedule can store the trace context that was active when it was added. */
  "job-traces": 4,
  /**
   * Allows a restore into a non-empty store to mark that store as a successor of the backed-up
   * store.
   */
  "restored-parent": 4,
  /**
   * Bulk job operations, paused groups, and `waitingPerGroup`. The "take" step also handles suspect
   * jobs, which are jobs that may be crashing their workers.
   */
  "job-selectors": 5,
} as const;

export type Feature = keyof typeof featureLevels;

/**
 * The common shape of library, CLI and gateway errors. The error code from client/failure.ts is in
 * either `code` or `details.code`.
 */
type CodedError = { readonly code?: unknown; readonly details?: { readonly code?: unknown } };

export function isLevelTooLow(error: unknown): boolean {
  const coded = error as CodedError | undefined;
  return (coded?.details ?? coded)?.code === "level-too-low";
}

/**
 * Resolves to the result of `call`, or to null if it fails because the feature level is too low. In
 * that case the call had no effect.
 */
export const ifSupported = <Result>(call: Promise<Result>): Promise<Result | null> =>
  call.catch((error: unknown) => {
    if (isLevelTooLow(error)) return null;
    throw error;
  });
