/**
 * A subscription gets the changes for a set of watches from one node at a time, once and in order, despite lost
 * datagrams, node failures and leader changes.
 *
 * Its position is one number: `next`, the first revision that has not arrived. Each batch covers a range of revisions.
 * A batch that starts after `next` waits; in one that starts earlier, known events are skipped. So any node can
 * continue where another one stopped.
 *
 * It asks for the common prefix of its watches, and sorts the events itself. The filters that it sends only spare it
 * the other events, so nothing is missed if they are lost, or if the node's release does not know them. Watches can
 * leave a subscription, but none joins it later.
 */

import {
  addMs,
  distantPast,
  featureLevel,
  type Millis,
  millis,
  minRevision,
  minTime,
  nextRevision,
  noDeadline,
  previousRevision,
  type Revision,
} from "../../base/ids.ts";
import type { KeyVersion } from "../../store/operations/command.ts";
import type { Denial } from "../../store/operations/denial.ts";
import {
  commonPrefixOf,
  FilterIndex,
  filterInterval,
  toShortFilter,
} from "../../store/operations/key-filter.ts";
import type { WatchEnd, WatchEvents, WatchPart } from "../../store/operations/watch-messages.ts";
import type { Node, Nodes } from "../nodes.ts";
import { clientTiming } from "../timing.ts";
import type { ClientTransport } from "../transport.ts";
import {
  type Progress,
  type Watch,
  type WatchEnded,
  watchTiming,
  watchWindowBytes,
} from "./watch.ts";

/** What the subscriptions of a client share. */
export type SubscriptionHost = {
  readonly nodes: Nodes;
  readonly transport: ClientTransport;
  readonly counters: { duplicates: number; gaps: number; nodeSwitches: number };
  /** The watch has something for its consumer. */
  readonly onUpdate: (watch: Watch) => void;
  /** The watch has left, and needs another subscription. */
  readonly onEvicted: (watch: Watch) => void;
};

type Connection = {
  readonly node: Node;
  readonly connectedAt: Millis;
  lastResponseAt: Millis | null;
  /** When the node stopped being up to date; null while it is. */
  laggingSince: Millis | null;
  /** When the filters were sent to it; null: not yet. */
  filtersSentAt: Millis | null;
  /** The events of a large revision that have arrived so far, and the position of its next part. */
  parts: { readonly revision: Revision; next: number; readonly events: KeyVersion[] } | null;
};

/** Releases that support this level know `watch-filters`. */
const filtersLevel = featureLevel(2);

/** As many as a node has in flight. */
const earlyBatchesMax = 64;

export class Subscription implements Progress {
  readonly id: number;
  readonly watches: Set<Watch>;
  next: Revision;
  servedAt: Millis = distantPast;
  upToDateAt: Millis = distantPast;
  /** Whether its last batch reached the current revision of the node. */
  isCurrent = false;
  ended: WatchEnded | null = null;
  filterBytes = 0;
  readonly #host: SubscriptionHost;
  readonly #prefix: string;
  readonly #index = new FilterIndex<Watch>();
  readonly #reportingProgress: Set<Watch>;
  /** Batches that have overtaken an earlier one. */
  readonly #early: WatchEvents[] = [];
  #needsFilters: boolean;
  #connection: Connection;
  /** When the next request is due: immediately if there are events to acknowledge. */
  #nextRequestAt: Millis;
  /** When `next` last grew. */
  #lastProgressAt: Millis;
  #advertisedWindow = watchWindowBytes;
  #isAccepted = false;
  /** The next request acknowledges events, so the node need not answer it. */
  #hasNewEvents = false;
  /** Nodes that were left since the last batch. */
  #failures = 0;
  /**
   * Set if a node has ended the subscription: the nodes that were tried since then, and the lowest first revision of those
   * that have compacted the revision `next`. Cleared when a batch arrives.
   */
  #refusal: { readonly since: Millis; first: Revision | null; readonly tried: Set<Node> } | null =
    null;
  /** Since when nodes that are up to date have lacked the revision before `next`. */
  #missingSince: Millis | null = null;
  /** The nodes that were left before their first response. */
  readonly #leftUnanswered = new Set<Node>();
  #firstResponseMs: number = watchTiming.firstResponseMs;

