/**
 * Encoding of commands, of the operations in them, and of their replies. A client encodes its command. The bytes go
 * unchanged into the log, to disk and to the other servers, and are decoded when the entry is applied. Therefore the
 * encoding is part of the file format, and every later release must decode it. All servers of one release must accept
 * and reject exactly the same bytes, otherwise their stores would diverge.
 *
 * A `union` (schema.ts) encodes a kind as its position in the union, so existing kinds must keep their order.
 *
 * A plain put (no condition, TTL or lease) is the most frequent command. A hand-written encoder and decoder
 * handle it several times as fast. It is the MessagePack array: 1 (request), session, sequence, acknowledged, 1 (put),
 * key, value.
 */
import { assert, unreachable } from "../base/assert.ts";
import { emptyBytes } from "../base/bytes.ts";
import { formatDuration } from "../base/duration.ts";
import { idLimits, isUint48, type Millis } from "../base/ids.ts";
import {
  type Compare,
  comparedFields,
  comparisonOperators,
  decodePutKey,
  decodePutValue,
  type EncodedPut,
  isTxnOperation,
  type KeyRange,
  type KeyVersion,
  type Operation,
  type PutCondition,
  putOperation,
  type Reply,
  type StoreCommand,
  storeLimits,
  type TxnOperation,
  type TxnOperationReply,
  txnRefusals,
} from "../store/command.ts";
import { incrementErrors } from "../store/increment.ts";
import { entryLimits } from "./entry.ts";
import { packer, unpacker } from "./messagepack.ts";
import {
  array,
  boolean,
  byteString,
  bytes,
  integer,
  nullable,
  oneOf,
  positive,
  recursive,
  revision,
  type Schema,
  struct,
  uint,
  uint32,
  union,
} from "./schema.ts";

const { keyBytesMax, valueBytesMax, listKeysMax, txnOperationsMax, incrementMax } = storeLimits;

/** Largest size of one part of a transaction (an operation or a comparison) without its key and value. */
const partHeaderBytesMax = 64;
assert(
  valueBytesMax + (txnOperationsMax + storeLimits.compareNodesMax) * partHeaderBytesMax <=
    entryLimits.bodyBytesMax,
  "the largest transaction fits into an entry",
);

export const key = byteString(keyBytesMax);
export const value = bytes(valueBytesMax);
const lease = uint;
const ttlMs = uint;
const time = integer<Millis>(0, idLimits.uint48Max);

const condition: Schema<PutCondition> = union({
  always: {},
  absent: {},
  revision: { revision },
});
const expiry = union({ ttl: { ttlMs }, lease: { lease } });
const range = { prefix: key, from: key, to: key };

const keySelection: Schema<string | KeyRange> = union({ one: { key }, range }).convert(
  (keys) => (typeof keys === "string" ? { kind: "one", key: keys } : { kind: "range", ...keys }),
  (decoded) => {
    if (decoded.kind === "one") return decoded.key;
    const { prefix, from, to } = decoded;
    return { prefix, from, to };
  },
);

const relation = oneOf(comparisonOperators);
const compares = array(
  recursive(() => compare),
  storeLimits.compareNodesMax,
);
const compare: Schema<Compare> = union({
  exists: { keys: keySelection },
  number: { field: oneOf(comparedFields), keys: keySelection, relation, operand: uint },
  value: { keys: keySelection, relation, value },
  not: { operand: recursive(() => compare) },
  and: { operands: compares },
  or: { operands: compares },
});

const by = integer(-incrementMax, incrementMax);
const txnOperations: Schema<readonly TxnOperation[]> = array(
  recursive(() => operationSchema).convert<TxnOperation>(
    (operation) => operation,
    (decoded) => (isTxnOperation(decoded) ? decoded : undefined),
  ),
  txnOperationsMax,
);

const operationFields = {
  noop: {},
  put: { key, value, condition, expiry: nullable(expiry) },
  delete: { key },
  "delete-range": range,
  cas: { key, expected: value, value },
  get: { key, revision },
  list: { ...range, after: key, limit: uint, includeValues: boolean, revision },
  history: { key, before: revision, limit: uint },
  incr: { key, by },
  txn: { compare, success: txnOperations, failure: txnOperations },
  compact: { revision },
  "lease-grant": { ttlMs, lease },
  "lease-revoke": { lease },
  "lease-keep-alive": { lease },
  leases: { after: lease, limit: uint },
};

