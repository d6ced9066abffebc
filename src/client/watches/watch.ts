/**
 * The state of a single watch: its keys, its position, and the events that its consumer has not
 * read yet.
 */

import { assert } from "../../base/assert.ts";
import {
  distantPast,
  type Millis,
  maxRevision,
  millis,
  type Revision,
  type StoreId,
} from "../../base/ids.ts";
import type { KeyVersion } from "../../operations/command.ts";
import type { Denial } from "../../operations/denial.ts";
import { isJoined, splitChange } from "../../operations/joined-messages.ts";
import type { KeyFilter } from "../../operations/key-filter.ts";
import { toShortFilter } from "../../operations/key-filter.ts";
import { watchEventBytesMax } from "../../operations/watch-messages.ts";
import type { KnownStore, StorePin } from "../stores/known-store.ts";

/** Timeouts and intervals for watches. */
export const watchTiming = {
  /** Interval at which the watch request is resent until the node first responds. */
  retryMs: 100,
  /**
   * While no node serves a subscription, the retry interval grows to this fraction of the time
   * since the failures began, up to `keepAliveMs`. A failover is therefore not slowed down, and a
   * long outage causes no more requests than normal operation does.
   */
  backoffShare: 1 / 50,
  /** A client reports it if no node has served one of its subscriptions for this long. */
  unservedMs: 30_000,
  /**
   * If a node takes longer than this to send its first response, the subscription switches to
   * another node.
   */
  firstResponseMs: 350,
  /**
   * Upper limit on the time to wait for a node's first response. The timeout doubles whenever such
   * a response arrives after the subscription has already given up on the node.
   */
  firstResponseMsMax: 11_200,
  /** Interval between keep-alive requests while there are no events. */
  keepAliveMs: 500,
  /** The subscription switches nodes if its node has been silent for this long. */
  silentMs: 1_500,
  /**
   * A node is lagging if its data is older than `upToDateMs`. The subscription switches to another
   * node once its current node has been lagging for `laggingMs`.
   */
  upToDateMs: 1_500,
  laggingMs: 2_000,
  /**
   * The subscription switches nodes after this long without a new revision. This guards against a
   * node that is stuck (for example, because its clock has stopped) but still claims to be up to
   * date.
   */
  idleMs: 10_000,
  /** Interval at which a client merges its subscriptions. */
  mergeMs: 1_000,
} as const;

/**
 * The receive window of a watch: the maximum number of bytes of events buffered for its consumer.
 */
export const watchWindowBytes = 1 << 20;

export type WatchOptions = {
  readonly prefix: string;
  /** Watch only the key that equals `prefix`. */
  readonly isExact?: boolean;
  /** The first revision whose changes are reported. */
  readonly from: Revision;
  /**
   * If true, the client prefers to run the watch on the leader. A follower delivers events later,
   * because the leader must first tell it of the commit.
   */
  readonly atLeader?: boolean;
  /**
   * If true, a response counts as serving the watch (see `servedAt`) only if the node is up to date
   * or delivers a new revision.
   */
  readonly requiresLeader?: boolean;
  /** Notify the consumer of new revisions even if they contain no events for this watch. */
  readonly reportsProgress?: boolean;
  /** If true, joined messages may arrive as one put (operations/joined-messages.ts). */
  readonly takesJoined?: boolean;
  /**
   * `pin` and `storeId` specify which store the `from` revision belongs to. Pass `pin` to watch the
   * store that earlier requests used, or `storeId` to watch the store named in a cursor. The
   * default is the client's current store.
   */
  readonly pin?: StorePin | undefined;
  readonly storeId?: StoreId | undefined;
};

export type WatchEnded =
  /**
   * Every node has compacted revision `next`. `first` is the oldest revision that is still
   * available on any node.
   */
  | { readonly kind: "compacted"; readonly next: Revision; readonly first: Revision }
  /** The store that was being watched has been replaced by a different one. */
  | { readonly kind: "replaced"; readonly next: Revision; readonly by: OtherStore }
  /**
   * The client's credential has expired, has been revoked, or does not grant read access to these
   * keys.
   */
  | { readonly kind: "denied"; readonly next: Revision; readonly denial: Denial }
  /** Every responding node has reached its watcher limit. */
  | { readonly kind: "refused"; readonly next: Revision };

export type OtherStore =
  | { readonly kind: "other-cluster"; readonly cluster: number }
  | { readonly kind: "other-store"; readonly id: StoreId }
  /** The store is only at revision `last`, but the watch has already received later revisions. */
  | { readonly kind: "older-store"; readonly last: Revision };

