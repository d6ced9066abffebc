/**
 * What each feature level (machine/feature-level.ts) means for the store.
 *
 *    1  the store of the first releases
 *    2  adds "update", "leases-keep-alive", "lease-keys", "count", "jump", "abort", "keep-history", a reversed "list",
 *       `isUnbounded`, tags of leases, and a TTL in "incr" and in transactions; the quota; the client URLs of the members;
 *       larger limits (limits.ts); principals, and the authors of commands; the steps of timed-command.ts, and the comparison of a count
 *    3  adds the id of the store, from which the ids of sessions follow, and the mark of a restore (identity.ts); ranks, labels, pauses and
 *       the value of `unique` in "schedule" and "take"; "sizes"; the reserve, the share of rate limits and the quotas of
 *       named keys (keys/quota.ts); the time of day (time.ts); TTLs in real time, and moments of expiry (leases/key-ttls.ts)
 *    4  adds limits and groups of queues (queues/), moments that follow a corrected clock, and `parent` in "restore-end"
 *    5  keeps the index of groups in memory; adds "sweep" and "queue-query", suspects in "take", paused groups, `waitingPerGroup`
 *       and the totals of a queue; drops the data of completed jobs when space is short (queues/)
 */

import { must } from "../../base/assert.ts";
import { type FeatureLevel, featureLevel } from "../../base/ids.ts";
import {
  type Compare,
  isReversedList,
  type Operation,
  ownExpiryOf,
  type StoreCommand,
} from "./command.ts";
import { firstLevelLimits, type StoreLimits, secondLevelLimits } from "./limits.ts";
import { hasFifthLevelField, hasFourthLevelField, hasThirdLevelField } from "./timed-command.ts";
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
  identity: 3,
  sizes: 3,
  time: 3,
  "restore-begin": 3,
  "restore-end": 3,
  sweep: 5,
  "queue-query": 5,
};

export type LevelTable = {
  /** The limits of each level, from level 1 on. */
  readonly limits: readonly StoreLimits[];
  /** The level that has introduced each kind. */
  readonly operations: Readonly<Record<Operation["kind"], number>>;
  readonly commands: Readonly<Record<StoreCommand["kind"], number>>;
};

export const levelTable: LevelTable = {
  limits: [
    firstLevelLimits,
    secondLevelLimits,
    secondLevelLimits,
    secondLevelLimits,
    secondLevelLimits,
  ],
  operations: operationLevels,
  commands: {
    register: 1,
    request: 1,
    expire: 1,
    quota: 2,
    "client-urls": 2,
    "store-id": 3,
    time: 3,
  },
};

/** The highest level that any part of the command needs: its kind, its author, its operation. */
export function levelOfCommand(command: StoreCommand, table = levelTable): FeatureLevel {
  return featureLevel(
    Math.max(
      table.commands[command.kind],
      "author" in command ? 2 : 1,
      command.kind === "expire" && command.leases.length > secondLevelLimits.expiryLeasesMax
        ? 3
        : 1,
      command.kind === "request" ? levelIn(table, command.operation) : 1,
    ),
  );
}

/** The lowest level that has the operation and accepts its size; for a transaction, all its parts. */
export const levelOfOperation = (operation: Operation): FeatureLevel =>
  featureLevel(levelIn(levelTable, operation));

/** The size is not checked for the last level, which accepts all that can be decoded. */
function levelIn(table: LevelTable, operation: Operation): number {
  let level = levelOfParts(table, operation);
  while (level < table.limits.length && validateOperation(operation, table.limits[level - 1]))
    level += 1;
  return level;
}

function levelOfParts(table: LevelTable, operation: Operation): number {
  let level = Math.max(table.operations[operation.kind], levelOfFields(operation));
  if (operation.kind !== "txn") return level;
  for (const inner of [...operation.success, ...operation.failure])
    level = Math.max(level, levelOfParts(table, inner), ownExpiryOf(inner) === null ? 1 : 2);
  return level;
}

/** The level of the fields that an operation has got later than its kind. */
function levelOfFields(operation: Operation): number {
  if (operation.kind === "restore-end") return operation.parent === undefined ? 3 : 4;
  if (ownExpiryOf(operation)?.kind === "at") return 3;
  if (operation.kind === "access-read" && operation.query.kind === "users")
    return operation.query.query.kind === "hash" ? 3 : 2;
  if (operation.kind === "time") return operation.withShifts === undefined ? 3 : 4;
  if (hasFifthLevelField(operation)) return 5;
  if (hasFourthLevelField(operation)) return 4;
  if (hasThirdLevelField(operation)) return 3;
  if (operation.kind === "admit") return operation.mode === undefined ? 2 : 3;
  if (operation.kind === "access-read" && operation.query.kind === "principals")
    return operation.query.withQuotas === undefined ? 2 : 3;
  if (operation.kind === "access" && operation.change.kind === "set-key-quota") return 3;
  if (operation.kind === "access" && operation.change.kind === "create-key")
    return operation.change.quotaBytes === undefined ? 2 : 3;
  const isExtended =
    ("isUnbounded" in operation && operation.isUnbounded === true) ||
    (operation.kind === "incr" && operation.ttlMs !== undefined) ||
    (operation.kind === "lease-grant" && operation.leaseTag !== undefined) ||
    (operation.kind === "txn" && needsLevel2(operation.compare)) ||
    isReversedList(operation);
  return isExtended ? 2 : 1;
}

const needsLevel2 = (compare: Compare): boolean =>
  compare.kind === "number"
    ? compare.leaseTag !== undefined || compare.field === "count"
    : operandsOf(compare).some(needsLevel2);

export const limitsAt = (level: FeatureLevel, table = levelTable): StoreLimits =>
  must(table.limits[level - 1], "the level of a store is supported");
