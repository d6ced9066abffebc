/**
 * Tracks which store a client is talking to. A different store can take over the same addresses
 * after a new installation, a restore or a recovery.
 *
 * Every batch of responses and every status identifies the sending node's store. A single node can
 * lag, so the client only switches to another store after a reply that required a quorum.
 *
 * The client acquires no lock in a new store until that store has reached the highest revision that
 * the client has seen. If the earlier store was past revision 1, the new store's revision must also
 * have reached 2^32. In practice, only a revision jump produces such a high revision. There is one
 * exception, for a store that the client has used before or has found to be the real one. Unless
 * the client has seen a successor of that store, its revision only has to reach the client's
 * highest fencing token.
 */
import { noRevision, noStore, type StoreId } from "../../base/ids.ts";
import type { Compare, Operation } from "../../operations/command.ts";
import { stepsOf } from "../../operations/declarations.ts";
import type { StoreTag } from "../../operations/identity.ts";
import { jumpedRevisionMin } from "../../operations/revision-jump.ts";
import { operandsOf } from "../../operations/validation.ts";
import type { Endpoint } from "../../protocol/datagram.ts";

/**
 * A store that the client has talked to. The client keeps the same object until the store is
 * replaced. `id` can change once, when the store gets its first ID.
 */
export type KnownStore = {
  id: StoreId;
  isReplaced: boolean;
  /** True if the store had already been restored or recovered when the client first saw it. */
  readonly isRestored: boolean;
  /** True if the client has used this store before. */
  readonly isTrusted?: true;
  /** Set if the client has seen a store that was restored or recovered from this one. */
  readonly isSuperseded?: true;
};

/** The number of store IDs that each of the tracker's records keeps. */
const recordedStoresMax = 16;

function record(ids: Set<StoreId>, id: StoreId): void {
  if (id === noStore) return;
  ids.delete(id);
  ids.add(id);
  if (ids.size > recordedStoresMax) ids.delete(ids.values().next().value!);
}

/**
 * A pin ties a set of requests and watches to a single store, so that they do not carry over to a
 * replacement store. Create a pin as an empty object. The client then sets the pin's `store` field
 * to the first store that replies.
 */
export type StorePin = { store?: KnownStore | undefined };

/** What the client knows about the store on one node. */
export type NodeStore = {
  readonly incarnation: number;
  /** Identifies the node's store. Null until the node reports it. */
  tag: StoreTag | null;
};

export class StoreTracker {
  current: KnownStore | null = null;
  readonly #byNode = new Map<number, NodeStore>();
  /** The highest revision seen from the current store. */
  #revision = 0;
  /**
   * The revision that the current store must reach before its fencing tokens exceed those of the
   * earlier stores.
   */
  #revisionMin = 0;
  /** The highest fencing token that the client has received from any store. */
  #highestToken = 0;
  /** The stores in which the client may take locks without a revision jump. */
  readonly #trusted = new Set<StoreId>();
  /** The stores from which another store has been restored or recovered. */
  readonly #superseded = new Set<StoreId>();

  /**
   * Records a datagram from a node in the client's cluster, and returns what is known about that
   * node's store.
   */
  onDatagram({ node, incarnation }: Endpoint, tag: StoreTag | null): NodeStore {
    let known = this.#byNode.get(node);
    if (known?.incarnation !== incarnation) {
      known = { incarnation, tag };
      this.#byNode.set(node, known);
    }
    known.tag = tag ?? known.tag;
    return known;
  }

