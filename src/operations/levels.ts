/**
 * Defines what each feature level (machine/feature-level.ts) adds to the store.
 *
 * 1. The store of the first releases.
 * 2. "update", "leases-keep-alive", "lease-keys", "count", "jump", "abort", "keep-history",
 *    reversed "list", `isUnbounded`, lease tags, and TTLs in "incr" and in transactions. The quota,
 *    the members' client URLs, and larger limits (limits.ts). Principals and command authors. The
 *    steps in timed-steps.ts, and comparing a key count.
 * 3. The store ID, from which session IDs are derived, and the restore mark (identity.ts). Ranks,
 *    labels, pauses and the value of `unique` in "schedule" and "take". The "sizes" read. The
 *    reserve, the cap on rate limit storage, and quotas for named keys (space/quota.ts). Wall-clock
 *    time (clock-operations.ts). TTLs that include downtime, and expiry at a fixed time
 *    (leases/key-ttls.ts).
 * 4. Queue limits and groups (queues/), fixed-time deadlines that follow a clock correction, and
 *    `parent` in "restore-end".
 * 5. The in-memory index of groups, "sweep", "queue-query", suspect jobs in "take", paused groups,
 *    `waitingPerGroup`, and queue totals. The data of completed jobs is dropped when space runs low
 *    (queues/).
 * 6. The data of completed jobs is dropped only for a write that needs the space
 *    (space/make-space.ts). The memory of queues and groups counts toward the store's quota
 *    (index-charges.ts). `bytesPerGroup`, the sizes of groups in "queue-query", `needsLevel6`
 *    in "take", and `failedAt` and end notes in "sweep". The count of crashes, suspects in
 *    "queue-query", and waking workers when a group's pause expires. The quota's surcharge.
 * 7. No new operations. Lower charges for groups, a surcharge that yields to them, and restores
 *    beyond the quota (size-rules.ts). No quota refuses moving a job (space/job-moves.ts).
 * 8. `coalesce` in "schedule" (queues/coalesce.ts).
 * 9. No new operations. The keys under a reserved prefix are cache entries (cache-keys.ts), which
 *    the store evicts, and which the rights of named keys cover. Rate limits and a schedule's
 *    waiting run may use the reserve (space/reserve.ts). A transaction records a put of a channel's
 *    key even if it deletes the key again (channel-keys.ts), and named keys cover channels too.
 * 10. "incr" gives its expiry to a key that has neither an expiry nor a lease (increment.ts). A
 *    coalesced job gets the new name, and replaces its key's failed jobs when it starts
 *    (queues/failed-runs.ts). Completed jobs have TTLs (queues/completed-ttls.ts). The details of
 *    errors give way to other writes (queues/droppable-parts.ts). The lineage records whether an
 *    operator has restored the store (lineage.ts). The counters of the limiters' windows are evicted
 *    (counter-keys.ts), and both they and cache entries go before the data of jobs
 *    (space/eviction.ts). The rate limits' share counts TTLs, and applies to named keys too.
 *    "cache-check", and `unwrittenSince` in a put's condition (caches/write-log.ts).
 * 11. `untilRevision` in "lease-revoke", "revoke-key-by-id", `untilMs` in "sweep", and comparing a
 *    job's delay. Caches and the data of jobs share the space (space/eviction-order.ts).
 *    "publish", which can carry several messages (joined-messages.ts).
 * 12. "publish" as a step of a transaction, and `term` in "txn" (queues/claims.ts). Window counters
 *    within their share give way only to ordinary data, after caches and the data of jobs
 *    (space/eviction-order.ts). The topics of "queue-query" that find, list, count and summarize
 *    jobs.
 *    `freeSlots` in "take" and `claimAgeMs` in "admit", for prefetching under a rate (rate-window.ts).
 *    `keepMs` in "publish" (kept-messages.ts).
 *    "tagged-put" (cache-tags.ts).
 *    Other writes cannot take the rate limits' part of the reserve (space/allowances.ts).
 *
 * queue-rules.ts lists the rules for queues at each level, and size-rules.ts those for the quota.
 */

import { must } from "../base/assert.ts";
import { type FeatureLevel, featureLevel } from "../base/ids.ts";
import { keepingLevel, questionsLevel } from "../machine/feature-level.ts";
import {
  type Compare,
  isReversedList,
  type Operation,
  ownExpiryOf,
  type StoreCommand,
} from "./command.ts";
import { operationLevels, stepsOf } from "./declarations.ts";
import { firstLevelLimits, type StoreLimits, secondLevelLimits } from "./limits.ts";
import { isQuestionTopic, type QueueQuery } from "./queues/queue-operations.ts";
import {
  hasFifthLevelField,
  hasFourthLevelField,
  hasSixthLevelField,
  hasThirdLevelField,
  hasTwelfthLevelField,
} from "./queues/timed-steps.ts";
import { operandsOf, validateOperation } from "./validation.ts";

