/**
 * A subscription fetches the changes for a set of watches from one node at a time. It delivers each
 * change exactly once and in order, despite lost datagrams, node failures and leader changes.
 *
 * The subscription's position is a single number, `next`, which is the first revision that has not
 * arrived yet. Each batch from the node covers a range of revisions. If a batch starts after
 * `next`, the subscription buffers the batch. If a batch starts before `next`, the subscription
 * skips the events that have already arrived. Any node can therefore continue where another node
 * left off.
 *
 * The subscription requests the common prefix of all its watches and then routes each event to the
 * matching watches. It also sends filters to the node, but only to reduce traffic. No event is
 * missed if the filters are lost.
 *
 * Watches can leave a subscription, but cannot join an existing subscription.
 */

import {
  addMs,
  distantPast,
  type Millis,
  millis,
  minRevision,
  minTime,
  nextRevision,
  noDeadline,
  previousRevision,
  type Revision,
} from "../../base/ids.ts";
import { joiningLevel } from "../../machine/feature-level.ts";
import type { KeyVersion } from "../../operations/command.ts";
import type { Denial } from "../../operations/denial.ts";
import {
  commonPrefixOf,
  FilterIndex,
  filterInterval,
  toShortFilter,
} from "../../operations/key-filter.ts";
import type { WatchEnd, WatchEvents, WatchPart } from "../../operations/watch-messages.ts";
import type { Node, Nodes } from "../nodes.ts";
import { clientTiming } from "../timing.ts";
import type { ClientTransport, ServerMessage } from "../transport.ts";
import { Freshness } from "./freshness.ts";
import {
  type Progress,
  type Watch,
  type WatchEnded,
  watchTiming,
  watchWindowBytes,
} from "./watch.ts";

/** The state and callbacks shared by all of a client's subscriptions. */
export type SubscriptionHost = {
  readonly nodes: Nodes;
  readonly transport: ClientTransport;
  readonly counters: { duplicates: number; gaps: number; nodeSwitches: number };
  /** Returns an ID for a status request that no other request of this client uses. */
  readonly newRequestId: () => number;
  /** Called when a watch has an update for its consumer. */
  readonly onUpdate: (watch: Watch) => void;
  /**
   * Called when a watch has been removed from this subscription and needs to be added to another
   * subscription.
   */
  readonly onEvicted: (watch: Watch) => void;
};

type NodeResponseMessage = Extract<ServerMessage, { kind: "node-response" }>;

type Connection = {
  readonly node: Node;
  connectedAt: Millis;
  lastResponseAt: Millis | null;
  /** When the node started lagging, or null while it is up to date. */
  laggingSince: Millis | null;
  /** When the filters were sent to this node, or null if they still have to be sent. */
  filtersSentAt: Millis | null;
  /**
   * A large revision that is arriving in parts: the events received so far, and the position of the
   * next part.
   */
  parts: { readonly revision: Revision; next: number; readonly events: KeyVersion[] } | null;
};

/**
 * Maximum number of out-of-order batches to buffer, which matches the number that a node keeps in
 * flight.
 */
const earlyBatchesMax = 64;

