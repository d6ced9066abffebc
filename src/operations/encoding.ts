/**
 * Encodes and decodes commands, their operations, and their replies.
 *
 * The client encodes each command. The encoded bytes go unchanged into the log, to disk and to the
 * other nodes. Each node decodes the bytes when it applies the log entry. The encoding is therefore
 * part of the file format, and every later release must be able to decode it.
 *
 * All nodes of a release must accept and reject exactly the same bytes. Otherwise, the nodes'
 * stores would diverge.
 */

import { assert } from "../base/assert.ts";
import { idLimits, type Millis } from "../base/ids.ts";
import { entryLimits } from "../protocol/entry.ts";
import { packer } from "../protocol/messagepack.ts";
import { capacitySchema, clientUrlsSchema } from "../protocol/peer-messages.ts";
import {
  array,
  boolean,
  byteString,
  bytes,
  index,
  integer,
  node,
  nullable,
  oneOf,
  optional,
  positive,
  recursive,
  revision,
  Schema,
  struct,
  term,
  text,
  uint,
  uint32,
  union,
} from "../protocol/schema.ts";
import { accessAnswerSchema, accessChangeSchema, accessQuerySchema } from "./access-commands.ts";
import {
  commandOffset,
  decodeAuthor,
  encodeAuthor,
  hasAuthor,
  withAuthor,
} from "./author-header.ts";
import { hasValidTags, tagLimits } from "./cache-tags.ts";
import { isChannelKey } from "./channel-keys.ts";
import {
  type Compare,
  type ComparedField,
  type ComparisonOperator,
  type DerivedField,
  type HistoryItem,
  isReversedList,
  type KeyRange,
  type KeyVersion,
  type Operation,
  type PublishOperation,
  type PutCondition,
  putOperation,
  type Reply,
  type StoreCommand,
  storeLimits,
  type TxnOperation,
  type TxnOperationReply,
  type TxnRefusal,
} from "./command.ts";
import { isTxnOperation } from "./declarations.ts";
import { denialSchema } from "./denial.ts";
import { identitySchema, markSchema, storeIdSchema, successorSchema } from "./identity.ts";
import type { IncrementError } from "./increment.ts";
import { isWellJoined } from "./joined-messages.ts";
import { canKeep } from "./kept-messages.ts";
import { leaseTagMax } from "./lease-tags.ts";
import { expiryTtlsMax } from "./limits.ts";
import { decodePutKey, decodePutValue, isPlainPut, viewPlainPut, writePut } from "./plain-put.ts";
import type { QueueLimits } from "./queues/queue-limits.ts";
import type { BlockCause } from "./queues/queue-operations.ts";
import { hasThirdLevelField, type TimedStep } from "./queues/timed-steps.ts";
import { validateOperation } from "./validation.ts";

const { keyBytesMax, valueBytesMax, listKeysMax, txnOperationsMax, incrementMax } = storeLimits;

/**
 * Maximum encoded size of one operation or comparison in a transaction, excluding its key and
 * value.
 */
const partHeaderBytesMax = 64;
assert(
  storeLimits.requestBytesMax +
    (txnOperationsMax + storeLimits.compareNodesMax) * partHeaderBytesMax <=
    entryLimits.bodyBytesMax,
  "the largest transaction fits into an entry",
);

export const key = byteString(keyBytesMax);
export const value = bytes(valueBytesMax);
const lease = uint;
const leaseTag = optional(integer(1, leaseTagMax));
const times = { expiresAt: optional(positive), changedAt: optional(uint) };
const isSet = boolean.where((flag) => flag) as Schema<true>;
const isUnbounded = optional(isSet);
const renewedLeases = array(lease, storeLimits.renewedLeasesMax);
const ttlMs = uint;
const time = integer<Millis>(0, idLimits.uint48Max);

const timeScale = nullable(oneOf({ real: 0, cluster: 1 }));