/** The progress of a subscription, which applies to all of its watches. */
export type Progress = {
  /** The first revision whose changes have not arrived yet. */
  readonly next: Revision;
  /**
   * When a node last responded. `upToDateAt` is similar, but only counts a response if the node was
   * up to date or delivered a new revision.
   */
  readonly servedAt: Millis;
  readonly upToDateAt: Millis;
  /** Like `upToDateAt`, but ignores responses that may have waited in the socket during a freeze. */
  readonly connectedAt: Millis;
  /**
   * The store's revision at the end of the last interruption, or 0 if there has been none. It is
   * infinite until an up-to-date node has reported that revision.
   */
  readonly catchUpTo: number;
};

export class Watch {
  readonly options: WatchOptions;
  readonly filter: KeyFilter;
  /**
   * The subscriptions that serve this watch. The set has two elements during a merge, and is empty
   * while the watch is waiting for a subscription.
   */
  readonly sources = new Set<Progress>();
  /** Whether a node has accepted the watch. */
  isAccepted = false;
  ended: WatchEnded | null = null;
  /**
   * The store being watched. If the watch was created with a `storeId`, or before the client knew
   * its store, this field is null until the first response arrives.
   */
  store: KnownStore | null = null;
  readonly #createdAt: Millis;
  /** The progress made by this watch's previous subscriptions. */
  #earlier: Progress;
  #events: KeyVersion[] = [];
  #eventBytes = 0;

  constructor(options: WatchOptions, now: Millis) {
    assert(options.from >= 1, "the first revision is 1");
    this.options = options;
    this.filter = { prefix: options.prefix, isExact: options.isExact ?? false };
    this.#createdAt = now;
    this.#earlier = {
      next: options.from,
      servedAt: distantPast,
      upToDateAt: distantPast,
      connectedAt: distantPast,
      catchUpTo: 0,
    };
  }

  /** The first revision whose changes have not arrived yet. */
  get next(): Revision {
    let { next } = this.#earlier;
    for (const source of this.sources) next = maxRevision(next, source.next);
    return next;
  }

  /** When a node last served this watch, or its creation time if no node has yet. */
  get servedAt(): Millis {
    const servedAt = this.#latest(this.options.requiresLeader === true ? "upToDateAt" : "servedAt");
    return millis(Math.max(this.#createdAt, servedAt));
  }

  /** Returns whether an up-to-date node is serving this watch. */
  isConnected(now: Millis): boolean {
    return this.ended === null && now - this.#latest("connectedAt") < watchTiming.silentMs;
  }

  /** See `Progress.catchUpTo`. */
  get catchUpTo(): number {
    if (this.sources.size === 0) return this.#earlier.catchUpTo;
    let revision = Number.POSITIVE_INFINITY;
    for (const { catchUpTo } of this.sources) revision = Math.min(revision, catchUpTo);
    return revision;
  }

  /** The first revision whose changes the consumer has not taken yet. */
  get firstUntaken(): Revision {
    return this.#events[0]?.revision ?? this.next;
  }

  /** The approximate size of this watch's filter when it is encoded in a message. */
  get filterBytes(): number {
    return toShortFilter(this.filter).prefix.length + 5;
  }

  /** How many more bytes of events this watch can buffer. */
  get room(): number {
    return Math.max(0, watchWindowBytes - this.#eventBytes);
  }

  addEvents(events: readonly KeyVersion[]): void {
    // A node sends messages joined if another watch of the same subscription takes them that way.
    const mustSplit = this.options.takesJoined !== true && events.some(isJoined);
    for (const event of mustSplit ? events.flatMap(splitChange) : events) {
      this.#events.push(event);
      this.#eventBytes += watchEventBytesMax(event);
    }
  }

  /**
   * Removes and returns the buffered events, in order and as whole revisions. Use
   * `Watches.drainEvents` rather than calling this directly.
   */
  takeEvents(): readonly KeyVersion[] {
    const events = this.#events;
    this.#events = [];
    this.#eventBytes = 0;
    return events;
  }

  leave(source: Progress): void {
    this.#earlier = {
      next: this.next,
      servedAt: this.#latest("servedAt"),
      upToDateAt: this.#latest("upToDateAt"),
      connectedAt: this.#latest("connectedAt"),
      catchUpTo: this.catchUpTo,
    };
    this.sources.delete(source);
  }

  #latest(field: "servedAt" | "upToDateAt" | "connectedAt"): Millis {
    let time = this.#earlier[field];
    for (const source of this.sources) if (source[field] > time) time = source[field];
    return time;
  }
}
