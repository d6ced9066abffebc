/**
 * The format 1 state machine. A key's revision is the log index of the key's last write. A lease's
 * ID is the index of the entry that created the lease.
 *
 * Conditions in old logs refer to these revisions and IDs, so the rules of this state machine must
 * never change. This file therefore does not reuse the current store's logic, even where the two
 * implementations behave the same.
 */
import { assert, must, unreachable } from "../base/assert.ts";
import { bytesEqual, encodeUtf8, toBinaryString } from "../base/bytes.ts";
import { addMs, type Millis, noRevision, type Revision, revision } from "../base/ids.ts";
import type { SessionId } from "../machine/sessions.ts";
import {
  type Compare,
  type ComparisonOperator,
  type LeaseId,
  noLease,
  type Operation,
  type PutOperation,
  type Reply,
  type StoreCommand,
  type TxnOperation,
  type TxnOperationReply,
} from "../operations/command.ts";
import type { Entry } from "../raft/types.ts";
import { foundReply, format1Limits as limits } from "./format1-commands.ts";

type Item = { readonly value: Uint8Array; readonly revision: Revision; readonly lease: LeaseId };

type Lease = {
  /** How the lease was created. A lease created by a put is removed along with its last key. */
  readonly origin: "grant" | "put";
  readonly ttlMs: number;
  deadline: Millis;
  readonly keys: Set<string>;
};

export type Format1Session = {
  lastUsed: Millis;
  acknowledged: number;
  readonly replies: Map<number, Reply>;
};

export type Format1Store = {
  readonly keys: Map<string, Item>;
  /** The leases, in ascending ID order. */
  readonly leases: Map<LeaseId, Lease>;
  /** The sessions, least recently used first. */
  readonly sessions: Map<SessionId, Format1Session>;
};

export const createFormat1Store = (): Format1Store => ({
  keys: new Map(),
  leases: new Map(),
  sessions: new Map(),
});

/** The entry being applied: its log index, which serves as the revision, and its cluster time. */
type Position = { readonly revision: Revision; readonly time: Millis };

/**
 * Applies a command and returns its reply. Returns null for a request that lists keys or leases,
 * because such a request changes nothing and its reply is not cached.
 */
export function applyFormat1Command(
  store: Format1Store,
  { index, time }: Pick<Entry, "index" | "time">,
  command: StoreCommand,
): Reply | null {
  switch (command.kind) {
    case "register":
      for (const [id, session] of store.sessions) {
        if (!isExpired(session, time) && store.sessions.size < limits.sessionsMax) break;
        store.sessions.delete(id);
      }
      store.sessions.set(index, { lastUsed: time, acknowledged: 1, replies: new Map() });
      return { kind: "registered", session: index };
    case "request":
      return applyRequest(store, { revision: revision(index), time }, command);
    case "expire": {
      const leases = command.leases.filter((id) => {
        const lease = store.leases.get(id);
        return lease !== undefined && lease.deadline <= time;
      });
      const keys = leases.reduce((sum, id) => sum + removeLease(store, id), 0);
      return { kind: "expired", leases, keys };
    }
    case "client-urls":
    case "store-id":
    case "time":
    case "quota": // These commands do not exist in format 1.
      return null;
    default:
      return unreachable(command);
  }
}

const isExpired = (session: Format1Session, time: Millis): boolean =>
  time - session.lastUsed >= limits.sessionIdleMs;

function applyRequest(
  store: Format1Store,
  position: Position,
  { session: id, sequence, acknowledged, operation }: Extract<StoreCommand, { kind: "request" }>,
): Reply | null {
  const session = store.sessions.get(id);
  store.sessions.delete(id);
  if (session === undefined || isExpired(session, position.time))
    return { kind: "session-unknown" };
  store.sessions.set(id, session);
  session.lastUsed = position.time;
  const end = Math.min(acknowledged, session.acknowledged + limits.sessionWindow);
  for (let old = session.acknowledged; old < end; old++) session.replies.delete(old);
  session.acknowledged = Math.max(session.acknowledged, acknowledged);
  if (sequence < session.acknowledged) return { kind: "already-acknowledged" };
  if (sequence >= session.acknowledged + limits.sessionWindow) return { kind: "window-exceeded" };
  const cached = session.replies.get(sequence);
  if (cached !== undefined) return cached;
  if (operation.kind === "list" || operation.kind === "leases") return null;
  if (operation.kind === "get") return readItem(store.keys.get(operation.key));
  const reply = applyWrite(store, position, operation);
  session.replies.set(sequence, reply);
  return reply;
}