  constructor(
    host: SubscriptionHost,
    {
      id,
      node,
      watches,
    }: { readonly id: number; readonly node: Node; readonly watches: readonly Watch[] },
    now: Millis,
  ) {
    this.#host = host;
    this.id = id;
    this.watches = new Set(watches);
    this.next = watches.map(({ next }) => next).reduce((a, b) => minRevision(a, b));
    for (const watch of watches) {
      this.#index.add(watch.filter, watch);
      this.filterBytes += watch.filterBytes;
      watch.sources.add(this);
    }
    const prefix = commonPrefixOf(watches.map(({ filter }) => toShortFilter(filter)));
    this.#prefix = prefix;
    this.#needsFilters = watches.every(({ filter }) => filter.isExact || filter.prefix !== prefix);
    this.#reportingProgress = new Set(watches.filter(({ options }) => options.reportsProgress));
    this.#nextRequestAt = now;
    this.#lastProgressAt = now;
    this.#connection = connectTo(node, now);
  }

  get node(): Node {
    return this.#connection.node;
  }

  /** Whether the consumers of all its watches are behind. */
  get isStalled(): boolean {
    return this.#advertisedWindow === 0;
  }

  get wakeAt(): Millis {
    return minTime(this.#nextRequestAt, this.#connectionDeadline());
  }

  remove(watch: Watch): void {
    if (!this.watches.delete(watch)) return;
    this.#index.delete(watch.filter, watch);
    this.filterBytes -= watch.filterBytes;
    this.#reportingProgress.delete(watch);
    watch.leave(this);
  }

  cancel(): void {
    this.#host.transport.sendWatchCancel(this.node, this.id);
  }

  /** A consumer has read its events. */
  onRoom(now: Millis): void {
    if (this.#advertisedWindow < watchWindowBytes / 2) this.#nextRequestAt = now;
  }

  askForProgress(now: Millis): void {
    if (this.#connection.lastResponseAt !== null) this.#nextRequestAt = now;
  }

  /** A part of a large message has arrived. */
  onChunk(node: Node, now: Millis): void {
    if (node !== this.node) return;
    this.#connection.lastResponseAt = now;
    this.servedAt = now;
    this.upToDateAt = now;
  }

  /** A node has sent its members and the feature level that it supports. */
  onStatus(node: Node, now: Millis): void {
    if (node === this.node && this.#areFiltersDue()) this.#nextRequestAt = now;
    this.#endIfRefusedByAll();
  }

  /** The kernel reported that no process listens at this node; null if it did not report an address. */
  onConnectionRefused(refusing: Node | null, now: Millis): void {
    const { node, lastResponseAt, connectedAt } = this.#connection;
    const isOurs = refusing === null ? lastResponseAt === null : refusing === node;
    if (isOurs && now >= connectedAt) return this.#connect(now);
    // Perhaps another node refused. Check soon whether our node still responds.
    this.#nextRequestAt = minTime(this.#nextRequestAt, addMs(now, watchTiming.retryMs));
  }

  /** Handles timeouts. */
  tick(now: Millis): void {
    if (now >= this.#connectionDeadline()) this.#noteProgress();
    if (now < this.#connectionDeadline()) return;
    const { node, lastResponseAt } = this.#connection;
    if (lastResponseAt === null || now >= addMs(lastResponseAt, watchTiming.silentMs)) {
      this.#host.nodes.markSuspect(node, now);
      // Perhaps another cluster runs there now.
      this.#host.transport.requestMembers(node);
    }
    if (lastResponseAt === null) this.#leftUnanswered.add(node);
    this.cancel();
    this.#connect(now);
  }

  /** A late first response shows that the link is slow. Without more time, the subscription would switch nodes forever. */
  #noteResponder(node: Node): void {
    if (!this.#leftUnanswered.delete(node) || node === this.node) return;
    if (this.#connection.lastResponseAt === null)
      this.#firstResponseMs = Math.min(2 * this.#firstResponseMs, watchTiming.firstResponseMsMax);
  }

  /** On a slow link, a large batch can take longer than the timeouts. */
  #noteProgress(): void {
    const { node, connectedAt, lastResponseAt } = this.#connection;
    const route = this.#host.transport.routes.routeTo(node);
    if (
      (route.mayBeReceiving("watch-events") || route.mayBeReceiving("watch-part")) &&
      route.receivedAt > (lastResponseAt ?? connectedAt)
    )
      this.onChunk(node, route.receivedAt);
  }

  sendIfDue(now: Millis): void {
    if (now < this.#nextRequestAt) return;
    const { nodes, transport } = this.#host;
    const { node, lastResponseAt } = this.#connection;
    const receiveWindow = this.#room();
    this.#advertisedWindow = receiveWindow;
    const request = { id: this.id, next: this.next, receiveWindow, prefix: this.#prefix };
    if (this.#areFiltersDue()) {
      this.#connection.filtersSentAt = now;
      transport.sendWatchFilters(node, {
        request,
        filters: this.#index.filters().map(toShortFilter),
      });
    } else transport.sendWatchRequest(node, request);
    if (this.#needsFilters && node.supportedLevel === null) transport.requestMembers(node);
    if (!this.#hasNewEvents) nodes.onRequestSent(node, now);
    this.#hasNewEvents = false;
    const delayMs = lastResponseAt === null ? watchTiming.retryMs : watchTiming.keepAliveMs;
    this.#nextRequestAt = addMs(now, delayMs);
  }

  onEvents(node: Node, batch: WatchEvents, now: Millis): void {
    const { nodes, transport, counters } = this.#host;
    this.#noteResponder(node);
    // The known nodes can leave the cluster at any time, so the client learns the members with its first batch.
    if (nodes.membersKnownAt === distantPast) transport.requestMembers(node);
    if (node === this.node && !this.#onResponse(batch, now)) return;
    if (batch.from > this.next) {
      counters.gaps += 1;
      if (batch.events.length > 0 && this.#early.length < earlyBatchesMax) this.#early.push(batch);
      return;
    }
    this.#accept(batch, now);
    const early = this.#early.sort((a, b) => a.from - b.from);
    while (early.length > 0 && early[0]!.from <= this.next) this.#accept(early.shift()!, now);
  }

  onPart(node: Node, { revision, position, next, batch }: WatchPart, now: Millis): void {
    this.#noteResponder(node);
    if (node !== this.node) return;
    const connection = this.#connection;
    this.onChunk(node, now);
    this.#nextRequestAt = now;
    if (position === 0) connection.parts = { revision, next: 0, events: [] };
    const { parts } = connection;
    // A part was lost with its channel. The node begins again when it gets no acknowledgement.
    if (parts?.revision !== revision || parts.next !== position) return;
    for (const event of batch.events) parts.events.push(event);
    this.#lastProgressAt = now;
    if (next !== null) parts.next = next;
    else {
      connection.parts = null;
      this.onEvents(node, { ...batch, events: parts.events }, now);
    }
  }

  #accept(batch: WatchEvents, now: Millis): void {
    const { counters } = this.#host;
    if (batch.events.length > 0) {
      this.#nextRequestAt = now;
      this.#hasNewEvents = true;
    }
    if (batch.to < this.next) {
      if (batch.events.length > 0) counters.duplicates += 1;
      return;
    }
    this.#deliver(batch.events, now);
    this.next = nextRevision(batch.to);
    for (const watch of this.#reportingProgress) this.#host.onUpdate(watch);
    this.#lastProgressAt = now;
    this.#refusal = null;
    this.#missingSince = null;
  }

  onEnd(node: Node, { reason, firstAvailable, denial }: WatchEnd, now: Millis): void {
    this.#noteResponder(node);
    if (node !== this.node) return;
    if (denial !== undefined) return this.#onDenied(denial, now);
    const isCompacted = reason === "compacted" && firstAvailable > this.next;
    if (isCompacted || reason === "busy") {
      this.#refusal ??= { since: now, first: null, tried: new Set() };
      const refusal = this.#refusal;
      if (isCompacted) refusal.first = minRevision(refusal.first ?? firstAvailable, firstAvailable);
      // Perhaps a member that is not known here can serve it.
      if (this.#host.nodes.membersKnownAt < refusal.since)
        this.#host.transport.requestMembers(node);
    }
    this.cancel();
    this.#connect(now);
  }

  /**
   * Ends the watches that the denial names. If it names none, the common prefix is wider than the rights. In both cases the others
   * continue with filters, which a node with named keys knows.
   */
  #onDenied(denial: Denial, now: Millis): void {
    if (denial.kind !== "keys") {
      this.ended ??= { kind: "denied", next: this.next, denial };
      return;
    }
    for (const watch of this.watches) {
      const { from, to } = filterInterval(toShortFilter(watch.filter));
      if (from !== denial.from || to !== denial.to) continue;
      this.remove(watch);
      watch.ended = { kind: "denied", next: watch.next, denial };
      this.#host.onUpdate(watch);
    }
    this.node.supportedLevel ??= filtersLevel;
    this.#needsFilters = true;
    this.#connection.filtersSentAt = null;
    this.#connection.lastResponseAt = now;
    this.#nextRequestAt = now;
  }

  /** The watch begins at a revision that the store has not reached. If that lasts, the revision is not one of this store. */
  #onRevisionMissing(last: Revision, now: Millis): void {
    this.#missingSince ??= now;
    if (now >= addMs(this.#missingSince, clientTiming.replacedMs))
      this.ended ??= { kind: "replaced", next: this.next, by: { kind: "older-store", last } };
  }

  /** Notes what a batch says about the node. Returns false if its store lacks the revision before `next`. */
  #onResponse({ from, to, current, ageMs }: WatchEvents, now: Millis): boolean {
    const connection = this.#connection;
    connection.lastResponseAt = now;
    this.#failures = 0;
    const isUpToDate = ageMs !== null && ageMs < watchTiming.upToDateMs;
    const isBehind = current < previousRevision(this.next);
    // The node has everything that was committed until shortly before, but not the last revision that has arrived here.
    // A batch that begins earlier was sent before that and is late.
    const isOlderStore = isUpToDate && isBehind && from === this.next;
    // The clock of the node may have stopped. So it counts as lagging, and other nodes are asked before the watches end.
    if (isUpToDate && !isOlderStore) connection.laggingSince = null;
    else connection.laggingSince ??= now;
    this.isCurrent = from <= this.next && to === current && !isBehind;
    if (!this.#isAccepted) this.#onAccepted(current, now);
    if (isOlderStore) {
      this.#onRevisionMissing(current, now);
      return false;
    }
    // After a switch, a node does not know the age of its store yet. Its first batch must not cancel an earlier finding.
    if (!isBehind) this.#missingSince = null;
    if (this.#refusal?.first === null) this.#refusal = null;
    this.servedAt = now;
    if (connection.laggingSince === null || to >= this.next) this.upToDateAt = now;
    return true;
  }

  #onAccepted(current: Revision, now: Millis): void {
    this.#isAccepted = true;
    const next = nextRevision(current);
    for (const watch of this.watches) {
      if (watch.isAccepted) continue;
      // Only a subscription that begins after the current revision can tell that the store will never reach it.
      if (watch.next > next && this.next <= next) this.#evict(watch);
      else {
        watch.isAccepted = true;
        this.upToDateAt = now;
        this.#host.onUpdate(watch);
      }
    }
  }

  #deliver(events: readonly KeyVersion[], now: Millis): void {
    const eventsByWatch = new Map<Watch, KeyVersion[]>();
    for (const event of events) {
      const groups = this.#index.find(event.key);
      if (groups.length === 0) this.#onUnwantedEvent(now);
      for (const group of groups) {
        for (const watch of group) {
          if (event.revision < watch.next) continue;
          const own = eventsByWatch.get(watch);
          if (own === undefined) eventsByWatch.set(watch, [event]);
          else own.push(event);
        }
      }
    }
    // A consumer that is behind must not delay the others. If all are, the window stops the node.
    const hasRoom = eventsByWatch.size > 0 && this.#room() > 0;
    for (const [watch, own] of eventsByWatch) {
      if (hasRoom && watch.room === 0) this.#evict(watch);
      else {
        watch.addEvents(own);
        this.#host.onUpdate(watch);
      }
    }
  }

  /** The filters were lost, the node has forgotten them, or watches have left. */
  #onUnwantedEvent(now: Millis): void {
    this.#needsFilters = true;
    const { filtersSentAt } = this.#connection;
    if (filtersSentAt !== null && now >= addMs(filtersSentAt, watchTiming.keepAliveMs))
      this.#connection.filtersSentAt = null;
  }

  #areFiltersDue(): boolean {
    const { node, filtersSentAt } = this.#connection;
    return (
      this.#needsFilters && filtersSentAt === null && (node.supportedLevel ?? 0) >= filtersLevel
    );
  }

  #evict(watch: Watch): void {
    this.remove(watch);
    this.#host.onEvicted(watch);
  }

  /** The room of a watch that has much, if there is one. */
  #room(): number {
    let room = 0;
    for (const watch of this.watches) {
      room = Math.max(room, watch.room);
      if (room >= watchWindowBytes / 2) break;
    }
    return room;
  }

  #connect(now: Millis): void {
    const { nodes, counters } = this.#host;
    const tried = this.#refusal?.tried.add(this.node);
    const untried = tried === undefined ? undefined : nodes.all.find((node) => !tried.has(node));
    counters.nodeSwitches += 1;
    this.isCurrent = false;
    this.#hasNewEvents = false;
    // Refusals arrive at once. So after one round, there is a pause before each node.
    this.#failures += 1;
    this.#nextRequestAt = this.#failures < nodes.all.length ? now : addMs(now, watchTiming.retryMs);
    this.#connection = connectTo(
      untried ?? nodes.nextAvailable(this.node, now),
      this.#nextRequestAt,
    );
    this.#endIfRefusedByAll();
  }

  #endIfRefusedByAll(): void {
    if (this.#refusal === null) return;
    const { since, first, tried } = this.#refusal;
    const { all, membersKnownAt } = this.#host.nodes;
    if (tried.size < all.length || membersKnownAt < since) return;
    const { next } = this;
    this.ended ??= first === null ? { kind: "refused", next } : { kind: "compacted", next, first };
  }

  /** When to switch to another node if nothing arrives. */
  #connectionDeadline(): Millis {
    const { connectedAt, lastResponseAt, laggingSince } = this.#connection;
    const silentAt =
      lastResponseAt === null
        ? addMs(connectedAt, this.#firstResponseMs)
        : addMs(lastResponseAt, watchTiming.silentMs);
    const canMove = this.#host.nodes.all.length > 1;
    const idleSince = millis(Math.max(connectedAt, this.#lastProgressAt));
    // The node keeps changes for a stalled subscription that another node has compacted.
    const idleAt = canMove && !this.isStalled ? addMs(idleSince, watchTiming.idleMs) : noDeadline;
    // If other nodes have refused the subscription, a lagging node gets less time.
    const laggingMs = this.#refusal === null ? watchTiming.laggingMs : this.#firstResponseMs;
    const laggingAt =
      laggingSince === null || !canMove ? noDeadline : addMs(laggingSince, laggingMs);
    return minTime(minTime(silentAt, laggingAt), idleAt);
  }
}

const connectTo = (node: Node, now: Millis): Connection => ({
  node,
  connectedAt: now,
  lastResponseAt: null,
  laggingSince: null,
  filtersSentAt: null,
  parts: null,
});
