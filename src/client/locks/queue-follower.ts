/**
 * Tells a client's waiters their positions in a lock's queue. Waiters for the same lock share one
 * local copy of the queue and one set of watches.
 *
 * If a waiter is near the front, a watch on the whole queue keeps the local copy up to date. A
 * handover then needs no extra request. Otherwise the client watches only the `limit` entries just
 * ahead of its first waiter. That waiter cannot acquire the lock until one of those entries is
 * gone. A handover therefore wakes only the next client rather than every waiting client.
 *
 * Positions are always computed from a copy of the queue at a single revision. A failed watch can
 * delay a waiter, but can never make the waiter acquire the lock too early.
 */
import type { Clock } from "../../base/clock.ts";
import { addMs, type Millis, nextRevision, noDeadline, type Revision } from "../../base/ids.ts";
import type { KeyVersion, ListOperation } from "../../operations/command.ts";
import { nextPage } from "../pages.ts";
import type { WatchOptions } from "../watches/watch.ts";
import type { RenewalHost } from "./lease-renewals.ts";
import { LockQueue, listQueueOperation, lockTiming } from "./lock-queue.ts";

export type QueuePosition =
  /**
   * The waiter holds the lock as of revision `seenAt`. From that revision on, the waiter's queue
   * entry is watched by entry-watch.ts.
   */
  | { readonly kind: "holder"; readonly seenAt: Revision }
  | { readonly kind: "behind"; readonly predecessor: KeyVersion }
  /** The entry was deleted or overwritten. */
  | { readonly kind: "gone" };

export type Waiter = {
  /** The revision of the waiter's queue entry. */
  readonly token: number;
  /**
   * Called when the position first becomes known and whenever it changes. Never called
   * synchronously from `add`. `entries` is the whole queue.
   */
  readonly onPosition: (position: QueuePosition, entries: readonly KeyVersion[]) => void;
};

export type QueueWatchListener = {
  /** Receives watch events. The events of one revision are never split across calls. */
  readonly onEvents: (events: readonly KeyVersion[]) => void;
  /**
   * Called when the watch cannot continue, for example because it was rejected or its revision was
   * compacted.
   */
  readonly onEnded: () => void;
};

/** The interface through which a client's locks and leases talk to the cluster. */
export type ClusterAccess = RenewalHost & {
  readonly clock: Clock;
  /**
   * Starts a watch and returns a function that closes it. The listener is never called
   * synchronously from `watch`, or after the watch is closed.
   */
  readonly watch: (options: WatchOptions, listener: QueueWatchListener) => () => void;
};

/**
 * Maximum number of entries to watch individually. Waiters for a semaphore with a higher limit
 * always watch the whole queue.
 */
const watchedKeysMax = 8;
/** Maximum interval for polling a queue that cannot be watched, as a multiple of `retryMs`. */
const pollRoundsMax = 10;

/** Tracks all lock queues in which a client has entries. */
export class QueueFollowers {
  readonly #access: ClusterAccess;
  readonly #followers = new Map<string, QueueFollower>();

  constructor(access: ClusterAccess) {
    this.#access = access;
  }

  /**
   * Starts reading a queue before `add` has been called for the waiter. Call this method right
   * after submitting a new queue entry. The leader then answers the write and the read together,
   * which saves a round trip. If the read does not return the new entry, the client reads the queue
   * again.
   */
  readAhead(prefix: string, limit: number): void {
    if (!this.#followers.has(`${limit} ${prefix}`)) this.#followerOf(prefix, limit).list();
  }

  /**
   * Starts reporting a waiter's position. Returns a function that removes the waiter and must be
   * called only once.
   */
  add(prefix: string, limit: number, waiter: Waiter): () => void {
    const follower = this.#followerOf(prefix, limit);
    follower.add(waiter);
    return () => follower.remove(waiter);
  }

  #followerOf(prefix: string, limit: number): QueueFollower {
    const name = `${limit} ${prefix}`;
    const known = this.#followers.get(name);
    if (known !== undefined) return known;
    const follower = new QueueFollower(this.#access, prefix, limit, () => {
      if (this.#followers.get(name) === follower) this.#followers.delete(name);
    });
    this.#followers.set(name, follower);
    return follower;
  }
}

