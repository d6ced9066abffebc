/**
 * Executes transactions. A transaction's conditions select which operations run. Either all of the
 * selected operations take effect or none do.
 *
 * The operations run in order and write to a buffer, where each operation can see the earlier
 * writes. If no operation fails, the buffered writes are applied to the store. A key that is
 * written several times in one transaction gets only one new version, except for a message
 * (operations/channel-keys.ts).
 */

import { unreachable } from "../base/assert.ts";
import { bytesEqual } from "../base/bytes.ts";
import { nextRevision, noRevision, type Revision } from "../base/ids.ts";
import { channelLevel } from "../machine/feature-level.ts";
import { quotaBytesOf } from "../machine/quota.ts";
import { isChannelKey } from "../operations/channel-keys.ts";
import {
  type Compare,
  type ComparisonOperator,
  isInRange,
  type KeyMetadata,
  type KeyRange,
  type LeaseId,
  type ListOperation,
  noLease,
  type Operation,
  ownExpiryOf,
  type PublishOperation,
  type Reply,
  type StoredValue,
  type StoreLimits,
  storeLimits,
  type TxnOperation,
  type TxnOperationReply,
} from "../operations/command.ts";
import { encodeInteger, expiresOnIncrement, incrementValue } from "../operations/increment.ts";
import { isKeptKey } from "../operations/kept-messages.ts";
import { withExpiry } from "../operations/key-timestamps.ts";
import { joinLeaseId, withLeaseTag } from "../operations/lease-tags.ts";
import { parsePlacePrefix, parseQueueKey, queueOfTake } from "../operations/queues/queue-keys.ts";
import { affectsSlots, type QueueRules, queueRulesAt } from "../operations/queues/queue-rules.ts";
import type { TimedReply } from "../operations/queues/timed-steps.ts";
import { type AdmittedReply, admit, type StoreAdmitStep } from "../operations/rate-window.ts";
import { affectsKeptMessages, keepMessages } from "./caches/keep-messages.ts";
import { type KeyTable, nextVersion } from "./keys/key-table.ts";
import type { KeyWrite } from "./keys/key-writes.ts";
import {
  createDeletionBudget,
  type DeletionBudget,
  deleteKey,
  firstKey,
  getKey,
  type Keyspace,
  type KeyView,
  keysToDelete,
  listKeys,
  putValue,
  recordMessages,
} from "./keys/keyspace.ts";
import { mergeKeys, OrderedKeys } from "./keys/ordered-keys.ts";
import type { EntryContext } from "./leases/lease-commands.ts";
import { hasRoomForKeys, type Leases } from "./leases/leases.ts";
import { TransactionLeases } from "./leases/transaction-leases.ts";
import { updateQueues } from "./old-levels/level-4-index.ts";
import { dropPayloadsOfAuthor } from "./old-levels/level-5-payloads.ts";
import { Coalescer } from "./queues/coalesce.ts";
import { type CompletionNote, expireCompletedJobs, noteOf } from "./queues/completed-ttls.ts";
import { addCrashes, queueOfExpiredLeases } from "./queues/crash-count.ts";
import { GroupCaps } from "./queues/group-cap.ts";
import { delayOf, type EntryTime } from "./queues/job-delay.ts";
import type { QueueTable } from "./queues/queue-table.ts";
import type { QueueView } from "./queues/queue-view.ts";
import { sweep } from "./queues/sweep.ts";
import { type QueueTake, takeJobs } from "./queues/take-jobs.ts";
import { finishJobChanges } from "./queues/transaction-end.ts";
import { replyBytes } from "./reply-bytes.ts";
import { applyScheduleStep, type Schedule, type Take } from "./schedule.ts";
import { dropData } from "./space/drop-data.ts";
import { EntrySpace } from "./space/entry-space.ts";
import { evictForDeletion } from "./space/eviction.ts";
import { planDrops } from "./space/make-space.ts";
import { shortageOfWrites } from "./space/quota.ts";
import { isCounter, refuseAdmissions } from "./space/rate-limit-share.ts";
import { growthOfWrites, usedBytes } from "./space/usage.ts";

