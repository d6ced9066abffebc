/**
 * Handles nodes that report a different store than the client expects (see known-store.ts). The
 * client holds back messages from these nodes until a quorum confirms the new store, and then
 * switches to that store. It does not acquire fencing tokens from the new store if they could be
 * lower than the tokens that an earlier store issued.
 *
 * If a verdict (store-verdict.ts) says that the other store is not the real one, a client waits a
 * minute for its own store. A restored copy is exempt once most of the original's ports are closed.
 * A client goes back to the predecessor of a store that an operator has recovered or restored only
 * if another cluster responds at the addresses of all members.
 */
import { addMs, distantPast, type Millis, noStore } from "../../base/ids.ts";
import type { Reply } from "../../operations/command.ts";
import type { StoreTag } from "../../operations/identity.ts";
import type { Attempt, Call } from "../call.ts";
import type { Node, Nodes } from "../nodes.ts";
import { hasUnknownOutcome, isWrite, type PendingRequests } from "../pending-requests.ts";
import type { Rejection } from "../request.ts";
import type { StoreStatus } from "../status/node-status.ts";
import { clientLimits, clientTiming } from "../timing.ts";
import { type ClientTransport, type ServerMessage, storeTagIn } from "../transport.ts";
import type { Watches } from "../watches/watches.ts";
import { type NodeStore, refersToStore, type StoreTracker } from "./known-store.ts";
import type { SplitCheck } from "./split-check.ts";
import type { Choice, Rival } from "./store-choice.ts";

type StoreChangesOptions = {
  readonly stores: StoreTracker;
  readonly splitCheck: Pick<SplitCheck, "delaysSwitch" | "isChoosing">;
  readonly nodes: Nodes;
  readonly transport: ClientTransport;
  readonly watches: Watches;
  readonly mayFollow: ((cluster: number) => boolean) | undefined;
  readonly requests: PendingRequests;
  readonly core: CoreActions;
};

/** The actions that client-core.ts provides to `StoreChanges`. */
type CoreActions = {
  /**
   * Sends a linearizable read, whose reply reveals whether a node is merely lagging or really has a
   * different store.
   */
  probe(deadline: Millis): void;
  wakeAt(time: Millis): void;
  endSessions(): void;
  moveTo(node: Node): void;
  restart(pending: Call): void;
  reject(pending: Call, reason: Rejection): void;
  /**
   * Handles a request whose reply was lost. A write completes with an unknown outcome, and a read
   * is restarted.
   */
  onReplyLost(pending: Call): void;
};

/**
 * Maximum number of watch messages that the client holds back per node. The limit equals the number
 * of messages that a node keeps in flight for a subscription. The client drops any further
 * messages, and the node resends them later.
 */
const heldMessagesMax = 64;

export class StoreChanges {
  readonly #options: StoreChangesOptions;
  readonly #stores: StoreTracker;
  /** Watch messages that are held back until their node has reported which store it has. */
  readonly #held = new WeakMap<NodeStore, ServerMessage[]>();
  /** The nodes whose watch messages are held back until a new client has chosen its cluster. */
  readonly #awaitingChoice = new Map<Node, NodeStore>();
  /** The stores that verdicts have spoken against. A check that misses a store does not clear it. */
  #rivals: readonly Rival[] = [];
  /** True once the application has seen a reply or a watch message. */
  #hasUsedStore = false;
  /**
   * The time when the client started receiving responses only from other clusters. Null if the
   * latest response came from our own cluster.
   */
  #otherClusterSince: Millis | null = null;
  /**
   * When the client last requested the current store's revision. `#reportedAt` is the last time
   * that a node's status reported that revision.
   */
  #askedAt: Millis = distantPast;
  #reportedAt: Millis = distantPast;

  constructor(options: StoreChangesOptions) {
    this.#options = options;
    this.#stores = options.stores;
  }

  /** Records that a node in the client's own cluster has responded. */
  onOwnCluster(): void {
    this.#otherClusterSince = null;
  }

