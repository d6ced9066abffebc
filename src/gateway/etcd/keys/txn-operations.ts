/**
 * Translates an etcd Txn into a single store transaction. A write with `prev_kv` becomes two
 * operations: a list followed by the write.
 */
import { assert } from "../../../base/assert.ts";
import {
  listAllKeys,
  noLease,
  type PutOperation,
  putOperation,
  type TxnOperation,
} from "../../../operations/command.ts";
import { EtcdError } from "../errors.ts";
import { toStoreLease } from "../leases/lease-ids.ts";
import type {
  PutRequest,
  RangeRequest,
  RangeResponse,
  RequestOp,
  TxnRequest,
} from "../messages.ts";
import { type Keys, noKeys, toKeyRange } from "../store.ts";
import { toCondition } from "./comparisons.ts";
import { needsValues } from "./ranges.ts";

export type Transaction = Extract<TxnOperation, { kind: "txn" }>;

/**
 * The response or error for each range that reads a specific revision. Such ranges do not depend on
 * the transaction, so the gateway reads them before running the transaction.
 */
export type PastRanges = ReadonlyMap<RangeRequest, RangeResponse | EtcdError>;

export function toPut({ key, value, lease: id }: PutRequest): PutOperation {
  const { lease } = toStoreLease(id);
  return putOperation(key, value, { expiry: lease === noLease ? null : { kind: "lease", lease } });
}

export const toTransaction = (request: TxnRequest, past: PastRanges): Transaction => ({
  ...toNested(request, past),
  isUnbounded: true,
});

const toNested = ({ compare, success, failure }: TxnRequest, past: PastRanges): Transaction => ({
  kind: "txn",
  compare: { kind: "and", operands: compare.map(toCondition) },
  success: success.flatMap((operation) => toOperations(operation, past)),
  failure: failure.flatMap((operation) => toOperations(operation, past)),
});

const repeatedKeyBytesMax = 1024;

/**
 * Returns whether the keys must be read after the transaction, because they are long. A list
 * operation inside it would contain the keys a second time, and the request could become too large.
 */
export const isReadLater = ({ key, rangeEnd }: Keys): boolean =>
  key.length + rangeEnd.length > repeatedKeyBytesMax;

export const keyOfPut = ({ key }: PutRequest): Keys => ({ key, rangeEnd: "" });

function toOperations(
  { requestRange, requestPut, requestDeleteRange, requestTxn }: RequestOp,
  past: PastRanges,
): readonly TxnOperation[] {
  const list = (keys: Keys | null, includeValues = true): TxnOperation => ({
    ...listAllKeys,
    ...(keys === null || isReadLater(keys) ? noKeys : toKeyRange(keys)),
    includeValues,
  });
  if (requestRange !== null) {
    const read = past.get(requestRange);
    if (read instanceof EtcdError) return [{ kind: "abort" }];
    // If the range was read in advance, list nothing. The operation is then only needed to report
    // the current revision.
    return [list(read === undefined ? requestRange : null, needsValues(requestRange))];
  }
  if (requestPut !== null) {
    const { prevKv, ignoreValue, ignoreLease } = requestPut;
    const put = toPut(requestPut);
    const value = ignoreValue ? null : put.value;
    const expiry = ignoreLease ? ({ kind: "keep" } as const) : put.expiry;
    const write =
      ignoreValue || ignoreLease ? ({ ...put, kind: "update", value, expiry } as const) : put;
    return prevKv ? [list(keyOfPut(requestPut)), write] : [write];
  }
  if (requestDeleteRange !== null) {
    const write = { kind: "delete-range", ...toKeyRange(requestDeleteRange) } as const;
    return requestDeleteRange.prevKv ? [list(requestDeleteRange), write] : [write];
  }
  assert(requestTxn !== null, "checkTxn has refused an empty operation");
  return [toNested(requestTxn, past)];
}