const sixthLevelTopics: readonly QueueQuery["topic"][] = [
  "sized-groups",
  "largest-groups",
  "suspects",
];

export type LevelTable = {
  /** The limits for each level, starting with level 1. */
  readonly limits: readonly StoreLimits[];
  /** The feature level that introduced each kind of operation. */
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
    secondLevelLimits,
    secondLevelLimits,
    secondLevelLimits,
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

/**
 * Returns the feature level that a command requires, taking into account its kind, its author and
 * its operation. The result is at least `levelMin`. A caller that passes the store's level saves
 * checking the operation against the limits of the levels below.
 */
export function levelOfCommand(
  command: StoreCommand,
  table = levelTable,
  levelMin = 1,
): FeatureLevel {
  return featureLevel(
    Math.max(
      table.commands[command.kind],
      "author" in command ? 2 : 1,
      command.kind === "expire" && command.leases.length > secondLevelLimits.expiryLeasesMax
        ? 3
        : 1,
      command.kind === "quota" && command.quota.surchargeBytes !== undefined ? 6 : 1,
      command.kind === "request" ? levelIn(table, command.operation, levelMin) : levelMin,
    ),
  );
}

/**
 * Returns the lowest feature level that supports the operation and accepts its size. For a
 * transaction, this includes all nested operations.
 */
export const levelOfOperation = (operation: Operation): FeatureLevel =>
  featureLevel(levelIn(levelTable, operation));

/**
 * Implements `levelOfOperation` for a given table. The operation's size is not checked against the
 * highest level's limits, because they accept everything that can be decoded.
 */
function levelIn(table: LevelTable, operation: Operation, levelMin = 1): number {
  const highest = table.limits.at(-1);
  for (let level = Math.max(levelMin, levelOfParts(table, operation)); ; level++) {
    const limits = table.limits[level - 1] ?? highest;
    if (limits === highest || validateOperation(operation, limits) === null) return level;
  }
}

function levelOfParts(table: LevelTable, operation: Operation): number {
  let level = Math.max(table.operations[operation.kind], levelOfFields(operation));
  if (operation.kind !== "txn") return level;
  for (const inner of stepsOf(operation))
    level = Math.max(level, levelOfParts(table, inner), levelAsStep(inner));
  return level;
}

function levelAsStep(step: Operation): number {
  if (step.kind === "publish") return 12;
  return ownExpiryOf(step) === null ? 1 : 2;
}

/**
 * Returns the feature level required by the operation's optional fields, which may have been added
 * later than the operation itself.
 */
function levelOfFields(operation: Operation): number {
  if (operation.kind === "txn" && operation.term !== undefined) return 12;
  if (operation.kind === "queue-query" && isQuestionTopic(operation.topic)) return questionsLevel;
  if (hasTwelfthLevelField(operation)) return 12;
  if (operation.kind === "publish" && operation.keepMs !== undefined) return keepingLevel;
  if (operation.kind === "lease-revoke" && operation.untilRevision !== undefined) return 11;
  if (operation.kind === "access" && operation.change.kind === "revoke-key-by-id") return 11;
  if (operation.kind === "sweep" && operation.untilMs !== undefined) return 11;
  if (operation.kind === "txn" && comparesDelay(operation.compare)) return 11;
  const condition = "condition" in operation ? operation.condition : null;
  if (condition?.kind === "revision" && condition.unwrittenSince !== undefined) return 10;
  if (operation.kind === "restore-end") return operation.parent === undefined ? 3 : 4;
  if (ownExpiryOf(operation)?.kind === "at") return 3;
  if (operation.kind === "access-read" && operation.query.kind === "users")
    return operation.query.query.kind === "hash" ? 3 : 2;
  if (operation.kind === "time") return operation.withShifts === undefined ? 3 : 4;
  if (operation.kind === "queue-query" && sixthLevelTopics.includes(operation.topic)) return 6;
  if (operation.kind === "schedule" && operation.coalesce !== undefined) return 8;
  if (hasSixthLevelField(operation)) return 6;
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

const comparesDelay = (compare: Compare): boolean =>
  compare.kind === "number" ? compare.field === "delay" : operandsOf(compare).some(comparesDelay);

const needsLevel2 = (compare: Compare): boolean =>
  compare.kind === "number"
    ? compare.leaseTag !== undefined || compare.field === "count"
    : operandsOf(compare).some(needsLevel2);

export const limitsAt = (level: FeatureLevel, table = levelTable): StoreLimits =>
  must(table.limits[level - 1], "the level of a store is supported");
