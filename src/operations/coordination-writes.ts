/**
 * Identifies the writes that must keep flowing while the leader throttles other writes. These are
 * the writes for locks, elections, leases and running jobs.
 */

import type { Operation } from "./command.ts";
import { canChangeStore } from "./declarations.ts";
import { isRunningKey } from "./queues/queue-keys.ts";

const lockKey = /^(?:lock|elect|semaphore)\//;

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
      return operation.expiry?.kind === "lease" || lockKey.test(operation.key);
    case "txn": {
      const writes = [...operation.success, ...operation.failure].filter(canChangeStore);
      const endsRun = writes.some((one) => one.kind === "delete" && isRunningKey(one.key));
      return endsRun || (writes.length > 0 && writes.every(isCoordination));
    }
    default:
      return false;
  }
}

export const isRenewal = ({ kind }: Operation): boolean =>
  kind === "lease-keep-alive" || kind === "leases-keep-alive";

/** Returns the number of steps in an operation. For a transaction, both branches are counted. */
export const countSteps = (operation: Operation): number =>
  operation.kind === "txn"
    ? [...operation.success, ...operation.failure].reduce((sum, one) => sum + countSteps(one), 0)
    : 1;
