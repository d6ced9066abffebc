/**
 * Commands of the key-value store and their replies.
 *
 * Keys are binary strings (base/bytes.ts), values are bytes. The revision of the store is 1 while it is empty, and
 * increases by 1 with each log entry that changes a key, or by more with a "jump". The revision of a key is that of its
 * last write.
 */

import { unreachable } from "../../base/assert.ts";
import { type Millis, noRevision, type Revision, revision as toRevision } from "../../base/ids.ts";
import type { Capacity, Resource } from "../../machine/quota.ts";
import type { SessionId, SessionReply } from "../../machine/sessions.ts";
import type { ClientUrls } from "../../protocol/client-urls.ts";
import type { AccessAnswer, AccessChange, AccessQuery } from "./access-commands.ts";
import type { Author } from "./authored.ts";
import type { Denial } from "./denial.ts";
import type { IdentityOperation, IdentityReply, StoreIdCommand } from "./identity.ts";
import type { IncrementError } from "./increment.ts";
import { storeLimits } from "./limits.ts";
import type {
  GroupsReply,
  QueueQuery,
  SweepStep,
  SweptReply,
  UsageReply,
} from "./queue-operations.ts";
import type { SizesOperation, SizesReply } from "./sizes.ts";
import type { TimeCommand, TimeOperation, TimeReply } from "./time.ts";
import { isTimedStep, type TimedReply, type TimedStep } from "./timed-command.ts";

export { firstLevelLimits, type StoreLimits, storeLimits } from "./limits.ts";

/** Chosen by the client, or derived from the log index of the entry that created the lease (leases.ts). */
export type LeaseId = number;
export const noLease: LeaseId = 0;

/** Present only for a lease whose id in etcd's API has more than 48 bits (lease-tags.ts). */
export type LeaseTag = { readonly leaseTag?: number | undefined };

/**
 * Lifts the limits on the keys that a request passes and changes. All its changes still have one revision, so watches of the
 * first releases can fail to read it. In a transaction, only the outermost one counts.
 */
type Unbounded = { readonly isUnbounded?: true | undefined };

/** The write creates a lease for its key, which can be renewed. From feature level 3 on, that is a TTL (leases/key-ttls.ts). */
export type OwnExpiry =
  /** After this time. */
  | { readonly kind: "ttl"; readonly ttlMs: number }
  /** At this time of day. `ttlMs` is for renewals; default: the time until then. */
  | { readonly kind: "at"; readonly expiresAt: number; readonly ttlMs?: number | undefined };

/** When a key is deleted automatically. */
export type KeyExpiry =
  | OwnExpiry
  /** When an existing lease ends. */
  | { readonly kind: "lease"; readonly lease: LeaseId };

/** The write happens only if the key fulfils this condition. */
export type PutCondition =
  | { readonly kind: "always" }
  | { readonly kind: "absent" }
  | { readonly kind: "revision"; readonly revision: Revision };

/** `revision` is the current revision of the key, 0 if it does not exist. */
export function isConditionMet(condition: PutCondition, revision: Revision): boolean {
  switch (condition.kind) {
    case "always":
      return true;
    case "absent":
      return revision === noRevision;
    case "revision":
      return revision === condition.revision;
    default:
      return unreachable(condition);
  }
}

/** Keys with this prefix, >= `from` and < `to`. "": unbounded. */
export type KeyRange = { readonly prefix: string; readonly from: string; readonly to: string };

