/**
 * What a cluster supports. No other code in a client chooses a fallback by the feature level.
 *
 * Writes depend on the level of the cluster, which the client keeps (`ClientCore.levelMax`). Reads depend on the release of the
 * node that answers: the client refuses a read that is newer than the status of that node, and does not send it.
 */

/** The first feature level of each write that has a fallback. */
export const featureLevels = {
  /** One request renews many leases. */
  "shared-renewals": 2,
  /** A delete, or a transaction, changes any number of keys. */
  "unbounded-writes": 2,
  /** Revisions and lease ids jump after a restore. */
  jump: 2,
  /** Queues and rate limits, and a TTL in a transaction. */
  "timed-steps": 2,
  /** Users of etcd and named keys. */
  principals: 2,
  /** A restore marks the store until it is complete. */
  "restore-mark": 3,
  /** A named key has a quota. */
  "key-quotas": 3,
  /** The store knows the time of day, and delays count downtime. */
  "time-of-day": 3,
  /** Priorities of jobs, pauses of queues, and the name of the worker in the key of a running job. */
  "ranked-jobs": 3,
  /** Several windows under the name of one rate limit; a look and a refund. */
  "rate-windows": 3,
  /** Limits and groups of queues, which the step "take" enforces. */
  "queue-limits": 4,
  /** A job or a schedule keeps the trace that has added it. */
  "job-traces": 4,
  /** A store with keys becomes the successor of the store that is restored over them. */
  "restored-parent": 4,
  /** Bulk changes of jobs, paused groups, `waitingPerGroup`, and suspects in "take". */
  "job-selectors": 5,
} as const;

export type Feature = keyof typeof featureLevels;

/** The errors of library, command line and gateways have the code of client/failure.ts in one of these places. */
type CodedError = { readonly code?: unknown; readonly details?: { readonly code?: unknown } };

/** Returns null if the call is refused because it is too new. It has then had no effect. */
export const ifSupported = <Result>(call: Promise<Result>): Promise<Result | null> =>
  call.catch((error: CodedError | undefined) => {
    if ((error?.details ?? error)?.code === "level-too-low") return null;
    throw error;
  });
