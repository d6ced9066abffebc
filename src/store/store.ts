/**
 * The state that Raft replicates: keys, sessions and leases. The result of `applyCommand` depends
 * only on the store and the log entry, so replicas that have applied the same entries have
 * identical stores. For speed, `applyCommand` modifies the store in place.
 */

import { assert, unreachable } from "../base/assert.ts";
import { bytesEqual } from "../base/bytes.ts";
import {
  type FeatureLevel,
  idLimits,
  type Millis,
  millis,
  nextRevision,
  noRevision,
  previousRevision,
  type Revision,
} from "../base/ids.ts";
import { firstLevel, momentsLevel } from "../machine/feature-level.ts";
import type { Capacity } from "../machine/quota.ts";
import {
  cacheReply,
  createSessions,
  lookupRequest,
  registerSession,
  type Sessions,
} from "../machine/sessions.ts";
import type { EntryPosition } from "../machine/state-machine.ts";
import { cacheCheckLevel } from "../operations/cache-check.ts";
import { tagKeysOf } from "../operations/cache-tags.ts";
import type { TimeCommand } from "../operations/clock-operations.ts";
import {
  type HistoryItem,
  isConditionMet,
  isInRange,
  isReversedList,
  type KeyExpiry,
  type KeyRange,
  type LeaseId,
  noLease,
  type Operation,
  ownExpiryOf,
  type ReadOperation,
  type Reply,
  type StoreCommand,
  type StoredValue,
  type StoreLimits,
  type UpdateOperation,
  type WriteOperation,
} from "../operations/command.ts";
import { canChangeStore, isReadOperation } from "../operations/declarations.ts";
import { noIdentity, type StoreIdentity } from "../operations/identity.ts";
import { encodeInteger, expiresOnIncrement, incrementValue } from "../operations/increment.ts";
import { isJoined, splitChange } from "../operations/joined-messages.ts";
import { limitsAt } from "../operations/levels.ts";
import { type Lineage, noLineage } from "../operations/lineage.ts";
import { isPlainPut } from "../operations/plain-put.ts";
import { affectsSlots, queueRulesAt } from "../operations/queues/queue-rules.ts";
import { sizeRulesAt } from "../operations/sizes/size-rules.ts";
import type { UserAnswer } from "../operations/user-commands.ts";
import type { ClientUrls } from "../protocol/client-urls.ts";
import {
  AccessTable,
  type Actor,
  applyAccessChange,
  listPrincipals,
} from "./access/access-table.ts";
import { actorOfAuthor, isDenial } from "./access/actors.ts";
import { authorize, isLeaseVisible } from "./access/permissions.ts";
import { answerUserQuery, applyUserChange } from "./access/user-operations.ts";
import { checkEntry } from "./caches/check-entry.ts";
import { affectsKeptMessages, keepMessages } from "./caches/keep-messages.ts";
import { compactReservedChanges } from "./caches/reserved-prefix.ts";
import { applyTaggedPut } from "./caches/tagged-put.ts";
import { WriteLog } from "./caches/write-log.ts";
import { applyJump, applyRestoreStep, applyStoreId } from "./identity.ts";
import { countKeys } from "./keys/count.ts";
import {
  createDeletionBudget,
  createKeyspace,
  deleteKey,
  deleteKeys,
  deleteUnboundedRange,
  firstKey,
  getKey,
  type Keyspace,
  keysToDelete,
  listKeys,
  listKeysReversed,
  planUnboundedDeletion,
  putValue,
  recordMessages,
  viewAt,
} from "./keys/keyspace.ts";
import { measurePrefixes } from "./keys/prefix-sizes.ts";
import { cacheIntervals, rateLimitIntervals } from "./keys/range-sizes.ts";
import { keepHistory, limitHistory, type Retention } from "./keys/retention.ts";
import { convertLeases, listLeasesAndTtls } from "./leases/key-ttls.ts";
import {
  applyLeaseCommand,
  type EntryContext,
  expireLeases,
  leaseForPut,
  renewLeases,
} from "./leases/lease-commands.ts";
import { hasLease, type Lease, listLeaseKeys } from "./leases/leases.ts";
import { TransactionLeases } from "./leases/transaction-leases.ts";
import { dropPayloads } from "./old-levels/level-5-payloads.ts";
import { answerQueueQuery } from "./queues/queries.ts";
import { replyBytes } from "./reply-bytes.ts";
import { admitWrite } from "./space/admit-write.ts";
import { EntrySpace } from "./space/entry-space.ts";
import { evictForDeletion, trimCaches, usageOf } from "./space/eviction.ts";
import { refuseAuthor, type StoreFull } from "./space/quota.ts";
import { isCounter } from "./space/rate-limit-share.ts";
import { reportedKeyBytes } from "./space/reported-usage.ts";
import { changeCharges, changeQuota } from "./space/reserve.ts";
import {
  realTime,
  type StoreClock,
  setClock,
  shiftBetween,
  timeOfDay,
  unsetClock,
  useClock,
  wallClockTimeOf,
} from "./time/clock.ts";
import {
  createRevisionTimes,
  markTime,
  type RevisionTimes,
  withTimesOfChanges,
} from "./time/revision-times.ts";
import { applyTransaction, replyToCache } from "./transaction.ts";

