/**
 * Checks operations against the store's limits. The checks run once in the client, when a call is
 * sent (`ClientCore.send`), and once on the node, when it is decoded (`operationSchema`).
 */

import { unreachable } from "../base/assert.ts";
import { formatDuration } from "../base/duration.ts";
import { isUint48 } from "../base/ids.ts";
import { keyNameRule } from "../protocol/named-keys.ts";
import type { Schema } from "../protocol/schema.ts";
import type { AccessQuery } from "./access-commands.ts";
import { accessChangeSchema, accessLimits, accessQuerySchema } from "./access-commands.ts";
import { tagHeaderBytes, tagKeysOf } from "./cache-tags.ts";
import {
  type Compare,
  firstLevelLimits,
  type KeyRange,
  noLease,
  type Operation,
  type OwnExpiry,
  ownExpiryOf,
  type StoreLimits,
  storeLimits,
  type TaggedPut,
  type TxnOperation,
} from "./command.ts";
import { isTxnOperation, stepsOf } from "./declarations.ts";
import { isValidMark, restoreMarkBytesMax, successorSchema } from "./identity.ts";
import { expiryRange } from "./limits.ts";
import { queueNameOf } from "./queues/names-in-keys.ts";
import { isGroupOfSchedule, queueKeysOf, queueOfTake } from "./queues/queue-keys.ts";
import {
  isListedFromIndex,
  isQuestionTopic,
  listedStates,
  type QueueQuery,
  type SweepStep,
} from "./queues/queue-operations.ts";
import {
  arrivalBytesMax,
  groupBytesMax,
  groupedArrivalBytesMax,
  hasFifthLevelField,
  hasFourthLevelField,
  hasSixthLevelField,
  hasThirdLevelField,
  hasTwelfthLevelField,
  isTimedStep,
  keysOfTimedStep,
  labelBytesMax,
  rankMax,
  stampBytesMax,
  type TimedStep,
} from "./queues/timed-steps.ts";
import { namePrefixes } from "./rights.ts";
import type { UserQuery } from "./user-commands.ts";

const { keyBytesMax, valueBytesMax, requestBytesMax, listKeysMax, txnOperationsMax, incrementMax } =
  storeLimits;

export const expiryRule = "from 1974 to 3999";

/**
 * The error message for each reason why an operation can be invalid. Clients and nodes run the same
 * checks.
 */
export const invalidOperationReasons = {
  "key-empty": "a key must have at least 1 byte",
  "key-too-long": `a key can have at most ${keyBytesMax} bytes`,
  "value-too-long": `a value can have at most ${valueBytesMax} bytes`,
  "limit-out-of-range": `a list can return at most ${listKeysMax} keys at a time`,
  "count-out-of-range": `an increment must be an integer of at most ${incrementMax}`,
  "number-out-of-range":
    "a revision or lease id must be an integer from 0 to 2^48 - 1, and a jump target at most 2^48 - 2^44",
  "not-in-transaction": "an operation in a transaction cannot have a condition or a revision",
  "transaction-too-large":
    `a transaction can have at most ${txnOperationsMax} operations, ${storeLimits.compareNodesMax} comparisons ` +
    `nested ${storeLimits.compareDepthMax} deep, and ${requestBytesMax} bytes of keys and values`,
  "request-too-large": `the keys and values of a request can have at most ${requestBytesMax} bytes in total`,
  "invalid-access": `${keyNameRule}; a named key has at most ${accessLimits.grantsMax} prefixes, with ${accessLimits.grantBytesMax / 2} bytes in total, and none of them may be a partial prefix of ${namePrefixes.join(", ")}`,
  "invalid-restore": `a restore mark must have 1 to ${restoreMarkBytesMax} bytes, and a store id must be from 2^44 to 2^47 - 1`,
  "invalid-queue-step": `a group has a rank and 1 to ${groupBytesMax} bytes without "~"; a take with groups names the prefixes of one queue, and both numbers of its rate or none; a sweep names one queue, and a state unless it removes the queue`,
  "too-many-leases": `one request can renew at most ${storeLimits.renewedLeasesMax} leases`,
  "ttl-out-of-range": `a lease TTL must be between ${formatDuration(storeLimits.leaseMsMin)} and ${formatDuration(storeLimits.leaseMsMax)}, and an expiry timestamp in milliseconds ${expiryRule}`,
} as const;

