/**
 * Fallbacks for clusters at feature level 1. Where that level lacks an operation, the gateway
 * emulates it with several requests.
 */

import { emptyBytes } from "../../base/bytes.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { ifSupported } from "../../connection/features.ts";
import { readPages } from "../../connection/pages.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import {
  type Compare,
  getOperation,
  type KeyExpiry,
  type LeaseId,
  type ListOperation,
  listAllKeys,
  noLease,
  type Operation,
  putOperation,
  type Reply,
  type StoredValue,
  type TxnOperation,
} from "../../operations/command.ts";
import { encodeInteger } from "../../operations/increment.ts";
import { levelOfOperation } from "../../operations/levels.ts";
import type { UserAnswer, UserChange, UserQuery } from "../../operations/user-commands.ts";
import { validateOperation } from "../../operations/validation.ts";
import { answerUserQuery } from "../../store/access/user-operations.ts";
import { UserTable } from "../../store/access/user-table.ts";
import { EtcdError } from "./errors.ts";
import { type EtcdStore, unexpected } from "./store.ts";

type Transaction = Extract<Operation, { readonly kind: "txn" }>;

const requestUnbounded = (store: EtcdStore, operation: Operation): Promise<Reply | null> =>
  store.connection.using("unbounded-writes", () => store.request(operation));

/**
 * Deletes a range in a single request. At level 1, the size of a delete is limited, so the reply
 * can be "range-too-large".
 */
export const deleteInOneRequest = async (
  store: EtcdStore,
  operation: Extract<Operation, { kind: "delete-range" }>,
): Promise<Reply> =>
  (await requestUnbounded(store, { ...operation, isUnbounded: true })) ?? store.request(operation);

/**
 * Sends a transaction. If the cluster is at feature level 1, falls back to the transaction's
 * size-limited form. Returns null if the transaction is too large for the cluster's feature level.
 */
export async function sendTransaction(
  store: EtcdStore,
  translate: (isUnbounded: boolean) => Transaction,
): Promise<{ readonly reply: Reply; readonly isUnbounded: boolean } | null> {
  for (const isUnbounded of [true, false]) {
    const transaction = translate(isUnbounded);
    if (validateOperation(transaction) !== null) return null;
    const reply = await (isUnbounded ? requestUnbounded : transactAtFirstLevel)(store, transaction);
    if (reply !== null) return { reply, isUnbounded };
  }
  return null;
}

/**
 * Returns the answer to a query about users or roles. If the node runs a release without user
 * support, the query is answered from an empty user table.
 */
export const orWithoutUsers = async (
  answer: Promise<UserAnswer>,
  query: UserQuery,
): Promise<UserAnswer> =>
  (await ifSupported(answer)) ?? answerUserQuery(new UserTable(), query, null);

/**
 * Returns the result of a change to users or roles. Feature level 1 does not support users. At that
 * level, "disable-auth" returns null, and every other change throws an "unimplemented" error.
 */
export async function orUnimplemented(
  answer: Promise<UserAnswer>,
  change: UserChange,
): Promise<UserAnswer | null> {
  const given = await ifSupported(answer);
  if (given !== null || change.kind === "disable-auth") return given;
  const text =
    'users and roles need feature level 2; see "rusty-boat cluster status --nodes HOST:PORT --secret-file FILE"';
  throw new EtcdError("unimplemented", text);
}

export const namesClientUrls = ({ supportedLevel }: NodeStatus): boolean =>
  supportedLevel > firstLevel;

/**
 * Throws if the caller may not list the lease's keys. The check always passes on nodes that run the
 * first release, which has no permissions.
 */
export async function checkLeaseRight(store: EtcdStore, lease: LeaseId): Promise<void> {
  await ifSupported(store.request({ kind: "lease-keys", lease, after: "" }));
}

const always: Compare = { kind: "and", operands: [] };

/**
 * Returns an operation that always fails with `reason`. The caller can use this failure to detect
 * that the operation ran, since nothing else that the gateway sends can fail with "not-an-integer"
 * or "out-of-range".
 */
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
 * Runs a transaction at feature level 1, where a put cannot keep a key's existing value or lease.
 * To emulate such a put, this function first reads the existing values and leases and then writes
 * them back explicitly. If a value or lease changes between the read and the write, the function
 * retries.
 *
 * Returns null if the transaction is too large for level 1.
 */
async function transactAtFirstLevel(
  store: EtcdStore,
  transaction: Transaction,
): Promise<Reply | null> {
  if (levelOfOperation(transaction) === firstLevel) return store.request(transaction);
  const keys = updatedKeys(transaction);
  for (;;) {
    const stored = new Map<string, StoredValue>();
    for (const key of keys) {
      const reply = await ifSupported(store.request(getOperation(key)));
      if (reply?.kind === "found") stored.set(key, reply);
    }
    const operands = keys.map((key): Compare => {
      const operand = stored.get(key)?.revision ?? 0;
      return { kind: "number", field: "revision", keys: key, relation: "=", operand };
    });
    const success = [withoutUpdates(transaction, stored)];
    const reply = await ifSupported(
      store.request({
        kind: "txn",
        compare: { kind: "and", operands },
        success,
        failure: [],
      }),
    );
    if (reply === null) return null;
    if (reply.kind === "txn-refused" && reply.reason === "out-of-range")
      return { ...reply, reason: "aborted" };
    if (reply.kind === "txn-refused" && reply.reason === "not-an-integer")
      return { ...reply, reason: "no-such-key" };
    if (reply.kind !== "transacted") return reply;
    if (reply.branch === "then") return reply.replies[0]!;
  }
}

/**
 * Returns the keys attached to a lease. Nodes of the first release cannot look keys up by lease, so
 * the fallback scans all keys.
 */
export async function keysOfLease(store: EtcdStore, lease: LeaseId): Promise<readonly string[]> {
  const listed = await ifSupported(listKeysOfLease(store, lease));
  if (listed !== null) return listed;
  const read = store.pageReader({ revision: 0, isStale: false });
  const keys: string[] = [];
  for await (const { items } of readPages(read<ListOperation>, listAllKeys, { isLatest: true }))
    for (const item of items) if (item.lease === lease) keys.push(item.key);
  return keys;
}

async function listKeysOfLease(store: EtcdStore, lease: LeaseId): Promise<readonly string[]> {
  for (let keys: readonly string[] = []; ; ) {
    const reply = await store.request({ kind: "lease-keys", lease, after: keys.at(-1) ?? "" });
    if (reply.kind !== "lease-keys-listed") throw unexpected(reply);
    keys = keys.concat(reply.keys);
    if (!reply.hasMore) return keys;
  }
}