export type Store = Keyspace & {
  readonly sessions: Sessions<Reply>;
  /** Cluster time of the last applied command. */
  time: Millis;
  clock: StoreClock;
  readonly revisionTimes: RevisionTimes;
  retention: Retention | null;
  /** The limits of the store's feature level. The quota can lower some of them further. */
  levelLimits: StoreLimits;
  clientUrls: ClientUrls;
  readonly access: AccessTable;
  identity: StoreIdentity;
  lineage: Lineage;
  readonly cacheWrites: WriteLog;
};

/**
 * Creates an empty store at the first feature level. `hashSeed` is the seed for hashing keys (see
 * `HashIndex`).
 */
export function createStore(changedLimits: Partial<StoreLimits> = {}, hashSeed?: number): Store {
  const limits = { ...limitsAt(firstLevel), ...changedLimits };
  const sessions = createSessions<Reply>(limits, replyBytes);
  const keyspace = createKeyspace(limits, hashSeed);
  const store: Store = {
    ...keyspace,
    sessions,
    time: millis(0),
    clock: unsetClock,
    revisionTimes: createRevisionTimes(),
    retention: null,
    levelLimits: limits,
    clientUrls: [],
    access: new AccessTable(keyspace.keys.sizes, keyspace.authors),
    identity: noIdentity,
    lineage: noLineage,
    cacheWrites: new WriteLog(),
  };
  store.keys.expiryOf = (lease) => {
    const ttl = store.leases.ttls.get(lease);
    return ttl && wallClockTimeOf(store.clock, ttl.deadline);
  };
  return store;
}

/**
 * Switches the store to a feature level and its limits. Only the simulator and tests pass custom
 * limits.
 */
export function setLevel(
  store: Store,
  level: FeatureLevel,
  limits: StoreLimits = limitsAt(level),
): void {
  beginLevel(store, level, limits);
  while (store.slices.hasWork) store.slices.advance();
}

/** Like `setLevel`, but may leave unfinished work in `store.slices`. */
export function beginLevel(store: Store, level: FeatureLevel, limits: StoreLimits): void {
  assert(level >= store.level, "the feature level never decreases");
  changeCharges(store, { level });
  store.queues.setLevel(level, store.slices);
  store.levelLimits = limits;
  updateLimits(store);
  const { keys, queues, slices } = store;
  const before = keys.sizeRules;
  const after = sizeRulesAt(level);
  const opensCaches = after.hasCaches && !before.hasCaches;
  if (opensCaches) compactReservedChanges(store);
  keys.sizeRules = after;
  if (opensCaches) openCaches(store);
  if (after.hasWindowCounters && !before.hasWindowCounters) adoptWindowCounters(store);
  if (after.keyOverheadBytes === before.keyOverheadBytes && after.keyCopies === before.keyCopies)
    return keys.sizes.count(keys, slices);
  keys.sizes.recount(keys, slices);
  queues.recount(before, slices);
}

function openCaches({ keys, access, slices }: Store): void {
  keys.sizes.track(cacheIntervals);
  access.coverCaches();
  // The leader does not raise the level while the prefix holds keys. Applying a log must not depend
  // on that check, though.
  const { from, to } = cacheIntervals[0]!;
  const remaining = keys.keysFrom(from);
  slices.add(keys.countBetween(from, to), () => keys.adoptEntry(remaining.next().value!));
}