export type InvalidOperationReason = keyof typeof invalidOperationReasons;

export function validateOperation(
  operation: Operation,
  limits: StoreLimits = storeLimits,
): InvalidOperationReason | null {
  // Plain puts and gets are handled first, because they make up nearly all requests. A client that
  // sends nothing else never has to compile or run the large `validateOtherOperation`.
  if (operation.kind === "get")
    return validateKey(operation.key, limits) ?? validateNumber(operation.revision);
  if (
    operation.kind === "put" &&
    operation.condition.kind === "always" &&
    operation.expiry === null
  )
    return validateKey(operation.key, limits) ?? validateValue(operation.value, limits);
  return validateOtherOperation(operation, limits);
}

function validateOtherOperation(
  operation: Exclude<Operation, { kind: "get" }>,
  limits: StoreLimits,
): InvalidOperationReason | null {
  switch (operation.kind) {
    case "put":
    case "update": {
      const { key, value, condition, expiry } = operation;
      const ttlProblem = validateExpiry(ownExpiryOf(operation), limits);
      return (
        validateKey(key, limits) ??
        validateValue(value, limits) ??
        validateNumber(condition.kind === "revision" ? condition.revision : 0) ??
        validateNumber(condition.kind === "revision" ? (condition.unwrittenSince ?? 0) : 0) ??
        validateNumber(expiry?.kind === "lease" ? expiry.lease : 0) ??
        ttlProblem
      );
    }
    case "tagged-put":
      return validateTaggedPut(operation, limits);
    case "cas": {
      const { key, expected, value } = operation;
      const keyBytes = limits === firstLevelLimits ? 0 : key.length;
      return (
        validateKey(key, limits) ??
        validateValue(expected, limits) ??
        validateValue(value, limits) ??
        validateTotal(keyBytes + expected.length + value.length, limits)
      );
    }
    case "delete":
      return validateKey(operation.key, limits);
    case "publish":
      return (
        validateKey(operation.key, limits) ??
        validateValue(operation.value, limits) ??
        (operation.keepMs === undefined ? null : validateTtl(operation.keepMs, limits))
      );
    case "list":
    case "count":
      return (
        validateRange(operation, limits) ??
        validateKeyLength(operation.after, limits) ??
        (operation.kind === "list" ? validateLimit(operation.limit, limits) : null) ??
        validateNumber(operation.revision)
      );
    case "delete-range":
      return validateRange(operation, limits);
    case "incr": {
      const { key, by } = operation;
      const ttlProblem = validateExpiry(ownExpiryOf(operation), limits);
      return (
        validateKey(key, limits) ??
        (isValidIncrement(by, limits) ? ttlProblem : "count-out-of-range")
      );
    }
    case "txn":
      return validateTransaction(operation, limits);
    case "history":
      return (
        validateKey(operation.key, limits) ??
        validateLimit(operation.limit, limits) ??
        validateNumber(operation.before)
      );
    case "cache-check":
      return (
        validateKey(operation.key, limits) ??
        validateNumber(operation.known) ??
        validateNumber(operation.since ?? 0)
      );
    case "sizes":
      return validateRange(operation, limits) ?? validateKeyLength(operation.after, limits);
    case "lease-keys":
      return validateKeyLength(operation.after, limits) ?? validateNumber(operation.lease);
    case "leases":
      return validateLimit(operation.limit, limits) ?? validateNumber(operation.after);
    case "lease-grant":
      if (operation.leaseTag !== undefined && operation.lease === noLease)
        return "number-out-of-range";
      return validateTtl(operation.ttlMs, limits) ?? validateNumber(operation.lease);
    case "schedule":
    case "take":
    case "admit":
      return validateTimedStep(operation, limits);
    case "sweep":
    case "queue-query":
      return validateSelection(operation, limits);
    case "access":
      return isEncodable(accessChangeSchema, operation.change) ? null : "invalid-access";
    case "access-read":
      return isEncodable(accessQuerySchema, operation.query) ? null : "invalid-access";
    case "noop":
    case "abort":
    case "identity":
    case "time":
      return null;
    case "restore-begin":
    case "restore-end": {
      const successor = operation.kind === "restore-begin" ? operation.successor : null;
      if (successor !== null && !isEncodable(successorSchema, successor)) return "invalid-restore";
      if ((successor?.revision ?? 0) > limits.jumpRevisionMax) return "number-out-of-range";
      if ("parent" in operation && !isUint48(operation.parent ?? 0)) return "invalid-restore";
      const replaced = "replaces" in operation ? operation.replaces : undefined;
      return isValidMark(operation.mark) && isValidMark(replaced ?? operation.mark)
        ? null
        : "invalid-restore";
    }
    case "keep-history":
      return validateNumber(operation.durationMs);
    case "compact":
      return validateNumber(operation.revision);
    case "jump":
      if (operation.revision > limits.jumpRevisionMax) return "number-out-of-range";
      return validateNumber(operation.revision);
    case "lease-revoke":
      return validateNumber(operation.lease) ?? validateNumber(operation.untilRevision ?? 0);
    case "lease-keep-alive":
      return validateNumber(operation.lease);
    case "leases-keep-alive":
      if (operation.leases.length > limits.renewedLeasesMax) return "too-many-leases";
      return operation.leases.every(isUint48) ? null : "number-out-of-range";
    default:
      return unreachable(operation);
  }
}