export class Subscription implements Progress {
  readonly id: number;
  readonly watches: Set<Watch>;
  next: Revision;
  servedAt: Millis = distantPast;
  upToDateAt: Millis = distantPast;
  /** Whether the last batch included all changes up to the node's current revision. */
  isCurrent = false;
  ended: WatchEnded | null = null;
  filterBytes = 0;
  readonly #host: SubscriptionHost;
  readonly #prefix: string;
  readonly #freshness: Freshness;
  readonly #index = new FilterIndex<Watch>();
  readonly #reportingProgress: Set<Watch>;
  /** True if one of the subscription's first watches takes joined messages. */
  readonly #takesJoined: boolean;
  /** Batches that arrived out of order and are waiting for an earlier batch. */
  readonly #early: WatchEvents[] = [];
  #needsFilters: boolean;
  #connection: Connection;
  /** When the next request is due. It is due immediately if there are events to acknowledge. */
  #nextRequestAt: Millis;
  /** When the subscription last asked to run again. */
  #dueAt: Millis = noDeadline;
  /** When `next` last advanced. */
  #lastProgressAt: Millis;
  #advertisedWindow = watchWindowBytes;
  #isAccepted = false;
  /**
   * True if the next request will acknowledge newly received events. The node does not have to
   * answer such a request.
   */
  #hasNewEvents = false;
  /** How many times the subscription has switched nodes since the last batch arrived. */
  #failures = 0;
  /** When the first of these switches happened, or null if there has been none. */
  #failingSince: Millis | null = null;
  /**
   * Tracks the nodes' rejections of the subscription. Set at the first rejection and cleared when a
   * batch arrives.
   *
   * - `tried` holds the nodes that have been tried in the meantime.
   * - `first` is the oldest revision still available on the nodes that rejected the subscription
   *   because they had compacted revision `next`. It is null if no node gave that reason.
   */
  #refusal: { readonly since: Millis; first: Revision | null; readonly tried: Set<Node> } | null =
    null;
  /**
   * The time when a node first claimed to be up to date even though it had not reached revision
   * `next - 1`. Null if there is no such discrepancy.
   */
  #missingSince: Millis | null = null;
  /** The nodes that the subscription gave up on before receiving any response from them. */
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
    let catchUpTo = 0;
    for (const watch of watches) {
      const isInterrupted = watch.isAccepted && !watch.isConnected(now);
      catchUpTo = Math.max(catchUpTo, isInterrupted ? Number.POSITIVE_INFINITY : watch.catchUpTo);
      this.#index.add(watch.filter, watch);
      this.filterBytes += watch.filterBytes;
      watch.sources.add(this);
    }
    this.#freshness = new Freshness({ catchUpTo, newRequestId: host.newRequestId }, now);
    const prefix = commonPrefixOf(watches.map(({ filter }) => toShortFilter(filter)));
    this.#prefix = prefix;
    this.#needsFilters = watches.every(({ filter }) => filter.isExact || filter.prefix !== prefix);
    this.#reportingProgress = new Set(watches.filter(({ options }) => options.reportsProgress));
    this.#takesJoined = watches.some(({ options }) => options.takesJoined);
    this.#nextRequestAt = now;
    this.#lastProgressAt = now;
    this.#connection = connectTo(node, now);
  }

  get node(): Node {
    return this.#connection.node;
  }

  /** Returns true if `node` is the subscription's node, possibly under another name. */
  #isOwn(node: Node): boolean {
    const own = this.#connection.node;
    return node === own || this.#host.transport.isSameNode(node, own);
  }

  get connectedAt(): Millis {
    return this.#freshness.connectedAt;
  }

  get catchUpTo(): number {
    return this.#freshness.catchUpTo;
  }

  /**
   * Whether the receive window is closed because the consumers of all its watches have fallen
   * behind.
   */
  get isStalled(): boolean {
    return this.#advertisedWindow === 0;
  }

  get wakeAt(): Millis {
    return minTime(this.#sendAt, this.#connectionDeadline());
  }

  /** When to send the next request. Nothing can bring it forward into a backoff. */
  get #sendAt(): Millis {
    return millis(Math.max(this.#nextRequestAt, this.#connection.connectedAt));
  }

  /** Returns how long the subscription has been trying nodes without being served by one. */
  failingMs(now: Millis): number {
    return now - (this.#failingSince ?? now);
  }

  #retryMs(now: Millis): number {
    const { retryMs, backoffShare, keepAliveMs } = watchTiming;
    return Math.min(Math.max(retryMs, Math.floor(this.failingMs(now) * backoffShare)), keepAliveMs);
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

  /**
   * Called when a watch's consumer has read the buffered events. If the receive window last
   * advertised to the node was small, this method schedules a request that advertises the freed
   * space.
   */
  onEventsConsumed(now: Millis): void {
    if (this.#advertisedWindow < watchWindowBytes / 2) this.#nextRequestAt = now;
  }

  askForProgress(now: Millis): void {
    if (this.#connection.lastResponseAt !== null) this.#nextRequestAt = now;
  }

  /**
   * Records that part of a large message has arrived, which shows that the node is still
   * responding.
   */
  #onProgress(node: Node, now: Millis): void {
    if (!this.#isOwn(node)) return;
    this.#connection.lastResponseAt = now;
    this.servedAt = now;
    this.#onUpToDate(null, now);
  }

  #onUpToDate(current: Revision | null, now: Millis): void {
    this.upToDateAt = now;
    this.#freshness.onServed(current, now);
  }

  /** Called when a node's status arrives, with its member list. */
  onStatus(node: Node, { id, status }: NodeResponseMessage, now: Millis): void {
    this.#freshness.onRun(now);
    const isOwn = this.#isOwn(node);
    if (isOwn && this.#freshness.onStatus(id, (status?.revision ?? 0) as Revision))
      this.askForProgress(now);
    if (isOwn && this.#areFiltersDue()) this.#nextRequestAt = now;
    this.#endIfRefusedByAll();
  }

  /**
   * Handles a "connection refused" error from the kernel. `refusing` is the node whose port is
   * closed, or null if the error carried no address.
   */
  onConnectionRefused(refusing: Node | null, now: Millis): void {
    const { lastResponseAt, connectedAt } = this.#connection;
    const isOurs = refusing === null ? lastResponseAt === null : this.#isOwn(refusing);
    if (isOurs && now >= connectedAt) return this.#connect(now);
    // The error may have come from a different node, so do not switch yet. Instead, send a request
    // soon to check that our node is still responding.
    this.#nextRequestAt = minTime(this.#nextRequestAt, addMs(now, watchTiming.retryMs));
  }

  /** Switches to another node if the current one has timed out. */
  tick(now: Millis): void {
    this.#freshness.onRun(now);
    if (now > this.#dueAt) this.#postponeTimeouts(now - this.#dueAt, now);
    if (now >= this.#connectionDeadline()) this.#noteProgress();
    if (now < this.#connectionDeadline()) return;
    const { node, lastResponseAt } = this.#connection;
    if (lastResponseAt === null || now >= addMs(lastResponseAt, watchTiming.silentMs)) {
      this.#host.nodes.markSuspect(node, now);
      // Ask for the node's status, in case another cluster is now running at that address.
      this.#host.transport.requestMembers(node);
    }
    if (lastResponseAt === null) this.#leftUnanswered.add(node);
    this.cancel();
    this.#connect(now);
  }

  /**
   * Keeps the time for which this process was blocked from counting against the node. A node responds
   * only when it is asked. It also keeps the subscription's place, whereas a new subscription would
   * need a revision that may have been compacted in the meantime.
   */
  #postponeTimeouts(blockedMs: number, now: Millis): void {
    const later = (time: Millis): Millis =>
      time >= now ? time : minTime(addMs(time, blockedMs), now);
    const connection = this.#connection;
    connection.connectedAt = later(connection.connectedAt);
    if (connection.lastResponseAt !== null)
      connection.lastResponseAt = later(connection.lastResponseAt);
    if (connection.laggingSince !== null) connection.laggingSince = later(connection.laggingSince);
    this.#lastProgressAt = later(this.#lastProgressAt);
  }

  /**
   * Doubles the timeout for the first response if a node responds after we have given up on it.
   * Such a late response means that the link is slow. Without a longer timeout, the subscription
   * would keep switching nodes forever.
   */
  #noteResponder(node: Node): void {
    if (!this.#leftUnanswered.delete(node) || this.#isOwn(node)) return;
    if (this.#connection.lastResponseAt === null)
      this.#firstResponseMs = Math.min(2 * this.#firstResponseMs, watchTiming.firstResponseMsMax);
  }

  /**
   * Treats the node as responsive while a batch from it is still arriving. On a slow link, a large
   * batch can take longer to arrive than the timeouts allow.
   */
  #noteProgress(): void {
    const { node, connectedAt, lastResponseAt } = this.#connection;
    const route = this.#host.transport.routes.routeTo(node);
    if (
      (route.mayBeReceiving("watch-events") || route.mayBeReceiving("watch-part")) &&
      route.receivedAt > (lastResponseAt ?? connectedAt)
    )
      this.#onProgress(node, route.receivedAt);
  }

  sendIfDue(now: Millis): void {
    if (now >= this.#sendAt) this.#send(now);
    this.#dueAt = this.wakeAt;
  }

  #send(now: Millis): void {
    const { nodes, transport } = this.#host;
    const { node, lastResponseAt } = this.#connection;
    const statusId = this.#freshness.takeRequest(now);
    if (statusId !== null) transport.sendNodeQuery(node, statusId, { kind: "status" });
    const receiveWindow = this.#room();
    this.#advertisedWindow = receiveWindow;
    const takesJoined = (this.#takesJoined && nodes.all.some(hasJoiningLevel)) || undefined;
    const { id, next } = this;
    const request = { id, next, receiveWindow, prefix: this.#prefix, takesJoined };
    if (this.#areFiltersDue()) {
      this.#connection.filtersSentAt = now;
      transport.sendWatchFilters(node, {
        request,
        filters: this.#index.filters().map(toShortFilter),
      });
    } else transport.sendWatchRequest(node, request);
    if (!this.#hasNewEvents) nodes.onRequestSent(node, now);
    this.#hasNewEvents = false;
    const isUrgent = lastResponseAt === null || this.#freshness.isResuming(now);
    const delayMs = isUrgent ? this.#retryMs(now) : watchTiming.keepAliveMs;
    this.#nextRequestAt = addMs(now, delayMs);
  }

  onEvents(node: Node, batch: WatchEvents, now: Millis): void {
    const { nodes, transport, counters } = this.#host;
    this.#noteResponder(node);
    // Fetch the member list as soon as the first batch arrives, because the nodes we know could
    // leave the cluster at any time.
    if (nodes.membersKnownAt === distantPast) transport.requestMembers(node);
    if (this.#isOwn(node) && !this.#onResponse(batch, now)) return;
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
    if (!this.#isOwn(node)) return;
    const connection = this.#connection;
    this.#onProgress(node, now);
    this.#nextRequestAt = now;
    if (position === 0) connection.parts = { revision, next: 0, events: [] };
    const { parts } = connection;
    // Ignore a part that arrives out of sequence. An earlier part of the revision can get lost when
    // the channel to the node closes. The node then receives no acknowledgement and resends the
    // whole revision.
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
    if (!this.#isOwn(node)) return;
    if (denial !== undefined) return this.#onDenied(denial, now);
    const isCompacted = reason === "compacted" && firstAvailable > this.next;
    if (isCompacted || reason === "busy") {
      this.#refusal ??= { since: now, first: null, tried: new Set() };
      const refusal = this.#refusal;
      if (isCompacted) refusal.first = minRevision(refusal.first ?? firstAvailable, firstAvailable);
      // Refresh the member list, in case a member that we do not know yet can serve the
      // subscription.
      if (this.#host.nodes.membersKnownAt < refusal.since)
        this.#host.transport.requestMembers(node);
    }
    this.cancel();
    this.#connect(now);
  }

  /**
   * Handles a permission denial.
   *
   * If access to a key range is denied, only the watches on exactly that range end. Possibly no
   * watch ends, because the denied range may be the common prefix that the subscription requested
   * for all of its watches. The subscription then sends filters that list the exact range of each
   * remaining watch, so that those watches can continue.
   *
   * Any other kind of denial ends the whole subscription.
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
    this.#needsFilters = true;
    this.#connection.filtersSentAt = null;
    this.#connection.lastResponseAt = now;
    this.#nextRequestAt = now;
  }

  /**
   * Handles the case in which the store has not reached the subscription's starting revision. If
   * the revision is still missing after `replacedMs`, the revision must have come from a different
   * store. The subscription then ends.
   */
  #onRevisionMissing(last: Revision, now: Millis): void {
    this.#missingSince ??= now;
    if (now >= addMs(this.#missingSince, clientTiming.replacedMs))
      this.ended ??= { kind: "replaced", next: this.next, by: { kind: "older-store", last } };
  }

  /**
   * Updates the node's health and lag from a batch. Returns false if the node claims to be up to
   * date but has not reached revision `next - 1`.
   */
  #onResponse({ from, to, current, ageMs }: WatchEvents, now: Millis): boolean {
    const connection = this.#connection;
    connection.lastResponseAt = now;
    this.#failures = 0;
    this.#failingSince = null;
    const isUpToDate = ageMs !== null && ageMs < watchTiming.upToDateMs;
    const isBehind = current < previousRevision(this.next);
    // Detect a node that claims to be up to date but has not reached the last revision that the
    // subscription received. Exclude batches that start before `next`, because those are simply old
    // batches that arrived late.
    const isOlderStore = isUpToDate && isBehind && from === this.next;
    // A node can wrongly claim to be up to date, for example if its clock has stopped. If a node
    // seems to have an older store, treat it as lagging, so that the subscription tries other nodes
    // before it ends the watches.
    if (isUpToDate && !isOlderStore) connection.laggingSince = null;
    else connection.laggingSince ??= now;
    this.isCurrent = from <= this.next && to === current && !isBehind;
    if (!this.#isAccepted) this.#onAccepted(current, now);
    if (isOlderStore) {
      this.#onRevisionMissing(current, now);
      return false;
    }
    // Reset `#missingSince` only if the node has reached the missing revision. Receiving a batch
    // does not prove that it has. Right after the subscription switches nodes, the new node can
    // send a batch before it knows how stale its data is.
    if (!isBehind) this.#missingSince = null;
    if (this.#refusal?.first === null) this.#refusal = null;
    this.servedAt = now;
    if (connection.laggingSince === null) this.#onUpToDate(current, now);
    else if (to >= this.next) this.#onUpToDate(null, now);
    return true;
  }

  #onAccepted(current: Revision, now: Millis): void {
    this.#isAccepted = true;
    const next = nextRevision(current);
    for (const watch of this.watches) {
      if (watch.isAccepted) continue;
      // If a watch starts at a future revision, give it its own subscription. The revision may come
      // from a different store, in which case the current store might never reach it. A
      // subscription can detect this problem only for its own starting revision.
      if (watch.next > next && this.next <= next) this.#evict(watch);
      else {
        watch.isAccepted = true;
        this.#onUpToDate(null, now);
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
    // Evict a watch whose consumer has fallen behind, so that the slow consumer does not delay the
    // other watches. If all consumers are behind, the receive window throttles the node instead.
    const hasRoom = eventsByWatch.size > 0 && this.#room() > 0;
    for (const [watch, own] of eventsByWatch) {
      if (hasRoom && watch.room === 0) this.#evict(watch);
      else {
        watch.addEvents(own);
        this.#host.onUpdate(watch);
      }
    }
  }

  /**
   * Handles an event that matches no watch, by arranging for the filters to be resent. Such an
   * event arrives if the filters were lost in transit, if the node has forgotten the filters, or if
   * watches have left the subscription.
   */
  #onUnwantedEvent(now: Millis): void {
    this.#needsFilters = true;
    const { filtersSentAt } = this.#connection;
    if (filtersSentAt !== null && now >= addMs(filtersSentAt, watchTiming.keepAliveMs))
      this.#connection.filtersSentAt = null;
  }

  #areFiltersDue(): boolean {
    return this.#needsFilters && this.#connection.filtersSentAt === null;
  }

  #evict(watch: Watch): void {
    this.remove(watch);
    this.#host.onEvicted(watch);
  }

  /**
   * Returns the receive window to advertise, which is the largest amount of free buffer space among
   * the watches. The search stops at the first watch whose buffer is at least half empty.
   */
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
    this.#freshness.onNodeChanged();
    this.#hasNewEvents = false;
    // Rejections arrive immediately. To avoid a busy loop, wait before each attempt once every node
    // has been tried.
    this.#failures += 1;
    this.#failingSince ??= now;
    this.#nextRequestAt = this.#failures < nodes.all.length ? now : addMs(now, this.#retryMs(now));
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
    if (all.some((node) => !tried.has(node)) || membersKnownAt < since) return;
    const { next } = this;
    this.ended ??= first === null ? { kind: "refused", next } : { kind: "compacted", next, first };
  }

  /** Returns the time at which to switch to another node if nothing arrives before then. */
  #connectionDeadline(): Millis {
    const { connectedAt, lastResponseAt, laggingSince } = this.#connection;
    const silentAt =
      lastResponseAt === null
        ? addMs(connectedAt, this.#firstResponseMs)
        : addMs(lastResponseAt, watchTiming.silentMs);
    const canMove = this.#host.nodes.all.length > 1;
    const idleSince = millis(Math.max(connectedAt, this.#lastProgressAt));
    // Do not switch nodes while the subscription is stalled by slow consumers. The current node
    // keeps the changes that have not been fetched yet, but other nodes may already have compacted
    // them.
    const idleAt = canMove && !this.isStalled ? addMs(idleSince, watchTiming.idleMs) : noDeadline;
    // A lagging node is given less time if other nodes have already rejected the subscription.
    const laggingMs = this.#refusal === null ? watchTiming.laggingMs : this.#firstResponseMs;
    const laggingAt =
      laggingSince === null || !canMove ? noDeadline : addMs(laggingSince, laggingMs);
    return minTime(minTime(silentAt, laggingAt), idleAt);
  }
}

/** Any member's level will do, because no older release can serve a cluster at that level. */
const hasJoiningLevel = ({ level, otherCluster }: Node): boolean =>
  level >= joiningLevel && otherCluster === null;

const connectTo = (node: Node, now: Millis): Connection => ({
  node,
  connectedAt: now,
  lastResponseAt: null,
  laggingSince: null,
  filtersSentAt: null,
  parts: null,
});