type Transaction = Extract<Operation, { kind: "txn" }>;
type Refused = Extract<Reply, { kind: "txn-refused" }>;
type Transacted = Extract<Reply, { kind: "transacted" }>;

/**
 * The branch of a transaction that runs, as determined by the transaction's condition. Each nested
 * transaction is likewise replaced by its selected branch.
 */
type SelectedBranch = {
  readonly kind: "selected";
  readonly branch: "then" | "else";
  readonly operations: readonly (Exclude<TxnOperation, Transaction> | SelectedBranch)[];
};

export function applyTransaction(
  store: Keyspace & { readonly level: number },
  entry: EntryContext,
  transaction: Transaction,
): Reply {
  const view = new TransactionView(store, transaction.isUnbounded === true);
  if (store.quota !== null) view.roomBytes = quotaBytesOf(store.quota) - usedBytes(store);
  if (view.isUnbounded) view.deletionBudget = createDeletionBudget(store);
  const leases = new TransactionLeases(store.leases, entry);
  const selected = selectBranch(view, transaction, entry);
  if (view.isUnbounded) view.rangeKeysMax = Number.POSITIVE_INFINITY;
  const reply = runBranch(leases, view, selected);
  const isBounded = !view.isUnbounded && !view.hasIndexWork;
  if (view.isRangeTooLarge || (isBounded && changeBytes(view) > view.limits.changeBytesMax))
    return { kind: "range-too-large" };
  if (reply.kind === "txn-refused" || !view.hasWritten) return reply;
  view.rangeKeysMax = Number.POSITIVE_INFINITY;
  if (view.rules.groupIndex === "stored") updateQueues(view);
  else finishJobChanges(view, entry.clock);
  if (view.hasOversizedWrite) return { kind: "range-too-large" };
  const otherWrites = view.hasEntry
    ? new Map([...view.writes].filter(([key]) => !store.keys.isEntry(key)))
    : view.writes;
  if (view.hasEntry) {
    if (attachesEntry(store, view)) return { kind: "lease-limit", of: "keys" };
    dropUnfitEntries(view, new EntrySpace(store, growthOfWrites(store, otherWrites)));
  }
  const attached = view.hasLease ? attachedKeys(view.writes) : noAttachedKeys;
  for (const [id, keys] of attached) {
    // Only existing leases are checked against the per-lease key limits. A new lease starts out
    // empty, and no single transaction is large enough to exceed those limits.
    const lease = store.leases.byId.get(id);
    if (lease !== undefined && !hasRoomForKeys(store.leases, lease, keys))
      return { kind: "lease-limit", of: "keys" };
  }
  const full = view.hasPut ? refuseAdmissions(store, view.admissions) : null;
  const origins = {
    restartedJobs: view.coalescer?.restartedJobs,
    isRateLimit: storesOnlyAdmissions(view),
  };
  const drops =
    full ?? planDrops(store, view.hasPut ? shortageOfWrites(store, otherWrites, origins) : null);
  if (drops.kind === "store-full") return drops;
  if (view.hasLease && !leases.prepare(attached)) return { kind: "lease-limit", of: "leases" };
  if (view.notes !== null) expireCompletedJobs(view, leases, view.notes);
  dropPayloadsOfAuthor(store, view);
  for (const [queue, count] of view.crashes ?? []) addCrashes(view, queue, count);
  const revision = view.writeRevision;
  const published =
    view.messages === null || writesKeptKey(view) ? [] : [...view.messages.values()];
  // The commit may run in later slices, so the space must not be measured after it.
  const space = published.some((write) => affectsKeptMessages(store, write))
    ? new EntrySpace(store, growthOfWrites(store, otherWrites))
    : null;
  if (view.deletionBudget !== null)
    evictForDeletion(store, view.deletionBudget, {
      revision,
      isSpared: (key) => view.writes.has(key),
    });
  commit(store, view, revision);
  dropData(store, drops.keys, revision);
  if (space !== null) keepMessages(store, published, { revision, leases, space });
  return reply;
}

/** A transaction that edits kept messages by hand keeps none, because a key could change twice. */
const writesKeptKey = ({ hasEntry, writes }: TransactionView): boolean =>
  hasEntry && writes.keys().some(isKeptKey);

