/**
 * Which store a client talks to. Another one can take over the addresses: after a new installation, a restore or a recovery.
 *
 * Each batch of responses, and each status, says which store the node has. A node can lag, so only a reply that needs a quorum makes
 * the client change to another store. Below feature level 3, stores have no id. Then the data folders of the nodes stand for it.
 */
import { addMs, type Millis, noRevision, noStore, type StoreId } from "../base/ids.ts";
import type { Endpoint } from "../protocol/datagram.ts";
import type { Compare, Operation } from "../store/operations/command.ts";
import type { StoreTag } from "../store/operations/identity.ts";
import { jumpedRevisionMin } from "../store/operations/jump.ts";
import { operandsOf } from "../store/operations/validation.ts";
import { clientTiming } from "./timing.ts";

/** One object for as long as the client talks to the same store. `id` changes once, if an upgrade gives the store an id. */
export type KnownStore = {
  id: StoreId;
  isReplaced: boolean;
  /** Whether the store already came from a restore or a recovery when the client first saw it. */
  readonly isRestored: boolean;
};

const knownStoreOf = ({ id, unnamedUntil }: StoreTag): KnownStore => ({
  id,
  isReplaced: false,
  isRestored: id !== noStore && unnamedUntil === noRevision,
});

/** Keeps requests and watches in the store that has sent the first reply. Start with `{}`. */
export type StorePin = { store?: KnownStore | undefined };

/** What the client knows about the store of one node. */
export type NodeStore = {
  readonly incarnation: number;
  /** null until the node reports its store. */
  tag: StoreTag | null;
  /** The store has no id, the node has a new data folder, and no node with an unchanged folder has responded since. */
  isInDoubt: boolean;
};

export class StoreTracker {
  current: KnownStore | null = null;
  readonly #byNode = new Map<number, NodeStore>();
  /** The highest revision that the current store has shown. */
  #revision = 0;
  /** From this revision on, the store's fencing tokens are above the tokens of the earlier stores. */
  #revisionMin = 0;
  #doubtSince: Millis | null = null;

  readonly #nodeCount: () => number;

  /** `nodeCount`: the nodes that the client knows of. */
  constructor(nodeCount: () => number) {
    this.#nodeCount = nodeCount;
  }

  /** A node of the client's cluster has sent a datagram. */
  onDatagram({ node, incarnation }: Endpoint, tag: StoreTag | null, now: Millis): NodeStore {
    let known = this.#byNode.get(node);
    if (known?.incarnation !== incarnation) {
      const isUnnamed = this.current?.id === noStore;
      // A member that was replaced has a new data folder, too. Only a second node that was heard before can tell the difference.
      const isTelling = known !== undefined && (this.#byNode.size > 1 || this.#nodeCount() === 1);
      const isInDoubt = isUnnamed && (isTelling || this.#doubtSince !== null);
      if (isInDoubt) this.#doubtSince ??= now;
      known = { incarnation, tag, isInDoubt };
      this.#byNode.set(node, known);
    } else if (this.#doubtSince !== null && !known.isInDoubt) this.#endDoubt();
    known.tag = tag ?? known.tag;
    return known;
  }

  /** Whether a new installation would pass for a replaced member. It gives out the same session ids, so a write could get a foreign reply. */
  get needsSecondNode(): boolean {
    return this.current?.id === noStore && this.#byNode.size === 1;
  }

  /** Whether the node has the current store. The first store that any node reports becomes current. */
  isCurrent({ tag, isInDoubt }: NodeStore): boolean {
    if (tag === null || isInDoubt) return false;
    this.current ??= knownStoreOf(tag);
    if (this.current.id === noStore && this.#revision <= tag.unnamedUntil) this.current.id = tag.id;
    return this.current.id === tag.id;
  }

  /** The current store has this revision. */
  onRevision(revision: number): void {
    if (revision > this.#revision) this.#revision = revision;
  }

  /** Whether a fencing token of the current store can be lower than one of an earlier store. */
  get isBehindEarlierStores(): boolean {
    return this.#revision < this.#revisionMin;
  }

  /** For a node that has a quorum, and for which `isCurrent` is false. Until this is true, it may be a member that was replaced. */
  isOtherStore({ tag, isInDoubt }: NodeStore, now: Millis): boolean {
    if (!isInDoubt || this.#doubtSince === null) return true;
    if (tag !== null && tag.id !== noStore && tag.unnamedUntil < this.#revision) return true;
    const areAllNew = [...this.#byNode.values()].every((node) => node.isInDoubt);
    return areAllNew || now >= addMs(this.#doubtSince, clientTiming.replacedMs);
  }

  /** `by`: a node that has the new store. null: it belongs to another cluster. */
  replace(by: NodeStore | null): void {
    if (this.current !== null) this.current.isReplaced = true;
    // Other clients can have seen higher revisions, and only a jump is above these too. But a
    // store without an id may merely have had all its members replaced.
    const needsJump = this.#revision > 1 && this.current?.id !== noStore;
    const jumped = needsJump ? jumpedRevisionMin : 0;
    this.#revisionMin = Math.max(this.#revisionMin, this.#revision, jumped);
    this.current = by?.tag == null ? null : knownStoreOf(by.tag);
    this.#revision = 0;
    this.#endDoubt();
    for (const [id, node] of this.#byNode) if (node !== by) this.#byNode.delete(id);
  }

  #endDoubt(): void {
    this.#doubtSince = null;
    for (const node of this.#byNode.values()) node.isInDoubt = false;
  }
}

/** Whether the operation contains a revision or the id of a lease, which mean something else in another store. */
export function refersToStore(operation: Operation): boolean {
  if (operation.kind === "txn")
    return (
      comparesNumbers(operation.compare) ||
      [...operation.success, ...operation.failure].some(refersToStore)
    );
  if (operation.kind === "put" || operation.kind === "update")
    return operation.condition.kind === "revision" || operation.expiry?.kind === "lease";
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
    ? compare.operand !== 0 && compare.field !== "count"
    : operandsOf(compare).some(comparesNumbers);

export const unrelatedStoreAdvice =
  "if the cluster was lost, restore it with `rusty-boat cluster restore TARGET --overwrite`; if the new store is intended, as after `cluster up --fresh`, restart this program";

/** The warning for a program whose store was replaced. `by` is null until a node has named it. */
export function explainNewStore(by: KnownStore | null): string {
  if (by?.isRestored === true)
    return "the nodes have another store now, after a restore or a recovery; this program continues with it, and recent writes can be missing";
  return `the nodes have another store now, as after a new installation. Until it is restored, locks and elections are refused, reads do not find the earlier keys, and what is written is deleted by the restore; ${unrelatedStoreAdvice}`;
}