  /**
   * Handles a message from a node of another cluster. A single such node must not make the client
   * switch clusters, so the client first gives the remaining nodes time to respond.
   */
  onOtherCluster(
    { cluster, parent, original }: Extract<ServerMessage, { kind: "other-cluster" }>,
    now: Millis,
  ): void {
    const { nodes, transport, watches, mayFollow } = this.#options;
    if (this.#otherClusterSince === null && now >= addMs(this.#askedAt, clientTiming.membersMs)) {
      this.#askedAt = now;
      this.#askAllNodes();
    }
    this.#otherClusterSince ??= now;
    const isSuccessor = parent !== noStore && parent === this.#stores.current?.id;
    const kinds = nodes.reports(now).map(({ reachability }) => reachability.kind);
    const gone = kinds.filter((kind) => kind === "other-cluster" || kind === "refused");
    const isGone = 2 * gone.length > kinds.length;
    // A node that does not name its store may hold any of the rivals. Following a node of a third
    // store leads to the predecessor too, if the two share their cluster ID.
    const id = storeTagIn(original)?.id ?? noStore;
    const rival = this.#rivals.find(
      (one) => one.id === id || id === noStore || one.cluster === cluster,
    )?.kind;
    // If the predecessor runs at all of the store's addresses, an operator has undone the recovery.
    if (rival === "predecessor" && kinds.some((kind) => kind !== "other-cluster")) return;
    const isWrong = rival === "wrong" || (rival === "copy" && !isGone);
    const usualMs = isSuccessor ? clientTiming.succeededMs : clientTiming.replacedMs;
    if (now < addMs(this.#otherClusterSince, isWrong ? clientTiming.wrongStoreMs : usualMs)) return;
    watches.endAll({ kind: "other-cluster", cluster });
    if (!(isSuccessor || isGone) || mayFollow?.(cluster) !== true) return;
    this.#otherClusterSince = null;
    transport.changeCluster(cluster);
    this.#replace(storeOfOtherCluster(storeTagIn(original)));
    this.#askAllNodes();
  }

  /** Acts on the result of a search for other stores (split-check.ts). */
  onChecked({ action, store, rivals }: Choice, responders: readonly Node[]): void {
    const judged = [store?.id, ...rivals.map(({ id }) => id)];
    const others = this.#rivals.filter(({ id }) => !judged.includes(id));
    const seen = [...rivals, ...this.#rivals].filter(({ cluster }) => cluster !== undefined);
    this.#rivals = [...rivals, ...others]
      .slice(0, clientLimits.nodesMax)
      .map((rival) => ({ ...rival, cluster: seen.find(({ id }) => id === rival.id)?.cluster }));
    if (action !== "move" || store === undefined) return;
    const { nodes, transport, core } = this.#options;
    for (const node of nodes.all) {
      const hasResponded = node.lastResponseAt !== distantPast;
      if (responders.includes(node)) node.otherCluster = null;
      else if (hasResponded) node.otherCluster ??= transport.cluster;
    }
    transport.changeCluster(store.cluster);
    this.#otherClusterSince = null;
    this.#awaitingChoice.clear();
    if (this.#hasUsedStore) this.#replace(storeOfOtherCluster(store.newest.identity));
    else {
      this.#stores.forget();
      core.endSessions();
    }
    core.moveTo(responders[0]!);
    for (const node of responders) transport.requestMembers(node);
  }

  /** Delivers the watch messages that have waited for a new client to choose its cluster. */
  releaseHeld(now: Millis): void {
    if (this.#awaitingChoice.size === 0 || this.#options.splitCheck.isChoosing(now)) return;
    for (const [node, store] of this.#awaitingChoice) this.#release(node, store, now);
    this.#awaitingChoice.clear();
  }

  #release(node: Node, store: NodeStore, now: Millis): void {
    const held = this.#held.get(store) ?? [];
    this.#held.delete(store);
    for (const message of held) this.onWatchMessage(node, store, message, now);
  }

  onStatus(node: Node, store: NodeStore, status: StoreStatus, now: Millis): void {
    const { nodes } = this.#options;
    this.#stores.onSuccessorOf(status.identity?.parent ?? noStore);
    // If a new client took a joining node's empty store for the cluster's, a restore from long ago
    // would look like a replacement.
    if (this.#stores.current === null && hasNoDataYet(status) && !this.#held.has(store)) return;
    if (!this.#stores.isCurrent(store)) {
      this.#held.delete(store);
      return this.#probe(now);
    }
    this.#stores.onRevision(status.revision ?? 0);
    if (hearsMajority(status)) nodes.forgetFormer(status.addresses, now);
    this.#reportedAt = now;
    this.#release(node, store, now);
  }

  /**
   * Checks whether a "session-unknown" reply was caused by a store replacement. If so, handles the
   * reply and returns true. Otherwise returns false, which means that the session has simply
   * expired.
   */
  onSessionUnknown({ pending }: Attempt): boolean {
    if (pending.session === null || pending.store?.isReplaced !== true) return false;
    const { core } = this.#options;
    // The new store has applied nothing from this session. The write can only have taken effect if
    // another attempt reached the old store.
    if (hasUnknownOutcome(pending)) core.onReplyLost(pending);
    else core.restart(pending);
    return true;
  }

  /**
   * Rejects a request if it belongs to a replaced store and has had no effect. Returns whether it
   * was rejected.
   */
  rejectIfOutdated(pending: Call): boolean {
    const { pin, store, spec, requestId } = pending;
    const isOutdated =
      pin?.store?.isReplaced === true ||
      (store?.isReplaced === true && "operation" in spec && refersToStore(spec.operation));
    if (!isOutdated || requestId !== null) return false;
    this.#options.core.reject(pending, { kind: "store-replaced" });
    return true;
  }

  #probe(now: Millis): void {
    this.#options.core.probe(addMs(now, clientTiming.replacedMs));
  }

  /**
   * Delivers a watch message if the node has the current store. Otherwise holds the message back
   * and requests the node's status.
   *
   * Watch messages do not include the tag that identifies a store, so this method relies on the
   * last tag that the node sent. A node can only get a different store through a new data folder or
   * through a restore. The client notices a new data folder on every datagram, and a restore closes
   * the node's watchers. Relying on the last tag is therefore safe.
   *
   * However, the store may have been assigned an ID since the node sent that tag. For that reason,
   * the revisions in watch messages must not be passed to `onRevision`.
   */
  onWatchMessage(node: Node, store: NodeStore, message: ServerMessage, now: Millis): void {
    const { watches, transport, splitCheck } = this.#options;
    const isCurrent = this.#stores.isCurrent(store);
    if (isCurrent && !splitCheck.isChoosing(now)) {
      this.#hasUsedStore = true;
      if (this.#awaitingChoice.delete(node)) this.#release(node, store, now);
      return watches.onMessage(node, message, now);
    }
    this.#held.set(store, [...(this.#held.get(store) ?? []), message].slice(0, heldMessagesMax));
    if (isCurrent) this.#awaitingChoice.set(node, store);
    else transport.requestMembers(node);
  }

  onReply(attempt: Attempt, store: NodeStore, reply: Reply, now: Millis): ReplyVerdict {
    if (!this.#stores.isCurrent(store)) return this.#onOtherStore(attempt, store, reply, now);
    this.#noteRevision(attempt, reply);
    return "counts";
  }

  #noteRevision({ pending }: Attempt, reply: Reply): void {
    if (pending.spec.kind === "read" || pending.spec.kind === "command") this.#hasUsedStore = true;
    if (!("revision" in reply) || reply.kind === "revision-unavailable") return;
    this.#stores.onRevision(reply.revision);
    if (pending.takesToken) this.#stores.onToken(reply.revision);
  }

  #onOtherStore(attempt: Attempt, store: NodeStore, reply: Reply, now: Millis): ReplyVerdict {
    const { pending } = attempt;
    const { spec } = pending;
    const isStale = spec.kind === "read" && spec.consistency === "stale";
    const { current } = this.#stores;
    // The attempt may have been sent before the client switched to the current store, or before
    // that store was assigned its ID.
    const isLate = attempt.store !== current || attempt.storeId !== (current?.id ?? noStore);
    const isCommand = spec.kind === "command";
    if (isWrite(spec) && reply.kind !== "session-unknown") pending.mayHaveApplied = true;
    if (!isStale && !isLate) {
      // A store that knows the client's session continues the current store, as after a restore.
      const knowsSession = isCommand && reply.kind !== "session-unknown";
      if (!knowsSession && this.#options.splitCheck.delaysSwitch(pending, now))
        return "ask-another-node";
      this.#replace(store);
      this.#noteRevision(attempt, reply);
      return "counts";
    }
    if (isLate && isCommand) return "counts";
    if (isStale) this.#probe(now);
    return "ask-another-node";
  }

  /**
   * Returns whether a request that acquires a fencing token can be sent now.
   *
   * A replacement store that has not been restored could issue a lower token than an earlier store
   * did. However, a restore may have finished since the last response. The request therefore waits
   * for a fresh node status, and the client rejects the request only if that status shows that a
   * lower token is still possible.
   */
  canTakeToken(pending: Call, now: Millis): boolean {
    if (!this.#stores.isBehindEarlierStores) return true;
    const { core } = this.#options;
    // Give all nodes time to answer, because the first status may come from a lagging node.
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
    this.#stores.replace(by);
    this.#reportedAt = distantPast;
    nodes.forgetLevel();
    watches.onStoreReplaced();
    core.endSessions();
  }
}

/** Returns whether the node is joining, and has received neither members nor keys. */
const hasNoDataYet = ({ addresses, identity, revision }: StoreStatus): boolean =>
  addresses.length === 0 && identity === null && revision === 1;

/** Stands in for a node of the cluster that the client moves to, so that its store is known at once. */
const storeOfOtherCluster = (tag: StoreTag | null | undefined): NodeStore | null =>
  tag == null || tag.id === noStore ? null : { incarnation: 0, tag };

type ReplyVerdict = "counts" | "ask-another-node";

/** Returns false for a node that is starting, removed or cut off, whose member list may be old. */
function hearsMajority({ id, addresses, unheard = [], isReplaying }: StoreStatus): boolean {
  const isMember = addresses.some((member) => member.id === id);
  return isMember && isReplaying !== true && 2 * unheard.length < addresses.length;
}
