/** The limits of operations. They are checked before an operation is encoded, and after it is decoded. */
import { assert, unreachable } from "../base/assert.ts";
import { formatDuration } from "../base/duration.ts";
import { isUint48 } from "../base/ids.ts";
import {
  type Compare,
  isTxnOperation,
  type Operation,
  storeLimits,
  type TxnOperation,
} from "./command.ts";

const { keyBytesMax, valueBytesMax, listKeysMax, txnOperationsMax, incrementMax } = storeLimits;

/**
 * Why an operation is invalid. Clients and servers make the same checks. All keys and values of a `cas` or of a
 * transaction share one log entry, so their total length is limited like one value.
 */
export const invalidOperationReasons = {
  "key-empty": "a key must have at least 1 byte",
  "key-too-long": `a key can have at most ${keyBytesMax} bytes`,
  "value-too-long": `a value can have at most ${valueBytesMax} bytes (for cas, both values together)`,
  "limit-out-of-range": `a list can return at most ${listKeysMax} keys at a time`,
  "count-out-of-range": `an increment is an integer of at most ${incrementMax}`,
  "number-out-of-range":
    "a revision or lease id is an integer from 0 to 2^48 - 1, the target of a jump at most 2^48 - 2^44",
  "not-in-transaction": "an operation of a transaction cannot have a condition or a revision",
  "transaction-too-large":
    `a transaction can have at most ${txnOperationsMax} operations, ${storeLimits.compareNodesMax} comparisons ` +
    `nested ${storeLimits.compareDepthMax} deep, and ${valueBytesMax} bytes of keys and values`,
  "too-many-leases": `one request can renew at most ${storeLimits.renewedLeasesMax} leases`,
  "ttl-out-of-range": `the TTL of a lease must be between ${formatDuration(storeLimits.leaseMsMin)} and ${formatDuration(storeLimits.leaseMsMax)}`,
} as const;

export type InvalidOperationReason = keyof typeof invalidOperationReasons;

export function assertValid(toEncode: Operation): void {
  assert(validateOperation(toEncode) === null, "an operation is validated before it is encoded");
}

export function validateOperation(operation: Operation): InvalidOperationReason | null {
  switch (operation.kind) {
    case "put":
    case "update": {
      const { key, value, condition, expiry } = operation;
      const ttlProblem = expiry?.kind === "ttl" ? validateTtl(expiry.ttlMs) : null;
      return (
        validateKey(key) ??
        validateValueLength(value?.length ?? 0) ??
        validateNumber(condition.kind === "revision" ? condition.revision : 0) ??
        validateNumber(expiry?.kind === "lease" ? expiry.lease : 0) ??
        ttlProblem
      );
    }
    case "cas": {
      const { key, expected, value } = operation;
      return validateKey(key) ?? validateValueLength(expected.length + value.length);
    }
    case "get":
      return validateKey(operation.key) ?? validateNumber(operation.revision);
    case "delete":
      return validateKey(operation.key);
    case "list": {
      const { prefix, from, to, after, limit, revision: at } = operation;
      return (
        validateKeyLengths([prefix, from, to, after]) ?? validateLimit(limit) ?? validateNumber(at)
      );
    }
    case "count": {
      const { prefix, from, to, after, revision: at } = operation;
      return validateKeyLengths([prefix, from, to, after]) ?? validateNumber(at);
    }
    case "delete-range":
      return validateKeyLengths([operation.prefix, operation.from, operation.to]);
    case "incr": {
      const { key, by, ttlMs } = operation;
      const ttlProblem = ttlMs === undefined ? null : validateTtl(ttlMs);
      return validateKey(key) ?? (isValidIncrement(by) ? ttlProblem : "count-out-of-range");
    }
    case "txn":
      return validateTransaction(operation);
    case "history":
      return (
        validateKey(operation.key) ??
        validateLimit(operation.limit) ??
        validateNumber(operation.before)
      );
    case "lease-keys":
      return validateKeyLengths([operation.after]) ?? validateNumber(operation.lease);
    case "leases":
      return validateLimit(operation.limit) ?? validateNumber(operation.after);
    case "lease-grant":
      return validateTtl(operation.ttlMs) ?? validateNumber(operation.lease);
    case "noop":
      return null;
    case "compact":
      return validateNumber(operation.revision);
    case "jump":
      if (operation.revision > storeLimits.jumpRevisionMax) return "number-out-of-range";
      return validateNumber(operation.revision);
    case "lease-revoke":
    case "lease-keep-alive":
      return validateNumber(operation.lease);
    case "leases-keep-alive":
      if (operation.leases.length > storeLimits.renewedLeasesMax) return "too-many-leases";
      return operation.leases.every(isUint48) ? null : "number-out-of-range";
    default:
      return unreachable(operation);
  }
}

