/**
 * What a client does when nodes have another store than the one that it knows (known-store.ts): it
 * holds back their messages, changes to their store once a quorum has it, and takes no fencing
 * token there that would be lower than an earlier one.
 */
import { addMs, distantPast, type Millis, noStore } from "../base/ids.ts";
import type { Reply } from "../store/operations/command.ts";
import { revisionIn } from "./cluster-status.ts";
import { type NodeStore, refersToStore, type StoreTracker } from "./known-store.ts";
import type { Node, Nodes } from "./nodes.ts";
import { type Attempt, isWrite, type PendingRequest } from "./pending-requests.ts";
import { clientTiming } from "./timing.ts";
import type { ClientTransport, ServerMessage } from "./transport.ts";
import type { Watches } from "./watches/watches.ts";

type StoreChangesOptions = {
  readonly stores: StoreTracker;
  readonly nodes: Nodes;
  readonly transport: ClientTransport;
  readonly watches: Watches;
  readonly mayFollow: ((cluster: number) => boolean) | undefined;
  /** A node lags, or has another store. The reply to a linearizable read tells which. */
  readonly probe: () => void;
  /** `sharesSessionIds`: the new store can take a session of the earlier one for its own. */
  readonly onReplaced: (change: { readonly sharesSessionIds: boolean }) => void;
};

/** As many as a node has in flight for a subscription. It repeats the others. */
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

  /** One stray node must not take the client away from its cluster, so the others get time to respond. */
  onOtherCluster(
    { cluster, parent }: Extract<ServerMessage, { kind: "other-cluster" }>,
    now: Millis,
  ): void {
    const { nodes, transport, watches, mayFollow } = this.#options;
    if (this.#otherClusterSince === null) this.askAllNodes();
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
    this.askAllNodes();
  }

  /** Returns whether the node has the current store. */
  onStatus(node: Node, store: NodeStore, status: string, now: Millis): boolean {
    const held = this.#held.get(store) ?? [];
    this.#held.delete(store);
    if (!this.#stores.isCurrent(store)) {
      this.#options.probe();
      return false;
    }
    this.#stores.onRevision(revisionIn(status));
    this.#reportedAt = now;
    for (const message of held) this.onWatchMessage(node, store, message, now);
    return true;
  }

  /**
   * These messages have no tag. A node's store changes only with its data folder, or by a restore,
   * which ends its watchers. It can have got an id since the last tag, so their revisions are not
   * for `onRevision`.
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
    if (store.isInDoubt) this.askAllNodes();
    if (isStale) this.#options.probe();
    return "ask-another-node";
  }

  /**
   * For a request that takes a fencing token. A restore can have ended since the last response, so
   * only a status that is newer than the request refuses it. "checking": ask again soon.
   */
  checkToken({ submittedAt }: PendingRequest, now: Millis): "grows" | "falls" | "checking" {
    if (!this.#stores.isBehindEarlierStores) return "grows";
    // The first status can be that of a node that lags.
    const haveAllAnswered = now >= addMs(submittedAt, clientTiming.timeoutMsMin);
    if (haveAllAnswered && this.#reportedAt >= submittedAt) return "falls";
    if (now >= addMs(this.#askedAt, clientTiming.timeoutMsMin)) {
      this.#askedAt = now;
      this.askAllNodes();
    }
    return "checking";
  }

  askAllNodes(): void {
    for (const node of this.#options.nodes.all) this.#options.transport.requestMembers(node);
  }

  #replace(by: NodeStore | null): void {
    const { nodes, watches, onReplaced } = this.#options;
    const wasUnnamed = this.#stores.current?.id === noStore;
    this.#stores.replace(by);
    this.#reportedAt = distantPast;
    nodes.levelMax = Number.POSITIVE_INFINITY;
    watches.onStoreReplaced();
    const isUnnamed = (this.#stores.current?.id ?? noStore) === noStore;
    onReplaced({ sharesSessionIds: wasUnnamed && isUnnamed });
  }
}

type ReplyVerdict = "counts" | "ignored" | "ask-another-node";

/** Whether the request has had no effect, and belongs to an earlier store. */
export const isOutdated = ({ pin, store, spec, requestId }: PendingRequest): boolean =>
  requestId === null &&
  (pin?.store?.isReplaced === true ||
    (store?.isReplaced === true && "operation" in spec && refersToStore(spec.operation)));