const condition: Schema<PutCondition> = union({
  always: [0, {}],
  absent: [1, {}],
  revision: [2, { revision, unwrittenSince: optional(index) }],
});
const expiries = {
  ttl: [0, { ttlMs }],
  lease: [1, { lease }],
  at: [3, { expiresAt: uint, ttlMs: optional(ttlMs) }],
} as const;
const expiry = union(expiries);
const updateExpiry = union({ ...expiries, keep: [2, {}] });
const range = { prefix: key, from: key, to: key };

const keySelection: Schema<string | KeyRange> = union({
  one: [0, { key }],
  range: [1, range],
}).convert(
  (keys) => (typeof keys === "string" ? { kind: "one", key: keys } : { kind: "range", ...keys }),
  (decoded) => {
    if (decoded.kind === "one") return decoded.key;
    const { prefix, from, to } = decoded;
    return { prefix, from, to };
  },
);

const relation = oneOf<ComparisonOperator>({ "=": 0, "!=": 1, "<": 2, "<=": 3, ">": 4, ">=": 5 });
const comparedField = oneOf<ComparedField | DerivedField>({
  revision: 0,
  created: 1,
  version: 2,
  lease: 3,
  count: 4,
  delay: 5,
});
const compares = array(
  recursive(() => compare),
  storeLimits.compareNodesMax,
);
const compare: Schema<Compare> = union({
  exists: [0, { keys: keySelection }],
  number: [1, { field: comparedField, keys: keySelection, relation, operand: uint, leaseTag }],
  value: [2, { keys: keySelection, relation, value }],
  not: [3, { operand: recursive(() => compare) }],
  and: [4, { operands: compares }],
  or: [5, { operands: compares }],
});

const by = integer(-incrementMax, incrementMax);
const txnOperations: Schema<readonly TxnOperation[]> = array(
  recursive(() => uncheckedOperation).convert<TxnOperation>(
    (operation) => operation,
    (decoded) => (isTxnOperation(decoded) ? decoded : undefined),
  ),
  txnOperationsMax,
);

const operationFields = {
  noop: [0, {}],
  put: [1, { key, value, condition, expiry: nullable(expiry) }],
  delete: [2, { key }],
  "delete-range": [3, { ...range, isUnbounded }],
  cas: [4, { key, expected: value, value }],
  get: [5, { key, revision }],
  list: [6, { ...range, after: key, limit: uint, includeValues: boolean, revision }],
  history: [7, { key, before: revision, limit: uint }],
  incr: [8, { key, by }],
  txn: [
    9,
    {
      compare,
      success: txnOperations,
      failure: txnOperations,
      isUnbounded,
      // This field requires feature level 12.
      term: optional(term),
    },
  ],
  compact: [10, { revision }],
  "lease-grant": [11, { ttlMs, lease, leaseTag }],
  "lease-revoke": [12, { lease, untilRevision: optional(revision) }],
  "lease-keep-alive": [13, { lease }],
  leases: [14, { after: lease, limit: uint }],
  // The following operations require feature level 2 (operations/levels.ts).
  update: [15, { key, value: nullable(value), condition, expiry: nullable(updateExpiry) }],
  "leases-keep-alive": [16, { leases: renewedLeases }],
  count: [17, { ...range, after: key, revision }],
  jump: [20, { revision, compactsAlways: boolean }],
  "lease-keys": [21, { lease, after: key }],
  abort: [30, {}],
  "keep-history": [31, { durationMs: uint }],
  schedule: [40, { prefix: key, clock: key, unique: key, delayMs: uint, value }],
  take: [41, { prefix: key, clock: key, into: key, delayMs: uint, limit: uint }],
  admit: [
    42,
    {
      key,
      limit: uint,
      windowMs: uint,
      cost: uint,
      mode: optional(oneOf({ count: 0, look: 1, refund: 2 })),
      // This field requires feature level 12.
      claimAgeMs: optional(uint),
    },
  ],
  access: [60, { change: accessChangeSchema }],
  "access-read": [61, { query: accessQuerySchema }],
  // The following operations require feature level 3.
  identity: [70, {}],
  sizes: [83, { ...range, after: key }],
  "restore-begin": [
    71,
    { mark: markSchema, successor: nullable(successorSchema), replaces: optional(markSchema) },
  ],
  "restore-end": [72, { mark: markSchema, parent: optional(uint) }],
  time: [73, { withShifts: optional(boolean) }],
  // The following operations require feature level 5.
  sweep: [
    100,
    {
      prefix: key,
      action: oneOf({ count: 0, delete: 1, retry: 2, remove: 3 }),
      after: key,
      state: optional(oneOf({ waiting: 0, delayed: 1, running: 2, failed: 3, completed: 4 })),
      group: optional(key),
      olderThanMs: optional(uint),
      untilRevision: optional(uint),
      untilMs: optional(uint),
    },
  ],
  "queue-query": [
    101,
    {
      topic: oneOf({
        usage: 0,
        groups: 1,
        waiting: 2,
        delayed: 3,
        failed: 4,
        "sized-groups": 5,
        "largest-groups": 6,
        suspects: 7,
        // The following topics require feature level 12.
        job: 8,
        counts: 9,
        summary: 10,
        "waiting-jobs": 11,
        "delayed-jobs": 12,
        "running-jobs": 13,
        "failed-jobs": 14,
        "completed-jobs": 15,
        "first-keys": 16,
      }),
      prefix: key,
      group: key,
      after: key,
      limit: uint,
      revision: optional(revision),
      id: optional(key),
    },
  ],
  // The following operation requires feature level 10.
  "cache-check": [110, { key, known: revision, since: optional(index) }],
  // The following operation requires feature level 11, and its last field requires level 12.
  publish: [120, { key, count: positive, value, keepMs: optional(ttlMs) }],
  // The following operation requires feature level 12.
  "tagged-put": [
    130,
    {
      key,
      value,
      condition,
      expiry: nullable(union({ ttl: expiries.ttl })),
      tags: array(byteString(tagLimits.bytesMax), tagLimits.countMax),
    },
  ],
} as const;

