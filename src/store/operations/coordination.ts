/** The writes that must go on while a leader slows other writes: for locks, elections, leases and running jobs. */

import { canChangeStore, type Operation } from "./command.ts";
import { isRunningKey } from "./queue-keys.ts";

const lockKey = /^(?:lock|elect|semaphore)\//;

/** The locks of etcd's clients have any name, so a key on a granted lease counts too. */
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

/** The steps of a transaction, in both branches. */
export const countSteps = (operation: Operation): number =>
  operation.kind === "txn"
    ? [...operation.success, ...operation.failure].reduce((sum, one) => sum + countSteps(one), 0)
    : 1;
