/**
 * Decides which store is the real one if the nodes hold several. Nodes, clients, gateways, `status`
 * and `doctor` all use `judgeStores`. The table in docs/internals/architecture.md lists what each
 * of them does with a verdict.
 */
import { type NodeId, noStore } from "../../base/ids.ts";
import type { NodeStatus } from "../status/node-status.ts";
import { findStores, type StoreFacts, type StoreReport } from "./store-facts.ts";

/** The evidence that a node of one store runs where a member of another store belongs. */
export type Claim = {
  /**
   * "member" and "former-member" mean that both the node's ID and its address are listed.
   * "address" means that a member with another ID had the address.
   */
  readonly kind: (typeof claimKinds)[number];
  readonly node: NodeId;
};

/** From the strongest evidence to the weakest. */
const claimKinds = ["member", "former-member", "address"] as const;

/** From the most serious verdict to the least. */
const conflictKinds = [
  /** Both stores have the same cluster ID and a quorum, so a client cannot keep them apart. */
  "split",
  /** `later` began by accident where a member of `earlier` belongs, and `earlier` is live. */
  "stray",
  /** `earlier` lists a node of `later`, but is not live, or the facts contradict each other. */
  "contested",
  /** `later` was recovered or restored to replace `earlier`. */
  "superseded",
  /** Both stores have a quorum, and neither knows of the other. */
  "unrelated",
] as const;

export type Conflict = {
  readonly kind: (typeof conflictKinds)[number];
  readonly earlier: StoreFacts;
  readonly later: StoreFacts;
  /** False if nothing shows which store began first. The order is then arbitrary. */
  readonly isOrdered: boolean;
  /** What `earlier` has on record about a node of `later`. */
  readonly claim: Claim | null;
  /** The store to use, or null if that is not certain. */
  readonly real: StoreFacts | null;
};

export type Verdict = { readonly kind: "single" } | Conflict;

/**
 * Returns the most serious conflict between two of the stores. With `isOwn`, only the conflicts of
 * the observer's own store count, and a conflict that this store wins is the least serious.
 */
export function judgeStores(
  reports: readonly StoreReport[],
  isOwn: (store: StoreFacts) => boolean = () => true,
): Verdict {
  const stores = findStores(reports);
  const conflicts = stores.flatMap((one, at) =>
    stores
      .slice(at + 1)
      .filter((other) => isOwn(one) || isOwn(other))
      .flatMap((other) => judgePair(one, other) ?? []),
  );
  const isWon = ({ kind, earlier, later, real }: Conflict): boolean => {
    if (kind === "split" || real === null || !isOwn(real)) return false;
    const loser = real === earlier ? later : earlier;
    return !isOwn(loser) || loser.leader === null;
  };
  const rankOf = (conflict: Conflict): number =>
    conflictKinds.indexOf(conflict.kind) + (isWon(conflict) ? conflictKinds.length : 0);
  return conflicts.sort((a, b) => rankOf(a) - rankOf(b))[0] ?? { kind: "single" };
}

function judgePair(one: StoreFacts, other: StoreFacts): Conflict | null {
  const conflict = relate(one, other);
  if (one.leader === null || other.leader === null) return conflict;
  const pair = conflict ?? { ...byAge(one, other), claim: null, real: null };
  if (one.cluster === other.cluster) return { ...pair, kind: "split" };
  return conflict ?? { ...pair, kind: "unrelated" };
}

/** Returns how the two stores are related, or null if neither has a record of the other. */
function relate(one: StoreFacts, other: StoreFacts): Conflict | null {
  const directions = [
    { earlier: one, later: other, claim: claimOn(other, one) },
    { earlier: other, later: one, claim: claimOn(one, other) },
  ].filter(({ later }) => hasBegun(later));
  const succession = directions.find(({ earlier, later }) => isSuccessor(later, earlier));
  if (succession !== undefined) return judgeOrdered(succession);
  const claims = directions.filter(({ claim }) => claim !== null);
  const plausible = claims.filter(isPlausible);
  if (plausible.length === 1) return judgeOrdered(plausible[0]!);
  const listing = claims.find(({ claim }) => claim?.kind === "member") ?? plausible[0];
  return listing === undefined
    ? null
    : { ...listing, kind: "contested", isOrdered: false, real: null };
}