export type Operation =
  | {
      readonly kind: "put";
      readonly key: string;
      readonly value: Uint8Array;
      readonly condition: PutCondition;
      /** null: the key stays until it is deleted. */
      readonly expiry: KeyExpiry | null;
    }
  /** A put that keeps the value or the lease of a key. If the key does not exist, it changes nothing. */
  | {
      readonly kind: "update";
      readonly key: string;
      /** null: the key keeps its value. */
      readonly value: Uint8Array | null;
      readonly condition: PutCondition;
      readonly expiry: KeyExpiry | { readonly kind: "keep" } | null;
    }
  | { readonly kind: "delete"; readonly key: string }
  /** Deletes all keys with the prefix that are >= `from` and < `to` ("": unbounded), or none if there are too many. */
  | ({ readonly kind: "delete-range" } & KeyRange & Unbounded)
  | {
      readonly kind: "cas";
      readonly key: string;
      readonly expected: Uint8Array;
      readonly value: Uint8Array;
    }
  /** `revision` 0: the current value. */
  | { readonly kind: "get"; readonly key: string; readonly revision: Revision }
  | {
      readonly kind: "list";
      readonly prefix: string;
      /** Only keys >= `from` and < `to`. "": unbounded. */
      readonly from: string;
      readonly to: string;
      /** The last key of the previous page, or "" for the first page. */
      readonly after: string;
      readonly limit: number;
      readonly includeValues: boolean;
      /** 0: the current one. */
      readonly revision: Revision;
      /** The last key comes first. Not in a transaction. */
      readonly isReversed?: boolean;
    }
  /** Counts the keys of a range, in pages like a list. */
  | ({ readonly kind: "count"; readonly after: string; readonly revision: Revision } & KeyRange)
  /** Lists the versions of a key before `before`, the newest first. 0: all. */
  | {
      readonly kind: "history";
      readonly key: string;
      readonly before: Revision;
      readonly limit: number;
    }
  /** Adds `by` to a decimal integer. A missing key counts as 0, and gets `ttlMs` or `expiresAt`; a key that exists keeps its lease. */
  | {
      readonly kind: "incr";
      readonly key: string;
      readonly by: number;
      readonly ttlMs?: number | undefined;
      readonly expiresAt?: number | undefined;
    }
  /**
   * Executes all operations of `success` if `compare` is true, otherwise all of `failure`. If one operation fails, none
   * takes effect. All conditions, also those of nested transactions, are evaluated before the first operation. A batch is
   * a transaction whose condition is an empty "and". If it is `isUnbounded`, a list for which the reply, or the reply
   * to a retry, has no room is empty, and continues after "".
   */
  | ({
      readonly kind: "txn";
      readonly compare: Compare;
      readonly success: readonly TxnOperation[];
      readonly failure: readonly TxnOperation[];
    } & Unbounded)
  /** Fails, and with it the transaction in which it is executed. */
  | { readonly kind: "abort" }
  /** From now on, the store keeps the revisions of this time, as far as it has room (retention.ts). 0 ends that. */
  | { readonly kind: "keep-history"; readonly durationMs: number }
  | TimedStep
  | SweepStep
  | QueueQuery
  | IdentityOperation
  | SizesOperation
  | TimeOperation
  /** Changes or reads the table of principals. */
  | { readonly kind: "access"; readonly change: AccessChange }
  | { readonly kind: "access-read"; readonly query: AccessQuery }
  | { readonly kind: "noop" }
  /** Deletes the versions that only revisions before `revision` show. */
  | { readonly kind: "compact"; readonly revision: Revision }
  /**
   * Raises the revision of the store to at least `revision`, and the ids of later leases above it. No key changes.
   * `chooseJump` (jump.ts) returns the operation for a restore. If the store has no keys, or with `compactsAlways`, all
   * earlier revisions are compacted. Otherwise history and watches go on, and a skipped revision shows the keys before the jump.
   */
  | { readonly kind: "jump"; readonly revision: Revision; readonly compactsAlways: boolean }
  /** `lease` 0: the store chooses the id. */
  | ({ readonly kind: "lease-grant"; readonly ttlMs: number; readonly lease: LeaseId } & LeaseTag)
  /** Ends the lease and deletes its keys. */
  | { readonly kind: "lease-revoke"; readonly lease: LeaseId }
  /** Restarts the TTL of the lease. */
  | { readonly kind: "lease-keep-alive"; readonly lease: LeaseId }
  /** Restarts the TTL of each listed lease that exists. The ids can have any order. */
  | { readonly kind: "leases-keep-alive"; readonly leases: readonly LeaseId[] }
  /** Lists the keys of a lease that are greater than `after`. */
  | { readonly kind: "lease-keys"; readonly lease: LeaseId; readonly after: string }
  /** Lists the leases with ids greater than `after`. */
  | { readonly kind: "leases"; readonly after: LeaseId; readonly limit: number };