export const operationKinds: readonly string[] = Object.keys(operationFields);

/** Operations that are within the limits (validateOperation). */
export const operationSchema: Schema<Operation> = union(operationFields).where(
  (decoded) => validateOperation(decoded) === null,
);

const areAscending = (ids: readonly number[]): boolean =>
  ids.every((id, at) => at === 0 || id > ids[at - 1]!);
const leaseIds = (lengthMax: number) => array(positive, lengthMax).where(areAscending);

const command: Schema<StoreCommand> = union({
  register: { nonce: uint },
  request: {
    session: positive,
    sequence: positive,
    acknowledged: uint,
    operation: operationSchema,
  },
  expire: { leases: leaseIds(storeLimits.expiryLeasesMax) },
});

const metadata = { revision, created: revision, version: uint32, lease };
export const keyVersion: Schema<KeyVersion> = struct({
  key: key.where((text) => text !== ""),
  ...metadata,
  value: nullable(value),
});
const versions = array(keyVersion, listKeysMax);
const safeInteger = integer(-Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);

const operationReplies = {
  absent: {},
  written: { revision, lease },
  deleted: { revision },
  "range-deleted": { revision, keys: uint },
  found: { ...metadata, value },
  listed: { revision, items: versions, continueAfter: nullable(key) },
  incremented: { revision, value: safeInteger },
  transacted: {
    revision,
    branch: oneOf(["then", "else"]),
    replies: array<TxnOperationReply>(
      recursive(() => txnReply),
      txnOperationsMax,
    ),
  },
};
const txnReply: Schema<TxnOperationReply> = union(operationReplies);

export const replySchema: Schema<Reply> = union({
  ...operationReplies,
  registered: { session: uint },
  history: { compacted: revision, revision, items: versions, hasMore: boolean },
  done: {},
  compacted: { revision },
  "condition-failed": { revision },
  "session-unknown": {},
  "already-acknowledged": {},
  "window-exceeded": {},
  "not-incremented": { reason: oneOf(incrementErrors), revision },
  "txn-refused": { reason: oneOf(txnRefusals), operationIndex: uint },
  "revision-unavailable": { revision },
  "range-too-large": {},
  "lease-granted": { revision, lease },
  "lease-exists": { lease },
  "lease-renewed": { lease, ttlMs },
  "lease-revoked": { revision, lease, keys: uint },
  "lease-unknown": { lease },
  "lease-limit": { of: oneOf(["leases", "keys"]) },
  "leases-listed": {
    now: time,
    items: array(
      struct({ lease, origin: oneOf(["grant", "put"]), ttlMs, deadline: time, keys: uint }),
      listKeysMax,
    ),
    hasMore: boolean,
  },
  expired: { leases: leaseIds(storeLimits.expiryLeasesMax), keys: uint },
});

/** Asserts that the operation is valid (validateOperation). */
export function encodeCommand(toEncode: StoreCommand): Uint8Array {
  if (isPlainPut(toEncode)) {
    packer.begin();
    writePut(toEncode);
    return packer.toBytes();
  }
  if (toEncode.kind === "request") assertValid(toEncode.operation);
  return command.encode(toEncode);
}

/** Returns null if the bytes are malformed. Never throws. The result does not refer to `encoded`. */
export function decodeCommand(encoded: Uint8Array): StoreCommand | null {
  const put = viewPlainPut(encoded);
  if (put === null) return command.decode(encoded);
  const { session, sequence, acknowledged } = put;
  const operation = putOperation(decodePutKey(put), decodePutValue(put));
  return { kind: "request", session, sequence, acknowledged, operation };
}

// Plain puts.

export type PlainPut = Extract<StoreCommand, { readonly kind: "request" }> & {
  readonly operation: {
    readonly kind: "put";
    readonly condition: { readonly kind: "always" };
    readonly expiry: null;
  };
};

const putFieldCount = 7;
const requestCode = 1;
const putCode = 1;

export const isPlainPut = (some: StoreCommand): some is PlainPut =>
  some.kind === "request" &&
  some.operation.kind === "put" &&
  some.operation.condition.kind === "always" &&
  some.operation.expiry === null;

/** Writes the command with `packer` (messagepack.ts). */
export function writePut({ session, sequence, acknowledged, operation }: PlainPut): void {
  assertValid(operation);
  // Separate calls are faster than an array of numbers.
  packer.array(putFieldCount, []);
  packer.number(requestCode);
  packer.number(session);
  packer.number(sequence);
  packer.number(acknowledged);
  packer.number(putCode);
  packer.byteString(operation.key);
  packer.binary(operation.value);
}

