/** Implements the `Txn` method of etcd's KV service. */
import { assert } from "../../../base/assert.ts";
import type { KeyRange, TxnRefusal } from "../../../operations/command.ts";
import { validateOperation } from "../../../operations/validation.ts";
import { readStatus } from "../auth/user-requests.ts";
import { DeniedError, EtcdError, etcdError } from "../errors.ts";
import {
  type RangeRequest,
  type RangeResponse,
  type RequestOp,
  type TxnRequest,
  type TxnResponse,
  txnRequest,
} from "../messages.ts";
import { type EtcdStore, toKeyRange, unexpected } from "../store.ts";
import { checkSize, checkTxn, checkWrites, contentBytesOf, operationsMax } from "./checks.ts";
import type { Caller } from "./range-source.ts";
import { RangeAllowance, range } from "./ranges.ts";
import { isReadLater, keyOfPut, type PastRanges, toTransaction } from "./txn-operations.ts";
import { TxnResponder } from "./txn-responses.ts";

export async function transact(
  store: EtcdStore,
  request: TxnRequest,
  caller?: Caller,
): Promise<TxnResponse> {
  checkTxn(request, operationsMax);
  checkWrites(request.success);
  checkWrites(request.failure);
  // In etcd, a transaction that contains only Range operations is not written to the log, so the
  // size limit for writes does not apply.
  if ([...request.success, ...request.failure].some(({ requestRange }) => requestRange === null))
    checkSize(txnRequest, request, contentBytesOf(request));
  const response = await executeTransaction(store, request, caller);
  if (response === null) throw etcdError("requestTooLarge");
  return response;
}

/** Executes a transaction that has already been validated. Returns null if it is too large. */
export const executeTransaction = (
  store: EtcdStore,
  request: TxnRequest,
  caller?: Caller,
): Promise<TxnResponse | null> =>
  store.delayCompaction(execute(store, request, new RangeAllowance(caller)));

async function execute(
  store: EtcdStore,
  request: TxnRequest,
  allowance: RangeAllowance,
): Promise<TxnResponse | null> {
  const later = store.caller === null ? [] : rangesReadLater(request);
  // The gateway reads the ranges in `later` separately, after the transaction. Check now that the
  // caller may read those ranges. If the check were left to the reads, the request could be denied
  // after its writes had been applied.
  if (later.length > 0 && (await readStatus(store, later)).mayRead.includes(false))
    throw new DeniedError("permissionDenied");
  const past = await readPast(store, request, allowance);
  const transaction = toTransaction(request, past);
  if (validateOperation(transaction) !== null) return null;
  const reply = await store.request(transaction);
  if (reply.kind === "range-too-large" || reply.kind === "lease-limit") return null;
  if (reply.kind === "txn-refused") throw refusalError(reply.reason, past);
  if (reply.kind !== "transacted") throw unexpected(reply);
  return new TxnResponder(store, {
    past,
    allowance,
    operations: allOperations(request),
  }).respond(request, reply);
}

function refusalError(reason: TxnRefusal, past: PastRanges): EtcdError {
  if (reason === "no-such-lease") return etcdError("leaseNotFound");
  if (reason === "no-such-key") return etcdError("keyNotFound");
  if (reason === "reply-too-large") return etcdError("requestTooLarge");
  assert(reason === "aborted", "the gateway sends no increments");
  return [...past.values()].find((response) => response instanceof EtcdError)!;
}

/** Returns all operations in both branches, including those of nested transactions. */
const allOperations = ({ success, failure }: TxnRequest): readonly RequestOp[] =>
  [...success, ...failure].flatMap((operation) => [
    operation,
    ...(operation.requestTxn === null ? [] : allOperations(operation.requestTxn)),
  ]);

function rangesReadLater(request: TxnRequest): readonly KeyRange[] {
  const ranges: KeyRange[] = [];
  for (const { requestRange, requestPut, requestDeleteRange } of allOperations(request)) {
    const written = requestPut?.prevKv ? keyOfPut(requestPut) : null;
    const keys = requestRange ?? (requestDeleteRange?.prevKv ? requestDeleteRange : written);
    if (keys !== null && isReadLater(keys)) ranges.push(toKeyRange(keys));
  }
  return ranges;
}

async function readPast(
  store: EtcdStore,
  request: TxnRequest,
  allowance: RangeAllowance,
): Promise<PastRanges> {
  const past = new Map<RangeRequest, RangeResponse | EtcdError>();
  for (const { requestRange } of allOperations(request)) {
    if (requestRange === null || requestRange.revision <= 0) continue;
    const response = await range(store, requestRange, allowance).catch((error) => {
      // Return the error instead of throwing it. The error only matters if the transaction executes
      // the branch that contains this range.
      if (error instanceof EtcdError && error.code === "outOfRange") return error;
      throw error;
    });
    past.set(requestRange, response);
  }
  return past;
}
