/** Txn of etcd's KV service: translates a request to one transaction of the store, and its reply back. */

import { assert, must, unreachable } from "../../base/assert.ts";
import { emptyBytes } from "../../base/bytes.ts";
import { idLimits, isUint48, type Revision } from "../../base/ids.ts";
import {
  type Compare as Condition,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  listAllKeys,
  noLease,
  putOperation,
  type Reply,
  type TxnOperation,
  type TxnOperationReply,
  type TxnRefusal,
} from "../../store/command.ts";
import { encodeInteger } from "../../store/increment.ts";
import { isInRange } from "../../store/keyspace.ts";
import { checkTxn, checkWrites, operationsMax } from "./checks.ts";
import { EtcdError, etcdError, LevelTooLowError } from "./errors.ts";
import {
  type Compare,
  type Header,
  type RangeRequest,
  type RangeResponse,
  type RequestOp,
  type ResponseOp,
  responseOp,
  type TxnRequest,
  type TxnResponse,
} from "./messages.ts";
import { deleteResponse, readAfterWrite, readPrevious } from "./previous-values.ts";
import { needsValues, range, rangeResponse } from "./ranges.ts";
import { type EtcdStore, noKeys, toKeyRange, unexpected } from "./store.ts";

export const putWithLease = (key: string, value: Uint8Array, lease: LeaseId) =>
  putOperation(key, value, { expiry: lease === noLease ? null : { kind: "lease", lease } });

export const transact = (store: EtcdStore, request: TxnRequest): Promise<TxnResponse> =>
  store.delayCompaction(applyTransaction(store, request));

async function applyTransaction(store: EtcdStore, request: TxnRequest): Promise<TxnResponse> {
  checkTxn(request, operationsMax);
  checkWrites(request.success);
  checkWrites(request.failure);
  const past = await readPast(store, request);
  try {
    const reply = await store.request(toTransaction(request, { kept: null, past }));
    return await txnResponse(store, request, toTransacted(reply, past), past);
  } catch (error) {
    if (!(error instanceof LevelTooLowError)) throw error;
    return transactAtFirstLevel(store, request, past);
  }
}

/** Feature level 1 has no "update". So this reads the values and leases that the transaction keeps, and writes them again. */
async function transactAtFirstLevel(
  store: EtcdStore,
  request: TxnRequest,
  past: PastRanges,
): Promise<TxnResponse> {
  for (;;) {
    const kept = await readKept(store, request);
    const operation = toTransaction(request, { kept, past });
    // The transaction is repeated if another write has replaced a value or lease that it keeps.
    const isUnchanged: readonly Condition[] = [...kept].map(([key, version]) => ({
      kind: "number",
      field: "revision",
      keys: key,
      relation: "=",
      operand: version?.revision ?? 0,
    }));
    const compare = { kind: "and", operands: isUnchanged } as const;
    const reply = await store.request({ kind: "txn", compare, success: [operation], failure: [] });
    const [inner] = toTransacted(reply, past).replies;
    if (inner?.kind === "transacted") return txnResponse(store, request, inner, past);
  }
}

/** Throws etcd's error if the transaction has failed. */
function toTransacted(reply: Reply, past: PastRanges): Transacted {
  if (reply.kind === "range-too-large" || reply.kind === "lease-limit")
    throw etcdError("requestTooLarge");
  if (reply.kind === "txn-refused") throw refusalError(reply.reason, past);
  if (reply.kind !== "transacted") throw unexpected(reply);
  return reply;
}

function refusalError(reason: TxnRefusal, past: PastRanges): EtcdError {
  switch (reason) {
    case "no-such-lease":
      return etcdError("leaseNotFound");
    case "no-such-key":
    case "not-an-integer":
      return etcdError("keyNotFound");
    case "aborted":
    case "out-of-range":
      return [...past.values()].find((response) => response instanceof EtcdError)!;
    case "reply-too-large":
      return etcdError("requestTooLarge");
    default:
      return unreachable(reason);
  }
}

/**
 * Returns an operation that always fails. If the transaction executes it, the whole transaction fails with `reason`, which no other
 * operation of the gateway causes.
 */
