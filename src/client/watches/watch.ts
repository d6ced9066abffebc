/** One watch of a client: its keys, its position, and the events that its consumer has not read yet. */

import { assert } from "../../base/assert.ts";
import {
  distantPast,
  type Millis,
  maxRevision,
  millis,
  type Revision,
  type StoreId,
} from "../../base/ids.ts";
import type { KeyVersion } from "../../store/operations/command.ts";
import type { Denial } from "../../store/operations/denial.ts";
import type { KeyFilter } from "../../store/operations/key-filter.ts";
import { toShortFilter } from "../../store/operations/key-filter.ts";
import { watchEventBytesMax } from "../../store/operations/watch-messages.ts";
import type { KnownStore, StorePin } from "../known-store.ts";

/** Timeouts of watches. */
export const watchTiming = {
  /** Interval at which the request is repeated until the node responds for the first time. */
  retryMs: 100,
  /** If the node has not responded for the first time by then, the subscription switches nodes. */
  firstResponseMs: 350,
  /** Each first response that arrives after the switch doubles that time, up to this maximum. */
  firstResponseMsMax: 11_200,
  /** Interval of keep-alive requests while there are no events. */
  keepAliveMs: 500,
  /** A node that has been silent for this time is replaced by another one. */
  silentMs: 1_500,
  /** A node whose data is older than `upToDateMs` is lagging. After `laggingMs` the subscription switches nodes. */
  upToDateMs: 1_500,
  laggingMs: 2_000,
  /**
   * After this time without a new revision the subscription switches nodes: a node with a stopped clock, for
   * example, cannot detect that it is stuck.
   */
  idleMs: 10_000,
  /** Interval at which a client merges its subscriptions. */
  mergeMs: 1_000,
} as const;

/** Receive window: bytes of events that have arrived for one watch, and that its consumer has not read. */
export const watchWindowBytes = 1 << 20;

export type WatchOptions = {
  readonly prefix: string;
  /** Watch only the key that equals `prefix`. */
  readonly isExact?: boolean;
  /** First revision whose changes are returned. */
  readonly from: Revision;
  /** Prefer the leader. A follower learns of a commit only with the leader's next message. */
  readonly atLeader?: boolean;
  /** A node that is not up to date and has no new revision does not count as serving the watch (`servedAt`). */
  readonly requiresLeader?: boolean;
  /** Tell the consumer of new revisions also if they have no events for it. */
  readonly reportsProgress?: boolean;
  /** The store to which `from` belongs: that of earlier requests, or that of a cursor. Default: the one that the client knows. */
  readonly pin?: StorePin | undefined;
  readonly storeId?: StoreId | undefined;
};

export type WatchEnded =
  /** Every node has compacted the revision `next`. `first`: first revision whose changes some node still has. */
  | { readonly kind: "compacted"; readonly next: Revision; readonly first: Revision }
  /** The nodes have another store than the one that was watched. */
  | { readonly kind: "replaced"; readonly next: Revision; readonly by: OtherStore }
  /** The key may not read these keys, or has ended. */
  | { readonly kind: "denied"; readonly next: Revision; readonly denial: Denial }
  /** Every node that answers has reached its limit of watchers. */
  | { readonly kind: "refused"; readonly next: Revision };

export type OtherStore =
  | { readonly kind: "other-cluster"; readonly cluster: number }
  | { readonly kind: "other-store"; readonly id: StoreId }
  /** The current revision is `last`, and the watch has received later ones. */
  | { readonly kind: "older-store"; readonly last: Revision };

/** What a subscription has achieved, for all its watches at once. */
export type Progress = {
  /** All changes before this revision have arrived. */
  readonly next: Revision;
  /** When a node last responded, and when one did that was up to date or had a new revision. */
  readonly servedAt: Millis;
  readonly upToDateAt: Millis;
};

export class Watch {
  readonly options: WatchOptions;
  readonly filter: KeyFilter;
  /** The subscriptions that serve it: two while they are merged, none while it waits for one. */
  readonly sources = new Set<Progress>();
  /** Whether a node has accepted it. */
  isAccepted = false;
  ended: WatchEnded | null = null;
  /** null until a node has responded, if the client knows no store, or the watch has a `storeId`. */
  store: KnownStore | null = null;
  readonly #createdAt: Millis;
  /** What its former subscriptions have achieved. */
  #earlier: Progress;
  #events: KeyVersion[] = [];
  #eventBytes = 0;

  constructor(options: WatchOptions, now: Millis) {
    assert(options.from >= 1, "the first revision is 1");
    this.options = options;
    this.filter = { prefix: options.prefix, isExact: options.isExact ?? false };
    this.#createdAt = now;
    this.#earlier = { next: options.from, servedAt: distantPast, upToDateAt: distantPast };
  }

  /** All changes before this revision have arrived. */
  get next(): Revision {
    let { next } = this.#earlier;
    for (const source of this.sources) next = maxRevision(next, source.next);
    return next;
  }

  /** When a node last served it; at first, when it was created. */
  get servedAt(): Millis {
    const servedAt = this.#latest(this.options.requiresLeader === true ? "upToDateAt" : "servedAt");
    return millis(Math.max(this.#createdAt, servedAt));
  }

  /** Whether a node that is up to date serves it. */
  isConnected(now: Millis): boolean {
    return this.ended === null && now - this.#latest("upToDateAt") < watchTiming.silentMs;
  }

  /** Approximate size of its filter in a message. */
  get filterBytes(): number {
    return toShortFilter(this.filter).prefix.length + 5;
  }

  /** Bytes of further events that it accepts. */
  get room(): number {
    return Math.max(0, watchWindowBytes - this.#eventBytes);
  }

  addEvents(events: readonly KeyVersion[]): void {
    for (const event of events) {
      this.#events.push(event);
      this.#eventBytes += watchEventBytesMax(event);
    }
  }

  /** Returns whole revisions, in order. Call it through `Watches.drainEvents`. */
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
    };
    this.sources.delete(source);
  }

  #latest(field: "servedAt" | "upToDateAt"): Millis {
    let time = this.#earlier[field];
    for (const source of this.sources) if (source[field] > time) time = source[field];
    return time;
  }
}
