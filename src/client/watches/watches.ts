/**
 * Manages all of a client's watches, which share the client's channel and a small number of
 * subscriptions.
 *
 * Watches that start together get one new subscription, and subscriptions that have caught up are
 * merged. A thousand idle watches therefore put no more load on the node than a single watch does.
 */

import { addMs, distantPast, type Millis, minTime, noDeadline, noStore } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { KeyVersion } from "../../operations/command.ts";
import type { LeaderFinder, Node, Nodes } from "../nodes.ts";
import type { StoreTracker } from "../stores/known-store.ts";
import { splitCheckRequestId } from "../stores/split-check.ts";
import type { ClientTransport, ServerMessage } from "../transport.ts";
import { Subscription, type SubscriptionHost } from "./subscription.ts";
import { type OtherStore, Watch, type WatchOptions, watchTiming } from "./watch.ts";

export const subscriptionLimits = {
  /**
   * Approximate limit on the total size of a subscription's filters, which are sent in a single
   * message.
   */
  filterBytesMax: 512 << 10,
  /**
   * Soft limit on the number of subscriptions. Once it is exceeded, the client immediately starts
   * merging subscriptions. The client also waits before creating a new subscription, so that more
   * watches can share the new one. The wait is 1 ms for each subscription over the limit.
   */
  usualCount: 8,
  /**
   * The filter size, in bytes, above which a subscription counts as large. A large subscription is
   * only merged if the result would be at least 50% larger. Every merge resends all filters, so
   * this rule ensures that each filter is resent only a logarithmic number of times.
   */
  smallBytes: 4 << 10,
  /**
   * New watches that start more than this many revisions behind the others get a separate
   * subscription, so that they do not delay the rest.
   */
  revisionsApartMax: 1_000,
} as const;

type WatchesOptions = {
  readonly nodes: Nodes;
  readonly leaderFinder: LeaderFinder;
  readonly transport: ClientTransport;
  readonly stores: Pick<StoreTracker, "current">;
  readonly random: Random;
};

export class Watches {
  readonly counters = { duplicates: 0, gaps: 0, nodeSwitches: 0, merges: 0 };
  /**
   * Called when no node has served a subscription for `unservedMs`. It is called once per outage,
   * however many subscriptions are affected.
   */
  onUnserved = (): void => undefined;
  #isUnserved = false;
  readonly #options: WatchesOptions;
  readonly #host: SubscriptionHost;
  readonly #subscriptions = new Map<number, Subscription>();
  /** The watches that are waiting for a subscription. */
  readonly #waiting = new Set<Watch>();
  /** The watches that are not tied to a store yet. */
  readonly #unbound = new Set<Watch>();
  #updated = new Set<Watch>();
  /**
   * The merge in progress, if any. The node may reject the merged subscription, so the original
   * subscriptions (`parts`) keep running until the merged subscription has caught up.
   */
  #merge: { readonly merged: Subscription; readonly parts: readonly Subscription[] } | null = null;
  #mergeAt: Millis = distantPast;
  #urgentMergeAt: Millis = distantPast;
  #subscribeAt: Millis = distantPast;
  /** The node that sent the most recent batch of events. */
  #lastNode: Node | null = null;
  /** The IDs of status requests count down from here, far above the IDs of attempts. */
  #requestId: number = splitCheckRequestId;