const readItem = (item: Item | undefined): TxnOperationReply =>
  item === undefined ? { kind: "absent" } : foundReply(item.revision, item.value);

function applyWrite(store: Format1Store, position: Position, operation: Operation): Reply {
  const { revision, time } = position;
  switch (operation.kind) {
    case "put":
      return applyPut(store, position, operation);
    case "delete":
      if (!store.keys.has(operation.key)) return { kind: "absent" };
      setItem(store, operation.key, undefined);
      return { kind: "deleted", revision };
    case "cas": {
      const item = store.keys.get(operation.key);
      if (item === undefined || !bytesEqual(item.value, operation.expected))
        return { kind: "condition-failed", revision: item?.revision ?? noRevision };
      setItem(store, operation.key, { value: operation.value, revision, lease: item.lease });
      return { kind: "written", revision, lease: item.lease };
    }
    case "incr": {
      const item = store.keys.get(operation.key);
      const value = increment(item, operation.by);
      if (typeof value === "string")
        return { kind: "not-incremented", reason: value, revision: item?.revision ?? noRevision };
      setItem(store, operation.key, counterItem(item, value, revision));
      return { kind: "incremented", revision, value };
    }
    case "txn":
      return applyTransaction(store, revision, operation);
    case "noop":
      return { kind: "done" };
    case "lease-grant":
      if (!createLease(store, position, { origin: "grant", ttlMs: operation.ttlMs }))
        return { kind: "lease-limit", of: "leases" };
      return { kind: "lease-granted", revision, lease: revision };
    case "lease-revoke":
    case "lease-keep-alive": {
      const id = operation.lease;
      const lease = store.leases.get(id);
      if (lease === undefined) return { kind: "lease-unknown", lease: id };
      if (operation.kind === "lease-revoke")
        return { kind: "lease-revoked", revision, lease: id, keys: removeLease(store, id) };
      lease.deadline = addMs(time, lease.ttlMs);
      return { kind: "lease-renewed", lease: id, ttlMs: lease.ttlMs };
    }
    default:
      assert(false, "the operation exists in format 1");
  }
}

/**
 * Applies a put. A put can fail for two reasons at once, if its lease does not exist and its
 * condition is not met. Unlike the current store, format 1 then reports the unknown lease instead
 * of the failed condition.
 */
function applyPut(
  store: Format1Store,
  position: Position,
  { key, value, condition, expiry }: PutOperation,
): Reply {
  const granted = expiry?.kind === "lease" ? store.leases.get(expiry.lease) : undefined;
  if (expiry?.kind === "lease" && granted === undefined)
    return { kind: "lease-unknown", lease: expiry.lease };
  const current = store.keys.get(key)?.revision ?? noRevision;
  const expected = condition.kind === "revision" ? condition.revision : noRevision;
  if (condition.kind !== "always" && current !== expected)
    return { kind: "condition-failed", revision: current };
  if (granted !== undefined && !granted.keys.has(key) && granted.keys.size >= limits.leaseKeysMax)
    return { kind: "lease-limit", of: "keys" };
  if (expiry?.kind === "ttl" && !createLease(store, position, { ...expiry, origin: "put" }))
    return { kind: "lease-limit", of: "leases" };
  const { revision } = position;
  const lease = expiry === null ? noLease : expiry.kind === "lease" ? expiry.lease : revision;
  setItem(store, key, { value, revision, lease });
  return { kind: "written", revision, lease };
}

/**
 * Writes a key, or deletes it if `item` is undefined, and updates which lease it is attached to.
 */
function setItem({ keys, leases }: Format1Store, key: string, item: Item | undefined): void {
  const previous = keys.get(key)?.lease ?? noLease;
  if (item === undefined) keys.delete(key);
  else keys.set(key, item);
  const next = item?.lease ?? noLease;
  if (next === previous) return;
  leases.get(next)?.keys.add(key);
  const left = leases.get(previous);
  left?.keys.delete(key);
  if (left?.origin === "put" && left.keys.size === 0) leases.delete(previous);
}

/**
 * Creates a lease whose ID is the current revision. Returns false if the lease limit has been
 * reached.
 */
