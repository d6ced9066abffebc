/** Checks the requests of etcd's KV service, in etcd's order, so that an invalid request gets the same error. */

import { isUint48 } from "../../base/ids.ts";
import { type KeyRange, storeLimits } from "../../store/command.ts";
import { isInRange } from "../../store/keyspace.ts";
import { etcdError } from "./errors.ts";
import type { PutRequest, RangeRequest, RequestOp, TxnRequest } from "./messages.ts";
import { toKeyRange } from "./store.ts";

/** Comparisons or operations in a branch of a transaction, together with those around it. */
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
  if (key.length > storeLimits.keyBytesMax) throw etcdError("requestTooLarge");
  if (!isUint48(lease)) throw etcdError("leaseNotFound");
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

/** Returns the keys that the operations write. Throws if one of them is written twice, or written and deleted. */
export function checkWrites(operations: readonly RequestOp[]): Writes {
  const puts = new Set<string>();
  const deletes: KeyRange[] = [];
  for (const operation of operations) {
    const added = writesOf(operation);
    if (
      added.puts.some((key) => puts.has(key) || isInSome(deletes, key)) ||
      [...puts].some((key) => isInSome(added.deletes, key))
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
    // Only one branch is executed, so both may write the same key.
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
