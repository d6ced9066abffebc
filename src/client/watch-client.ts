/**
 * Core of a watch: returns every change below a prefix once and in order, starting at a revision,
 * despite lost datagrams, node failures and leader changes. Deterministic and without I/O: the
 * caller passes in datagrams and the time.
 *
 * All state is one number: `next`, the first revision that has not arrived. Each batch covers a
 * range of revisions. A batch that starts after `next` is dropped; in one that starts earlier,
 * known events are skipped. So any node can continue where another one stopped.
 *
 * Use: after any call, call drainOutput() and send the datagrams; call tick() at `wakeAt`; call
 * drainEvents() when there is room for more events.
 */
import type { Address } from "../base/address.ts";
import { assert, unreachable } from "../base/assert.ts";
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
} from "../base/ids.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import type { KeyVersion } from "../store/command.ts";
import type { WatchEnd, WatchEvents } from "../store/watch-messages.ts";
import { type Node, type NodeAddress, Nodes } from "./nodes.ts";
import type { NodeReport } from "./request.ts";
import { ClientTransport, type ClientTransportOptions } from "./transport.ts";

/** Timeouts of a watch. */
export const watchTiming = {
  /** Interval at which the request is repeated until the node responds for the first time. */
  retryMs: 100,
  /** If the node has not responded for the first time by then, the watch switches nodes. */
  firstResponseMs: 350,
  /** Interval of keep-alive requests while there are no events. */
  keepAliveMs: 500,
  /** A node that has been silent for this time is replaced by another one. */
  silentMs: 1_500,
  /**
   * A node whose data is older than `upToDateMs` is lagging. After `laggingMs` the watch switches
   * nodes.
   */
  upToDateMs: 1_500,
  laggingMs: 2_000,
  /**
   * After this time without events the watch switches nodes: a node with a stopped clock, for
   * example, cannot detect that it is stuck.
   */
  idleMs: 10_000,
  /** If only nodes with another store respond for this time, the watch ends. */
  replacedMs: 5_000,
} as const;

export const watchClientLimits = {
  /** Receive window: bytes of events that have arrived and that the caller has not read. */
  windowBytes: 1 << 20,
} as const;

export type WatchClientOptions = ClientTransportOptions & {
  /** At least one. Numeric addresses, not host names. */
  readonly nodes: readonly NodeAddress[];
  readonly prefix: string;
  /** First revision whose changes are returned. */
  readonly from: Revision;
  /** A node that is not up to date and has no new revision does not count as serving the watch (`servedAt`). */
  readonly requiresLeader?: boolean;
};

export type WatchEnded =
  /** Every node has compacted the revision `next`. `first`: first revision whose changes some node still has. */
  | { readonly kind: "compacted"; readonly next: Revision; readonly first: Revision }
  /** The nodes have another store than the one that was watched. */
  | { readonly kind: "replaced"; readonly next: Revision; readonly by: OtherStore };

type OtherStore =
  | { readonly kind: "other-cluster"; readonly cluster: number }
  /** The current revision is `last`, and the watch has received later ones. */
  | { readonly kind: "older-store"; readonly last: Revision };

type WatchConnection = {
  readonly node: Node;
  readonly connectedAt: Millis;
  lastResponseAt: Millis | null;
  /** When the node stopped being up to date; null while it is. */
  laggingSince: Millis | null;
};

