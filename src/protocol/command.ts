/**
 * Encoding of commands, of the operations in them, and of their replies. A client encodes its command. The bytes go
 * unchanged into the log, to disk and to the other servers, and are decoded when the entry is applied. Therefore the
 * encoding is part of the file format, and every later release must decode it. All servers of one release must accept
 * and reject exactly the same bytes, otherwise their stores would diverge.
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
  type ComparedField,
  type ComparisonOperator,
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
  type TxnRefusal,
} from "../store/command.ts";
import type { IncrementError } from "../store/increment.ts";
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
  always: [0, {}],
  absent: [1, {}],
  revision: [2, { revision }],
});
const expiries = { ttl: [0, { ttlMs }], lease: [1, { lease }] } as const;
const expiry = union(expiries);
const updateExpiry = union({ ...expiries, keep: [2, {}] });
const range = { prefix: key, from: key, to: key };

const keySelection: Schema<string | KeyRange> = union({
  one: [0, { key }],
  range: [1, range],
}).convert(
  (keys) => (typeof keys === "string" ? { kind: "one", key: keys } : { kind: "range", ...keys }),
  (decoded) => {
    if (decoded.kind === "one") return decoded.key;
    const { prefix, from, to } = decoded;
    return { prefix, from, to };
  },
);

const relation = oneOf<ComparisonOperator>({ "=": 0, "!=": 1, "<": 2, "<=": 3, ">": 4, ">=": 5 });
const comparedField = oneOf<ComparedField>({ revision: 0, created: 1, version: 2, lease: 3 });
const compares = array(
  recursive(() => compare),
  storeLimits.compareNodesMax,
);
const compare: Schema<Compare> = union({
  exists: [0, { keys: keySelection }],
  number: [1, { field: comparedField, keys: keySelection, relation, operand: uint }],
  value: [2, { keys: keySelection, relation, value }],
  not: [3, { operand: recursive(() => compare) }],
  and: [4, { operands: compares }],
  or: [5, { operands: compares }],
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
  noop: [0, {}],
  put: [1, { key, value, condition, expiry: nullable(expiry) }],
  delete: [2, { key }],
  "delete-range": [3, range],
  cas: [4, { key, expected: value, value }],
  get: [5, { key, revision }],
  list: [6, { ...range, after: key, limit: uint, includeValues: boolean, revision }],
  history: [7, { key, before: revision, limit: uint }],
  incr: [8, { key, by }],
  txn: [9, { compare, success: txnOperations, failure: txnOperations }],
  compact: [10, { revision }],
  "lease-grant": [11, { ttlMs, lease }],
  "lease-revoke": [12, { lease }],
  "lease-keep-alive": [13, { lease }],
  leases: [14, { after: lease, limit: uint }],
  // From feature level 2 on (store/levels.ts).
  update: [15, { key, value: nullable(value), condition, expiry: nullable(updateExpiry) }],
} as const;

export const operationKinds: readonly string[] = Object.keys(operationFields);

/** Operations that are within the limits (validateOperation). */
export const operationSchema: Schema<Operation> = union(operationFields).where(
  (decoded) => validateOperation(decoded) === null,
);

const areAscending = (ids: readonly number[]): boolean =>
  ids.every((id, at) => at === 0 || id > ids[at - 1]!);
const leaseIds = (lengthMax: number) => array(positive, lengthMax).where(areAscending);

const command: Schema<StoreCommand> = union({
  register: [0, { nonce: uint }],
  request: [
    1,
    {
      session: positive,
      sequence: positive,
      acknowledged: uint,
      operation: operationSchema,
    },
  ],
  expire: [2, { leases: leaseIds(storeLimits.expiryLeasesMax) }],
});

const metadata = { revision, created: revision, version: uint32, lease };
export const keyVersion: Schema<KeyVersion> = struct({
  key: key.where((text) => text !== ""),
  ...metadata,
  value: nullable(value),
});
const versions = array(keyVersion, listKeysMax);
const safeInteger = integer(-Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);

const branch = integer(0, 1).convert<"then" | "else">(
  (name) => (name === "then" ? 0 : 1),
  (code) => (code === 0 ? "then" : "else"),
);

const operationReplies = {
  absent: [0, {}],
  written: [1, { revision, lease }],
  deleted: [2, { revision }],
  "range-deleted": [3, { revision, keys: uint }],
  found: [4, { ...metadata, value }],
  listed: [5, { revision, items: versions, continueAfter: nullable(key) }],
  incremented: [6, { revision, value: safeInteger }],
  transacted: [
    7,
    {
      revision,
      branch,
      replies: array<TxnOperationReply>(
        recursive(() => txnReply),
        txnOperationsMax,
      ),
    },
  ],
} as const;
const txnReply: Schema<TxnOperationReply> = union(operationReplies);

const incrementError = oneOf<IncrementError>({ "not-an-integer": 0, "out-of-range": 1 });
const txnRefusal = oneOf<TxnRefusal>({
  "not-an-integer": 0,
  "out-of-range": 1,
  "reply-too-large": 2,
  "no-such-lease": 3,
  "no-such-key": 4,
});

export const replySchema: Schema<Reply> = union({
  ...operationReplies,
  registered: [8, { session: uint }],
  history: [9, { compacted: revision, revision, items: versions, hasMore: boolean }],
  done: [10, {}],
  compacted: [11, { revision }],
  "condition-failed": [12, { revision }],
  "session-unknown": [13, {}],
  "already-acknowledged": [14, {}],
  "window-exceeded": [15, {}],
  "not-incremented": [16, { reason: incrementError, revision }],
  "txn-refused": [17, { reason: txnRefusal, operationIndex: uint }],
  "revision-unavailable": [18, { revision }],
  "range-too-large": [19, {}],
  "lease-granted": [20, { revision, lease }],
  "lease-exists": [21, { lease }],
  "lease-renewed": [22, { lease, ttlMs }],
  "lease-revoked": [23, { revision, lease, keys: uint }],
  "lease-unknown": [24, { lease }],
  "lease-limit": [25, { of: oneOf({ leases: 0, keys: 1 }) }],
  "leases-listed": [
    26,
    {
      now: time,
      items: array(
        struct({ lease, origin: oneOf({ grant: 0, put: 1 }), ttlMs, deadline: time, keys: uint }),
        listKeysMax,
      ),
      hasMore: boolean,
    },
  ],
  expired: [27, { leases: leaseIds(storeLimits.expiryLeasesMax), keys: uint }],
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

export const isValidTtl = (ttlMs: number): boolean =>
  Number.isInteger(ttlMs) && ttlMs >= storeLimits.leaseMsMin && ttlMs <= storeLimits.leaseMsMax;

const validateTtl = (ttlMs: number): InvalidOperationReason | null =>
  isValidTtl(ttlMs) ? null : "ttl-out-of-range";
