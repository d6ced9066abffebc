/**
 * Defines the commands of the key-value store and their replies.
 *
 * Keys are binary strings (base/bytes.ts) and values are bytes. A new store is at revision 1. Each
 * log entry that changes a key increments the revision by 1, and a "jump" can raise it by more. A
 * key's revision is the revision of its last write.
 */

import { unreachable } from "../base/assert.ts";
import {
  type LogIndex,
  type Millis,
  noRevision,
  type Revision,
  type Term,
  revision as toRevision,
} from "../base/ids.ts";
import type { Capacity, Resource } from "../machine/quota.ts";
import type { SessionId, SessionReply } from "../machine/sessions.ts";
import type { ClientUrls } from "../protocol/client-urls.ts";
import type { AccessAnswer, AccessChange, AccessQuery } from "./access-commands.ts";
import type { Author } from "./author-header.ts";
import type { CacheCheck, CacheChecked } from "./cache-check.ts";
import type { TimeCommand, TimeOperation, TimeReply } from "./clock-operations.ts";
import type { Denial } from "./denial.ts";
import type { IdentityOperation, IdentityReply, StoreIdCommand } from "./identity.ts";
import type { IncrementError } from "./increment.ts";
import { storeLimits } from "./limits.ts";
import type {
  CountsReply,
  GroupSizesReply,
  GroupsReply,
  JobsReply,
  QueueQuery,
  SummaryReply,
  SuspectsReply,
  SweepStep,
  SweptReply,
  UsageReply,
} from "./queues/queue-operations.ts";
import type { TimedReply, TimedStep } from "./queues/timed-steps.ts";
import type { SizesOperation, SizesReply } from "./sizes/sizes-read.ts";

export { firstLevelLimits, type StoreLimits, storeLimits } from "./limits.ts";

/**
 * The ID of a lease. It is either chosen by the client or derived from the log index of the entry
 * that created the lease (leases.ts).
 */
export type LeaseId = number;
export const noLease: LeaseId = 0;

/**
 * The extra high bits of a lease ID (lease-tags.ts). Present only if the lease's ID in etcd's API
 * needs more than 48 bits.
 */
export type LeaseTag = { readonly leaseTag?: number | undefined };

/**
 * An option that lifts the limits on how many keys a request may scan and change. The request's
 * changes still all belong to one revision, so watch clients from the earliest releases may be
 * unable to receive that many changes at once. In nested transactions, only the outermost
 * transaction's flag applies.
 */
type Unbounded = { readonly isUnbounded?: true | undefined };

/**
 * An expiry that is set directly on a key, rather than through an existing lease. The write creates
 * a new, renewable lease for the key. At feature level 3 and above, that lease is stored as a
 * per-key TTL (leases/key-ttls.ts).
 */
export type OwnExpiry =
  /** The key expires after `ttlMs` milliseconds. */
  | { readonly kind: "ttl"; readonly ttlMs: number }
  /**
   * The key expires at the wall-clock time `expiresAt`. `ttlMs` is the duration used for renewals,
   * and defaults to the time remaining until `expiresAt`.
   */
  | { readonly kind: "at"; readonly expiresAt: number; readonly ttlMs?: number | undefined };

/** Specifies when a key is deleted automatically. */
export type KeyExpiry =
  | OwnExpiry
  /** The key is attached to an existing lease and is deleted when that lease ends. */
  | { readonly kind: "lease"; readonly lease: LeaseId };

/** A condition that the key must meet for a write to take effect. */
export type PutCondition =
  | { readonly kind: "always" }
  | { readonly kind: "absent" }
  | {
      readonly kind: "revision";
      readonly revision: Revision;
      /**
       * Makes the put of a cache entry a fill, which also fails if another write has named the key
       * after this log index (store/caches/write-log.ts). Requires feature level 10.
       */
      readonly unwrittenSince?: LogIndex | undefined;
    };

/**
 * Returns true if a key meets the condition. `revision` is the key's current revision, or 0 if it
 * does not exist.
 */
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

/**
 * The keys that start with `prefix` and satisfy `from <= key < to`. If `from` or `to` is an empty
 * string, the range is unbounded on that side.
 */
export type KeyRange = { readonly prefix: string; readonly from: string; readonly to: string };