/**
 * Returns the positions of key and value in an encoded put, without copying them, or null if the bytes are not a
 * plain put. The result is a shared object, valid until the next call.
 */
export function viewPlainPut(encoded: Uint8Array): EncodedPut | null {
  if (unpacker.begin(encoded) !== putFieldCount || unpacker.uint48() !== requestCode) return null;
  const session = unpacker.uint48();
  const sequence = unpacker.uint48();
  const acknowledged = unpacker.uint48();
  if (unpacker.uint48() !== putCode) return null;
  const keyFrom = unpacker.skipBinary();
  const keyTo = unpacker.offset();
  const valueFrom = unpacker.skipBinary();
  if (!session || !sequence || acknowledged === null) return null;
  if (keyFrom === null || valueFrom === null || !unpacker.isAtEnd()) return null;
  if (keyTo === keyFrom || keyTo - keyFrom > keyBytesMax) return null;
  if (encoded.length - valueFrom > valueBytesMax) return null;
  sharedView.session = session;
  sharedView.sequence = sequence;
  sharedView.acknowledged = acknowledged;
  sharedView.bytes = unpacker.bytes();
  sharedView.keyFrom = keyFrom;
  sharedView.keyTo = keyTo;
  sharedView.valueFrom = valueFrom;
  sharedView.valueTo = encoded.length;
  return sharedView;
}

const sharedView: EncodedPut = {
  session: 0,
  sequence: 0,
  acknowledged: 0,
  bytes: emptyBytes,
  keyFrom: 0,
  keyTo: 0,
  valueFrom: 0,
  valueTo: 0,
};

// Validation, before operations are encoded and after they are decoded.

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
  "number-out-of-range": "a revision or lease id is an integer from 0 to 2^48 - 1",
  "not-in-transaction":
    "an operation of a transaction cannot have a condition, a TTL or a revision",
  "transaction-too-large":
    `a transaction can have at most ${txnOperationsMax} operations, ${storeLimits.compareNodesMax} comparisons ` +
    `nested ${storeLimits.compareDepthMax} deep, and ${valueBytesMax} bytes of keys and values`,
  "ttl-out-of-range": `the TTL of a lease must be between ${formatDuration(storeLimits.leaseMsMin)} and ${formatDuration(storeLimits.leaseMsMax)}`,
} as const;

export type InvalidOperationReason = keyof typeof invalidOperationReasons;

function assertValid(toEncode: Operation): void {
  assert(validateOperation(toEncode) === null, "an operation is validated before it is encoded");
}

export function validateOperation(operation: Operation): InvalidOperationReason | null {
  switch (operation.kind) {
    case "put": {
      const { key, value, condition, expiry } = operation;
      const ttlProblem = expiry?.kind === "ttl" ? validateTtl(expiry.ttlMs) : null;
      return (
        validateKey(key) ??
        validateValueLength(value.length) ??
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
    case "delete-range":
      return validateKeyLengths([operation.prefix, operation.from, operation.to]);
    case "incr": {
      const isInRange = Number.isInteger(operation.by) && Math.abs(operation.by) <= incrementMax;
      return validateKey(operation.key) ?? (isInRange ? null : "count-out-of-range");
    }
    case "txn":
      return validateTransaction(operation);
    case "history":
      return (
        validateKey(operation.key) ??
        validateLimit(operation.limit) ??
        validateNumber(operation.before)
      );
    case "leases":
      return validateLimit(operation.limit) ?? validateNumber(operation.after);
    case "lease-grant":
      return validateTtl(operation.ttlMs) ?? validateNumber(operation.lease);
    case "noop":
      return null;
    case "compact":
      return validateNumber(operation.revision);
    case "lease-revoke":
    case "lease-keep-alive":
      return validateNumber(operation.lease);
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
  return keyBytes + ("value" in part ? part.value.length : 0);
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

export const isValidTtl = (ttlMs: number): boolean =>
  Number.isInteger(ttlMs) && ttlMs >= storeLimits.leaseMsMin && ttlMs <= storeLimits.leaseMsMax;

const validateTtl = (ttlMs: number): InvalidOperationReason | null =>
  isValidTtl(ttlMs) ? null : "ttl-out-of-range";