/** By default, a put without a condition, of a key that stays until it is deleted. */
export const putOperation = (
  key: string,
  value: Uint8Array,
  { condition = always, expiry = null }: Partial<Pick<PutOperation, "condition" | "expiry">> = {},
): PutOperation => ({ kind: "put", key, value, condition, expiry });

const always = { kind: "always" } as const;

export const getOperation = (key: string, revision: Revision = noRevision): GetOperation => ({
  kind: "get",
  key,
  revision,
});

/** Operations that change nothing. They do not need a log entry. */
export type ReadOperation = Extract<
  Operation,
  {
    readonly kind:
      | "get"
      | "list"
      | "count"
      | "sizes"
      | "queue-query"
      | "history"
      | "lease-keys"
      | "leases"
      | "access-read"
      | "time"
      | "identity";
  }
>;
export type WriteOperation = Exclude<Operation, ReadOperation>;

export const isReadOperation = (operation: Operation): operation is ReadOperation =>
  operation.kind === "get" ||
  operation.kind === "list" ||
  operation.kind === "count" ||
  operation.kind === "sizes" ||
  operation.kind === "queue-query" ||
  operation.kind === "history" ||
  operation.kind === "lease-keys" ||
  operation.kind === "leases" ||
  operation.kind === "access-read" ||
  operation.kind === "time" ||
  operation.kind === "identity";

/** False for reads, and for transactions that only read in all branches. They can be repeated safely. */
export const canChangeStore = (operation: Operation): boolean =>
  operation.kind === "txn"
    ? operation.success.some(canChangeStore) || operation.failure.some(canChangeStore)
    : !isReadOperation(operation) && operation.kind !== "abort";

/** Renewals, revocations and deletes, also in a transaction that writes nothing else. */
export function isUpkeep(operation: Operation): boolean {
  if (operation.kind === "sweep") return operation.action !== "retry";
  if (operation.kind !== "txn") return upkeepKinds.has(operation.kind);
  const writes = [...operation.success, ...operation.failure].filter(canChangeStore);
  return writes.length > 0 && writes.every(isUpkeep);
}

const upkeepKinds: ReadonlySet<Operation["kind"]> = new Set([
  "access",
  "lease-keep-alive",
  "leases-keep-alive",
  "lease-revoke",
  "delete",
  "delete-range",
]);

export type PutOperation = Extract<Operation, { readonly kind: "put" }>;
export type UpdateOperation = Extract<Operation, { readonly kind: "update" }>;
export type GetOperation = Extract<Operation, { readonly kind: "get" }>;
export type ListOperation = Extract<Operation, { readonly kind: "list" }>;
export type CountOperation = Extract<Operation, { readonly kind: "count" }>;

export const isReversedList = (
  operation: Operation,
): operation is ListOperation & { readonly isReversed: true } =>
  operation.kind === "list" && operation.isReversed === true;

/** The first page of all keys at the current revision. Other lists are derived from it. */
export const listAllKeys: ListOperation = {
  kind: "list",
  prefix: "",
  from: "",
  to: "",
  after: "",
  limit: storeLimits.listKeysMax,
  includeValues: false,
  revision: noRevision,
};

/** Reads the current revision. The range is empty, so the read needs no right. */
export const readRevisionOperation: ListOperation = {
  ...listAllKeys,
  from: "\0",
  to: "\0",
  limit: 1,
};

export const comparisonOperators = ["=", "!=", "<", "<=", ">", ">="] as const;
export type ComparisonOperator = (typeof comparisonOperators)[number];