function adoptWindowCounters({ keys, slices }: Store): void {
  const { from, to } = rateLimitIntervals[0]!;
  const remaining = keys.keysFrom(from);
  slices.add(keys.countBetween(from, to), () => keys.adoptWindowCounter(remaining.next().value!));
}

export function setQuota(store: Store, quota: Capacity): void {
  changeQuota(store, quota);
  updateLimits(store);
}

function updateLimits(store: Store): void {
  const { levelLimits, quota } = store;
  const historyBytes = quota?.historyBytes ?? Number.POSITIVE_INFINITY;
  const limits = {
    ...levelLimits,
    historyBytesMax: Math.min(levelLimits.historyBytesMax, historyBytes),
    replyBytesMax: Math.min(levelLimits.replyBytesMax, historyBytes / 2),
  };
  store.keys.limits = limits;
  store.leases.limits = limits;
  store.sessions.limits = limits;
}

export function applyCommand(store: Store, at: EntryPosition, command: StoreCommand): Reply {
  const reply = beginCommand(store, at, command);
  while (store.slices.hasWork) store.slices.advance();
  return reply;
}

/** Like `applyCommand`, but may leave unfinished work in `store.slices`. */
export function beginCommand(
  store: Store,
  { index, time }: EntryPosition,
  command: StoreCommand,
): Reply {
  store.time = time;
  markTime(store);
  limitHistory(store);
  const author = "author" in command ? command.author : undefined;
  const actor = author === undefined ? null : actorOfAuthor(store.access, author);
  if (actor !== null && isDenial(actor)) return { kind: "denied", denial: actor };
  store.keys.author = actor?.author ?? 0;
  store.keyQuota = actor?.quota ?? null;
  if (command.kind === "request" && !isPlainPut(command)) store.clock = useClock(store.clock);
  const { clock } = store;
  // `revision` is used only if the command changes a key.
  const context = {
    index,
    time,
    clock,
    level: store.level,
    revision: nextRevision(store.keys.revision),
    owner: actor?.owner,
  };
  const usage = usageOf(store);
  const reply = runCommand(store, context, command, actor);
  trimCaches(store, usage, context.revision);
  return reply;
}

function runCommand(
  store: Store,
  context: EntryContext,
  command: StoreCommand,
  actor: Actor | null,
): Reply {
  const { index, time } = context;
  switch (command.kind) {
    case "register": {
      const session = registerSession(store.sessions, index, time);
      if (actor !== null) store.sessions.byId.get(session)!.owner = actor.owner;
      return { kind: "registered", session };
    }
    case "request":
      return applyRequest(store, context, command, actor);
    case "expire": {
      const reply = expireLeases(store, context, command.leases);
      store.slices.add(1, () => dropPayloads(store, context.revision));
      return reply;
    }
    case "client-urls":
      store.clientUrls = command.members;
      return { kind: "done" };
    case "store-id":
      applyStoreId(store, index, command);
      return { kind: "done" };
    case "time":
      applyTime(store, command);
      return { kind: "done" };
    case "quota":
      setQuota(store, command.quota);
      return { kind: "done" };
    default:
      return unreachable(command);
  }
}

function applyTime(store: Store, command: TimeCommand): void {
  const before = store.clock;
  store.clock = setClock(before, store.time, command, store.level);
  if (!before.isSet) return convertLeases(store, store.clock);
  const shiftMs = shiftBetween(before, store.clock);
  if (shiftMs === 0 || store.level < momentsLevel) return;
  store.leases.ttls.shiftFixedDeadlines(shiftMs);
  // The total may safely wrap around, because clients only compare it with an earlier reading.
  const shiftedMs = ((before.shiftedMs ?? 0) + Math.abs(shiftMs)) % idLimits.uint48Max;
  store.clock = { ...store.clock, shiftedMs };
}