/** A put of a cache entry that also writes the keys of its tags (cache-tags.ts). */
export type TaggedPut = {
  readonly kind: "tagged-put";
  readonly key: string;
  /** The value without the header, which the store adds. */
  readonly value: Uint8Array;
  /** A fill also fails if a write has named one of the tag keys since. */
  readonly condition: PutCondition;
  readonly expiry: Extract<KeyExpiry, { kind: "ttl" }> | null;
  /** Distinct binary strings. */
  readonly tags: readonly string[];
};

export type Operation =
  | {
      readonly kind: "put";
      readonly key: string;
      readonly value: Uint8Array;
      readonly condition: PutCondition;
      /** When the key expires, or null to keep it until it is deleted. */
      readonly expiry: KeyExpiry | null;
    }
  /**
   * Like a put, but can keep the key's current value or lease. Does nothing if the key does not
   * exist.
   */
  | {
      readonly kind: "update";
      readonly key: string;
      /** The new value, or null to keep the current value. */
      readonly value: Uint8Array | null;
      readonly condition: PutCondition;
      readonly expiry: KeyExpiry | { readonly kind: "keep" } | null;
    }
  | { readonly kind: "delete"; readonly key: string }
  /**
   * Deletes all keys that start with the prefix and are >= `from` and < `to` ("" means unbounded).
   * If there are too many such keys, deletes nothing.
   */
  | ({ readonly kind: "delete-range" } & KeyRange & Unbounded)
  | {
      readonly kind: "cas";
      readonly key: string;
      readonly expected: Uint8Array;
      readonly value: Uint8Array;
    }
  /** Reads a key at `revision`, where 0 means the current revision. */
  | { readonly kind: "get"; readonly key: string; readonly revision: Revision }
  | {
      readonly kind: "list";
      readonly prefix: string;
      /**
       * Restricts the list to keys >= `from` and < `to`. An empty string leaves that side
       * unbounded.
       */
      readonly from: string;
      readonly to: string;
      /** The last key of the previous page, or "" for the first page. */
      readonly after: string;
      readonly limit: number;
      readonly includeValues: boolean;
      /** The revision to read at, or 0 for the current revision. */
      readonly revision: Revision;
      /** Lists the keys in descending order. Not allowed in a transaction. */
      readonly isReversed?: boolean;
    }
  /**
   * Counts the keys in a range. The result is paginated in the same way as for a "list" operation.
   */
  | ({ readonly kind: "count"; readonly after: string; readonly revision: Revision } & KeyRange)
  /**
   * Lists the versions of a key that are older than the revision `before`, newest first. If
   * `before` is 0, lists all versions.
   */
  | {
      readonly kind: "history";
      readonly key: string;
      readonly before: Revision;
      readonly limit: number;
    }
  /**
   * Adds `by` to a value that is stored as a decimal integer. A missing key is treated as 0 and is
   * created with `ttlMs` or `expiresAt`. An existing key keeps its lease or TTL. If it has neither,
   * `expiresOnIncrement` decides whether it gets the expiry.
   */
  | {
      readonly kind: "incr";
      readonly key: string;
      readonly by: number;
      readonly ttlMs?: number | undefined;
      readonly expiresAt?: number | undefined;
    }
  /**
   * A transaction. Runs the `success` operations if `compare` is true, and the `failure` operations
   * otherwise. If any operation fails, no operation takes effect. All conditions, including those
   * of nested transactions, are evaluated before the first operation runs. A batch is a transaction
   * whose condition is an empty "and".
   *
   * In an `isUnbounded` transaction, a "list" operation may find more data than fits in the reply.
   * Its result then has no items, and `continueAfter` is "". A retry can also get this empty
   * result, if the original result was too large for the store's reply cache.
   */
  | ({
      readonly kind: "txn";
      readonly compare: Compare;
      readonly success: readonly TxnOperation[];
      readonly failure: readonly TxnOperation[];
      /**
       * If the transaction is a claim (store/queues/claims.ts), the leader of this term may answer it
       * without a log entry. The field has no effect on `apply`. Requires level 12.
       */
      readonly term?: Term | undefined;
    } & Unbounded)
  /**
   * Publishes `count` messages on the channel that has this key (joined-messages.ts). The reply is
   * that of a transaction without steps. As a step (level 12), it acts as a put and a delete, and
   * has the delete's reply.
   */
  | {
      readonly kind: "publish";
      readonly key: string;
      readonly count: number;
      readonly value: Uint8Array;
      /** Keeps the messages for this long (kept-messages.ts). Requires feature level 12. */
      readonly keepMs?: number | undefined;
    }
  | TaggedPut
  /** Always fails, which aborts the transaction that runs it. */
  | { readonly kind: "abort" }
  /**
   * Makes the store retain the revisions of the last `durationMs` milliseconds, as far as space
   * allows (retention.ts). A duration of 0 turns this off.
   */
  | { readonly kind: "keep-history"; readonly durationMs: number }
  | TimedStep
  | SweepStep
  | QueueQuery
  | IdentityOperation
  | SizesOperation
  | CacheCheck
  | TimeOperation
  /** "access" modifies the table of principals, and "access-read" queries that table. */
  | { readonly kind: "access"; readonly change: AccessChange }
  | { readonly kind: "access-read"; readonly query: AccessQuery }
  | { readonly kind: "noop" }
  /** Discards the versions that are visible only at revisions before `revision`. */
  | { readonly kind: "compact"; readonly revision: Revision }
  /**
   * Raises the store's revision to at least `revision`, and makes future lease IDs greater than
   * `revision`. No keys change. `chooseJump` (revision-jump.ts) builds this operation for a
   * restore.
   *
   * If the store has no keys or `compactsAlways` is set, all earlier revisions are compacted.
   * Otherwise the history and watches are preserved, and a read at a skipped revision sees the keys
   * as they were before the jump.
   */
  | { readonly kind: "jump"; readonly revision: Revision; readonly compactsAlways: boolean }
  /** Creates a lease. If `lease` is 0, the store chooses the ID. */
  | ({ readonly kind: "lease-grant"; readonly ttlMs: number; readonly lease: LeaseId } & LeaseTag)
  /** Revokes the lease and deletes its keys. */
  | {
      readonly kind: "lease-revoke";
      readonly lease: LeaseId;
      /**
       * Makes the operation fail if one of the lease's keys was written after this revision.
       * Requires feature level 11.
       */
      readonly untilRevision?: Revision | undefined;
    }
  /** Renews the lease by restarting its TTL. */
  | { readonly kind: "lease-keep-alive"; readonly lease: LeaseId }
  /** Renews the listed leases, skipping any that do not exist. The IDs may be in any order. */
  | { readonly kind: "leases-keep-alive"; readonly leases: readonly LeaseId[] }
  /** Lists a lease's keys, starting after the key `after`. */
  | { readonly kind: "lease-keys"; readonly lease: LeaseId; readonly after: string }
  /** Lists the leases with IDs greater than `after`. */
  | { readonly kind: "leases"; readonly after: LeaseId; readonly limit: number };