/** Numbers of a key that a transaction can compare. All are 0 if the key does not exist. */
export const comparedFields = ["revision", "created", "version", "lease"] as const;
export type ComparedField = (typeof comparedFields)[number];

/**
 * The condition of a transaction, which selects the branch. `keys` is one key or a range. A comparison is true for a
 * range if it is true for all its keys; an empty range is compared like a key that does not exist.
 */
export type Compare =
  /** Whether the key exists, or at least one of the range. */
  | { readonly kind: "exists"; readonly keys: string | KeyRange }
  | ({
      readonly kind: "number";
      /** "count": the number of keys that exist. */
      readonly field: ComparedField | "count";
      readonly keys: string | KeyRange;
      readonly relation: ComparisonOperator;
      readonly operand: number;
    } & LeaseTag)
  /** Compares the values byte by byte. */
  | {
      readonly kind: "value";
      readonly keys: string | KeyRange;
      readonly relation: ComparisonOperator;
      readonly value: Uint8Array;
    }
  | { readonly kind: "not"; readonly operand: Compare }
  /** An empty "and" is true, an empty "or" is false. */
  | { readonly kind: "and"; readonly operands: readonly Compare[] }
  | { readonly kind: "or"; readonly operands: readonly Compare[] };

/**
 * Operations that are allowed in a transaction. A put in a transaction has no condition, and keys with the same TTL
 * share one lease. A read has no revision: it sees the changes of the operations before it.
 */
export type TxnOperation = Extract<
  Operation,
  {
    readonly kind:
      | "put"
      | "update"
      | "delete"
      | "delete-range"
      | "incr"
      | "get"
      | "list"
      | "txn"
      | "abort"
      | "sweep"
      | TimedStep["kind"];
  }
>;

/** The expiry for which a write of a key can create a lease. */
export function ownExpiryOf(operation: Operation): OwnExpiry | null {
  if (operation.kind === "incr") {
    const { ttlMs, expiresAt } = operation;
    if (expiresAt !== undefined) return { kind: "at", expiresAt };
    return ttlMs === undefined ? null : { kind: "ttl", ttlMs };
  }
  const expiry = "expiry" in operation ? operation.expiry : null;
  return expiry?.kind === "ttl" || expiry?.kind === "at" ? expiry : null;
}

export const isTxnOperation = (operation: Operation): operation is TxnOperation => {
  switch (operation.kind) {
    case "put":
    case "update":
      return operation.condition.kind === "always";
    case "get":
    case "list":
      return operation.revision === noRevision && !isReversedList(operation);
    case "delete":
    case "delete-range":
    case "incr":
    case "txn":
    case "abort":
    case "sweep":
      return true;
    default:
      return isTimedStep(operation);
  }
};

/**
 * The content of a log entry. `sequence` numbers the requests of a session from 1. The client has received all replies
 * below `acknowledged`, so the store drops them.
 */
export type StoreCommand =
  /** `nonce` is a random number that distinguishes the registrations in a log. The store ignores it: each one creates a session. */
  | { readonly kind: "register"; readonly nonce: number; readonly author?: Author }
  | {
      readonly kind: "request";
      readonly session: SessionId;
      readonly sequence: number;
      readonly acknowledged: number;
      readonly operation: Operation;
      /** Set by the leader, unless the client has a role key. */
      readonly author?: Author;
    }
  /**
   * Proposed by the leader, never by a client: ends these leases if they have expired at the time of this entry.
   * Without leases, the entry only advances cluster time.
   */
  | { readonly kind: "expire"; readonly leases: readonly LeaseId[] }
  /** Proposed by the leader, never by a client: limits the size of the store (quota.ts), its history and its cached replies. */
  | { readonly kind: "quota"; readonly quota: Capacity }
  /** Proposed by the leader, never by a client: replaces the client URLs of all members. */
  | { readonly kind: "client-urls"; readonly members: ClientUrls }
  | TimeCommand
  | StoreIdCommand;