function validateTaggedPut(put: TaggedPut, limits: StoreLimits): InvalidOperationReason | null {
  const { key, value, condition, expiry, tags } = put;
  const problem = validateOperation({ kind: "put", key, value, condition, expiry }, limits);
  if (problem !== null) return problem;
  if (tagHeaderBytes(tags) + value.length > limits.valueBytesMax) return "value-too-long";
  const lengths = tagKeysOf(put).map(({ length }) => length);
  if (Math.max(...lengths) > limits.keyBytesMax) return "key-too-long";
  const bytes = lengths.reduce((sum, length) => sum + length, key.length + value.length);
  return validateTotal(bytes, limits);
}

function validateTimedStep(step: TimedStep, limits: StoreLimits): InvalidOperationReason | null {
  const { keys, prefixes } = keysOfTimedStep(step);
  if (keys.includes("")) return "key-empty";
  const arrivalMax = hasFourthLevelField(step) ? groupedArrivalBytesMax : arrivalBytesMax;
  const restBytes = stampBytesMax + (hasThirdLevelField(step) ? arrivalMax : 0);
  let bytes = step.kind === "schedule" ? step.value.length : 0;
  for (const { length } of keys) {
    if (length > limits.keyBytesMax) return "key-too-long";
    bytes += length;
  }
  for (const { length } of prefixes) {
    if (length + restBytes > limits.keyBytesMax) return "key-too-long";
    bytes += length;
  }
  if (bytes > limits.requestBytesMax) return "request-too-large";
  if (step.kind === "admit") {
    if (!isUint48(step.claimAgeMs ?? 0)) return "number-out-of-range";
    if (step.claimAgeMs !== undefined && step.mode !== "refund") return "invalid-queue-step";
    const isValid = [step.limit, step.cost].every((count) => isUint48(count) && count >= 1);
    return isValid ? validateTtl(step.windowMs, limits) : "count-out-of-range";
  }
  if (!isUint48(step.delayMs)) return "number-out-of-range";
  if (step.kind === "schedule") {
    const { rank = 0, arrival = "", runAt } = step;
    if (runAt !== undefined && !(isUint48(runAt) && step.time === "real"))
      return "number-out-of-range";
    if (!isUint48(rank) || rank > rankMax) return "number-out-of-range";
    if (step.group !== undefined && !isValidGroup(step)) return "invalid-queue-step";
    if (step.coalesce !== undefined && !canCoalesce(step)) return "invalid-queue-step";
    return arrival.length > arrivalMax ? "key-too-long" : validateValue(step.value, limits);
  }
  const isOfQueue =
    hasFourthLevelField(step) ||
    hasFifthLevelField(step) ||
    hasSixthLevelField(step) ||
    hasTwelfthLevelField(step);
  if (isOfQueue && !isValidQueueTake(step, limits)) return "invalid-queue-step";
  if ((step.label ?? "").length > labelBytesMax) return "key-too-long";
  return step.limit === 0 ? null : validateLimit(step.limit, limits);
}