/** Creates a put operation. By default, the put is unconditional and the key does not expire. */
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

/**
 * The read with which clients confirm the leader. The key is arbitrary, since a reply to any
 * linearizable read will do.
 */
export const probeOperation: GetOperation = getOperation("\0");

/** The operations that do not modify the store and therefore need no log entry. */
export type ReadOperation = Extract<
  Operation,
  {
    readonly kind:
      | "get"
      | "list"
      | "count"
      | "sizes"
      | "cache-check"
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

export type PutOperation = Extract<Operation, { readonly kind: "put" }>;
export type UpdateOperation = Extract<Operation, { readonly kind: "update" }>;
export type PublishOperation = Extract<Operation, { readonly kind: "publish" }>;
export type GetOperation = Extract<Operation, { readonly kind: "get" }>;
export type ListOperation = Extract<Operation, { readonly kind: "list" }>;
export type HistoryOperation = Extract<Operation, { readonly kind: "history" }>;
export type CountOperation = Extract<Operation, { readonly kind: "count" }>;

export const isReversedList = (
  operation: Operation,
): operation is ListOperation & { readonly isReversed: true } =>
  operation.kind === "list" && operation.isReversed === true;

/**
 * An operation that lists all keys at the current revision and returns the first page. Other list
 * operations use it as a template.
 */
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

/**
 * An operation that only reads the current revision. It lists an empty range, so it requires no
 * permissions.
 */
export const readRevisionOperation: ListOperation = {
  ...listAllKeys,
  from: "\0",
  to: "\0",
  limit: 1,
};

export const comparisonOperators = ["=", "!=", "<", "<=", ">", ">="] as const;
export type ComparisonOperator = (typeof comparisonOperators)[number];

/**
 * The numeric fields of a key that a transaction can compare. They are all 0 if the key does not
 * exist.
 */
export const comparedFields = ["revision", "created", "version", "lease"] as const;
export type ComparedField = (typeof comparedFields)[number];

/**
 * The numbers that the store computes for a comparison. "count" is the number of matching keys that
 * exist. "delay" is the time in milliseconds until a delayed job is due. It is 0 for any other key
 * and for a range, and requires feature level 11.
 */
export const derivedFields = ["count", "delay"] as const;
export type DerivedField = (typeof derivedFields)[number];

/**
 * The condition that selects which branch of a transaction runs. `keys` is a single key or a range.
 * For a range, the comparison must hold for every key in the range. An empty range is treated like
 * a key that does not exist.
 */
export type Compare =
  /** True if the key exists, or if the range contains at least one key. */
  | { readonly kind: "exists"; readonly keys: string | KeyRange }
  | ({
      readonly kind: "number";
      readonly field: ComparedField | DerivedField;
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
  /**
   * "and" is true if all operands are true, and "or" is true if at least one is. An empty "and" is
   * true, and an empty "or" is false.
   */
  | { readonly kind: "and"; readonly operands: readonly Compare[] }
  | { readonly kind: "or"; readonly operands: readonly Compare[] };

/**
 * The operations that are allowed in a transaction. Inside a transaction, a put cannot have a
 * condition, and keys written with the same TTL share one lease. A read cannot specify a revision
 * and always sees the changes made by the preceding operations.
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
      | "publish"
      | "sweep"
      | TimedStep["kind"];
  }
>;

/**
 * Returns the TTL or expiry time that the operation sets on its key. Returns null if the operation
 * sets no expiry or attaches the key to an existing lease.
 */
export function ownExpiryOf(operation: Operation): OwnExpiry | null {
  if (operation.kind === "incr") {
    const { ttlMs, expiresAt } = operation;
    if (expiresAt !== undefined) return { kind: "at", expiresAt };
    return ttlMs === undefined ? null : { kind: "ttl", ttlMs };
  }
  const expiry = "expiry" in operation ? operation.expiry : null;
  return expiry?.kind === "ttl" || expiry?.kind === "at" ? expiry : null;
}

/** Returns true if the operation or one of its steps sets an expiry time of at most `unixMs`. */
export function setsPastExpiry(operation: Operation, unixMs: number): boolean {
  if (operation.kind === "txn") {
    const isPast = (step: Operation): boolean => setsPastExpiry(step, unixMs);
    return operation.success.some(isPast) || operation.failure.some(isPast);
  }
  const expiry = ownExpiryOf(operation);
  return expiry?.kind === "at" && expiry.expiresAt <= unixMs;
}

/**
 * The contents of a log entry. `sequence` numbers a session's requests, starting at 1. The client
 * has received all replies with a sequence number below `acknowledged`, so the store can drop them
 * from its cache.
 */
export type StoreCommand =
  /**
   * Creates a session. `nonce` is a random number that tells registrations apart in the log. The
   * store ignores it, so every registration creates a new session.
   */
  | { readonly kind: "register"; readonly nonce: number; readonly author?: Author }
  | {
      readonly kind: "request";
      readonly session: SessionId;
      readonly sequence: number;
      readonly acknowledged: number;
      readonly operation: Operation;
      /**
       * The principal that sent the request. The leader sets this unless the client uses a role
       * key.
       */
      readonly author?: Author;
    }
  /**
   * Expires each listed lease whose deadline has passed at the time of this entry. With an empty
   * list, the entry only advances cluster time. Only the leader proposes this command.
   */
  | { readonly kind: "expire"; readonly leases: readonly LeaseId[] }
  /**
   * Sets the size limits for the store (quota.ts), its history and its cached replies. Only the
   * leader proposes this command.
   */
  | { readonly kind: "quota"; readonly quota: Capacity }
  /** Replaces the client URLs of all members. Only the leader proposes this command. */
  | { readonly kind: "client-urls"; readonly members: ClientUrls }
  | TimeCommand
  | StoreIdCommand;

/**
 * The way in which a lease was created. A "grant" lease was requested explicitly and lasts until it
 * expires or is revoked. A "put" lease was created by a put with a TTL. Unlike a "grant" lease, a
 * "put" lease also ends when it has no keys left.
 */
export type LeaseOrigin = "grant" | "put";

/**
 * One lease in a listing. `deadline` is in cluster time, and `keys` is the number of attached keys.
 */
export type ListedLease = LeaseTag & {
  readonly lease: LeaseId;
  readonly origin: LeaseOrigin;
  readonly ttlMs: number;
  readonly deadline: Millis;
  readonly keys: number;
};

/**
 * A key's timestamps in milliseconds since the Unix epoch (see key-timestamps.ts). Available at feature
 * level 3 and above.
 */
export type KeyTimes = {
  /**
   * The time at which the key's TTL expires. In the history and in watch events, this is the expiry
   * time that applied when the version was written, regardless of later renewals.
   */
  readonly expiresAt?: number | undefined;
  /**
   * The wall-clock time of `revision` (time/revision-times.ts). Omitted in the reply to a
   * transaction.
   */
  readonly changedAt?: number | undefined;
};

/** Everything that the store records about an existing key, apart from its value. */
export type KeyMetadata = LeaseTag &
  KeyTimes & {
    /** Revision of the last write. */
    readonly revision: Revision;
    readonly created: Revision;
    /** Number of writes since the key was created. It starts at 1 and saturates at 2^32 - 1. */
    readonly version: number;
    /** The key's lease ID, or 0 if it has no lease. */
    readonly lease: LeaseId;
  };

export type StoredValue = KeyMetadata & { readonly value: Uint8Array };

/**
 * One version of a key. `value` is null if the key was deleted at this revision, in which case
 * `created` and `version` are 0. `value` is also null if a "list" operation did not request values.
 */
export type KeyVersion = KeyMetadata & { readonly key: string; readonly value: Uint8Array | null };

/**
 * One version in a key's history. `author` is the principal (for example, a named access key) that
 * wrote or deleted this version. `author` is omitted if the client authenticated with a role key,
 * or if an expiry caused the change.
 */
export type HistoryItem = KeyVersion & { readonly author?: string | undefined };

/**
 * The result of an operation, which is the same on every replica. In the reply to a write,
 * `revision` is the store's revision after the write.
 */
export type Reply =
  | { readonly kind: "registered"; readonly session: SessionId }
  /** The key was written. `lease` is its lease ID, or 0 if it has no lease. */
  | { readonly kind: "written"; readonly revision: Revision; readonly lease: LeaseId }
  | { readonly kind: "deleted"; readonly revision: Revision }
  | { readonly kind: "range-deleted"; readonly revision: Revision; readonly keys: number }
  /**
   * The range contains more keys than one log entry may delete, or a transaction's ranges contain
   * too many keys in total (`storeLimits`). Nothing was changed.
   */
  | { readonly kind: "range-too-large" }
  | { readonly kind: "absent" }
  | ({ readonly kind: "found" } & StoredValue)
  /**
   * One page of the result of a "list" operation, read at `revision`. To get the next page, send
   * the operation again with this `revision` and with `after` set to `continueAfter`.
   * `continueAfter` is null on the last page. An empty page is not necessarily the last page.
   */
  | {
      readonly kind: "listed";
      readonly revision: Revision;
      readonly items: readonly KeyVersion[];
      readonly continueAfter: string | null;
    }
  /**
   * One page of a key count: `keys` is the number of keys in this page. Pagination works the same
   * way as for a list.
   */
  | {
      readonly kind: "counted";
      readonly revision: Revision;
      readonly keys: number;
      readonly continueAfter: string | null;
    }
  /**
   * One page of a key's history. `compacted` is the lowest readable revision, and `revision` is the
   * current one.
   */
  | {
      readonly kind: "history";
      readonly compacted: Revision;
      readonly revision: Revision;
      readonly items: readonly HistoryItem[];
      readonly hasMore: boolean;
    }
  /** The requested revision has been compacted, or this node has not applied it yet. */
  | { readonly kind: "revision-unavailable"; readonly revision: Revision }
  | { readonly kind: "compacted"; readonly revision: Revision }
  | { readonly kind: "history-kept" }
  | { readonly kind: "jumped"; readonly revision: Revision }
  /** The reply to a "noop" or "quota" command. */
  | { readonly kind: "done" }
  | { readonly kind: "incremented"; readonly revision: Revision; readonly value: number }
  /**
   * The increment failed and nothing was written. `revision` is the key's current revision, or 0 if
   * it does not exist.
   */
  | {
      readonly kind: "not-incremented";
      readonly reason: IncrementError;
      readonly revision: Revision;
    }
  /**
   * The transaction ran. `replies` has one reply for each operation in the branch that was taken.
   */
  | {
      readonly kind: "transacted";
      readonly revision: Revision;
      readonly branch: "then" | "else";
      readonly replies: readonly TxnOperationReply[];
    }
  /**
   * An operation failed, so the transaction had no effect. `operationIndex` is the zero-based index
   * of the failed operation in its branch. If the operation is inside a nested transaction,
   * `operationIndex` is the index of the nested transaction.
   */
  | {
      readonly kind: "txn-refused";
      readonly reason: TxnRefusal;
      readonly operationIndex: number;
    }
  | { readonly kind: "lease-granted"; readonly revision: Revision; readonly lease: LeaseId }
  /** A lease with the requested ID already exists. Nothing was changed. */
  | { readonly kind: "lease-exists"; readonly lease: LeaseId }
  | { readonly kind: "lease-renewed"; readonly lease: LeaseId; readonly ttlMs: number }
  /**
   * All leases were renewed except those in `unknown`, which do not exist or have ended. `ttlsMs`
   * lists the TTLs of the renewed leases in request order.
   */
  | {
      readonly kind: "leases-renewed";
      readonly unknown: readonly LeaseId[];
      readonly ttlsMs: readonly number[];
    }
  /**
   * One page of a lease's keys, sorted and limited to `listBytesMax`. The list is empty if the
   * lease does not exist.
   */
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
  /**
   * The limit on the number of leases, or on the keys per lease, has been reached. Nothing was
   * changed.
   */
  | { readonly kind: "lease-limit"; readonly of: "leases" | "keys" }
  /**
   * The write would exceed a quota, so nothing was changed. `resource` identifies the quota. The
   * store's overall quota depends on the nodes' memory or disk space. Named keys and rate limits
   * have their own, smaller quotas.
   */
  | {
      readonly kind: "store-full";
      readonly resource: Resource | "named-key" | "rate-limits";
      readonly quotaBytes: number;
    }
  /** One page of leases. `now` is the current cluster time. */
  | {
      readonly kind: "leases-listed";
      readonly now: Millis;
      readonly items: readonly ListedLease[];
      readonly hasMore: boolean;
    }
  /**
   * The reply to an "expire" command, with the leases that expired and the number of keys that were
   * deleted.
   */
  | { readonly kind: "expired"; readonly leases: readonly LeaseId[]; readonly keys: number }
  /**
   * The condition was not met and nothing was written. `revision` is the key's current revision, or
   * 0 if it does not exist.
   */
  | { readonly kind: "condition-failed"; readonly revision: Revision }
  | TimedReply
  | SweptReply
  | GroupsReply
  | GroupSizesReply
  | UsageReply
  | SuspectsReply
  | JobsReply<KeyVersion>
  | CountsReply
  | SummaryReply
  | IdentityReply
  | SizesReply
  | CacheChecked<StoredValue>
  | TimeReply
  | { readonly kind: "access"; readonly answer: AccessAnswer }
  /**
   * The caller is not permitted to run the operation. Nothing was changed, and the client reports
   * the request as rejected.
   */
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

/** Returns the list of which a "first-keys" query skips some keys. */
export const listOfFirstKeys = ({ prefix, after, limit }: QueueQuery): ListOperation => ({
  ...listAllKeys,
  prefix,
  from: after,
  limit,
  includeValues: false,
});
