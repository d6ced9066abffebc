/** What the gateway does in several requests if the cluster has feature level 1, whose store lacks the operation. */

import { emptyBytes } from "../../base/bytes.ts";
import { levelRetryMs } from "../../client/locks/lease-scheduler.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import {
  type Compare,
  firstLevelLimits,
  getOperation,
  type KeyExpiry,
  noLease,
  type Operation,
  putOperation,
  type Reply,
  type StoredValue,
  type TxnOperation,
} from "../../store/operations/command.ts";
import { encodeInteger } from "../../store/operations/increment.ts";
import { levelOfOperation } from "../../store/operations/levels.ts";
import { LevelTooLowError } from "./errors.ts";
import type { Transaction } from "./keys/txn-operations.ts";
import type { DeleteRangeRequest, DeleteRangeResponse, KeyValue } from "./messages.ts";
import { type EtcdStore, toKeyRange } from "./store.ts";

/** Until this time, the cluster of a store is taken to have level 1. */
const firstLevelUntil = new WeakMap<EtcdStore, number>();

/** Returns null if the cluster has level 1. */
export async function requestAboveFirstLevel(
  store: EtcdStore,
  operation: Operation,
): Promise<Reply | null> {
  if (store.nodes.now < (firstLevelUntil.get(store.own) ?? 0)) return null;
  const reply = await requestIfKnown(store, operation);
  if (reply === null) firstLevelUntil.set(store.own, store.nodes.now + levelRetryMs);
  return reply;
}

const requestIfKnown = (store: EtcdStore, operation: Operation): Promise<Reply | null> =>
  store.request(operation).catch((error) => {
    if (error instanceof LevelTooLowError) return null;
    throw error;
  });

const always: Compare = { kind: "and", operands: [] };

/** An operation that fails with `reason`, which no other operation of the gateway causes. */
function failWith(
  reason: "not-an-integer" | "out-of-range",
  expiry: KeyExpiry | null,
): Transaction {
  const value = reason === "out-of-range" ? encodeInteger(Number.MAX_SAFE_INTEGER) : emptyBytes;
  const success = [
    putOperation("\0", value, { expiry }),
    { kind: "incr", key: "\0", by: 1 } as const,
  ];
  return { kind: "txn", compare: always, success, failure: [] };
}

const updatedKeys = (operation: TxnOperation): readonly string[] => {
  if (operation.kind === "update") return [operation.key];
  return operation.kind === "txn"
    ? [...operation.success, ...operation.failure].flatMap(updatedKeys)
    : [];
};

function withoutUpdates(
  operation: TxnOperation,
  stored: ReadonlyMap<string, StoredValue>,
): TxnOperation {
  if (operation.kind === "abort") return failWith("out-of-range", null);
  if (operation.kind === "txn") {
    const replace = (one: TxnOperation): TxnOperation => withoutUpdates(one, stored);
    return {
      ...operation,
      success: operation.success.map(replace),
      failure: operation.failure.map(replace),
    };
  }
  if (operation.kind !== "update") return operation;
  const { key, value, expiry } = operation;
  const present = stored.get(key);
  if (present === undefined)
    return failWith("not-an-integer", expiry?.kind === "keep" ? null : expiry);
  const kept =
    present.lease === noLease ? null : ({ kind: "lease", lease: present.lease } as const);
  return putOperation(key, value ?? present.value, {
    expiry: expiry?.kind === "keep" ? kept : expiry,
  });
}

/**
 * Reads the values and leases that the transaction keeps, and writes them again if they have not changed. Returns null if it is
 * too large for this level.
 */
export async function transactAtFirstLevel(
  store: EtcdStore,
  transaction: Transaction,
): Promise<Reply | null> {
  if (levelOfOperation(transaction) === firstLevel) return store.request(transaction);
  const keys = updatedKeys(transaction);
  for (;;) {
    const stored = new Map<string, StoredValue>();
    for (const key of keys) {
      const reply = await requestIfKnown(store, getOperation(key));
      if (reply?.kind === "found") stored.set(key, reply);
    }
    const operands = keys.map((key): Compare => {
      const operand = stored.get(key)?.revision ?? 0;
      return { kind: "number", field: "revision", keys: key, relation: "=", operand };
    });
    const success = [withoutUpdates(transaction, stored)];
    const reply = await requestIfKnown(store, {
      kind: "txn",
      compare: { kind: "and", operands },
      success,
      failure: [],
    });
    if (reply === null) return null;
    if (reply.kind === "txn-refused" && reply.reason === "out-of-range")
      return { ...reply, reason: "aborted" };
    if (reply.kind === "txn-refused" && reply.reason === "not-an-integer")
      return { ...reply, reason: "no-such-key" };
    if (reply.kind !== "transacted") return reply;
    if (reply.branch === "then") return reply.replies[0]!;
  }
}

/** Also if they have the maximum length, one log entry can delete so many keys. */
const partKeysMax = firstLevelLimits.deletedKeyBytesMax / firstLevelLimits.keyBytesMax - 1;

/** Each part gets its own revision. */
export async function deleteInParts(
  store: EtcdStore,
  request: DeleteRangeRequest,
  deletePart: (part: DeleteRangeRequest) => Promise<DeleteRangeResponse>,
): Promise<DeleteRangeResponse> {
  let deleted = 0;
  const prevKvs: KeyValue[] = [];
  for (let { key } = request; ; ) {
    const rest = toKeyRange({ key, rangeEnd: request.rangeEnd });
    const part = await store.list(rest, { limit: partKeysMax + 1, includeValues: false });
    const next = part.items[partKeysMax]?.key ?? null;
    const response = await deletePart({ ...request, key, rangeEnd: next ?? request.rangeEnd });
    deleted += response.deleted;
    prevKvs.push(...response.prevKvs);
    if (next === null) return { header: response.header, deleted, prevKvs };
    key = next;
  }
}