  constructor(options: WatchesOptions) {
    this.#options = options;
    this.#host = {
      ...options,
      counters: this.counters,
      newRequestId: () => --this.#requestId,
      onUpdate: (watch) => this.#updated.add(watch),
      onEvicted: (watch) => {
        if (watch.sources.size === 0) this.#waiting.add(watch);
      },
    };
  }

  get subscriptionCount(): number {
    return this.#subscriptions.size;
  }

  add(options: WatchOptions, now: Millis): Watch {
    const watch = new Watch(options, now);
    const known = options.storeId === undefined ? this.#options.stores.current : null;
    watch.store = options.pin?.store ?? known;
    if (watch.store === null) this.#unbound.add(watch);
    this.#waiting.add(watch);
    if (watch.store?.isReplaced === true) this.#endReplaced(watch);
    return watch;
  }

  remove(watch: Watch): void {
    this.#waiting.delete(watch);
    this.#unbound.delete(watch);
    this.#updated.delete(watch);
    for (const subscription of this.#subscriptionsOf(watch)) subscription.remove(watch);
  }

  /** Returns a watch's buffered events in order, and frees up its receive window. */
  drainEvents(watch: Watch, now: Millis): readonly KeyVersion[] {
    const events = watch.takeEvents();
    if (events.length > 0)
      for (const subscription of this.#subscriptionsOf(watch)) subscription.onEventsConsumed(now);
    return events;
  }

  askForProgress(watch: Watch, now: Millis): void {
    for (const subscription of this.#subscriptionsOf(watch)) subscription.askForProgress(now);
  }

  /** Returns the watches that have new events, were accepted, or have ended. */
  drainUpdated(): Iterable<Watch> {
    if (this.#updated.size === 0) return [];
    const updated = this.#updated;
    this.#updated = new Set();
    return updated;
  }

  get hasUpdates(): boolean {
    return this.#updated.size > 0;
  }

  onMessage(node: Node, message: ServerMessage, now: Millis): void {
    if (this.#unbound.size > 0 && message.kind.startsWith("watch-")) this.#bindAll();
    if (message.kind === "watch-events") {
      this.#lastNode = node;
      this.#running(message.batch.id)?.onEvents(node, message.batch, now);
    } else if (message.kind === "watch-part")
      this.#running(message.part.batch.id)?.onPart(node, message.part, now);
    else if (message.kind === "watch-end")
      this.#running(message.end.id)?.onEnd(node, message.end, now);
    else if (message.kind === "node-response")
      for (const subscription of this.#subscriptions.values())
        subscription.onStatus(node, message, now);
  }

  /**
   * Binds all watches that do not have a store yet to the client's current store. Called when a
   * watch message arrives from a node that serves the current store.
   */
  #bindAll(): void {
    for (const watch of this.#unbound) {
      watch.store = this.#options.stores.current;
      const { storeId } = watch.options;
      if (storeId !== undefined && storeId !== watch.store?.id) this.#endReplaced(watch);
    }
    this.#unbound.clear();
  }

  onStoreReplaced(): void {
    for (const watch of this.#all()) if (watch.store !== null) this.#endReplaced(watch);
  }

  endAll(by: OtherStore): void {
    for (const watch of this.#all()) this.#endReplaced(watch, by);
  }

  #all(): ReadonlySet<Watch> {
    const subscribed = [...this.#subscriptions.values()].flatMap(({ watches }) => [...watches]);
    return new Set([...this.#waiting, ...subscribed]);
  }

  #endReplaced(watch: Watch, other?: OtherStore): void {
    const by = other ?? { kind: "other-store", id: this.#options.stores.current?.id ?? noStore };
    this.remove(watch);
    watch.ended = { kind: "replaced", next: watch.next, by };
    this.#updated.add(watch);
  }

  onConnectionRefused(node: Node | null, now: Millis): void {
    for (const subscription of this.#subscriptions.values())
      subscription.onConnectionRefused(node, now);
  }

  /**
   * Handles timeouts and passes any due requests to the transport. Returns the time at which to
   * call it again.
   */
  step(now: Millis): Millis {
    if (this.#subscriptions.size === 0 && this.#waiting.size === 0) return noDeadline;
    this.#finishMerge();
    for (const subscription of this.#subscriptions.values()) {
      if (subscription.ended === null && subscription.watches.size > 0) subscription.tick(now);
      if (subscription.ended !== null || subscription.watches.size === 0)
        this.#end(subscription, now);
    }
    if (this.#waiting.size > 0 && now >= this.#subscribeAt) this.#subscribeWaiting(now);
    if (this.#merge === null) this.#beginMerge(now);
    let wakeAt = this.#waiting.size > 0 ? this.#subscribeAt : noDeadline;
    const wasUnserved = this.#isUnserved;
    this.#isUnserved = false;
    for (const subscription of this.#subscriptions.values()) {
      subscription.sendIfDue(now);
      wakeAt = minTime(wakeAt, subscription.wakeAt);
      this.#isUnserved ||= subscription.failingMs(now) >= watchTiming.unservedMs;
    }
    if (this.#isUnserved && !wasUnserved) this.onUnserved();
    return wakeAt;
  }

  #running(id: number): Subscription | null {
    const subscription = this.#subscriptions.get(id);
    return subscription?.ended === null ? subscription : null;
  }

  #subscriptionsOf(watch: Watch): readonly Subscription[] {
    return [...watch.sources].filter((source) => source instanceof Subscription);
  }

  #subscribe(watches: readonly Watch[], now: Millis): Subscription {
    const { nodes, leaderFinder, random } = this.#options;
    const atLeader = leaderFinder.isConfirmed && watches.some(({ options }) => options.atLeader);
    const node = atLeader
      ? leaderFinder.target
      : (this.#lastNode ?? nodes.all[random.below(nodes.all.length)]!);
    const id = random.below(2 ** 48);
    const subscription = new Subscription(this.#host, { id, node, watches }, now);
    this.#subscriptions.set(id, subscription);
    return subscription;
  }

  #subscribeWaiting(now: Millis): void {
    const { filterBytesMax, revisionsApartMax, usualCount } = subscriptionLimits;
    const watches = [...this.#waiting].sort((a, b) => b.next - a.next);
    this.#waiting.clear();
    const isRecent = ({ next }: Watch): boolean => watches[0]!.next - next <= revisionsApartMax;
    let group: Watch[] = [];
    let bytes = 0;
    for (const watch of watches) {
      const isApart = group.length > 0 && isRecent(group[0]!) && !isRecent(watch);
      if (isApart || bytes + watch.filterBytes > filterBytesMax) {
        this.#subscribe(group, now);
        group = [];
        bytes = 0;
      }
      group.push(watch);
      bytes += watch.filterBytes;
    }
    this.#subscribe(group, now);
    this.#subscribeAt = addMs(now, Math.max(0, this.#subscriptions.size - usualCount));
  }

  #beginMerge(now: Millis): void {
    const { size } = this.#subscriptions;
    const isUrgent = size > subscriptionLimits.usualCount;
    if (size < 2 || now < (isUrgent ? this.#urgentMergeAt : this.#mergeAt)) return;
    const parts = partsToMerge([...this.#subscriptions.values()]);
    this.#mergeAt = addMs(now, watchTiming.mergeMs);
    if (parts.length < 2) {
      this.#urgentMergeAt = addMs(now, size);
      return;
    }
    const watches = parts.flatMap((part) => [...part.watches]);
    this.#merge = { merged: this.#subscribe(watches, now), parts };
  }

  #finishMerge(): void {
    if (this.#merge?.merged.isCurrent !== true || this.#merge.merged.ended !== null) return;
    const { merged, parts } = this.#merge;
    this.#merge = null;
    this.counters.merges += 1;
    for (const part of parts)
      for (const watch of part.watches) if (merged.watches.has(watch)) part.remove(watch);
  }

  /**
   * Closes a subscription and ends each of its watches, unless another subscription also serves
   * that watch. If the subscription ended because of compaction, watches that are already past the
   * compacted revisions get a new subscription instead of ending.
   */
  #end(subscription: Subscription, now: Millis): void {
    const { ended } = subscription;
    this.#subscriptions.delete(subscription.id);
    subscription.cancel();
    if (this.#merge?.merged === subscription) {
      this.#merge = null;
      if (ended !== null) this.#urgentMergeAt = this.#mergeAt = addMs(now, watchTiming.mergeMs);
    }
    for (const watch of subscription.watches) {
      subscription.remove(watch);
      if (ended === null || watch.sources.size > 0) continue;
      if (ended.kind === "compacted" && watch.next >= ended.first) this.#waiting.add(watch);
      else {
        watch.ended = { ...ended, next: watch.next };
        this.#updated.add(watch);
      }
    }
  }
}

/**
 * Picks the subscriptions to merge. Only subscriptions that have caught up are considered, starting
 * with those that have the smallest filters. A large subscription is left out if merging would add
 * little to its existing filters (see `smallBytes`).
 */
function partsToMerge(all: readonly Subscription[]): readonly Subscription[] {
  const { smallBytes, filterBytesMax } = subscriptionLimits;
  const current = all
    .filter(({ isCurrent, isStalled }) => isCurrent && !isStalled)
    .sort((a, b) => a.filterBytes - b.filterBytes);
  let bytes = 0;
  let count = 0;
  for (const [at, { filterBytes }] of current.entries()) {
    if (bytes + filterBytes > filterBytesMax) break;
    if (filterBytes <= Math.max(smallBytes, 2 * bytes)) count = at + 1;
    bytes += filterBytes;
  }
  return current.slice(0, count);
}