const isValidGroup = ({ group = "", rank }: Extract<TimedStep, { kind: "schedule" }>): boolean =>
  rank !== undefined && group !== "" && group.length <= groupBytesMax && !group.includes("~");

function canCoalesce({
  prefix,
  group,
  arrival,
}: Extract<TimedStep, { kind: "schedule" }>): boolean {
  const queue = queueNameOf(prefix);
  const isOfQueue = queue !== undefined && prefix === queueKeysOf(queue).grouped;
  return isOfQueue && isGroupOfSchedule(group ?? "") && arrival === undefined;
}

function isValidQueueTake(
  step: Extract<TimedStep, { kind: "take" }>,
  limits: StoreLimits,
): boolean {
  const { withGroups, ranked, rateJobs = 0, rateWindowMs = 0 } = step;
  const queue = queueOfTake(step);
  if (!withGroups || queue === undefined || ranked !== queueKeysOf(queue).ranked) return false;
  if (!isUint48(step.suspectCrashes ?? 0) || !isUint48(step.suspectsMax ?? 0)) return false;
  if (!isUint48(step.freeSlots ?? 0)) return false;
  if ((step.rateJobs ?? step.rateWindowMs) === undefined) return true;
  return isUint48(rateJobs) && rateJobs >= 1 && validateTtl(rateWindowMs, limits) === null;
}

function validateSelection(
  selection: SweepStep | QueueQuery,
  limits: StoreLimits,
): InvalidOperationReason | null {
  const { prefix, after, group = "" } = selection;
  // A sweep builds new keys by appending a position or part of another key to the prefix. The new
  // keys must not exceed the maximum key length, so the prefix may use only half of that length.
  if (Math.max(2 * prefix.length, after.length) > limits.keyBytesMax) return "key-too-long";
  const queue = queueNameOf(prefix);
  const isOfQueue = queue !== undefined && queueKeysOf(queue).all === prefix;
  if (group.length > groupBytesMax || group.includes("~")) return "invalid-queue-step";
  if (selection.kind === "queue-query") {
    const { topic, limit } = selection;
    const spansQueues = topic === "usage" || topic === "suspects" || topic === "first-keys";
    if (!(isOfQueue || spansQueues) || !hasFieldsOfTopic(selection)) return "invalid-queue-step";
    if (2 * (selection.id?.length ?? 0) > limits.keyBytesMax) return "key-too-long";
    return validateLimit(limit, limits) ?? validateNumber(selection.revision ?? 0);
  }
  const { action, state, olderThanMs, untilRevision, untilMs } = selection;
  const isValid =
    action === "remove"
      ? (state ?? selection.group ?? olderThanMs ?? untilRevision ?? untilMs) === undefined
      : state !== undefined && selection.group !== "" && (action !== "retry" || state === "failed");
  if (!isOfQueue || !isValid) return "invalid-queue-step";
  return (
    validateNumber(olderThanMs ?? 0) ??
    validateNumber(untilRevision ?? 0) ??
    validateNumber(untilMs ?? 0)
  );
}