class QueueFollower {
  readonly #access: ClusterAccess;
  readonly #prefix: string;
  readonly #limit: number;
  /**
   * Called when the last waiter has left, or when a list result arrives before any waiter has been
   * added.
   */
  readonly #onEmpty: () => void;
  /**
   * The last position reported to each waiter. Null if the waiter's entry is newer than our copy of
   * the queue.
   */
  readonly #positions = new Map<Waiter, QueuePosition | null>();
  /** The waiters that can still move up in the queue. */
  readonly #waiting = new Set<Waiter>();
  /**
   * The copy of the queue that a watch is keeping up to date. Null unless the whole queue is being
   * watched.
   */
  #followed: LockQueue | null = null;
  #closeWatches: (() => void)[] = [];
  #isListing = false;
  #listAt: Millis = noDeadline;
  #cancelTimer: () => void = () => {};

  constructor(access: ClusterAccess, prefix: string, limit: number, onEmpty: () => void) {
    this.#access = access;
    this.#prefix = prefix;
    this.#limit = limit;
    this.#onEmpty = onEmpty;
  }

  list(): void {
    this.#stop();
    this.#isListing = true;
    this.#readPage(listQueueOperation(this.#prefix), []);
  }

  add(waiter: Waiter): void {
    this.#positions.set(waiter, null);
    this.#waiting.add(waiter);
    if (this.#isListing) return;
    const queue = this.#followed;
    // If the queue is being watched, the watch should report the new entry. Schedule a delayed list
    // request anyway, in case the watch is slow. Without a watch, list the queue immediately.
    this.#listWithin(queue === null ? 0 : lockTiming.retryMs);
    if (queue === null || waiter.token > queue.revision) return;
    this.#access.clock.defer(() => {
      if (this.#followed === queue && this.#positions.get(waiter) === null) this.#onChanged(queue);
    });
  }

  remove(waiter: Waiter): void {
    this.#positions.delete(waiter);
    this.#waiting.delete(waiter);
    if (this.#waiting.size === 0) this.#stop();
    if (this.#positions.size === 0) this.#onEmpty();
  }

  /** Closes the watches and cancels the scheduled list request. */
  #stop(): void {
    this.#followed = null;
    for (const close of this.#closeWatches.splice(0)) close();
    this.#cancelList();
  }

  #cancelList(): void {
    this.#cancelTimer();
    this.#listAt = noDeadline;
  }

  #listWithin(ms: number): void {
    const { clock } = this.#access;
    const time = addMs(clock.now(), ms);
    if (time >= this.#listAt) return;
    this.#cancelTimer();
    this.#listAt = time;
    let isCancelled = false;
    const list = (): void => {
      if (!isCancelled) this.list();
    };
    // Do not use a timer when there is no delay. A timer can take a millisecond to fire, which is
    // longer than the request itself takes.
    const cancel = ms === 0 ? clock.defer(list) : clock.scheduleAt(time, list);
    this.#cancelTimer = () => {
      isCancelled = true;
      cancel?.();
    };
  }

