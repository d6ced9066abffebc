/**
 * Identifies the writes that must keep flowing while the leader throttles other writes. These are
 * the writes for locks, elections, leases and running jobs.
 */

import type { Operation } from "./command.ts";
import { stepsOf, writesOnly } from "./declarations.ts";
import { isLockKey } from "./lock-keys.ts";
import { isRunningKey } from "./queues/queue-rules.ts";

/**
 * Returns true if the operation involves locks, leases or running jobs. A lock cannot always be
 * recognized by its key, because etcd clients can give their locks arbitrary names. Any put that
 * attaches a key to an existing lease is therefore treated as a lock operation.
 */
export function isCoordination(operation: Operation): boolean {
  switch (operation.kind) {
    case "lease-grant":
    case "lease-keep-alive":
    case "leases-keep-alive":
    case "lease-revoke":
      return true;
    case "put":
      return operation.expiry?.kind === "lease" || isLockKey(operation.key);
    case "txn":
      return stepsOf(operation).some(endsRun) || writesOnly(operation, isCoordination);
    default:
      return false;
  }
}

const endsRun = (step: Operation): boolean => step.kind === "delete" && isRunningKey(step.key);

export const isRenewal = ({ kind }: Operation): boolean =>
  kind === "lease-keep-alive" || kind === "leases-keep-alive";

/** Returns the number of steps in an operation. For a transaction, both branches are counted. */
export const countSteps = (operation: Operation): number =>
  operation.kind === "txn" ? stepsOf(operation).reduce((sum, one) => sum + countSteps(one), 0) : 1;