function createLease(
  { leases }: Format1Store,
  { revision, time }: Position,
  { origin, ttlMs }: Pick<Lease, "origin" | "ttlMs">,
): boolean {
  if (leases.size >= limits.leasesMax) return false;
  leases.set(revision, { origin, ttlMs, deadline: addMs(time, ttlMs), keys: new Set() });
  return true;
}

/** Removes a lease and deletes its keys. Returns the number of keys deleted. */
function removeLease(store: Format1Store, id: LeaseId): number {
  const { keys } = must(store.leases.get(id), "the lease exists");
  for (const key of keys) store.keys.delete(key);
  store.leases.delete(id);
  return keys.size;
}

function increment(item: Item | undefined, by: number): number | "not-an-integer" | "out-of-range" {
  const text = item === undefined ? "0" : toBinaryString(item.value.subarray(0, 18));
  if (!/^(?:0|-?[1-9]\d{0,15})$/.test(text) || !Number.isSafeInteger(Number(text)))
    return "not-an-integer";
  const sum = Number(text) + by;
  return Number.isSafeInteger(sum) ? sum : "out-of-range";
}

/** Returns the item for an incremented counter, which keeps its previous lease. */
const counterItem = (previous: Item | undefined, value: number, written: Revision): Item => ({
  value: encodeUtf8(String(value)),
  revision: written,
  lease: previous?.lease ?? noLease,
});

function applyTransaction(
  store: Format1Store,
  revision: Revision,
  { compare, success, failure }: Extract<Operation, { kind: "txn" }>,
): Reply {
  const branch = isTrue(store, compare) ? "then" : "else";
  /** The transaction's pending writes. An undefined value marks a deleted key. */
  const writes = new Map<string, Item | undefined>();
  const execute = (operation: TxnOperation) => {
    assert("key" in operation, "the operation exists in transactions of format 1");
    const { key } = operation;
    const item = writes.has(key) ? writes.get(key) : store.keys.get(key);
    switch (operation.kind) {
      case "put":
        writes.set(key, { value: operation.value, revision, lease: noLease });
        return { kind: "written", revision, lease: noLease } as const;
      case "delete":
        if (item === undefined) return { kind: "absent" } as const;
        writes.set(key, undefined);
        return { kind: "deleted", revision } as const;
      case "incr": {
        const value = increment(item, operation.by);
        if (typeof value === "string") return value;
        writes.set(key, counterItem(item, value, revision));
        return { kind: "incremented", revision, value } as const;
      }
      default:
        return readItem(item);
    }
  };
  const replies: TxnOperationReply[] = [];
  let readBytes = 0;
  for (const [operationIndex, operation] of (branch === "then" ? success : failure).entries()) {
    const reply = execute(operation);
    if (typeof reply === "string") return { kind: "txn-refused", reason: reply, operationIndex };
    if (reply.kind === "found") readBytes += reply.value.length;
    if (readBytes > limits.txnReplyBytesMax)
      return { kind: "txn-refused", reason: "reply-too-large", operationIndex };
    replies.push(reply);
  }
  for (const [key, item] of writes) setItem(store, key, item);
  return { kind: "transacted", revision, branch, replies };
}

/**
 * Evaluates a transaction's condition. A missing key has revision 0. A comparison with a missing
 * key's value is false unless the operator is `!=`.
 */
function isTrue(store: Format1Store, compare: Compare): boolean {
  if (compare.kind === "not") return !isTrue(store, compare.operand);
  if (compare.kind === "and") return compare.operands.every((one) => isTrue(store, one));
  if (compare.kind === "or") return compare.operands.some((one) => isTrue(store, one));
  assert(typeof compare.keys === "string", "a comparison of format 1 has one key");
  const item = store.keys.get(compare.keys);
  if (compare.kind === "exists") return item !== undefined;
  const isInRelation = relations[compare.relation];
  if (compare.kind === "number") return isInRelation<number>(item?.revision ?? 0, compare.operand);
  if (item === undefined) return compare.relation === "!=";
  return isInRelation(toBinaryString(item.value), toBinaryString(compare.value));
}

const relations: Readonly<Record<ComparisonOperator, <T>(a: T, b: T) => boolean>> = {
  "=": (a, b) => a === b,
  "!=": (a, b) => a !== b,
  "<": (a, b) => a < b,
  "<=": (a, b) => a <= b,
  ">": (a, b) => a > b,
  ">=": (a, b) => a >= b,
};
