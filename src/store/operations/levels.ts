/**
 * What each feature level (machine/feature-level.ts) means for the store.
 *
 *    1  the store of the first releases
 *    2  adds "update", "leases-keep-alive", "lease-keys", "count", "jump", "abort", "keep-history", a reversed "list",
 *       `isUnbounded`, tags of leases, and a TTL in "incr" and in transactions; the quota; the client URLs of the members;
 *       the limits of `storeLimits`; principals, and the authors of commands; the steps of timed-command.ts, and the comparison of a count
 */

import { must } from "../../base/assert.ts";
import { type FeatureLevel, featureLevel } from "../../base/ids.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import {
  type Compare,
  firstLevelLimits,
  isReversedList,
  type Operation,
  type StoreCommand,
  type StoreLimits,
  storeLimits,
  ttlOf,
} from "./command.ts";
import { operandsOf, validateOperation } from "./validation.ts";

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
  access: 2,
  "access-read": 2,
  update: 2,
  count: 2,
  "lease-keys": 2,
  jump: 2,
  abort: 2,
  "keep-history": 2,
  schedule: 2,
  take: 2,
  admit: 2,
  "leases-keep-alive": 2,
};

/** The lowest level that has the operation and accepts its size; for a transaction, all its parts. */
export function levelOfOperation(operation: Operation): FeatureLevel {
  const isLarge = validateOperation(operation, firstLevelLimits) !== null;
  return featureLevel(isLarge ? 2 : levelOfParts(operation));
}

function levelOfParts(operation: Operation): number {
  const isExtended =
    ("isUnbounded" in operation && operation.isUnbounded === true) ||
    (operation.kind === "incr" && operation.ttlMs !== undefined) ||
    (operation.kind === "lease-grant" && operation.leaseTag !== undefined) ||
    (operation.kind === "txn" && needsLevel2(operation.compare)) ||
    isReversedList(operation);
  let level = isExtended ? 2 : operationLevels[operation.kind];
  if (operation.kind !== "txn") return level;
  for (const inner of [...operation.success, ...operation.failure])
    level = Math.max(level, ttlOf(inner) === undefined ? levelOfParts(inner) : 2);
  return level;
}

const needsLevel2 = (compare: Compare): boolean =>
  compare.kind === "number"
    ? compare.leaseTag !== undefined || compare.field === "count"
    : operandsOf(compare).some(needsLevel2);

export function levelOfCommand(command: StoreCommand): FeatureLevel {
  if ("author" in command) return featureLevel(2);
  if (command.kind === "request") return levelOfOperation(command.operation);
  if (command.kind === "client-urls") return featureLevel(2);
  return command.kind === "quota" ? featureLevel(2) : firstLevel;
}

/** If a new level changes a limit in `storeLimits`, the earlier levels get their own value here. */
const limitsByLevel: Readonly<Record<number, StoreLimits>> = {
  1: firstLevelLimits,
  2: storeLimits,
};

export const limitsAt = (level: FeatureLevel): StoreLimits =>
  must(limitsByLevel[level], "the level of a store is supported");