export const operationKinds: readonly string[] = Object.keys(operationFields);

/**
 * The encoding of operations, without the checks of `validateOperation`. The steps of a transaction
 * use it, because validating the transaction covers them.
 */
const uncheckedOperation: Schema<Operation> = union({
  ...operationFields,
  "incr-with-ttl": [18, { key, by, ttlMs }],
  "incr-until": [77, { key, by, expiresAt: uint }],
  "reversed-list": [19, operationFields.list[1]],
  "schedule-3": [
    91,
    {
      ...operationFields.schedule[1],
      rank: nullable(uint),
      arrival: nullable(key),
      time: timeScale,
      runAt: nullable(uint),
      // This field requires feature level 4.
      group: optional(key),
      // This field requires feature level 8.
      coalesce: optional(oneOf({ "keep-delay": 0, "restart-delay": 1 })),
    },
  ],
  "take-3": [
    92,
    {
      ...operationFields.take[1],
      ranked: nullable(key),
      label: nullable(key),
      time: timeScale,
      // The next three fields require feature level 4.
      withGroups: optional(isSet),
      rateJobs: optional(uint),
      rateWindowMs: optional(uint),
      // The next two fields require feature level 5.
      suspectCrashes: optional(uint),
      suspectsMax: optional(uint),
      needsLevel6: optional(isSet),
      // This field requires feature level 12.
      freeSlots: optional(uint),
    },
  ],
}).convert<Operation>(
  (operation) => {
    if (isReversedList(operation)) return { ...operation, kind: "reversed-list" };
    if (operation.kind === "schedule" && hasThirdLevelField(operation))
      return {
        ...operation,
        kind: "schedule-3",
        rank: operation.rank ?? null,
        arrival: operation.arrival ?? null,
        time: operation.time ?? null,
        runAt: operation.runAt ?? null,
      };
    if (operation.kind === "take" && hasThirdLevelField(operation))
      return {
        ...operation,
        kind: "take-3",
        ranked: operation.ranked ?? null,
        label: operation.label ?? null,
        time: operation.time ?? null,
      };
    if (operation.kind === "incr" && operation.expiresAt !== undefined)
      return { ...operation, kind: "incr-until", expiresAt: operation.expiresAt };
    if (operation.kind !== "incr" || operation.ttlMs === undefined) return operation;
    return { ...operation, kind: "incr-with-ttl", ttlMs: operation.ttlMs };
  },
  (decoded) => {
    if (decoded.kind === "schedule-3" || decoded.kind === "take-3") {
      const step = withoutNulls(decoded, decoded.kind === "take-3" ? "take" : "schedule");
      // The level 3 encoding is accepted only if the step uses a level 3 field. Without this check,
      // a command that requires only feature level 2 could enter the log in a form that level 2
      // releases cannot decode.
      return hasThirdLevelField(step) ? step : undefined;
    }
    if (decoded.kind === "incr-with-ttl" || decoded.kind === "incr-until")
      return { ...decoded, kind: "incr" };
    if (decoded.kind === "publish") return isValidPublication(decoded) ? decoded : undefined;
    if (decoded.kind === "tagged-put") return hasValidTags(decoded) ? decoded : undefined;
    if (decoded.kind === "reversed-list") return { ...decoded, kind: "list", isReversed: true };
    return decoded;
  },
);