/**
 * How the lease was created. "grant": by a request; it ends only by expiry or revocation. "put": by a put with a TTL;
 * it also ends when it has no key left.
 */
export type LeaseOrigin = "grant" | "put";

/** `deadline` is in cluster time; `keys` is the number of attached keys. */
export type ListedLease = LeaseTag & {
  readonly lease: LeaseId;
  readonly origin: LeaseOrigin;
  readonly ttlMs: number;
  readonly deadline: Millis;
  readonly keys: number;
};

/** In milliseconds since 1970, from feature level 3 on. See times.ts. */
export type KeyTimes = {
  /** The end of its TTL. A version in the history or in a watch has it as of its write, before any renewal. */
  readonly expiresAt?: number | undefined;
  /** The time of day of `revision` (time/revision-times.ts). Missing in the reply to a transaction. */
  readonly changedAt?: number | undefined;
};

/** What the store knows about an existing key besides its value. */
export type KeyMetadata = LeaseTag &
  KeyTimes & {
    /** Revision of the last write. */
    readonly revision: Revision;
    readonly created: Revision;
    /** Number of writes since then, from 1 to 2^32 - 1, where it stops. */
    readonly version: number;
    /** 0: none. */
    readonly lease: LeaseId;
  };

export type StoredValue = KeyMetadata & { readonly value: Uint8Array };

/**
 * `value` is null if the key was deleted at this revision, so that `created` and `version` are 0, or if a list does not
 * include values.
 */
export type KeyVersion = KeyMetadata & { readonly key: string; readonly value: Uint8Array | null };

/** `author`: the named key, or other principal, that has written or deleted the key. Missing for a role key and for an expiry. */
export type HistoryItem = KeyVersion & { readonly author?: string | undefined };

/**
 * The result of an operation. It is the same on every replica. In the reply to a write, `revision` is that of the store
 * after the write.
 */
