/**
 * What a client does when nodes have another store than the one that it knows (known-store.ts): it
 * holds back their messages, changes to their store once a quorum has it, and takes no fencing
 * token there that would be lower than an earlier one.
 */
import { addMs, distantPast, type Millis, noStore } from "../base/ids.ts";
import type { Reply } from "../store/operations/command.ts";
import { type NodeStore, refersToStore, type StoreTracker } from "./known-store.ts";
import type { Node, Nodes } from "./nodes.ts";
import {
  type Attempt,
  hasUnknownOutcome,
  isWrite,
  type PendingRequest,
  type PendingRequests,
} from "./pending-requests.ts";
import type { Rejection } from "./request.ts";
import type { StoreStatus } from "./status/node-status.ts";
import { clientTiming } from "./timing.ts";
import type { ClientTransport, ServerMessage } from "./transport.ts";
import type { Watches } from "./watches/watches.ts";

type StoreChangesOptions = {
  readonly stores: StoreTracker;
  readonly nodes: Nodes;
  readonly transport: ClientTransport;
  readonly watches: Watches;
  readonly mayFollow: ((cluster: number) => boolean) | undefined;
  readonly requests: PendingRequests;
  readonly core: CoreActions;
};

/** What client-core.ts does on behalf of this file. */
type CoreActions = {
  /** Sends a linearizable read. Its reply tells whether a node lags, or has another store. */
  probe(deadline: Millis): void;
  wakeAt(time: Millis): void;
  hasSession(): boolean;
  endSessions(): void;
  restart(pending: PendingRequest): void;
  reject(pending: PendingRequest, reason: Rejection): void;
  /** Completes a write with an unknown outcome, and restarts a read. */
  onReplyLost(pending: PendingRequest): void;
};

/** As many messages as a node has in flight for a subscription. The node repeats any further message. */
const heldMessagesMax = 64;

export class StoreChanges {
  readonly #options: StoreChangesOptions;
  readonly #stores: StoreTracker;
  /** Messages of watches that wait until their node has said which store it has. */
  readonly #held = new WeakMap<NodeStore, ServerMessage[]>();
  /** Since when only nodes of other clusters have responded. */
  #otherClusterSince: Millis | null = null;
  /** When the revision of the current store was last asked for, and when a status last had it. */
  #askedAt: Millis = distantPast;
  #reportedAt: Millis = distantPast;

  constructor(options: StoreChangesOptions) {
    this.#options = options;
    this.#stores = options.stores;
  }

  /** A node of the client's cluster has responded. */
  onOwnCluster(): void {
    this.#otherClusterSince = null;
  }