/** The encoding of operations. Decoding accepts only operations that are within the limits. */
export const operationSchema: Schema<Operation> = uncheckedOperation.where(
  (operation) => validateOperation(operation) === null,
);

const isValidPublication = (operation: PublishOperation): boolean =>
  isChannelKey(operation.key) &&
  isWellJoined(operation.key, operation) &&
  (operation.keepMs === undefined || canKeep(operation.key));

function withoutNulls(fields: Record<string, unknown>, kind: TimedStep["kind"]): TimedStep {
  const step: Record<string, unknown> = { kind };
  for (const name in fields)
    if (name !== "kind" && fields[name] !== null) step[name] = fields[name];
  return step as TimedStep;
}

const areAscending = (ids: readonly number[]): boolean =>
  ids.every((id, at) => at === 0 || id > ids[at - 1]!);
const expiredLeases = array(positive, storeLimits.expiryLeasesMax + expiryTtlsMax).where(
  areAscending,
);

export const memberUrlsSchema = array(
  struct({ id: node, urls: clientUrlsSchema }),
  Number.POSITIVE_INFINITY,
).where((members) => areAscending(members.map(({ id }) => id)));

const command: Schema<StoreCommand> = union({
  register: [0, { nonce: uint }],
  request: [
    1,
    {
      session: positive,
      sequence: positive,
      acknowledged: uint,
      operation: operationSchema,
    },
  ],
  expire: [2, { leases: expiredLeases }],
  quota: [3, { quota: capacitySchema }],
  "client-urls": [4, { members: memberUrlsSchema }],
  "store-id": [5, { id: storeIdSchema, leasesAbove: uint, isRecovery: boolean }],
  time: [6, { unixMs: integer<number>(0, 2 ** 47), doubtMs: uint }],
});

const metadata = { revision, created: revision, version: uint32, lease };
export const keyVersion: Schema<KeyVersion> = struct({
  key: key.where((text) => text !== ""),
  ...metadata,
  value: nullable(value),
  leaseTag,
  ...times,
});
const versions = array(keyVersion, listKeysMax);
const authoredVersion = struct({ version: keyVersion, author: text });
const historyItem = new Schema<HistoryItem>(
  (version) =>
    version.author === undefined
      ? keyVersion.toField(version)
      : authoredVersion.toField({ version, author: version.author }),
  (field) => {
    const authored = authoredVersion.fromField(field);
    if (authored === undefined) return keyVersion.fromField(field);
    return { ...authored.version, author: authored.author };
  },
);
const safeInteger = integer(-Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);

const branch = integer(0, 1).convert<"then" | "else">(
  (name) => (name === "then" ? 0 : 1),
  (code) => (code === 0 ? "then" : "else"),
);

const storedValue = { ...metadata, value, leaseTag, ...times };