function applyRequest(
  store: Store,
  context: EntryContext,
  command: Extract<StoreCommand, { kind: "request" }>,
  actor: Actor | null,
): Reply {
  const isOnBehalf = command.author?.isOnBehalf === true;
  if (actor !== null && !isOnBehalf) {
    const session = store.sessions.byId.get(command.session);
    if (session !== undefined && session.owner !== actor.owner)
      return { kind: "denied", denial: { kind: "session", name: actor.name } };
  }
  const lookup = lookupRequest(store.sessions, command, context.time);
  if (lookup.kind === "reply") return lookup.reply;
  const { operation, sequence } = command;
  const denial = actor && authorize({ actor, isOnBehalf, leases: store.leases }, operation);
  const denied: Reply | null = denial && { kind: "denied", denial };
  // Do not cache the reply to a read. It can be large, and if the client retries, it is safe to run
  // the read again.
  if (isReadOperation(operation)) return denied ?? readStore(store, operation, store.time, actor);
  if (denied === null && store.level >= cacheCheckLevel)
    store.cacheWrites.addOperation(operation, context.index);
  const reply = denied ?? applyWrite(store, context, operation);
  if (canChangeStore(operation))
    cacheReply(store.sessions, lookup, sequence, replyToCache(operation, reply));
  return reply;
}

function applyWrite(store: Store, context: EntryContext, operation: WriteOperation): Reply {
  const { revision } = context;
  const { keys } = store;
  const admitChange = (key: string, stored: StoredValue, value: Uint8Array): StoreFull | null =>
    admitWrite(
      store,
      { key, value, lease: stored.lease, replacedLength: stored.value.length },
      revision,
    );
  switch (operation.kind) {
    case "put":
    case "tagged-put":
      return applyConditionalPut(store, context, operation);
    case "update":
      return applyUpdate(store, context, operation);
    case "delete":
      if (needsIndexUpdate(store, operation.key)) return applyAsStep(store, context, operation);
      return deleteKey(store, operation.key, revision)
        ? { kind: "deleted", revision }
        : { kind: "absent" };
    case "delete-range": {
      if (needsIndexUpdate(store, firstKey(operation)))
        return applyAsStep(store, context, operation);
      if (operation.isUnbounded) return applyUnboundedDelete(store, operation, revision);
      const deleted = keysToDelete(keys, operation, null);
      if (deleted === null) return { kind: "range-too-large" };
      deleteKeys(store, deleted, revision);
      return { kind: "range-deleted", revision: keys.revision, keys: deleted.length };
    }
    case "cas": {
      const { key, expected, value } = operation;
      const stored = keys.peek(key);
      if (stored === undefined) return { kind: "condition-failed", revision: noRevision };
      if (!bytesEqual(stored.value, expected)) {
        return { kind: "condition-failed", revision: stored.revision };
      }
      const { lease } = stored;
      const full = admitChange(key, stored, value);
      if (full !== null) return full;
      putValue(store, key, value, { revision, lease });
      return { kind: "written", revision, lease };
    }
    case "incr": {
      const { key, by } = operation;
      const stored = keys.peek(key);
      const result = incrementValue(stored?.value ?? null, by);
      if (result.kind === "refused") {
        const { reason } = result;
        return { kind: "not-incremented", reason, revision: stored?.revision ?? noRevision };
      }
      if (isCounter(store.level, key)) return applyAsStep(store, context, operation);
      const value = encodeInteger(result.value);
      const expiry = ownExpiryOf(operation);
      const addsExpiry =
        expiry !== null && stored?.lease === noLease && expiresOnIncrement(key, store.level);
      // A lease that was converted from file format 1 may already exceed the lease limits.
      // Incrementing an existing key therefore does not check the key's lease against those limits.
      const lease =
        stored === undefined || addsExpiry
          ? leaseForPut(store, context, { key, value, expiry })
          : (admitChange(key, stored, value) ?? stored.lease);
      if (typeof lease !== "number") return lease;
      putValue(store, key, value, { revision, lease });
      return { ...result, revision };
    }
    case "txn":
      return applyTransaction(store, context, operation);
    case "publish":
      // No quota refuses messages, because they leave at most a cache entry behind.
      recordMessages(store, operation, revision);
      if (affectsKeptMessages(store, operation)) {
        const leases = new TransactionLeases(store.leases, context);
        keepMessages(store, [operation], { revision, leases, space: new EntrySpace(store) });
      }
      return { kind: "transacted", revision, branch: "then", replies: [] };
    case "schedule":
    case "take":
    case "sweep":
    case "admit": {
      const compare = { kind: "and", operands: [] } as const;
      return applyWrite(store, context, {
        kind: "txn",
        compare,
        success: [operation],
        failure: [],
      });
    }
    case "access": {
      const { change } = operation;
      const full = store.access.addsAuthor(change) ? refuseAuthor(store) : null;
      if (full !== null) return full;
      if (change.kind === "users")
        return usersReply(applyUserChange(store.access, context.index, change.change));
      const answer = applyAccessChange(store.access, context.index, change);
      keys.sizes.count(keys, store.slices);
      return { kind: "access", answer };
    }
    case "noop":
      return { kind: "done" };
    case "abort":
      return { kind: "txn-refused", reason: "aborted", operationIndex: 0 };
    case "keep-history":
      keepHistory(store, operation.durationMs);
      return { kind: "history-kept" };
    case "compact": {
      const requested = operation.revision;
      if (requested < keys.compactRevision || requested > keys.revision)
        return { kind: "revision-unavailable", revision: requested };
      keys.compact(requested);
      return { kind: "compacted", revision: requested };
    }
    case "jump":
      return applyJump(store, context, operation);
    case "restore-begin":
    case "restore-end":
      return applyRestoreStep(store, context, operation);
    case "lease-grant":
    case "lease-revoke":
    case "lease-keep-alive":
      return applyLeaseCommand(store, context, operation);
    case "leases-keep-alive":
      return renewLeases(store, context, operation.leases);
    default:
      return unreachable(operation);
  }
}

