/**
 * Validates KV service requests. The checks run in the same order as in etcd, so that an invalid
 * request gets the same error that etcd would return.
 */

import type { KeyRange } from "../../../operations/command.ts";
import { isInRange } from "../../../operations/command.ts";
import { etcdError } from "../errors.ts";
import type { Message } from "../grpc/protobuf.ts";
import type { PutRequest, RangeRequest, RequestOp, TxnRequest } from "../messages.ts";
import { type Keys, toKeyRange } from "../store.ts";

/**
 * Maximum number of comparisons in a transaction, and maximum number of operations in each branch.
 * A nested transaction shares this limit with the transactions that enclose it.
 */
export const operationsMax = 128;

export function checkKey(key: string): void {
  if (key === "") throw etcdError("keyEmpty");
}

export function checkRange({ key, sortOrder, sortTarget }: RangeRequest): void {
  checkKey(key);
  if (sortOrder === null || sortTarget === null) throw etcdError("invalidSortOption");
}

export function checkPut({ key, value, lease, ignoreValue, ignoreLease }: PutRequest): void {
  checkKey(key);
  if (ignoreValue && value.length > 0) throw etcdError("valueProvided");
  if (ignoreLease && lease !== 0) throw etcdError("leaseProvided");
}

/**
 * Maximum size of a write request: etcd's default `--max-request-bytes`, minus the overhead that
 * etcd adds for its log.
 */
const writeBytesMax = (3 << 19) - 17;

/**
 * Throws if a write request is too large. `contentBytes` is an estimate of the size of the
 * request's keys and values. If the estimate is near the size limit, this function encodes the
 * request to find the exact size.
 */
export function checkSize<Request>(
  type: Message<Request>,
  request: Request,
  contentBytes: number,
): void {
  if (2 * contentBytes > writeBytesMax && type.encode(request).length > writeBytesMax)
    throw etcdError("requestTooLarge");
}

/**
 * Estimates the size of a transaction as its keys and values, plus 32 bytes per comparison and
 * operation.
 */
export const contentBytesOf = ({ compare, success, failure }: TxnRequest): number =>
  compare.reduce((sum, one) => sum + 32 + keyBytes(one) + one.value.length, 0) +
  [...success, ...failure].reduce((sum, one) => sum + 32 + operationBytes(one), 0);

const keyBytes = ({ key, rangeEnd }: Keys): number => key.length + rangeEnd.length;

function operationBytes({
  requestRange,
  requestPut,
  requestDeleteRange,
  requestTxn,
}: RequestOp): number {
  if (requestTxn !== null) return contentBytesOf(requestTxn);
  if (requestPut !== null) return requestPut.key.length + requestPut.value.length;
  return keyBytes((requestRange ?? requestDeleteRange)!);
}

export function checkTxn({ compare, success, failure }: TxnRequest, max: number): void {
  const operations = Math.max(compare.length, success.length, failure.length);
  if (operations > max) throw etcdError("tooManyOperations");
  for (const { key } of compare) checkKey(key);
  for (const { requestRange, requestPut, requestDeleteRange, requestTxn } of [
    ...success,
    ...failure,
  ]) {
    if (requestRange !== null) checkRange(requestRange);
    else if (requestPut !== null) checkPut(requestPut);
    else if (requestDeleteRange !== null) checkKey(requestDeleteRange.key);
    else if (requestTxn !== null) checkTxn(requestTxn, max - operations);
    else throw etcdError("keyNotFound");
  }
}

type Writes = { readonly puts: readonly string[]; readonly deletes: readonly KeyRange[] };

/**
 * Returns the keys and ranges that the operations write. Throws if a key is put twice, or both put
 * and deleted.
 */
export function checkWrites(operations: readonly RequestOp[]): Writes {
  const puts = new Set<string>();
  const deletes: KeyRange[] = [];
  for (const operation of operations) {
    const added = writesOf(operation);
    if (
      added.puts.some((key) => puts.has(key) || isInSome(deletes, key)) ||
      (added.deletes.length > 0 && [...puts].some((key) => isInSome(added.deletes, key)))
    )
      throw etcdError("duplicateKey");
    for (const key of added.puts) puts.add(key);
    deletes.push(...added.deletes);
  }
  return { puts: [...puts], deletes };
}

const isInSome = (ranges: readonly KeyRange[], key: string): boolean =>
  ranges.some((range) => isInRange(range, key));

function writesOf({ requestPut, requestDeleteRange, requestTxn }: RequestOp): Writes {
  if (requestTxn !== null) {
    // The two branches may write the same key, because only one of them is executed.
    const branches = [checkWrites(requestTxn.success), checkWrites(requestTxn.failure)];
    return {
      puts: branches.flatMap(({ puts }) => puts),
      deletes: branches.flatMap(({ deletes }) => deletes),
    };
  }
  return {
    puts: requestPut === null ? [] : [requestPut.key],
    deletes: requestDeleteRange === null ? [] : [toKeyRange(requestDeleteRange)],
  };
}
