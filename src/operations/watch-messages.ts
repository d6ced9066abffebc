/**
 * Defines the watch protocol's messages: a client's subscription, and the events that a node sends
 * back.
 */

import { assert } from "../base/assert.ts";
import { idLimits, type Revision } from "../base/ids.ts";
import { headerBytesMax } from "../protocol/messagepack.ts";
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
} from "../protocol/schema.ts";
import { streamLimits } from "../protocol/stream/packets.ts";
import { firstLevelLimits, type KeyVersion, storeLimits } from "./command.ts";
import { denialSchema } from "./denial.ts";
import { key, keyVersion } from "./encoding.ts";

const positiveRevision = integer<Revision>(1, idLimits.uint48Max);

/**
 * A request that starts a watch on a key prefix. The same message also acknowledges events and
 * keeps the watch alive.
 */
export const watchRequestSchema = struct({
  id: uint,
  /** The client has received all changes before this revision. */
  next: positiveRevision,
  /** Number of bytes of events that the client can currently accept. */
  receiveWindow: uint,
  prefix: key,
  /**
   * Asks for joined messages as they are stored (joined-messages.ts), and otherwise the node splits
   * them. A client sends this field only at feature level 11, because earlier releases reject it.
   */
  takesJoined: optional(boolean),
});
export type WatchRequest = ValueOf<typeof watchRequestSchema>;

/**
 * A watch request with filters, which narrow the watch's prefix down to the keys that the client
 * needs. Later requests with the same watch ID can remove filters but not add any.
 */
export const watchFiltersSchema = struct({
  request: watchRequestSchema,
  filters: array(struct({ prefix: key, isExact: boolean }), Number.POSITIVE_INFINITY),
});
export type WatchFilters = ValueOf<typeof watchFiltersSchema>;

export const watchCancelSchema = struct({ id: uint });

/**
 * A batch with all changes under the prefix in the revisions from `from` through `to`. If there are
 * no new revisions, `to` is `from - 1`.
 */
export const watchEventsSchema = struct({
  id: uint,
  from: positiveRevision,
  to: revision,
  /** The current revision of the node's store. */
  current: revision,
  /**
   * Staleness of the node's store. Everything that was committed more than `ageMs` milliseconds ago
   * has been applied. Null if unknown.
   */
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
 * One part of a large revision. The node splits such a revision into several parts and sends them
 * over the stream. A part contains the revision's changes from `position` up to but excluding
 * `next`. In the last part, `next` is null.
 *
 * A watch can resume only at a revision boundary, so the client waits for all parts before
 * delivering the changes.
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
  /**
   * The oldest revision whose changes the node still has. This field is 0 unless `reason` is
   * "compacted".
   */
  firstAvailable: revision,
  /**
   * Set if the reason is "denied". Either names the first filter or prefix that the caller may not
   * read, or explains why the caller's credential is invalid.
   */
  denial: optional(denialSchema),
});
export type WatchEnd = ValueOf<typeof watchEndSchema>;

/** Maximum encoded size of a watch events message, excluding the events. */
export const watchHeaderBytesMax = 2 * headerBytesMax.array + 5 * headerBytesMax.number;

/** Returns an upper bound on the encoded size of one event. */
export const watchEventBytesMax = ({ key, value }: Pick<KeyVersion, "key" | "value">): number =>
  eventHeaderBytesMax + key.length + (value?.length ?? 0);

const eventHeaderBytesMax =
  headerBytesMax.array + 5 * headerBytesMax.number + 2 * headerBytesMax.binary;

assert(
  eventHeaderBytesMax <= storeLimits.changeHeaderBytes &&
    watchHeaderBytesMax + storeLimits.changeBytesMax <= streamLimits.messageBytesMax &&
    storeLimits.rangeKeysMax * storeLimits.changeHeaderBytes + storeLimits.deletedKeyBytesMax <=
      firstLevelLimits.changeBytesMax,
  "the changes of an entry that is not unbounded fit into a message",
);

