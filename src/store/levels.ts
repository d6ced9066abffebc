/**
 * What each feature level (machine/feature-level.ts) means for the store.
 *
 *    1  the store of the first releases
 *    2  adds "update", "leases-keep-alive", "lease-keys", "count", "jump", a reversed "list", and a TTL in "incr" and in
 *       transactions; the quota; the client URLs of the members
 */
import { must } from "../base/assert.ts";
import { type FeatureLevel, featureLevel } from "../base/ids.ts";
import { firstLevel } from "../machine/feature-level.ts";
import {
  isReversedList,
  type Operation,
  type StoreCommand,
  type StoreLimits,
  storeLimits,
  ttlOf,
} from "./command.ts";

const operationLevels: Readonly<Record<Operation["kind"], number>> = {
  noop: 1,
  put: 1,
  delete: 1,
  "delete-range": 1,
  cas: 1,
  get: 1,
  list: 1,
  history: 1,
  incr: 1,
  txn: 1,
  compact: 1,
  "lease-grant": 1,
  "lease-revoke": 1,
  "lease-keep-alive": 1,
  leases: 1,
  update: 2,
  count: 2,
  "lease-keys": 2,
  jump: 2,
  "leases-keep-alive": 2,
};

/** The lowest level that has the operation, and for a transaction all operations of both branches. */
export function levelOfOperation(operation: Operation): FeatureLevel {
  const inner = operation.kind === "txn" ? [...operation.success, ...operation.failure] : [];
  const hasTtl =
    operation.kind === "incr"
      ? operation.ttlMs !== undefined
      : inner.some((one) => ttlOf(one) !== undefined);
  const level = hasTtl || isReversedList(operation) ? 2 : operationLevels[operation.kind];
  return featureLevel(Math.max(level, ...inner.map(levelOfOperation)));
}

export function levelOfCommand(command: StoreCommand): FeatureLevel {
  if (command.kind === "request") return levelOfOperation(command.operation);
  if (command.kind === "client-urls") return featureLevel(2);
  return command.kind === "quota" ? featureLevel(2) : firstLevel;
}

/** If a new level changes a limit in `storeLimits`, the earlier levels get their own value here. */
const limitsByLevel: Readonly<Record<number, StoreLimits>> = { 1: storeLimits, 2: storeLimits };

export const limitsAt = (level: FeatureLevel): StoreLimits =>
  must(limitsByLevel[level], "the level of a store is supported");