function applyUnboundedDelete(store: Store, range: KeyRange, revision: Revision): Reply {
  const budget = createDeletionBudget(store);
  const count = planUnboundedDeletion(store, range, budget);
  if (count === null) return { kind: "range-too-large" };
  evictForDeletion(store, budget, { revision, isSpared: (key) => isInRange(range, key) });
  deleteUnboundedRange(store, range, { count, revision });
  return { kind: "range-deleted", revision: store.keys.revision, keys: count };
}

/**
 * Returns true if deleting this key must also update a queue's bookkeeping. The update frees a
 * job's concurrency slot even when an operator deletes the job's key directly.
 */
const needsIndexUpdate = (store: Store, key: string): boolean =>
  queueRulesAt(store.level).enforcesLimits && affectsSlots(key);

/**
 * Applies a delete as a one-step transaction, because only transactions update a queue's
 * bookkeeping.
 */
function applyAsStep(
  store: Store,
  context: EntryContext,
  step: Extract<Operation, { kind: "delete" | "delete-range" | "incr" }>,
): Reply {
  const reply = applyTransaction(store, context, {
    kind: "txn",
    compare: { kind: "and", operands: [] },
    success: [step],
    failure: [],
    ...("isUnbounded" in step && step.isUnbounded ? { isUnbounded: true } : {}),
  });
  return reply.kind === "transacted" ? reply.replies[0]! : reply;
}

const usersReply = (answer: UserAnswer): Reply => ({
  kind: "access",
  answer: { kind: "users", answer },
});

function applyConditionalPut(
  store: Store,
  context: EntryContext,
  put: Extract<Operation, { kind: "put" | "tagged-put" }>,
): Reply {
  const { key, value, condition, expiry } = put;
  if (condition.kind !== "always") {
    const current = store.keys.revisionOf(key);
    const since = condition.kind === "revision" ? condition.unwrittenSince : undefined;
    const named = put.kind === "put" ? [key] : [key, ...tagKeysOf(put)];
    const isOutdated =
      since !== undefined && named.some((one) => store.cacheWrites.writtenAt(one) > since);
    if (isOutdated || !isConditionMet(condition, current))
      return { kind: "condition-failed", revision: current };
  }
  if (put.kind === "tagged-put") return applyTaggedPut(store, context, put);
  const lease = leaseForPut(store, context, { key, value, expiry });
  if (typeof lease !== "number") return lease;
  const { revision } = context;
  putValue(store, key, value, { revision, lease });
  return { kind: "written", revision, lease };
}

const expiryOf = (lease: LeaseId): KeyExpiry | null =>
  lease === noLease ? null : { kind: "lease", lease };

/**
 * Applies an "update" operation. If both the lease and the key are missing, the reply reports the
 * missing lease, as etcd does.
 */