export const watcherLimits = {
  /**
   * Maximum number of watchers per node. `filtersMax` limits their total number of filters.
   * Watchers beyond either limit are rejected as "busy".
   */
  watchersMax: 8192,
  filtersMax: 200_000,
  /**
   * A node limits the total length of the keys in all watchers' filters. This value is the floor
   * for that limit, which is `max(filterBytesMin, keptBytesMax)`.
   */
  filterBytesMin: 12 << 20,
  /** Maximum number of unacknowledged revisions queued per watcher. */
  queueMax: 1024,
  /** Maximum total size and number of unacknowledged batches per watcher. */
  windowBytesMax: 256 << 10,
  windowBatchesMax: 64,
  /**
   * A turn can apply 1 MiB of writes, so a watcher needs a window of that size to keep up. Unread
   * batches take memory from the clients' streams, though. Both limits above are therefore multiplied
   * by `wideFactor` only while all watchers' batches total less than `wideShare × keptBytesMax`.
   */
  wideFactor: 4,
  wideShare: 1 / 4,
  /** Maximum size of a batch. A batch that contains only one revision may exceed this limit. */
  batchBytesMax: 8 << 10,
  /**
   * A revision with more than this many changes, or more than `partBytesMax` bytes, is sent in
   * parts. At any time, the parts in flight total at most about `windowBytesMax` bytes.
   */
  partChangesMax: 4096,
  partBytesMax: 128 << 10,
  /**
   * Maximum total size of the changes that a node keeps for lagging watchers after the store has
   * compacted those changes.
   */
  keptBytesMax: 64 << 20,
  /**
   * Maximum number of steps that each scan for the changes that watchers need may take per replica
   * turn. Reading a change counts as one step. Each watcher that the change is offered to counts as
   * another.
   */
  scanStepsPerTurn: 4096,
  nearlyCurrentRevisions: 256,
  /**
   * Limits per replica turn on the changes read, bytes sent and batches sent, for all watchers
   * combined.
   */
  changesPerTurn: 512,
  bytesPerTurn: 64 << 10,
  batchesPerTurn: 32,
  /**
   * For each watcher, the per-turn limits grow by `writtenFactor` times what the store applies, up to
   * `scaleMax` times their size. A factor above 1 lets a watcher catch up while the writes continue.
   * Only `creditedWatchersMax` watchers count, so that thousands cannot bring the writes to a halt.
   */
  writtenFactor: 2,
  creditedWatchersMax: 16,
  scaleMax: 32,
  /**
   * When a replica turn hits one of the per-turn limits above, the node stops serving watchers for
   * `pauseTurns` times the duration of that turn. These pauses leave three quarters of the node's
   * time for requests and heartbeats while watchers catch up, even on a slow machine.
   */
  pauseTurns: 3,
  pauseMsMax: 50,
  /** A watcher is removed if its client sends nothing for this long. */
  expiryMs: 15_000,
  /**
   * Initial and maximum timeout before an unacknowledged batch is resent. The timeout doubles with
   * each retry.
   */
  resendMsMin: 200,
  resendMsMax: 2_000,
  /** Minimum and maximum interval between checks of all watchers for timeouts. */
  checkMsMin: 50,
  checkMsMax: 1_000,
  /** Interval at which a node with watchers checks how stale its store is. */
  ageRefreshMs: 400,
} as const;

/** Schema fields for a list of key versions, together with the TTLs of their leases where known. */
export const versionsWithLeases = {
  leases: array(struct({ lease: positive, ttlMs: positive }), Number.POSITIVE_INFINITY),
  items: array(keyVersion, Number.POSITIVE_INFINITY),
} as const;

/**
 * A page with all changes from the requested revision through `to`. If a large revision R is split
 * across several pages, `to` is R - 1 on all of those pages except the last.
 */
export const changePageSchema = struct({ to: revision, ...versionsWithLeases });
export type ChangePage = ValueOf<typeof changePageSchema>;