const operationReplies = {
  absent: [0, {}],
  written: [1, { revision, lease }],
  deleted: [2, { revision }],
  "range-deleted": [3, { revision, keys: uint }],
  found: [4, storedValue],
  listed: [5, { revision, items: versions, continueAfter: nullable(key) }],
  incremented: [6, { revision, value: safeInteger }],
  scheduled: [
    50,
    {
      revision,
      items: array(struct({ key, value: nullable(value) }), listKeysMax),
      nextMs: nullable(uint),
      blockedBy: optional(oneOf({ pause: 0, rate: 1, running: 2 })),
      rateRoom: optional(uint),
    },
  ],
  admitted: [51, { remaining: uint, retryAfterMs: uint, resetMs: optional(uint) }],
  swept: [100, { revision, jobs: uint, keys: uint, continueAfter: nullable(key) }],
  transacted: [
    7,
    {
      revision,
      branch,
      replies: array<TxnOperationReply>(
        recursive(() => txnReply),
        txnOperationsMax,
      ),
    },
  ],
} as const;
const txnReply: Schema<TxnOperationReply> = union(operationReplies);

const incrementError = oneOf<IncrementError>({ "not-an-integer": 0, "out-of-range": 1 });
const txnRefusal = oneOf<TxnRefusal>({
  "not-an-integer": 0,
  "out-of-range": 1,
  "reply-too-large": 2,
  "no-such-lease": 3,
  "no-such-key": 4,
  aborted: 5,
});

const jobCountFields = { waiting: uint, delayed: uint, running: uint, failed: uint } as const;
const groupCountFields = { group: key, ...jobCountFields, isPaused: boolean } as const;

/** The counters that the store decodes from keys can have up to 16 digits. */
const counter = integer(0, 10 ** 16);

const queueLimits = struct({
  running: optional(uint),
  runningPerGroup: optional(uint),
  waitingPerGroup: optional(uint),
  bytesPerGroup: optional(uint),
  rate: optional(struct({ jobs: uint, windowMs: uint })),
}) as Schema<QueueLimits>;

const blockCause = oneOf<BlockCause>({
  "queue-pause": 0,
  "group-pause": 1,
  "queue-rate": 2,
  "worker-rate": 3,
  "queue-running": 4,
  "group-running": 5,
  "group-running-or-pause": 6,
  "earlier-job": 7,
  "group-running-or-earlier-job": 8,
  "no-worker": 9,
});