function applyUpdate(store: Store, context: EntryContext, operation: UpdateOperation): Reply {
  const { key, condition, expiry } = operation;
  if (expiry?.kind === "lease" && !hasLease(store.leases, expiry.lease))
    return { kind: "lease-unknown", lease: expiry.lease };
  const stored = store.keys.peek(key);
  if (stored === undefined) return { kind: "absent" };
  return applyConditionalPut(store, context, {
    kind: "put",
    key,
    // The stored value is copied, because the write may overwrite its bytes.
    value: operation.value ?? stored.value.slice(),
    condition,
    expiry: expiry?.kind === "keep" ? expiryOf(stored.lease) : expiry,
  });
}

/**
 * Executes a read and returns a reply that contains copies of the values. `now` is the current
 * cluster time and defaults to the time of the last applied command. The caller must already have
 * checked the rights of `actor`. However, this function itself filters lease listings for `actor`.
 */
export function readStore(
  store: Store,
  operation: ReadOperation,
  now: Millis = store.time,
  actor: Actor | null = null,
): Reply {
  const { keys, leases } = store;
  if (operation.kind === "leases") {
    const reader =
      actor === null || actor.user?.isRoot === true
        ? null
        : {
            readable: actor.rights.read,
            isVisible: (lease: Lease) => isLeaseVisible(actor, lease),
          };
    return { kind: "leases-listed", now, ...listLeasesAndTtls(store, operation, reader) };
  }
  if (operation.kind === "access-read") {
    // Only "users" and "principals" are answered here. The other queries depend on the caller, so
    // store-access.ts handles them.
    const { query } = operation;
    if (query.kind === "users")
      return usersReply(answerUserQuery(store.access.users, query.query, actor));
    if (query.kind !== "principals") return { kind: "access", answer: { kind: "missing" } };
    const answer = listPrincipals(store.access, query, (quota) => reportedKeyBytes(store, quota));
    return { kind: "access", answer };
  }
  if (operation.kind === "identity") return { kind: "identity", identity: store.identity };
  if (operation.kind === "time") {
    const { clock } = store;
    const shifts = operation.withShifts === true ? { shiftedMs: clock.shiftedMs ?? 0 } : {};
    return {
      kind: "time",
      unixMs: timeOfDay(clock, now),
      realTime: realTime(clock, now),
      ...shifts,
    };
  }
  if (operation.kind === "lease-keys")
    return { kind: "lease-keys-listed", ...listLeaseKeys(leases, operation) };
  if (operation.kind === "queue-query") return answerQueueQuery(store, operation, now);
  if (operation.kind === "cache-check") return checkEntry(store, operation);
  if (operation.kind === "sizes") return measurePrefixes(store, operation);
  if (operation.kind === "history") return withTimesOfChanges(store, readHistory(store, operation));
  const view = viewAt(keys, operation.revision);
  if (view === null) return { kind: "revision-unavailable", revision: operation.revision };
  if (operation.kind === "count") return countKeys(keys, view, operation);
  if (isReversedList(operation))
    return withTimesOfChanges(store, listKeysReversed(keys, view, operation));
  const reply = operation.kind === "get" ? getKey(view, operation.key) : listKeys(view, operation);
  return withTimesOfChanges(store, reply);
}

function readHistory(
  { keys, access }: Store,
  { key, before, limit }: Extract<ReadOperation, { kind: "history" }>,
): Reply {
  const items: HistoryItem[] = [];
  let bytes = 0;
  let hasMore = false;
  const last = before === noRevision ? keys.revision : previousRevision(before);
  for (const { authorNumber, ...stored } of keys.versionsOf(key, last)) {
    const versions = splitChange(stored).reverse();
    bytes += key.length + (stored.value?.length ?? 0);
    const isFull = items.length + versions.length > limit || bytes > keys.limits.listBytesMax;
    hasMore = items.length > 0 && isFull;
    // The next page begins below a revision, so joined messages and their delete move there whole.
    // If they are the first on this page, the limit cuts them off.
    const isCutOff = hasMore && isJoined(stored) && items.length === 1;
    if (hasMore && isJoined(stored) && !isCutOff) items.pop();
    if (hasMore && !isCutOff) break;
    const author = authorNumber === undefined ? undefined : access.authors[authorNumber - 1];
    for (const version of versions.slice(0, limit - items.length)) {
      const item = { ...version, value: version.value?.slice() ?? null };
      items.push(author === undefined ? item : { ...item, author });
    }
    if (hasMore) break;
  }
  const { compactRevision: compacted, revision } = keys;
  return { kind: "history", compacted, revision, items, hasMore };
}