export class WatchClient {
  readonly counters = { duplicates: 0, gaps: 0, nodeSwitches: 0 };
  readonly #prefix: string;
  readonly #requiresLeader: boolean;
  readonly #id: number;
  readonly #nodes: Nodes;
  readonly #transport: ClientTransport;
  #now: Millis;
  #connection: WatchConnection;
  #next: Revision;
  #events: KeyVersion[] = [];
  #eventBytes = 0;
  /** When the next request is due: immediately if there are events to acknowledge. */
  #nextRequestAt: Millis;
  /** When `next` last grew. */
  #lastProgressAt: Millis;
  #advertisedWindow: number = watchClientLimits.windowBytes;
  #current: Revision | null = null;
  /**
   * Set if a node has compacted the revision `next`: the lowest first revision reported since then,
   * and the nodes that were tried. Cleared when a batch arrives.
   */
  #compacted: {
    readonly since: Millis;
    first: Revision;
    readonly tried: Set<Node>;
  } | null = null;
  #servedAt: Millis;
  /** Set when a node with another store responds, until a response shows the watched store. */
  #otherStore: { readonly since: Millis; readonly by: OtherStore } | null = null;
  #ended: WatchEnded | null = null;

  constructor(options: WatchClientOptions, now: Millis) {
    assert(options.from >= 1, "the first revision is 1");
    this.#prefix = options.prefix;
    this.#requiresLeader = options.requiresLeader ?? false;
    this.#nodes = new Nodes(options.nodes);
    this.#transport = new ClientTransport(options, this.#nodes);
    this.#id = options.random.below(2 ** 48);
    this.#now = now;
    this.#next = options.from;
    this.#nextRequestAt = now;
    this.#lastProgressAt = now;
    this.#servedAt = now;
    const { all } = this.#nodes;
    this.#connection = connectTo(all[options.random.below(all.length)] ?? all[0]!, now);
  }

  /** All changes before this revision have arrived. */
  get next(): Revision {
    return this.#next;
  }

  /** Current revision that the node reported; null before its first response. */
  get current(): Revision | null {
    return this.#current;
  }

  get servedAt(): Millis {
    return this.#servedAt;
  }

  get ended(): WatchEnded | null {
    return this.#ended;
  }

  receive(datagram: ReceivedDatagram, now: Millis): void {
    this.#advanceTo(now);
    const received = this.#transport.receive(datagram, this.#now);
    if (received === null) {
      const cluster = this.#nodes.findByAddress(datagram.from)?.otherCluster ?? null;
      if (cluster !== null) this.#onOtherStore({ kind: "other-cluster", cluster });
      return;
    }
    const { node, message } = received;
    switch (message.kind) {
      case "watch-events":
        return this.#onEvents(node, message.batch);
      case "watch-end":
        return this.#onEnd(node, message.end);
      case "chunk":
        if (node === this.#connection.node) this.#connection.lastResponseAt = this.#now;
        this.#servedAt = this.#now;
        return;
      case "node-response":
        return this.#endIfCompacted();
      case "responses":
      case "dropped":
        return;
      default:
        return unreachable(message);
    }
  }

  /**
   * The kernel reported that no process listens at `address`; null if it did not report an address.
   */
  onConnectionRefused(address: Address | null, now: Millis): void {
    this.#advanceTo(now);
    const { node, lastResponseAt } = this.#connection;
    const isOurs =
      address === null ? lastResponseAt === null : this.#nodes.findByAddress(address) === node;
    if (!isOurs) {
      // Perhaps another node refused. Check soon whether our node still responds.
      this.#nextRequestAt = minTime(this.#nextRequestAt, addMs(this.#now, watchTiming.retryMs));
      return;
    }
    node.refusedAt = this.#now;
    this.#nodes.markSuspect(node, this.#now);
    this.#connect();
  }

  onOtherSecret(from: Address): void {
    this.#nodes.onOtherSecret(from);
  }

  /** Handles timeouts. Call it at `wakeAt`. */
  tick(now: Millis): void {
    this.#advanceTo(now);
    if (this.#ended !== null || this.#now < this.#connectionDeadline()) return;
    const { node } = this.#connection;
    if (!this.#isIdle()) {
      this.#nodes.markSuspect(node, this.#now);
      // Perhaps another cluster runs there now.
      this.#transport.requestMembers(node);
    }
    this.#switchNode();
  }

  drainOutput(): { readonly datagrams: readonly DatagramToSend[]; readonly wakeAt: Millis } {
    if (this.#ended === null && this.#now >= this.#nextRequestAt) this.#sendRequest();
    const datagrams = this.#transport.drainDatagrams(this.#now);
    if (this.#ended !== null) return { datagrams, wakeAt: noDeadline };
    const timeoutAt = minTime(this.#nextRequestAt, this.#connectionDeadline());
    return { datagrams, wakeAt: minTime(timeoutAt, this.#transport.nextDeadline()) };
  }

  /** Returns the events that have arrived, in order, and frees the receive window. */
  drainEvents(): readonly KeyVersion[] {
    const events = this.#events;
    this.#events = [];
    this.#eventBytes = 0;
    if (this.#advertisedWindow < watchClientLimits.windowBytes / 2) this.#nextRequestAt = this.#now;
    return events;
  }

  /** Ends the watch. Returns the last datagrams to send. */
  close(now: Millis): readonly DatagramToSend[] {
    this.#advanceTo(now);
    this.#transport.sendWatchCancel(this.#connection.node, this.#id);
    return this.#transport.drainDatagrams(this.#now);
  }

  reports(now: Millis): readonly NodeReport[] {
    this.#advanceTo(now);
    return this.#nodes.reports(this.#now);
  }

  #onEvents(node: Node, batch: WatchEvents): void {
    if (batch.id !== this.#id || this.#ended !== null) return;
    // The known nodes can leave the cluster at any time, so the watch learns the members with its first batch.
    if (this.#nodes.membersKnownAt === distantPast) this.#transport.requestMembers(node);
    if (node === this.#connection.node) {
      this.#connection.lastResponseAt = this.#now;
      this.#current = batch.current;
      const { ageMs } = batch;
      const isUpToDate = ageMs !== null && ageMs < watchTiming.upToDateMs;
      const isBehind = batch.current < previousRevision(this.#next);
      // The node has everything that was committed until shortly before, but not the last revision that has arrived here.
      // A batch that begins earlier was sent before that and is late.
      const isOlderStore = isUpToDate && isBehind && batch.from === this.#next;
      // The clock of the node may have stopped. So it counts as lagging, and the watch asks other nodes before it ends.
      if (isUpToDate && !isOlderStore) this.#connection.laggingSince = null;
      else this.#connection.laggingSince ??= this.#now;
      if (isOlderStore) return this.#onOtherStore({ kind: "older-store", last: batch.current });
      // After a switch, a node does not know the age of its store yet. Its first batch must not cancel an earlier finding.
      if (!isBehind || this.#otherStore?.by.kind !== "older-store") this.#otherStore = null;
      const isStalled = this.#connection.laggingSince !== null && batch.to < this.#next;
      if (!this.#requiresLeader || !isStalled) this.#servedAt = this.#now;
    }
    if (batch.from > this.#next) {
      this.counters.gaps += 1;
      return;
    }
    if (batch.events.length > 0) this.#nextRequestAt = this.#now;
    if (batch.to < this.#next) {
      if (batch.events.length > 0) this.counters.duplicates += 1;
      return;
    }
    for (const event of batch.events) {
      if (event.revision < this.#next) continue;
      this.#events.push(event);
      this.#eventBytes += event.key.length + (event.value?.length ?? 0);
    }
    this.#next = nextRevision(batch.to);
    this.#lastProgressAt = this.#now;
    this.#compacted = null;
    this.#otherStore = null;
  }

  #onEnd(node: Node, end: WatchEnd): void {
    if (end.id !== this.#id || node !== this.#connection.node || this.#ended !== null) return;
    if (end.reason === "compacted" && end.firstAvailable > this.#next) {
      const previous = this.#compacted;
      this.#compacted = {
        since: previous?.since ?? this.#now,
        first:
          previous === null ? end.firstAvailable : minRevision(previous.first, end.firstAvailable),
        tried: previous?.tried ?? new Set(),
      };
      // Perhaps a member that is not known here has the revision.
      if (this.#nodes.membersKnownAt < this.#compacted.since) this.#transport.requestMembers(node);
    }
    this.#nodes.markSuspect(node, this.#now);
    this.#switchNode();
  }

  /**
   * A node can be restarted with another store while the others are unreachable for a moment, so the watch ends
   * only if that lasts.
   */
  #onOtherStore(by: OtherStore): void {
    this.#otherStore ??= { since: this.#now, by };
    if (this.#ended !== null || this.#now < addMs(this.#otherStore.since, watchTiming.replacedMs))
      return;
    this.#ended = { kind: "replaced", next: this.#next, by };
  }

  #switchNode(): void {
    this.#transport.sendWatchCancel(this.#connection.node, this.#id);
    this.#connect();
  }

  #connect(): void {
    const { node } = this.#connection;
    this.counters.nodeSwitches += 1;
    this.#transport.cancelTransfers(node);
    const next = this.#nodes.nextAvailable(node, this.#now);
    // If all nodes refuse, their responses arrive immediately, so none is contacted again at once.
    this.#nextRequestAt = millis(Math.max(this.#now, next.suspectUntil));
    this.#connection = connectTo(next, this.#nextRequestAt);
    this.#compacted?.tried.add(node);
    this.#endIfCompacted();
  }

  /** Ends the watch if every member has compacted the revision `next`. */
  #endIfCompacted(): void {
    if (this.#compacted === null) return;
    const { since, first, tried } = this.#compacted;
    if (tried.size < this.#nodes.all.length || this.#nodes.membersKnownAt < since) return;
    this.#ended ??= { kind: "compacted", next: this.#next, first };
  }

  #sendRequest(): void {
    const { node, lastResponseAt } = this.#connection;
    const receiveWindow = Math.max(0, watchClientLimits.windowBytes - this.#eventBytes);
    this.#advertisedWindow = receiveWindow;
    const request = { id: this.#id, next: this.#next, receiveWindow, prefix: this.#prefix };
    this.#transport.sendWatchRequest(node, request);
    this.#nodes.onRequestSent(node, this.#now);
    this.#nextRequestAt = addMs(
      this.#now,
      lastResponseAt === null ? watchTiming.retryMs : watchTiming.keepAliveMs,
    );
  }

  /** Whether the node responds and is up to date, but has sent nothing new for a long time. */
  #isIdle(): boolean {
    const { lastResponseAt, laggingSince } = this.#connection;
    if (lastResponseAt === null || laggingSince !== null) return false;
    return this.#now < addMs(lastResponseAt, watchTiming.silentMs);
  }

  /** When to switch to another node if nothing arrives. */
  #connectionDeadline(): Millis {
    const { connectedAt, lastResponseAt, laggingSince } = this.#connection;
    const silentAt =
      lastResponseAt === null
        ? addMs(connectedAt, watchTiming.firstResponseMs)
        : addMs(lastResponseAt, watchTiming.silentMs);
    const canMove = this.#nodes.all.length > 1;
    const idleSince = millis(Math.max(connectedAt, this.#lastProgressAt));
    const idleAt = canMove ? addMs(idleSince, watchTiming.idleMs) : noDeadline;
    // If other nodes have compacted the revision `next`, a lagging node gets less time.
    const laggingMs =
      this.#compacted === null ? watchTiming.laggingMs : watchTiming.firstResponseMs;
    const laggingAt =
      laggingSince === null || !canMove ? noDeadline : addMs(laggingSince, laggingMs);
    return minTime(minTime(silentAt, laggingAt), idleAt);
  }

  /** The client's time never goes back, even if the caller's clock does. */
  #advanceTo(now: Millis): void {
    if (now > this.#now) this.#now = now;
  }
}

const connectTo = (node: Node, now: Millis): WatchConnection => ({
  node,
  connectedAt: now,
  lastResponseAt: null,
  laggingSince: null,
});