export const replySchema: Schema<Reply> = union({
  ...operationReplies,
  registered: [8, { session: uint }],
  history: [
    9,
    { compacted: revision, revision, items: array(historyItem, listKeysMax), hasMore: boolean },
  ],
  done: [10, {}],
  compacted: [11, { revision }],
  "condition-failed": [12, { revision }],
  "session-unknown": [13, {}],
  "already-acknowledged": [14, {}],
  "window-exceeded": [15, {}],
  "not-incremented": [16, { reason: incrementError, revision }],
  "txn-refused": [17, { reason: txnRefusal, operationIndex: uint }],
  "revision-unavailable": [18, { revision }],
  "range-too-large": [19, {}],
  "lease-granted": [20, { revision, lease }],
  "lease-exists": [21, { lease }],
  "lease-renewed": [22, { lease, ttlMs }],
  "lease-revoked": [23, { revision, lease, keys: uint }],
  "lease-unknown": [24, { lease }],
  "lease-limit": [25, { of: oneOf({ leases: 0, keys: 1 }) }],
  "leases-listed": [
    26,
    {
      now: time,
      items: array(
        struct({
          lease,
          origin: oneOf({ grant: 0, put: 1 }),
          ttlMs,
          deadline: time,
          keys: uint,
          leaseTag,
        }),
        listKeysMax,
      ),
      hasMore: boolean,
    },
  ],
  expired: [27, { leases: expiredLeases, keys: uint }],
  "leases-renewed": [
    28,
    { unknown: renewedLeases, ttlsMs: array(ttlMs, storeLimits.renewedLeasesMax) },
  ],
  counted: [29, { revision, keys: uint, continueAfter: nullable(key) }],
  jumped: [30, { revision }],
  "history-kept": [40, {}],
  access: [60, { answer: accessAnswerSchema }],
  denied: [61, { denial: denialSchema }],
  identity: [70, { identity: identitySchema }],
  "restore-refused": [
    71,
    { reason: oneOf({ "not-empty": 0, "other-restore": 1 }), identity: identitySchema },
  ],
  time: [73, { unixMs: uint, realTime: uint, shiftedMs: optional(uint) }],
  "lease-keys-listed": [32, { keys: array(key, Number.POSITIVE_INFINITY), hasMore: boolean }],
  "sizes-listed": [
    83,
    {
      items: array(struct({ prefix: key, keys: uint, bytes: uint }), listKeysMax),
      continueAfter: nullable(key),
    },
  ],
  "groups-listed": [
    101,
    {
      items: array(struct(groupCountFields), listKeysMax),
      open: uint,
      full: uint,
      paused: uint,
      oldestWaitingMs: uint,
    },
  ],
  "groups-measured": [
    103,
    {
      items: array(struct({ ...groupCountFields, bytes: uint }), listKeysMax),
      hasLimit: boolean,
    },
  ],
  "suspects-listed": [
    104,
    {
      items: array(
        struct({ queue: key, id: key, crashes: uint, interruptions: uint }),
        listKeysMax,
      ),
      total: uint,
    },
  ],
  "queues-measured": [
    102,
    {
      items: array(
        struct({ queue: key, open: uint, failed: uint, completed: uint, other: uint }),
        listKeysMax,
      ),
    },
  ],
  "jobs-listed": [
    105,
    {
      revision,
      now: struct({ cluster: counter, realTime: uint, unixMs: uint }),
      items: versions,
      continueAfter: nullable(key),
    },
  ],
  "jobs-counted": [106, jobCountFields],
  "queue-summarized": [
    107,
    {
      ...jobCountFields,
      completed: uint,
      isPaused: boolean,
      oldestWaitingMs: counter,
      overdueSchedules: uint,
      abandonedJobs: uint,
      groupedSchedules: uint,
      totals: struct({ completed: counter, failed: counter, waitedMs: counter, ranMs: counter }),
      crashes: counter,
      pausedUntil: optional(positive),
      limits: optional(queueLimits),
      cause: optional(blockCause),
    },
  ],
  "cache-checked": [
    110,
    {
      found: nullable(struct(storedValue)),
      writtenAt: index,
      window: optional(
        struct({ unixMs: uint, replaced: nullable(array(key, Number.POSITIVE_INFINITY)) }),
      ),
    },
  ],
  "store-full": [
    31,
    { resource: oneOf({ memory: 0, disk: 1, "named-key": 2, "rate-limits": 3 }), quotaBytes: uint },
  ],
});

/** Encodes a command for the log. Its operation must be valid (`validateOperation`). */
export function encodeCommand(toEncode: StoreCommand): Uint8Array {
  if ("author" in toEncode && toEncode.author !== undefined) {
    const { author, ...sent } = toEncode;
    return withAuthor(encodeAuthor(author), encodeCommand(sent));
  }
  if (isPlainPut(toEncode)) {
    packer.begin();
    writePut(toEncode);
    return packer.toBytes();
  }
  return command.encode(toEncode);
}

/**
 * Decodes a command from the log, or returns null if the bytes are malformed. Never throws. The
 * result does not share memory with `encoded`.
 */
export function decodeCommand(encoded: Uint8Array): StoreCommand | null {
  if (!hasAuthor(encoded)) return decodeSent(encoded);
  const author = decodeAuthor(encoded);
  const sent = author && decodeSent(encoded.subarray(commandOffset(encoded)));
  const isOfClient = sent?.kind === "register" || sent?.kind === "request";
  return author !== null && isOfClient ? { ...sent, author } : null;
}

/**
 * Decodes a command as the client sent it, without an author header. Returns null if it is
 * malformed.
 */
export function decodeSent(encoded: Uint8Array): StoreCommand | null {
  const put = viewPlainPut(encoded);
  if (put === null) return command.decode(encoded);
  const { session, sequence, acknowledged } = put;
  const operation = putOperation(decodePutKey(put), decodePutValue(put));
  return { kind: "request", session, sequence, acknowledged, operation };
}