/**
 * Runs a transaction of "take", "get" and "delete" steps, and discards its writes. If `isUnchanged`
 * is true, `applyTransaction` would return the same reply and write nothing.
 */
export function previewTransaction(
  store: Keyspace,
  entry: EntryContext,
  transaction: Transaction,
): { readonly reply: Reply; readonly isUnchanged: boolean } {
  const view = new TransactionView(store, false);
  view.preview = { isExact: true };
  const leases = new TransactionLeases(store.leases, entry);
  const reply = runBranch(leases, view, selectBranch(view, transaction, entry));
  return { reply, isUnchanged: view.preview.isExact && !view.hasWritten && !view.isRangeTooLarge };
}

function storesOnlyAdmissions({ writes, admissions }: TransactionView): boolean {
  // The value must be the admitted one, because a later step can overwrite it with any other.
  for (const [key, write] of writes)
    if (write !== null && write.value !== admissions.get(key)?.value) return false;
  return true;
}

/** Returns true if the transaction attaches a cache entry to a lease. A TTL is allowed. */
function attachesEntry({ keys, leases }: Keyspace, { writes }: TransactionView): boolean {
  for (const [key, write] of writes)
    if (write !== null && keys.isEntry(key) && leases.byId.has(write.lease)) return true;
  return false;
}

/**
 * Turns the puts of cache entries that cannot be stored into deletes, as if they were evicted at
 * once. An entry must not cause the transaction's other writes to be refused.
 */
function dropUnfitEntries(view: TransactionView, space: EntrySpace): void {
  for (const [key, write] of view.writes) {
    if (write === null || !view.committed.isEntry(key)) continue;
    if (space.take(key, write) !== null) view.delete(key);
  }
}

/** A view of the store with the transaction's buffered writes applied on top. */
class TransactionView implements QueueView {
  readonly committed: KeyTable;
  readonly queues: QueueTable;
  readonly level: number;
  readonly rules: QueueRules;
  readonly #leases: Leases;
  readonly isUnbounded: boolean;
  /** Set if the transaction is unbounded. */
  deletionBudget: DeletionBudget | null = null;
  /** The buffered writes by key. A null value means that the key is deleted. */
  readonly writes = new Map<string, StoredValue | null>();
  /** For each channel's key that `writes` deletes, the messages that the transaction had put there. */
  messages: Map<string, PublishOperation> | null = null;
  /**
   * The writes made by "admit" steps and by increments of counters, which count toward the rate
   * limits' share of the quota.
   */
  readonly admissions = new Map<string, KeyWrite>();
  /**
   * Written keys that do not exist in the store yet. They are sorted only when a range is first
   * read.
   */
  readonly #unorderedNewKeys: string[] = [];
  #orderedNewKeys: OrderedKeys | null = null;
  /**
   * Sorted set of the keys that `writes` deletes. It is built lazily by `countBelow`, its only
   * reader.
   */
  #deletedKeys: OrderedKeys | null = null;
  readonly jobKeys: string[] = [];
  readonly commitCalls: (() => void)[] = [];
  groupCaps: GroupCaps | null = null;
  coalescer: Coalescer | null = null;
  /** The expired job leases that the transaction has claimed, by queue. */
  crashes: Map<string, number> | null = null;
  /** The notes about completed jobs that the transaction has scheduled. */
  notes: CompletionNote[] | null = null;
  hasIndexWork = false;
  preview: { isExact: boolean } | null = null;
  /**
   * True if the transaction has written a key or value that exceeds the size limit. Request
   * validation cannot catch every such write. Queue steps derive new keys and values from stored
   * data, and any client can write that data. An oversized key would fail an assertion in the key
   * table and crash every replica.
   */
  hasOversizedWrite = false;
  roomBytes = Number.POSITIVE_INFINITY;
  hasWritten = false;
  hasPut = false;
  hasLease = false;
  /** Whether the transaction writes or deletes a cache entry. */
  hasEntry = false;
  /** Maximum number of keys that the transaction may visit in ranges (`#rangeKeys`). */
  rangeKeysMax: number;
  /** Number of keys visited in ranges so far. */
  #rangeKeys = 0;
  isRangeTooLarge = false;
  /** Approximate size of the replies so far. */
  replyBytes = 0;
  /** The portion of `replyBytes` that comes from list operations. */
  listBytes = 0;