function hasFieldsOfTopic({ topic, group, id, revision }: QueueQuery): boolean {
  if (topic === "job") return id !== undefined && group === "";
  if (id !== undefined) return false;
  if (!isQuestionTopic(topic)) return revision === undefined;
  if (topic === "counts" || topic === "summary" || topic === "first-keys")
    return !revision && group === "";
  return !revision || !isListedFromIndex(listedStates[topic], group);
}

const isEncodable = <Value>(schema: Schema<Value>, value: Value): boolean =>
  schema.fromField(schema.toField(value)) !== undefined;

type Transaction = Extract<Operation, { kind: "txn" }>;
type Part = Compare | TxnOperation;

/**
 * Returns the only step of an unconditional single-step transaction, which is what a queue's `add`
 * sends. Returns null for any other transaction.
 */
function loneStepOf({ compare, success, failure }: Transaction): TxnOperation | null {
  const isUnconditional = compare.kind === "and" && compare.operands.length === 0;
  return isUnconditional && success.length === 1 && failure.length === 0 ? success[0]! : null;
}

/**
 * Validates a transaction. The limits apply to the transaction and all of its nested transactions
 * combined.
 */
function validateTransaction(
  transaction: Transaction,
  limits: StoreLimits,
): InvalidOperationReason | null {
  const step = loneStepOf(transaction);
  // If the transaction's only step is "schedule", "take" or "admit", validating that step is
  // enough. `validateTimedStep` already checks the size of the whole request.
  if (step !== null && isTimedStep(step)) return validateTimedStep(step, limits);
  const comparisons: Compare[] = [];
  const operations: TxnOperation[] = [];
  // `addCompare` and `addTransaction` stop at their depth limits, so deeply nested input cannot
  // overflow the stack.
  const addCompare = (compare: Compare, depth: number): boolean =>
    depth <= limits.compareDepthMax &&
    comparisons.push(compare) <= limits.compareNodesMax &&
    operandsOf(compare).every((operand) => addCompare(operand, depth + 1));
  const addTransaction = (nested: Transaction, depth: number): boolean =>
    depth <= limits.txnDepthMax &&
    addCompare(nested.compare, 1) &&
    stepsOf(nested).every(
      (operation) =>
        operations.push(operation) <= limits.txnOperationsMax &&
        (operation.kind !== "txn" || addTransaction(operation, depth + 1)),
    );
  if (!addTransaction(transaction, 1)) return "transaction-too-large";
  let totalBytes = 0;
  for (const part of (comparisons as Part[]).concat(operations)) {
    const problem = validatePart(part, limits);
    if (problem !== null) return problem;
    totalBytes += payloadBytes(part, limits);
  }
  return totalBytes > limits.requestBytesMax ? "transaction-too-large" : null;
}

function validatePart(part: Part, limits: StoreLimits): InvalidOperationReason | null {
  switch (part.kind) {
    case "exists":
    case "number":
    case "value": {
      const { keys } = part;
      return (
        (typeof keys === "string" ? validateKey(keys, limits) : validateRange(keys, limits)) ??
        validateValue(part.kind === "value" ? part.value : null, limits) ??
        validateNumber(part.kind === "number" ? part.operand : 0)
      );
    }
    case "and":
    case "or":
    case "not":
    case "txn":
      return null;
    default:
      return isTxnOperation(part) ? validateOperation(part, limits) : "not-in-transaction";
  }
}