function failingOperation(reason: "not-an-integer" | "out-of-range", lease: LeaseId): TxnOperation {
  const value = reason === "out-of-range" ? encodeInteger(Number.MAX_SAFE_INTEGER) : emptyBytes;
  const success = [putWithLease("\0", value, lease), { kind: "incr", key: "\0", by: 1 } as const];
  return { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
}

/** All operations of the transaction and of those in it. */
const allOperations = ({ success, failure }: TxnRequest): readonly RequestOp[] =>
  [...success, ...failure].flatMap((operation) => [
    operation,
    ...(operation.requestTxn === null ? [] : allOperations(operation.requestTxn)),
  ]);

/** The response to each range, or its error. */
type PastRanges = ReadonlyMap<RangeRequest, RangeResponse | EtcdError>;

/** Ranges at a revision do not depend on the transaction, and are read before it. */
async function readPast(store: EtcdStore, request: TxnRequest): Promise<PastRanges> {
  const past = new Map<RangeRequest, RangeResponse | EtcdError>();
  for (const { requestRange } of allOperations(request)) {
    if (requestRange === null || requestRange.revision <= 0) continue;
    const response = await range(store, requestRange).catch((error) => {
      // An operation that is not executed may fail.
      if (error instanceof EtcdError && error.code === "outOfRange") return error;
      throw error;
    });
    past.set(requestRange, response);
  }
  return past;
}

type KeptVersions = ReadonlyMap<string, KeyVersion | null>;

/** Returns the present versions of keys whose value or lease the transaction keeps; null: the key does not exist. */
async function readKept(store: EtcdStore, request: TxnRequest): Promise<KeptVersions> {
  const kept = new Map<string, KeyVersion | null>();
  for (const { requestPut } of allOperations(request)) {
    if (requestPut === null || !(requestPut.ignoreValue || requestPut.ignoreLease)) continue;
    const { key } = requestPut;
    const { items } = await store.list(toKeyRange({ key, rangeEnd: "" }));
    kept.set(key, items[0] ?? null);
  }
  return kept;
}

/** What was read before the transaction. `kept` is null if the store keeps values and leases itself. */
type EarlierReads = { readonly kept: KeptVersions | null; readonly past: PastRanges };

function toTransaction(
  { compare, success, failure }: TxnRequest,
  reads: EarlierReads,
): Extract<TxnOperation, { kind: "txn" }> {
  const toOperations = (operations: readonly RequestOp[]): readonly TxnOperation[] =>
    operations.map((operation) => toOperation(operation, reads));
  return {
    kind: "txn",
    compare: { kind: "and", operands: compare.map(toCondition) },
    success: toOperations(success),
    failure: toOperations(failure),
  };
}

function toOperation(
  { requestRange, requestPut, requestDeleteRange, requestTxn }: RequestOp,
  reads: EarlierReads,
): TxnOperation {
  if (requestRange !== null) {
    if (reads.past.get(requestRange) instanceof EtcdError)
      return failingOperation("out-of-range", noLease);
    // A range at a revision was read before. The transaction tells only the present revision.
    const keys = requestRange.revision > 0 ? noKeys : toKeyRange(requestRange);
    return { ...listAllKeys, ...keys, includeValues: needsValues(requestRange) };
  }
  if (requestPut !== null) {
    const { key, ignoreValue, ignoreLease } = requestPut;
    if ((ignoreValue || ignoreLease) && reads.kept === null) {
      const { value, condition, expiry } = putWithLease(key, requestPut.value, requestPut.lease);
      return {
        kind: "update",
        key,
        condition,
        value: ignoreValue ? null : value,
        expiry: ignoreLease ? { kind: "keep" } : expiry,
      };
    }
    const present = reads.kept?.get(key);
    if ((ignoreValue || ignoreLease) && !present)
      return failingOperation("not-an-integer", requestPut.lease);
    const value = ignoreValue ? present!.value! : requestPut.value;
    const lease = ignoreLease ? present!.lease : requestPut.lease;
    return putWithLease(key, value, lease);
  }
  if (requestDeleteRange !== null)
    return { kind: "delete-range", ...toKeyRange(requestDeleteRange) };
  assert(requestTxn !== null, "checkTxn has refused an empty operation");
  return toTransaction(requestTxn, reads);
}

const relations = { EQUAL: "=", GREATER: ">", LESS: "<", NOT_EQUAL: "!=" } as const;
const mirrored = { "=": "=", ">": "<", "<": ">", "!=": "!=" } as const;

type NumberCondition = Extract<Condition, { kind: "number" }>;

function toCondition(compare: Compare): Condition {
  const keys = toKeyRange(compare);
  const { target, result } = compare;
  if (target === null || result === null) throw etcdError("invalidSortOption");
  const relation = relations[result];
  const withNumber = (field: NumberCondition["field"], operand: number): NumberCondition => {
    if (isUint48(operand)) return { kind: "number", field, keys, relation, operand };
    // The store has no such number, so the result is the same for all keys: `x > -1` holds, as does `x < uint48Max`.
    const outside = operand < 0 ? mirrored[relation] : relation;
    return { kind: "number", field, keys, relation: outside, operand: idLimits.uint48Max };
  };
  switch (target) {
    case "VALUE": {
      const condition = { kind: "value", keys, relation, value: compare.value } as const;
      // Without a key, no comparison with a value is true. In the store, only this one is.
      return relation === "!="
        ? { kind: "and", operands: [{ kind: "exists", keys }, condition] }
        : condition;
    }
    case "VERSION":
      return withNumber("version", compare.version);
    case "CREATE":
      return withNumber("created", compare.createRevision);
    case "MOD":
      return withNumber("revision", compare.modRevision);
    case "LEASE":
      return withNumber("lease", compare.lease);
    default:
      return unreachable(target);
  }
}

type Transacted = Extract<Reply, { kind: "transacted" }>;

async function txnResponse(
  store: EtcdStore,
  request: TxnRequest,
  { revision, branch, replies }: Transacted,
  past: PastRanges,
  deleted: KeyRange[] = [],
): Promise<TxnResponse> {
  const succeeded = branch === "then";
  const responses: ResponseOp[] = [];
  const operations = succeeded ? request.success : request.failure;
  for (const [at, operation] of operations.entries()) {
    const reply = must(replies[at], "each operation has a reply");
    responses.push(await toResponse(store, operation, reply, { revision, past, deleted }));
  }
  return { header: store.header(revision), succeeded, responses };
}

const noHeader: Header = { clusterId: 0, memberId: 0, revision: 0, raftTerm: 0 };

type ResponseContext = {
  readonly revision: Revision;
  readonly past: PastRanges;
  /** The ranges that earlier operations of the transaction have deleted. */
  readonly deleted: KeyRange[];
};

async function toResponse(
  store: EtcdStore,
  { requestRange, requestPut, requestDeleteRange, requestTxn }: RequestOp,
  reply: TxnOperationReply,
  { revision, past, deleted }: ResponseContext,
): Promise<ResponseOp> {
  if (requestRange !== null && reply.kind === "listed") {
    // A transaction returns only the first page of a list.
    const items =
      reply.continueAfter === null
        ? reply.items
        : await readAfterWrite(store, requestRange, reply.revision);
    const header = store.header(reply.revision);
    const earlier = past.get(requestRange);
    assert(!(earlier instanceof EtcdError), "the transaction would have failed");
    const responseRange =
      earlier === undefined
        ? rangeResponse(requestRange, header, { items, count: items.length })
        : { ...earlier, header };
    return responseOp.create({ responseRange });
  }
  if (requestPut !== null) {
    const keys = { key: requestPut.key, rangeEnd: "" };
    const prevKvs = requestPut.prevKv ? await readPrevious(store, keys, revision) : [];
    const responsePut = { header: store.header(revision), prevKv: prevKvs[0] ?? null };
    return responseOp.create({ responsePut });
  }
  if (requestDeleteRange !== null && reply.kind === "range-deleted") {
    const response = await deleteResponse(store, requestDeleteRange, reply);
    const prevKvs = response.prevKvs.filter(
      ({ key }) => !deleted.some((keys) => isInRange(keys, key)),
    );
    deleted.push(toKeyRange(requestDeleteRange));
    return responseOp.create({ responseDeleteRange: { ...response, prevKvs } });
  }
  if (requestTxn !== null && reply.kind === "transacted") {
    const response = await txnResponse(store, requestTxn, reply, past, deleted);
    // As in etcd, only the outermost transaction has a revision in its header.
    return responseOp.create({ responseTxn: { ...response, header: noHeader } });
  }
  throw unexpected(reply);
}