  constructor({ keys, leases, queues, level }: Keyspace, isUnbounded: boolean) {
    this.level = level;
    this.rules = queueRulesAt(level);
    this.queues = queues;
    this.committed = keys;
    this.#leases = leases;
    this.isUnbounded = isUnbounded;
    this.rangeKeysMax = isUnbounded ? keys.limits.comparedKeysMax : keys.limits.txnRangeKeysMax;
  }

  get limits(): StoreLimits {
    return this.committed.limits;
  }

  get revision(): Revision {
    return this.hasWritten ? this.writeRevision : this.committed.revision;
  }

  get writeRevision(): Revision {
    return nextRevision(this.committed.revision);
  }

  get #newKeys(): OrderedKeys {
    if (this.#orderedNewKeys !== null) return this.#orderedNewKeys;
    this.#orderedNewKeys = new OrderedKeys();
    for (const key of this.#unorderedNewKeys) this.#orderedNewKeys.add(key);
    return this.#orderedNewKeys;
  }

  peek(key: string): StoredValue | undefined {
    const written = this.writes.get(key);
    if (written !== undefined) return written ?? undefined;
    // An entry's value is copied, because it is freed as soon as the commit changes the entry. A step
    // such as "take" writes the value to another key after that.
    return this.committed.isEntry(key) ? this.committed.get(key) : this.committed.peek(key);
  }

  /** Returns true if the key exists. Unlike `peek`, it never copies the value. */
  has(key: string): boolean {
    const written = this.writes.get(key);
    return written === undefined ? this.committed.has(key) : written !== null;
  }

  *keysFrom(from: string): Generator<string, undefined> {
    for (const key of mergeKeys(this.committed.keysFrom(from), this.#newKeys.keysFrom(from))) {
      this.#rangeKeys += 1;
      this.isRangeTooLarge ||= this.#rangeKeys > this.rangeKeysMax;
      if (this.isRangeTooLarge) return;
      yield key;
    }
  }

  countCommitted(prefix: string): number {
    return this.committed.countBetween(prefix, afterPrefix(prefix));
  }

  countBelow(prefix: string): number {
    const committed = this.countCommitted(prefix);
    if (!this.hasWritten) return committed;
    if (this.#deletedKeys === null) {
      this.#deletedKeys = new OrderedKeys();
      for (const [key, write] of this.writes) if (write === null) this.#deletedKeys.add(key);
    }
    const end = afterPrefix(prefix);
    const deleted = this.#deletedKeys.countBetween(prefix, end);
    return committed + this.#newKeys.countBetween(prefix, end) - deleted;
  }

  afterCommit(call: () => void): void {
    this.commitCalls.push(call);
  }

  allowIndexWork(): void {
    this.hasIndexWork = true;
    this.rangeKeysMax = Math.max(this.rangeKeysMax, this.limits.comparedKeysMax);
  }

  #onChanged(key: string): void {
    this.hasWritten = true;
    this.hasEntry ||= this.committed.isEntry(key);
    if (this.rules.enforcesLimits && affectsSlots(key)) this.jobKeys.push(key);
  }

  put(key: string, value: Uint8Array, lease: LeaseId, expiresAt?: number): void {
    const earlier = this.writes.get(key);
    if (earlier === null) this.#deletedKeys?.remove(key);
    if (earlier === null) this.messages?.delete(key);
    const stored = earlier ?? this.committed.headerOf(key);
    if (stored === undefined && earlier === undefined) {
      if (this.#orderedNewKeys === null) this.#unorderedNewKeys.push(key);
      else this.#orderedNewKeys.add(key);
    }
    const revision = this.writeRevision;
    const version = earlier?.version ?? nextVersion(stored?.version ?? 0);
    const written = { value, revision, created: stored?.created ?? revision, version, lease };
    const tag = lease === noLease ? undefined : this.#leases.byId.get(lease)?.tag;
    this.writes.set(key, withExpiry(withLeaseTag(written, tag), expiresAt));
    this.hasLease ||= lease !== noLease;
    this.hasPut = true;
    this.hasOversizedWrite ||=
      key.length > storeLimits.keyBytesMax || value.length > storeLimits.valueBytesMax;
    this.#onChanged(key);
  }

  /** Attaches a key that the transaction has written to a TTL. */
  setTtl(key: string, ttl: LeaseId): void {
    this.writes.set(key, { ...this.writes.get(key)!, lease: ttl });
  }

  /** `step` is set if a "publish" step has put the key's value. */
  delete(key: string, step?: PublishOperation): void {
    const message = this.level >= channelLevel && isChannelKey(key) && this.writes.get(key);
    if (message) {
      this.messages ??= new Map();
      this.messages.set(key, step ?? { kind: "publish", key, count: 1, value: message.value });
    }
    this.#deletedKeys?.add(key);
    this.writes.set(key, null);
    this.#onChanged(key);
  }
}

/**
 * Returns an upper bound for the keys with this prefix. Keys are binary strings, so U+0100 sorts
 * after every character that a key can contain.
 */
const afterPrefix = (prefix: string): string => `${prefix}\u0100`;

function selectBranch(
  view: TransactionView,
  { compare, success, failure }: Transaction,
  entry: EntryTime,
): SelectedBranch {
  const branch = isCompareTrue(view, compare, entry) ? "then" : "else";
  const operations = (branch === "then" ? success : failure).map((operation) =>
    operation.kind === "txn" ? selectBranch(view, operation, entry) : operation,
  );
  return { kind: "selected", branch, operations };
}

function runBranch(
  leases: TransactionLeases,
  view: TransactionView,
  { branch, operations }: SelectedBranch,
): Transacted | Refused {
  const replies: TxnOperationReply[] = [];
  for (let operationIndex = 0; operationIndex < operations.length; operationIndex++) {
    const operation = operations[operationIndex]!;
    if (operation.kind === "selected") {
      const reply = runBranch(leases, view, operation);
      if (reply.kind === "txn-refused") return { ...reply, operationIndex };
      replies.push(reply);
      continue;
    }
    const reply = runOperation(leases, view, operation);
    if (typeof reply === "string") return { kind: "txn-refused", reason: reply, operationIndex };
    replies.push(reply);
    view.replyBytes += replyBytes(reply);
    if (view.replyBytes > view.limits.txnReplyBytesMax)
      return { kind: "txn-refused", reason: "reply-too-large", operationIndex };
  }
  return { kind: "transacted", revision: view.revision, branch, replies };
}

/**
 * Runs one operation of a transaction. Returns its reply, or the reason why the transaction fails.
 */
function runOperation(
  leases: TransactionLeases,
  view: TransactionView,
  operation: Exclude<TxnOperation, Transaction>,
): TxnOperationReply | Refused["reason"] {
  const revision = view.writeRevision;
  const put = (key: string, value: Uint8Array, lease: LeaseId): void =>
    view.put(key, value, lease, leases.expiryOf(lease));
  switch (operation.kind) {
    case "get":
      return getKey(view, operation.key);
    case "list":
      return view.isUnbounded ? listWithinReply(view, operation) : listKeys(view, operation);
    case "abort":
      return "aborted";
    case "put": {
      const { key, value, expiry } = operation;
      const lease = leases.idFor(key, expiry);
      if (lease === null) return "no-such-lease";
      put(key, value, lease);
      return { kind: "written", revision, lease };
    }
    case "update": {
      const { key, value, expiry } = operation;
      const given = expiry?.kind === "keep" ? noLease : leases.idFor(key, expiry);
      if (given === null) return "no-such-lease";
      const stored = view.peek(key);
      if (stored === undefined) return "no-such-key";
      const lease = expiry?.kind === "keep" ? stored.lease : given;
      // The stored value is copied, because the commit may overwrite its bytes.
      put(key, value ?? stored.value.slice(), lease);
      return { kind: "written", revision, lease };
    }
    case "delete":
      if (!view.has(operation.key)) return { kind: "absent" };
      view.delete(operation.key);
      return { kind: "deleted", revision };
    case "publish":
      put(operation.key, operation.value, noLease);
      view.delete(operation.key, operation);
      return { kind: "deleted", revision };
    case "delete-range": {
      const keys = keysToDelete(view, operation, view.deletionBudget);
      if (keys === null) view.isRangeTooLarge = true;
      else for (const key of keys) view.delete(key);
      return { kind: "range-deleted", revision: view.revision, keys: keys?.length ?? 0 };
    }
    case "incr": {
      const stored = view.peek(operation.key);
      const result = incrementValue(stored?.value ?? null, operation.by);
      if (result.kind === "refused") return result.reason;
      const expiry = ownExpiryOf(operation);
      const takesExpiry =
        stored === undefined ||
        (stored.lease === noLease && expiresOnIncrement(operation.key, view.level));
      const lease = takesExpiry ? leases.idFor(operation.key, expiry)! : stored.lease;
      const value = encodeInteger(result.value);
      put(operation.key, value, lease);
      if (isCounter(view.level, operation.key))
        view.admissions.set(operation.key, { value, lease });
      return { kind: "incremented", revision, value: result.value };
    }
    case "sweep":
      return sweep(view, operation, leases);
    case "schedule":
      if (operation.coalesce !== undefined) {
        view.coalescer ??= new Coalescer(view, leases);
        return view.coalescer.apply(operation);
      }
      if (view.rules.groupIndex === "in-memory" && operation.group !== undefined) {
        view.groupCaps ??= new GroupCaps(view);
        // If the job's group has reached the `waitingPerGroup` limit, report the failure as
        // "out-of-range". Clients of earlier releases can decode that reason. The reason is also
        // unambiguous, because nothing else makes a "schedule" step fail with "out-of-range".
        if (!view.groupCaps.admit(operation)) return "out-of-range";
      }
      return runSchedule(leases, view, operation);
    case "take": {
      const queue = view.rules.enforcesLimits ? queueOfTake(operation) : undefined;
      if (queue === undefined) return runPlainTake(leases, view, operation);
      const context: QueueTake = { view, queue, admit: (step) => runAdmit(leases, view, step) };
      return applyScheduleStep(view, operation, leases, (step, now) =>
        takeJobs(context, step, now),
      );
    }
    case "admit":
      return runAdmit(leases, view, operation);
    default:
      return unreachable(operation);
  }
}

function runSchedule(leases: TransactionLeases, view: TransactionView, step: Schedule): TimedReply {
  const reply = applyScheduleStep(view, step, leases);
  const [item] = reply.items;
  const note = item && view.rules.expiresCompletedJobs ? noteOf(step, item.key) : null;
  if (note === null) return reply;
  view.notes ??= [];
  view.notes.push(note);
  return reply;
}

/** Runs a "take" step that does not claim a queue's waiting jobs. */
function runPlainTake(leases: TransactionLeases, view: TransactionView, step: Take): TimedReply {
  const reply = applyScheduleStep(view, step, leases);
  const count = reply.items.length;
  const queue = count > 0 && view.rules.countsCrashes ? queueOfExpiredLeases(step) : undefined;
  if (queue === undefined) return reply;
  view.crashes ??= new Map();
  view.crashes.set(queue, (view.crashes.get(queue) ?? 0) + count);
  return reply;
}

function runAdmit(
  leases: TransactionLeases,
  view: TransactionView,
  step: StoreAdmitStep,
): AdmittedReply {
  const { key } = step;
  const stored = view.peek(key);
  const window = stored && { value: stored.value, elapsedMs: leases.elapsedMs(stored.lease) };
  const isOfQueue = view.rules.enforcesLimits && parseQueueKey(key)?.kind === "limit";
  const { reply, value, ttlMs } = admit(step, window ?? null, view.level, isOfQueue);
  if (value?.length === 0) view.delete(key);
  else if (value !== null) {
    const lease = leases.newId(key, { kind: "ttl", ttlMs });
    view.put(key, value, lease, leases.expiryOf(lease));
    // Rate limits may use only a share of the quota, but a queue's rate window does not count
    // toward that share.
    if (!isOfQueue) view.admissions.set(key, { value, lease });
  }
  return reply;
}

function listWithinReply(view: TransactionView, operation: ListOperation): TxnOperationReply {
  const page = listKeys(view, operation);
  const bytes = replyBytes(page) + (page.continueAfter?.length ?? 0);
  if (view.listBytes + bytes > view.limits.valueBytesMax)
    return { ...page, items: [], continueAfter: "" };
  view.listBytes += bytes;
  return page;
}

/**
 * Maximum size of an unbounded transaction's reply that is cached in full. A larger reply is cached
 * without the results of its list operations. The limit is small enough for a session to cache the
 * replies to `sessionWindow` requests.
 */
const cachedReplyBytesMax = 2048;

/**
 * Returns the version of a reply that the store caches for retries. If the reply to an unbounded
 * transaction is large, the cached version omits the results of the list operations. A client that
 * retries then gets a partial reply instead of no reply, and can list the keys again.
 */
export function replyToCache(operation: Operation, reply: Reply): Reply {
  const isUnbounded = operation.kind === "txn" && operation.isUnbounded === true;
  if (!isUnbounded || reply.kind !== "transacted") return reply;
  return replyBytes(reply) > cachedReplyBytesMax ? withoutLists(reply) : reply;
}

function withoutLists(reply: TxnOperationReply): TxnOperationReply {
  if (reply.kind === "transacted") return { ...reply, replies: reply.replies.map(withoutLists) };
  return reply.kind === "listed" ? { ...reply, items: [], continueAfter: "" } : reply;
}

type Writes = ReadonlyMap<string, StoredValue | null>;

function changeBytes({ writes, messages, limits }: TransactionView): number {
  let bytes = writes.size * limits.changeHeaderBytes;
  for (const [key, write] of writes) bytes += key.length + (write?.value.length ?? 0);
  if (messages === null) return bytes;
  // A watch can get a put and a delete for each message. The last delete is among the writes.
  for (const [key, { count, value }] of messages)
    bytes += (2 * count - 1) * (limits.changeHeaderBytes + key.length) + value.length;
  return bytes;
}

const noAttachedKeys: ReadonlyMap<LeaseId, readonly string[]> = new Map();

function attachedKeys(writes: Writes): ReadonlyMap<LeaseId, readonly string[]> {
  const attached = new Map<LeaseId, string[]>();
  for (const [key, write] of writes) {
    if (write === null || write.lease === noLease) continue;
    const keys = attached.get(write.lease);
    if (keys === undefined) attached.set(write.lease, [key]);
    else keys.push(key);
  }
  return attached;
}

function commit(
  store: Keyspace,
  { writes, messages, commitCalls }: TransactionView,
  writeRevision: Revision,
): void {
  store.keys.advanceTo(writeRevision);
  const remaining = writes.entries();
  store.slices.add(writes.size, () => {
    const [key, write] = remaining.next().value!;
    const message = messages?.get(key);
    if (message !== undefined) recordMessages(store, message, writeRevision);
    else if (write === null) deleteKey(store, key, writeRevision);
    else putValue(store, key, write.value, { revision: writeRevision, lease: write.lease });
  });
  for (const call of commitCalls) store.slices.add(1, call);
}

/**
 * Evaluates an "exists" comparison on the prefix `place/GROUP~`, and returns null for any other
 * range. Workers use this comparison to check whether a schedule has an unfinished run. At feature
 * level 5 and above, no keys are stored under the prefix, so the answer comes from the job index.
 */
function holdsSlot(view: TransactionView, keys: KeyRange): boolean | null {
  if (view.rules.groupIndex === "stored") return null;
  const place = parsePlacePrefix(keys.prefix);
  if (place === null) return null;
  const group = view.queues.indexOf(place.queue)?.group(place.group);
  return group !== undefined && group.running + group.later > 0;
}

function isCompareTrue(view: TransactionView, compare: Compare, entry: EntryTime): boolean {
  switch (compare.kind) {
    case "exists":
      if (typeof compare.keys === "string") return view.has(compare.keys);
      return holdsSlot(view, compare.keys) ?? !valuesIn(view, compare.keys).next().done;
    case "number": {
      const { field, relation, operand } = compare;
      // The most common condition compares one key's revision, so that case has a fast path that
      // does not copy the key's value. Conditions are evaluated before the transaction writes
      // anything, so it is safe to read the committed keys directly.
      if (field === "revision" && typeof compare.keys === "string")
        return satisfies(view.committed.revisionOf(compare.keys) - operand, relation);
      if (field === "count")
        return satisfies([...valuesIn(view, compare.keys)].length - operand, relation);
      if (field === "delay") {
        const delayMs = typeof compare.keys === "string" ? delayOf(view, compare.keys, entry) : 0;
        return satisfies(delayMs - operand, relation);
      }
      const orderOf = (stored: KeyMetadata): number =>
        field === "lease" ? compareLeases(stored, compare) : stored[field] - operand;
      // The first mismatch already determines the result, but only an unbounded transaction may
      // stop the loop early. Any other transaction is rejected as too large if it visits too many
      // keys, so the loop must visit every key to get the full count.
      let isEmpty = true;
      let isTrue = true;
      for (const stored of valuesIn(view, compare.keys)) {
        isEmpty = false;
        isTrue &&= satisfies(orderOf(stored), relation);
        if (!isTrue && view.isUnbounded) break;
      }
      return isEmpty ? satisfies(orderOf(noKey), relation) : isTrue;
    }
    case "value": {
      const { relation, value } = compare;
      let isEmpty = true;
      for (const stored of valuesIn(view, compare.keys)) {
        if (!satisfies(compareBytes(stored.value, value), relation)) return false;
        isEmpty = false;
      }
      return !isEmpty || relation === "!=";
    }
    case "not":
      return !isCompareTrue(view, compare.operand, entry);
    case "and":
      return compare.operands.every((operand) => isCompareTrue(view, operand, entry));
    case "or":
      return compare.operands.some((operand) => isCompareTrue(view, operand, entry));
    default:
      return unreachable(compare);
  }
}

const noKey: KeyMetadata = {
  revision: noRevision,
  created: noRevision,
  version: 0,
  lease: noLease,
};

/**
 * Compares a key's lease with the operand. Two leases are equal if their internal 48-bit IDs match.
 * Otherwise, the leases are ordered by the 64-bit IDs that etcd clients see.
 */
function compareLeases(
  stored: KeyMetadata,
  { operand, leaseTag }: Extract<Compare, { kind: "number" }>,
): number {
  if (stored.lease === operand) return 0;
  return Number(joinLeaseId(stored) - joinLeaseId({ lease: operand, leaseTag }));
}

/**
 * Yields the stored values for `keys`, which is either a single key or a range. Yields nothing for
 * a key that does not exist.
 */
function* valuesIn(view: KeyView, keys: string | KeyRange): Generator<StoredValue> {
  if (typeof keys === "string") {
    const stored = view.peek(keys);
    if (stored !== undefined) yield stored;
    return;
  }
  for (const key of view.keysFrom(firstKey(keys))) {
    if (!isInRange(keys, key)) return;
    const stored = view.peek(key);
    if (stored !== undefined) yield stored;
  }
}

/**
 * Returns true if a comparison result satisfies `relation`. `comparison` is negative, zero or
 * positive if the left operand is less than, equal to or greater than the right one.
 */
function satisfies(comparison: number, relation: ComparisonOperator): boolean {
  switch (relation) {
    case "=":
      return comparison === 0;
    case "!=":
      return comparison !== 0;
    case "<":
      return comparison < 0;
    case "<=":
      return comparison <= 0;
    case ">":
      return comparison > 0;
    case ">=":
      return comparison >= 0;
    default:
      return unreachable(relation);
  }
}

/** Compares two byte arrays lexicographically, in the same order as keys. */
function compareBytes(a: Uint8Array, b: Uint8Array): number {
  if (bytesEqual(a, b)) return 0;
  const shorter = Math.min(a.length, b.length);
  for (let at = 0; at < shorter; at++) {
    const difference = (a[at] ?? 0) - (b[at] ?? 0);
    if (difference !== 0) return difference;
  }
  return a.length - b.length;
}
