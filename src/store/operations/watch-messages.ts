/** The messages of a watch: the subscription of a client, and the events that a node sends to it. */

import { assert } from "../../base/assert.ts";
import { idLimits, type Revision } from "../../base/ids.ts";
import { headerBytesMax } from "../../protocol/messagepack.ts";
import { transferLimits } from "../../protocol/reliable-transfer.ts";
import {
  array,
  boolean,
  integer,
  nullable,
  oneOf,
  optional,
  positive,
  revision,
  struct,
  uint,
  type ValueOf,
} from "../../protocol/schema.ts";
import { firstLevelLimits, type KeyVersion, storeLimits } from "./command.ts";
import { denialSchema } from "./denial.ts";
import { key, keyVersion } from "./encoding.ts";

const positiveRevision = integer<Revision>(1, idLimits.uint48Max);

/** Starts a watch of the keys with a prefix, acknowledges events, and keeps the watch alive. */
export const watchRequestSchema = struct({
  id: uint,
  /** The client has received all changes before this revision. */
  next: positiveRevision,
  /** Bytes of events that the client accepts now. */
  receiveWindow: uint,
  prefix: key,
});
export type WatchRequest = ValueOf<typeof watchRequestSchema>;

/** A request that also says which of the keys with its prefix the client needs. For one id, the client only removes filters. */
export const watchFiltersSchema = struct({
  request: watchRequestSchema,
  filters: array(struct({ prefix: key, isExact: boolean }), Number.POSITIVE_INFINITY),
});
export type WatchFilters = ValueOf<typeof watchFiltersSchema>;

export const watchCancelSchema = struct({ id: uint });

/** All changes of the prefix at the revisions from `from` to `to`. Without new revisions, `to` is `from` - 1. */
export const watchEventsSchema = struct({
  id: uint,
  from: positiveRevision,
  to: revision,
  /** The current revision of the node's store. */
  current: revision,
  /** Everything that was committed `ageMs` milliseconds ago is applied. null: unknown. */
  ageMs: nullable(uint),
  events: array(keyVersion, Number.POSITIVE_INFINITY),
}).where(({ from, to, current, events }) => {
  const areInRange = events.every(
    (event, at) => event.revision >= (events[at - 1]?.revision ?? from) && event.revision <= to,
  );
  return to >= from - 1 && (to < from || to <= current) && areInRange;
});
export type WatchEvents = ValueOf<typeof watchEventsSchema>;

/**
 * A batch with one large revision travels through the stream in parts. A part covers its changes from `position` to before `next`;
 * null: to the last one. The client delivers them when all have arrived, because a watch can only continue at the next revision.
 */
export const watchPartSchema = struct({
  revision,
  position: uint,
  next: nullable(uint),
  batch: watchEventsSchema,
});
export type WatchPart = ValueOf<typeof watchPartSchema>;

export const watchEndSchema = struct({
  id: uint,
  reason: oneOf({ compacted: 0, busy: 1, denied: 2 }),
  /** First revision whose changes the node still has; 0 for the other reasons. */
  firstAvailable: revision,
  /** If it is denied: the first filter, or the prefix, that the key may not read; or why the key is not valid. */
  denial: optional(denialSchema),
});
export type WatchEnd = ValueOf<typeof watchEndSchema>;

/** Largest size of a watch-events message without its events. */
export const watchHeaderBytesMax = 2 * headerBytesMax.array + 5 * headerBytesMax.number;

/** Upper bound of the encoded size of one event. */
export const watchEventBytesMax = ({ key, value }: Pick<KeyVersion, "key" | "value">): number =>
  eventHeaderBytesMax + key.length + (value?.length ?? 0);

const eventHeaderBytesMax =
  headerBytesMax.array + 5 * headerBytesMax.number + 2 * headerBytesMax.binary;

assert(
  eventHeaderBytesMax <= storeLimits.changeHeaderBytes &&
    watchHeaderBytesMax + storeLimits.changeBytesMax <= transferLimits.messageBytesMax &&
    watchHeaderBytesMax + firstLevelLimits.changeBytesMax <= transferLimits.firstReleaseBytesMax &&
    storeLimits.rangeKeysMax * storeLimits.changeHeaderBytes + storeLimits.deletedKeyBytesMax <=
      firstLevelLimits.changeBytesMax,
  "the changes of an entry that is not unbounded fit into a message",
);

export const watcherLimits = {
  /** Watchers per server, and their filters together. Further ones are refused as "busy". */
  watchersMax: 8192,
  filtersMax: 200_000,
  /** The keys of the filters may have this length together, or that of the budget for compacted changes if it is larger. */
  filterBytesMin: 12 << 20,
  /** Unacknowledged revisions per watcher. */
  queueMax: 1024,
  /** Maximum size and number of unacknowledged batches per watcher. */
  windowBytesMax: 256 << 10,
  windowBatchesMax: 64,
  /** Maximum size of a batch, except for a single revision. */
  batchBytesMax: 8 << 10,
  /** A revision with more changes or bytes is sent in parts. The stream holds about `windowBytesMax` of them at a time. */
  partChangesMax: 4096,
  partBytesMax: 128 << 10,
  /** Compacted changes that are kept for watchers. */
  keptBytesMax: 64 << 20,
  /** Limit per turn for each scan: changes that are read, and watchers that they are offered to. */
  scanStepsPerTurn: 4096,
  nearlyCurrentRevisions: 256,
  /** Limits per turn for the batches of all watchers together: changes read, bytes sent and batches. */
  changesPerTurn: 512,
  bytesPerTurn: 64 << 10,
  batchesPerTurn: 32,
  /**
   * After a turn that reached a limit, watchers wait for this many times its duration. So watchers that are far behind
   * leave three quarters of the time to requests and heartbeats, on a slow machine too.
   */
  pauseTurns: 3,
  pauseMsMax: 50,
  /** A watcher that sends nothing for this long is removed. */
  expiryMs: 15_000,
  /** Initial and maximum timeout for a batch without an acknowledgement. Doubles with each retry. */
  resendMsMin: 200,
  resendMsMax: 2_000,
  /** Timeout for a batch that is sent in chunks: slightly longer than that of the transfer. */
  chunkedResendMs: 12_000,
  /** Time between two checks of all watchers for timeouts. */
  checkMsMin: 50,
  checkMsMax: 1_000,
  /** While there are watchers, the staleness of the store is updated at this interval. */
  ageRefreshMs: 400,
} as const;

/** Versions of keys, and the TTLs of their leases, as far as they are known. */
export const versionsWithLeases = {
  leases: array(struct({ lease: positive, ttlMs: positive }), Number.POSITIVE_INFINITY),
  items: array(keyVersion, Number.POSITIVE_INFINITY),
} as const;

/** All changes from the requested revision up to `to`. A part of a large revision has the `to` before it, except for the last part. */
export const changePageSchema = struct({ to: revision, ...versionsWithLeases });
export type ChangePage = ValueOf<typeof changePageSchema>;