  /**
   * Returns whether the node has the current store. The first store reported by any node becomes
   * the current one.
   */
  isCurrent({ tag }: NodeStore): boolean {
    if (tag === null) return false;
    this.current ??= this.#knownStoreOf(tag);
    if (this.current.id === noStore && this.#revision <= tag.unnamedUntil) this.current.id = tag.id;
    return this.current.id === tag.id;
  }

  /** Records that the current store has reached `revision`. */
  onRevision(revision: number): void {
    if (revision > this.#revision) this.#revision = revision;
  }

  #knownStoreOf({ id, unnamedUntil }: StoreTag): KnownStore {
    const isRestored = id !== noStore && unnamedUntil === noRevision;
    return {
      id,
      isReplaced: false,
      isRestored,
      ...(this.#isTrusted(id) && { isTrusted: true }),
      ...(this.#superseded.has(id) && { isSuperseded: true }),
    };
  }

  onToken(token: number): void {
    if (token > this.#highestToken) this.#highestToken = token;
  }

  /** Records that a node has a store that was restored or recovered from `parent`. */
  onSuccessorOf(parent: StoreId): void {
    record(this.#superseded, parent);
  }

  #isTrusted(id: StoreId): boolean {
    return this.#trusted.has(id) && !this.#superseded.has(id);
  }

  /** True if the current store could issue a lower fencing token than an earlier store did. */
  get isBehindEarlierStores(): boolean {
    if (this.#revision >= this.#revisionMin) return false;
    return !this.#isTrusted(this.current?.id ?? noStore) || this.#revision < this.#highestToken;
  }

  /** Forgets the current store, which the application has not seen yet. */
  forget(): void {
    this.current = null;
    this.#revision = 0;
    this.#byNode.clear();
  }

  /**
   * Marks the current store as replaced. `by` is a node that has the new store, or null if the new
   * store belongs to another cluster.
   */
  replace(by: NodeStore | null): void {
    if (this.current !== null) {
      this.current.isReplaced = true;
      if (!this.isBehindEarlierStores) record(this.#trusted, this.current.id);
    }
    // The new store's revision must get past every revision of the old store. Other clients may
    // have seen higher revisions than this one has, so require a large jump, like the one that a
    // restore makes.
    const jumped = this.#revision > 1 ? jumpedRevisionMin : 0;
    this.#revisionMin = Math.max(this.#revisionMin, this.#revision, jumped);
    this.current = by?.tag == null ? null : this.#knownStoreOf(by.tag);
    this.#revision = 0;
    for (const [id, node] of this.#byNode) if (node !== by) this.#byNode.delete(id);
  }
}

/**
 * Returns whether the operation contains a revision or a lease ID. Such values are only meaningful
 * in the store that issued them.
 */
export function refersToStore(operation: Operation): boolean {
  if (operation.kind === "txn")
    return comparesNumbers(operation.compare) || stepsOf(operation).some(refersToStore);
  if (operation.kind === "put" || operation.kind === "update")
    return operation.condition.kind === "revision" || operation.expiry?.kind === "lease";
  if (operation.kind === "tagged-put") return operation.condition.kind === "revision";
  if (operation.kind === "history") return operation.before > 1;
  if (operation.kind === "jump" || operation.kind === "lease-grant") return false;
  return (
    "lease" in operation ||
    "leases" in operation ||
    ("revision" in operation && operation.revision !== 0)
  );
}

const comparesNumbers = (compare: Compare): boolean =>
  compare.kind === "number"
    ? compare.operand !== 0 && compare.field !== "count" && compare.field !== "delay"
    : operandsOf(compare).some(comparesNumbers);

export const unrelatedStoreAdvice =
  "run `rusty-boat cluster doctor` with the addresses of all nodes, because one of them may have started with an empty folder; if all nodes have lost their data, run `rusty-boat cluster restore TARGET`; if the nodes have the store that you want to keep, restart this application, which then accepts lower fencing tokens";

/**
 * Returns the warning shown to an application whose store was replaced. `by` is the new store, or
 * null if no node has identified it yet.
 */
export function explainNewStore(by: KnownStore | null): string {
  if (by?.isTrusted === true)
    return "this application has left a second store for the cluster's own; what it wrote in the meantime is missing here";
  if (by?.isSuperseded === true)
    return `the nodes now have the store from which another one was restored or recovered, so recent writes may be missing, and locks and elections are rejected; ${unrelatedStoreAdvice}`;
  if (by?.isRestored === true)
    return "the nodes now have a different store, after a restore or a recovery; this application will continue with it, and recent writes may be missing";
  return `the nodes now have a different store, probably after a new installation. Until it is restored, locks and elections are rejected, reads will not find the earlier keys, and the restore will delete anything written in the meantime; ${unrelatedStoreAdvice}`;
}