  /** One stray node must not take the client away from its cluster, so the other nodes get time to respond. */
  onOtherCluster(
    { cluster, parent }: Extract<ServerMessage, { kind: "other-cluster" }>,
    now: Millis,
  ): void {
    const { nodes, transport, watches, mayFollow } = this.#options;
    if (this.#otherClusterSince === null) this.#askAllNodes();
    this.#otherClusterSince ??= now;
    const isSuccessor = parent !== noStore && parent === this.#stores.current?.id;
    const waitMs = isSuccessor ? clientTiming.succeededMs : clientTiming.replacedMs;
    if (now < addMs(this.#otherClusterSince, waitMs)) return;
    watches.endAll({ kind: "other-cluster", cluster });
    const kinds = nodes.reports(now).map(({ reachability }) => reachability.kind);
    const gone = kinds.filter((kind) => kind === "other-cluster" || kind === "refused");
    const hasTakenOver = isSuccessor || 2 * gone.length > kinds.length;
    if (!hasTakenOver || mayFollow?.(cluster) !== true) return;
    this.#otherClusterSince = null;
    transport.changeCluster(cluster);
    this.#replace(null);
    this.#askAllNodes();
  }

  onStatus(node: Node, store: NodeStore, status: StoreStatus, now: Millis): void {
    const { nodes, transport, core } = this.#options;
    const held = this.#held.get(store) ?? [];
    this.#held.delete(store);
    if (!this.#stores.isCurrent(store)) return this.#probe(now);
    this.#stores.onRevision(status.revision ?? 0);
    this.#reportedAt = now;
    for (const message of held) this.onWatchMessage(node, store, message, now);
    // The status may have named further nodes.
    if (core.hasSession() && this.#stores.needsSecondNode)
      for (const other of nodes.all) if (other !== node) transport.requestMembers(other);
  }

  onSession(): void {
    if (this.#stores.needsSecondNode) this.#askAllNodes();
  }

  /** Returns false if the session belongs to the current store. Then it has expired. */
  onSessionUnknown({ pending, mayArriveTwice }: Attempt): boolean {
    if (pending.session === null || pending.store?.isReplaced !== true) return false;
    const { core } = this.#options;
    // The new store has applied nothing of this session. The earlier store can have got only other copies.
    if (hasUnknownOutcome(pending) || mayArriveTwice) core.onReplyLost(pending);
    else core.restart(pending);
    return true;
  }

  /** Rejects a request that has had no effect, and that belongs to an earlier store. Returns whether it did. */
  rejectIfOutdated(pending: PendingRequest): boolean {
    if (!isOutdated(pending)) return false;
    this.#options.core.reject(pending, { kind: "store-replaced" });
    return true;
  }

  #probe(now: Millis): void {
    this.#options.core.probe(addMs(now, clientTiming.replacedMs));
  }

  /**
   * These messages have no tag. A node's store changes only with its data folder, or by a restore,
   * which ends its watchers. The store may have got an id since the last tag, so these revisions must not
   * go to `onRevision`.
   */
  onWatchMessage(node: Node, store: NodeStore, message: ServerMessage, now: Millis): void {
    const { watches, transport } = this.#options;
    if (this.#stores.isCurrent(store)) return watches.onMessage(node, message, now);
    this.#held.set(store, [...(this.#held.get(store) ?? []), message].slice(0, heldMessagesMax));
    transport.requestMembers(node);
  }

  onReply(attempt: Attempt, store: NodeStore, reply: Reply, now: Millis): ReplyVerdict {
    if (!this.#stores.isCurrent(store)) return this.#onOtherStore(attempt, store, reply, now);
    this.#noteRevision(reply);
    return "counts";
  }

  #noteRevision(reply: Reply): void {
    if ("revision" in reply && reply.kind !== "revision-unavailable")
      this.#stores.onRevision(reply.revision);
  }

  #onOtherStore(attempt: Attempt, store: NodeStore, reply: Reply, now: Millis): ReplyVerdict {
    const { pending } = attempt;
    const { spec } = pending;
    const isStale = spec.kind === "read" && spec.consistency === "stale";
    const { current } = this.#stores;
    // The reply can be older than the store, or than its id.
    const isLate = attempt.store !== current || attempt.storeId !== (current?.id ?? noStore);
    // Two stores without an id give out the same session ids.
    const mayBeForeign = pending.store?.id === noStore && store.tag?.id === noStore;
    const isOwnReply = spec.kind === "command" && !mayBeForeign;
    if (isWrite(spec) && (mayBeForeign || reply.kind !== "session-unknown"))
      pending.mayHaveApplied = true;
    if (!isStale && !isLate && this.#stores.isOtherStore(store, now)) {
      this.#replace(store);
      this.#noteRevision(reply);
      return spec.kind !== "command" || isOwnReply ? "counts" : "ignored";
    }
    if (isLate && isOwnReply) return "counts";
    if (store.isInDoubt) this.#askAllNodes();
    if (isStale) this.#probe(now);
    return "ask-another-node";
  }

  /**
   * For a request that takes a fencing token. A restore can have ended since the last response, so
   * only a status that is newer than the request rejects it. Until then, the request waits.
   */
  canTakeToken(pending: PendingRequest, now: Millis): boolean {
    if (!this.#stores.isBehindEarlierStores) return true;
    const { core } = this.#options;
    // The first status can come from a node that lags.
    const haveAllAnswered = now >= addMs(pending.submittedAt, clientTiming.timeoutMsMin);
    if (haveAllAnswered && this.#reportedAt >= pending.submittedAt) {
      core.reject(pending, { kind: "store-replaced", wouldTokenFall: true });
      return false;
    }
    if (now >= addMs(this.#askedAt, clientTiming.timeoutMsMin)) {
      this.#askedAt = now;
      this.#askAllNodes();
    }
    core.wakeAt(addMs(now, clientTiming.timeoutMsMin));
    return false;
  }

  #askAllNodes(): void {
    for (const node of this.#options.nodes.all) this.#options.transport.requestMembers(node);
  }

  #replace(by: NodeStore | null): void {
    const { nodes, watches, core } = this.#options;
    const wasUnnamed = this.#stores.current?.id === noStore;
    this.#stores.replace(by);
    this.#reportedAt = distantPast;
    nodes.levelMax = Number.POSITIVE_INFINITY;
    watches.onStoreReplaced();
    const isUnnamed = (this.#stores.current?.id ?? noStore) === noStore;
    core.endSessions();
    // A store with an id rejects the earlier sessions by itself.
    if (wasUnnamed && isUnnamed) this.#dropRequestIds();
  }

  /** Two stores without an id give out the same session ids, so a request id can now belong to another client. */
  #dropRequestIds(): void {
    const { requests, core } = this.#options;
    for (const pending of requests.active) {
      if (pending.requestId === null) continue;
      if (!isWrite(pending.spec) || !hasUnknownOutcome(pending)) core.restart(pending);
      else {
        pending.requestId = null;
        core.onReplyLost(pending);
      }
    }
  }
}

type ReplyVerdict = "counts" | "ignored" | "ask-another-node";

/** Whether the request has had no effect, and belongs to an earlier store. */
const isOutdated = ({ pin, store, spec, requestId }: PendingRequest): boolean =>
  requestId === null &&
  (pin?.store?.isReplaced === true ||
    (store?.isReplaced === true && "operation" in spec && refersToStore(spec.operation)));