export function payloadBytes(part: Part, limits: StoreLimits): number {
  if (isTimedStep(part)) {
    const { keys, prefixes } = keysOfTimedStep(part);
    let bytes = part.kind === "schedule" ? part.value.length : 0;
    for (const { length } of keys) bytes += length;
    for (const { length } of prefixes) bytes += length;
    return bytes;
  }
  if (part.kind === "sweep")
    return part.prefix.length + part.after.length + (part.group ?? "").length;
  const keys = "keys" in part ? part.keys : "key" in part ? part.key : "prefix" in part ? part : "";
  const afterBytes = "after" in part && limits !== firstLevelLimits ? part.after.length : 0;
  const keyBytes = typeof keys === "string" ? keys.length : rangeBytes(keys);
  return keyBytes + afterBytes + ("value" in part ? (part.value?.length ?? 0) : 0);
}

export function operandsOf(compare: Compare): readonly Compare[] {
  if (compare.kind === "not") return [compare.operand];
  return compare.kind === "and" || compare.kind === "or" ? compare.operands : [];
}

const validateNumber = (number: number): InvalidOperationReason | null =>
  isUint48(number) ? null : "number-out-of-range";

const validateKey = (key: string, limits: StoreLimits): InvalidOperationReason | null =>
  key.length === 0 ? "key-empty" : validateKeyLength(key, limits);

const validateKeyLength = (key: string, limits: StoreLimits): InvalidOperationReason | null =>
  key.length > limits.keyBytesMax ? "key-too-long" : null;

const rangeBytes = ({ prefix, from, to }: KeyRange): number =>
  prefix.length + from.length + to.length;

const validateRange = (range: KeyRange, limits: StoreLimits): InvalidOperationReason | null =>
  validateKeyLength(range.prefix, limits) ??
  validateKeyLength(range.from, limits) ??
  validateKeyLength(range.to, limits) ??
  validateTotal(rangeBytes(range), limits);

const validateValue = (
  value: Uint8Array | null,
  limits: StoreLimits,
): InvalidOperationReason | null =>
  value !== null && value.length > limits.valueBytesMax ? "value-too-long" : null;

const validateTotal = (bytes: number, limits: StoreLimits): InvalidOperationReason | null =>
  bytes > limits.requestBytesMax ? "request-too-large" : null;

const validateLimit = (limit: number, limits: StoreLimits): InvalidOperationReason | null =>
  Number.isInteger(limit) && limit >= 1 && limit <= limits.listKeysMax
    ? null
    : "limit-out-of-range";

export const isValidIncrement = (by: number, limits: StoreLimits = storeLimits): boolean =>
  Number.isInteger(by) && Math.abs(by) <= limits.incrementMax;

export const isValidTtl = (ttlMs: number, limits: StoreLimits = storeLimits): boolean =>
  Number.isInteger(ttlMs) && ttlMs >= limits.leaseMsMin && ttlMs <= limits.leaseMsMax;

export const isValidExpiry = (unixMs: number): boolean =>
  Number.isInteger(unixMs) && unixMs >= expiryRange.min && unixMs <= expiryRange.max;

function validateExpiry(
  expiry: OwnExpiry | null,
  limits: StoreLimits,
): InvalidOperationReason | null {
  if (expiry?.kind === "at" && !isValidExpiry(expiry.expiresAt)) return "ttl-out-of-range";
  return expiry?.ttlMs === undefined ? null : validateTtl(expiry.ttlMs, limits);
}

const validateTtl = (ttlMs: number, limits: StoreLimits): InvalidOperationReason | null =>
  isValidTtl(ttlMs, limits) ? null : "ttl-out-of-range";

/**
 * Returns true for access control changes, and for the queries that list principals, issue named
 * keys or read password hashes. These are the only store operations that the "client" role may not
 * perform.
 */
export const needsOperator = (operation: Operation): boolean =>
  operation.kind === "access" ||
  (operation.kind === "access-read" && isOperatorQuery(operation.query));

const isOperatorQuery = (query: AccessQuery): boolean =>
  query.kind === "users" ? readsHash(query.query) : query.kind !== "self";

export const readsHash = ({ kind }: UserQuery): boolean => kind === "password" || kind === "hash";