  #readPage(operation: ListOperation, before: readonly KeyVersion[]): void {
    const { clock, submit } = this.#access;
    const deadline = addMs(clock.now(), lockTiming.requestTimeoutMs);
    submit({ operation, consistency: "linearizable", retryOf: null, deadline }, (result) => {
      const reply = result.kind === "committed" ? result.reply : null;
      if (reply?.kind !== "listed" || this.#waiting.size === 0) {
        this.#isListing = false;
        if (this.#waiting.size > 0) this.#listWithin(lockTiming.retryMs);
        if (this.#positions.size === 0) this.#onEmpty();
        return;
      }
      const items = [...before, ...reply.items];
      const next = nextPage(operation, reply);
      if (next !== null) return this.#readPage(next, items);
      this.#onListed(new LockQueue(this.#prefix, { items, revision: reply.revision }));
    });
  }

  #onListed(queue: LockQueue): void {
    const ahead = this.#report(queue);
    this.#isListing = false;
    if (this.#waiting.size === 0) return;
    if (ahead === null) return this.#listWithin(0);
    const limit = this.#limit;
    // Watch the whole queue if the first waiter is near the front. Such a watch saves one list
    // request for each of this client's waiters. The more waiters there are, the farther back the
    // first one can be and still count as near.
    const isNear = ahead.length < limit + this.#waiting.size;
    if (isNear || limit > watchedKeysMax) return this.#follow(queue, ahead.length);
    if (this.#hasUnplacedWaiter()) return this.#listWithin(0);
    for (const { key } of ahead.slice(-limit)) {
      const watch = { prefix: key, isExact: true, from: nextRevision(queue.revision) };
      this.#watch(watch, ahead.length, () => this.#listWithin(0));
    }
    this.#listWithin(this.#rounds(ahead.length) * lockTiming.recheckMs);
  }

  #follow(queue: LockQueue, ahead: number): void {
    this.#followed = queue;
    const watch = { prefix: this.#prefix, isExact: false, from: nextRevision(queue.revision) };
    this.#watch(watch, ahead, (events) => {
      queue.apply(events);
      this.#onChanged(queue);
    });
    this.#recheckLater();
  }

  #onChanged(queue: LockQueue): void {
    this.#report(queue);
    if (this.#followed !== queue) return;
    if (this.#waiting.size === 0) return this.#stop();
    this.#cancelList();
    this.#recheckLater();
  }

  #recheckLater(): void {
    this.#listWithin(this.#hasUnplacedWaiter() ? lockTiming.retryMs : lockTiming.recheckMs);
  }

  #watch(watch: WatchOptions, ahead: number, onEvents: QueueWatchListener["onEvents"]): void {
    const close = this.#access.watch(
      { ...watch, atLeader: true, requiresLeader: true },
      {
        onEvents: (events) => {
          if (events.length > 0) onEvents(events);
        },
        onEnded: () => {
          this.#followed = null;
          this.#listWithin(Math.min(this.#rounds(ahead), pollRoundsMax) * lockTiming.retryMs);
        },
      },
    );
    this.#closeWatches.push(close);
  }

  /**
   * Returns how many lock handovers a waiter must wait for if there are `ahead` entries in front of
   * it.
   */
  #rounds(ahead: number): number {
    return Math.floor(ahead / this.#limit);
  }

  #hasUnplacedWaiter(): boolean {
    for (const waiter of this.#waiting) if (this.#positions.get(waiter) === null) return true;
    return false;
  }

  /**
   * Notifies each waiter whose position in the lock's queue has changed. Returns the entries ahead
   * of this client's first waiter that does not hold the lock yet, or null if `queue` contains no
   * such waiter.
   */
  #report(queue: LockQueue): readonly KeyVersion[] | null {
    const entries = queue.entries();
    const placeOf = new Map(entries.map(({ revision }, place) => [revision as number, place]));
    let firstPlace = Number.POSITIVE_INFINITY;
    for (const [waiter, known] of this.#positions) {
      if (waiter.token > queue.revision) continue;
      const place = placeOf.get(waiter.token);
      const position: QueuePosition =
        place === undefined
          ? { kind: "gone" }
          : place < this.#limit
            ? { kind: "holder", seenAt: queue.revision }
            : { kind: "behind", predecessor: entries[place - 1]! };
      if (position.kind !== "behind") this.#waiting.delete(waiter);
      if (!isSamePosition(known, position)) {
        this.#positions.set(waiter, position);
        waiter.onPosition(position, entries);
      }
      if (this.#waiting.has(waiter)) firstPlace = Math.min(firstPlace, place!);
    }
    return Number.isFinite(firstPlace) ? entries.slice(0, firstPlace) : null;
  }
}

const isSamePosition = (known: QueuePosition | null, position: QueuePosition): boolean =>
  known?.kind === "behind" && position.kind === "behind"
    ? known.predecessor.revision === position.predecessor.revision
    : known?.kind === position.kind;