type Direction = Pick<Conflict, "earlier" | "later" | "claim">;

function judgeOrdered(direction: Direction): Conflict {
  const { earlier, later, claim } = direction;
  const ordered = { ...direction, isOrdered: true };
  // A first node that has lost its disk can restore the backup by itself (`restoreIfEmpty`), so a
  // restore on that node alone does not replace a store that is still live.
  const isLoneRestore = later.origin === "restored" && later.isAlone && claim !== null;
  if (later.origin === "founded" || (isLoneRestore && earlier.isLive))
    return earlier.isLive
      ? { ...ordered, kind: "stray", real: earlier }
      : { ...ordered, kind: "contested", real: null };
  // A restored store may be only a copy, and its predecessor may have writes that the backup lacks.
  return { ...ordered, kind: "superseded", real: later.origin === "recovered" ? later : null };
}

/** A cluster that has not elected its first leader has not applied the entry that names its store. */
const hasBegun = ({ id, leader }: StoreFacts): boolean => id !== noStore || leader !== null;

const isSuccessor = (later: StoreFacts, earlier: StoreFacts): boolean =>
  later.origin !== "founded" && later.parent !== noStore && later.parent === earlier.id;

/** Returns false if the claim contradicts other facts, so that it does not show which came first. */
function isPlausible({ earlier, later, claim }: Direction): boolean {
  // A recovered cluster has its parent's store ID until it has elected a leader.
  if (later.id === earlier.id && later.id !== noStore && later.leader === null) return false;
  // Clocks can be wrong, and a single node cannot be in the place of a present member by right.
  if (later.isAlone && later.origin !== "recovered" && claim?.kind === "member") return true;
  return (later.beganAt ?? Number.POSITIVE_INFINITY) >= (earlier.beganAt ?? 0);
}

/** Returns the strongest evidence that `claimant` has on a node of `store`, or null. */
function claimOn(store: StoreFacts, claimant: StoreFacts): Claim | null {
  // An address is no evidence if one of the claimant's own nodes has it too, as `localhost` can be.
  const taken = claimant.nodes.flatMap(({ addresses }) => addresses);
  const records = claimant.memberAddresses.filter(({ address }) => !taken.includes(address));
  const claims = store.nodes.flatMap(({ id: node, addresses }): readonly Claim[] => {
    const atAddress = records.filter(({ address }) => addresses.includes(address));
    const isListed = atAddress.some(({ id }) => id === node);
    const isMissing =
      claimant.members.includes(node) && !claimant.nodes.some(({ id }) => id === node);
    // With the same cluster ID, the node's ID is enough, because the node may have moved.
    if (isMissing && (isListed || store.cluster === claimant.cluster))
      return [{ kind: "member", node }];
    // A guess for members that were removed below feature level 7, whose addresses were not kept.
    const isUnrecorded =
      claimant.formerMembers.includes(node) &&
      !claimant.memberAddresses.some(({ id }) => id === node);
    if (isListed || (isUnrecorded && store.isAlone)) return [{ kind: "former-member", node }];
    return atAddress.length > 0 ? [{ kind: "address", node }] : [];
  });
  const rankOf = ({ kind }: Claim): number => claimKinds.indexOf(kind);
  return claims.sort((a, b) => rankOf(a) - rankOf(b))[0] ?? null;
}

function byAge(
  one: StoreFacts,
  other: StoreFacts,
): Pick<Conflict, "earlier" | "later" | "isOrdered"> {
  if (one.beganAt === null || other.beganAt === null)
    return { earlier: one, later: other, isOrdered: false };
  const [earlier, later] = one.beganAt <= other.beganAt ? [one, other] : [other, one];
  return { earlier, later, isOrdered: true };
}

/**
 * Returns true if the cluster that `leader` leads is not healthy, because another store lists one of
 * its nodes by ID and address. The predecessor of a recovered or restored store does not count.
 */
export function isDisputed({ kind, claim, later }: Conflict, leader: NodeStatus): boolean {
  if (kind === "superseded" || claim === null || claim.kind === "address") return false;
  return claim.kind === "member" || (leader.identity?.id ?? noStore) === later.id;
}