type Transaction = Extract<Operation, { kind: "txn" }>;

/** The limits apply to the transaction with all nested ones. */
function validateTransaction(transaction: Transaction): InvalidOperationReason | null {
  if (isTxnDeeperThan(storeLimits.txnDepthMax, transaction)) return "transaction-too-large";
  const transactions = nestedTransactions(transaction);
  const compares = transactions.map(({ compare }) => compare);
  if (compares.some((compare) => isDeeperThan(storeLimits.compareDepthMax, compare)))
    return "transaction-too-large";
  const comparisons = compares.flatMap(nodesOf);
  const operations = transactions.flatMap(operationsOf);
  if (comparisons.length > storeLimits.compareNodesMax) return "transaction-too-large";
  if (operations.length > txnOperationsMax) return "transaction-too-large";
  let totalBytes = 0;
  for (const part of [...comparisons, ...operations]) {
    const problem = validatePart(part);
    if (problem !== null) return problem;
    totalBytes += payloadBytes(part);
  }
  return totalBytes > valueBytesMax ? "transaction-too-large" : null;
}

function validatePart(part: Compare | TxnOperation): InvalidOperationReason | null {
  switch (part.kind) {
    case "exists":
    case "number":
    case "value": {
      const { keys } = part;
      const keyProblem =
        typeof keys === "string"
          ? validateKey(keys)
          : validateKeyLengths([keys.prefix, keys.from, keys.to]);
      return keyProblem ?? validateNumber(part.kind === "number" ? part.operand : 0);
    }
    case "and":
    case "or":
    case "not":
    case "txn":
      return null;
    default:
      return isTxnOperation(part) ? validateOperation(part) : "not-in-transaction";
  }
}

function payloadBytes(part: Compare | TxnOperation): number {
  const keys = "keys" in part ? part.keys : "key" in part ? part.key : "prefix" in part ? part : "";
  const keyBytes =
    typeof keys === "string" ? keys.length : keys.prefix.length + keys.from.length + keys.to.length;
  return keyBytes + ("value" in part ? (part.value?.length ?? 0) : 0);
}

const operationsOf = ({ success, failure }: Transaction): readonly TxnOperation[] => [
  ...success,
  ...failure,
];

const innerTransactions = (transaction: Transaction): readonly Transaction[] =>
  operationsOf(transaction).filter((operation) => operation.kind === "txn");

/** Checked first: the other functions recurse without a limit, so deep nesting would overflow the stack. */
const isTxnDeeperThan = (depth: number, transaction: Transaction): boolean =>
  depth === 0 || innerTransactions(transaction).some((inner) => isTxnDeeperThan(depth - 1, inner));

const nestedTransactions = (transaction: Transaction): readonly Transaction[] => [
  transaction,
  ...innerTransactions(transaction).flatMap(nestedTransactions),
];

function operandsOf(compare: Compare): readonly Compare[] {
  if (compare.kind === "not") return [compare.operand];
  return compare.kind === "and" || compare.kind === "or" ? compare.operands : [];
}

const isDeeperThan = (depth: number, compare: Compare): boolean =>
  depth === 0 || operandsOf(compare).some((operand) => isDeeperThan(depth - 1, operand));

/** The comparison and all its operands. */
const nodesOf = (compare: Compare): readonly Compare[] => [
  compare,
  ...operandsOf(compare).flatMap(nodesOf),
];

const validateNumber = (number: number): InvalidOperationReason | null =>
  isUint48(number) ? null : "number-out-of-range";

function validateKey(key: string): InvalidOperationReason | null {
  if (key.length === 0) return "key-empty";
  return key.length > keyBytesMax ? "key-too-long" : null;
}

const validateKeyLengths = (keys: readonly string[]): InvalidOperationReason | null =>
  keys.some((key) => key.length > keyBytesMax) ? "key-too-long" : null;

const validateValueLength = (length: number): InvalidOperationReason | null =>
  length > valueBytesMax ? "value-too-long" : null;

const validateLimit = (limit: number): InvalidOperationReason | null =>
  Number.isInteger(limit) && limit >= 1 && limit <= listKeysMax ? null : "limit-out-of-range";

export const isValidIncrement = (by: number): boolean =>
  Number.isInteger(by) && Math.abs(by) <= incrementMax;

export const isValidTtl = (ttlMs: number): boolean =>
  Number.isInteger(ttlMs) && ttlMs >= storeLimits.leaseMsMin && ttlMs <= storeLimits.leaseMsMax;

const validateTtl = (ttlMs: number): InvalidOperationReason | null =>
  isValidTtl(ttlMs) ? null : "ttl-out-of-range";