export type Reply =
  | { readonly kind: "registered"; readonly session: SessionId }
  /** `lease` is the lease of the key; 0: none. */
  | { readonly kind: "written"; readonly revision: Revision; readonly lease: LeaseId }
  | { readonly kind: "deleted"; readonly revision: Revision }
  | { readonly kind: "range-deleted"; readonly revision: Revision; readonly keys: number }
  /**
   * The range has more keys than one entry may delete, or the ranges of a transaction have too many (`storeLimits`).
   * Nothing was changed.
   */
  | { readonly kind: "range-too-large" }
  | { readonly kind: "absent" }
  | ({ readonly kind: "found" } & StoredValue)
  /**
   * `revision` is the one that the list shows. The next page continues with it, `after` the key `continueAfter`; null:
   * this is the last page. A page can be empty and not the last one.
   */
  | {
      readonly kind: "listed";
      readonly revision: Revision;
      readonly items: readonly KeyVersion[];
      readonly continueAfter: string | null;
    }
  /** The number of keys in one page. The next page begins as in a list. */
  | {
      readonly kind: "counted";
      readonly revision: Revision;
      readonly keys: number;
      readonly continueAfter: string | null;
    }
  /** `compacted` is the lowest revision that can be read, `revision` the current one. */
  | {
      readonly kind: "history";
      readonly compacted: Revision;
      readonly revision: Revision;
      readonly items: readonly HistoryItem[];
      readonly hasMore: boolean;
    }
  /** The revision is compacted, or the server has not applied it yet. */
  | { readonly kind: "revision-unavailable"; readonly revision: Revision }
  | { readonly kind: "compacted"; readonly revision: Revision }
  | { readonly kind: "history-kept" }
  | { readonly kind: "jumped"; readonly revision: Revision }
  /** The reply to a "noop", and to a "quota". */
  | { readonly kind: "done" }
  | { readonly kind: "incremented"; readonly revision: Revision; readonly value: number }
  /** Nothing was written. `revision` is the current revision of the key, 0 if it does not exist. */
  | {
      readonly kind: "not-incremented";
      readonly reason: IncrementError;
      readonly revision: Revision;
    }
  /** `replies` has one reply for each operation of the executed branch. */
  | {
      readonly kind: "transacted";
      readonly revision: Revision;
      readonly branch: "then" | "else";
      readonly replies: readonly TxnOperationReply[];
    }
  /**
   * One operation failed, so the transaction had no effect. `operationIndex` is its position in the branch, from 0. An
   * operation of a nested transaction is reported at the position of that transaction.
   */
  | {
      readonly kind: "txn-refused";
      readonly reason: TxnRefusal;
      readonly operationIndex: number;
    }
  | { readonly kind: "lease-granted"; readonly revision: Revision; readonly lease: LeaseId }
  /** A lease with the requested id exists. Nothing was changed. */
  | { readonly kind: "lease-exists"; readonly lease: LeaseId }
  | { readonly kind: "lease-renewed"; readonly lease: LeaseId; readonly ttlMs: number }
  /** All leases were renewed, except those in `unknown`, which do not exist or have ended. `ttlsMs`: the TTLs of the renewed leases, in order. */
  | {
      readonly kind: "leases-renewed";
      readonly unknown: readonly LeaseId[];
      readonly ttlsMs: readonly number[];
    }
  /** Sorted, up to `listBytesMax`. A lease that does not exist has no keys. */
  | {
      readonly kind: "lease-keys-listed";
      readonly keys: readonly string[];
      readonly hasMore: boolean;
    }
  | {
      readonly kind: "lease-revoked";
      readonly revision: Revision;
      readonly lease: LeaseId;
      readonly keys: number;
    }
  /** The lease does not exist or has ended. Nothing was changed. */
  | { readonly kind: "lease-unknown"; readonly lease: LeaseId }
  /** The limit for leases, or for keys of one lease, is reached. Nothing was changed. */
  | { readonly kind: "lease-limit"; readonly of: "leases" | "keys" }
  /** The write would grow the store beyond its quota, which a node's memory or disk sets, or exceed a part of it. Nothing was changed. */
  | {
      readonly kind: "store-full";
      readonly resource: Resource | "named-key" | "rate-limits";
      readonly quotaBytes: number;
    }
  /** `now` is the current cluster time. */
  | {
      readonly kind: "leases-listed";
      readonly now: Millis;
      readonly items: readonly ListedLease[];
      readonly hasMore: boolean;
    }
  /** The leases that have ended, and the number of deleted keys. */
  | { readonly kind: "expired"; readonly leases: readonly LeaseId[]; readonly keys: number }
  /** Nothing was written. `revision` is the current revision of the key, 0 if it does not exist. */
  | { readonly kind: "condition-failed"; readonly revision: Revision }
  | TimedReply
  | SweptReply
  | GroupsReply
  | UsageReply
  | IdentityReply
  | SizesReply
  | TimeReply
  | { readonly kind: "access"; readonly answer: AccessAnswer }
  /** Nothing was changed. A client reports it as a rejection. */
  | { readonly kind: "denied"; readonly denial: Denial }
  | SessionReply;

export const txnRefusals = [
  "not-an-integer",
  "out-of-range",
  "reply-too-large",
  "no-such-lease",
  "no-such-key",
  "aborted",
] as const;
export type TxnRefusal = (typeof txnRefusals)[number];

export type TxnOperationReply = Extract<
  Reply,
  {
    readonly kind:
      | "written"
      | "deleted"
      | "range-deleted"
      | "absent"
      | "found"
      | "listed"
      | "incremented"
      | "transacted"
      | "swept"
      | TimedReply["kind"];
  }
>;

export const isInRange = ({ prefix, from, to }: KeyRange, key: string): boolean =>
  key >= from && (to === "" || key < to) && key.startsWith(prefix);

/** The revision of an empty store, as in etcd. */
export const emptyRevision = toRevision(1);
