/**
 * Decides which store is the real one if the nodes hold several. Nodes, clients, gateways, `status`
 * and `doctor` all use these verdicts. The table in docs/internals/architecture.md lists what each
 * of them does with a verdict.
 */
import { formatAddress } from "../../base/address.ts";
import { type NodeId, noStore } from "../../base/ids.ts";
import type { NodeStatus } from "../status/node-status.ts";
import { findStores, type StoreFacts, type StoreReport } from "./store-facts.ts";

/** The evidence that a node of one store runs where a member of another store belongs. */
export type Claim = {
  /**
   * "member" and "former-member" mean that both the node's ID and its address are listed.
   * "address" means that a member with another ID had the address. "id" is only a guess, because
   * a member with the node's ID was removed below feature level 7, and its address was not kept.
   */
  readonly kind: (typeof claimKinds)[number];
  readonly node: NodeId;
};

/** From the strongest evidence to the weakest. */
const claimKinds = ["member", "former-member", "address", "id"] as const;

/** From the most serious verdict to the least. */
const conflictKinds = [
  /** Both stores have the same cluster ID and a quorum, so a client cannot keep them apart. */
  "split",
  /** `later` began by accident where a member of `earlier` belongs, and `earlier` is live. */
  "stray",
  /** `earlier` lists a node of `later`, but is not live, or the evidence is weak or contradictory. */
  "contested",
  /** `later` was recovered or restored to replace `earlier`. */
  "superseded",
  /** Both stores are live, and neither knows of the other. */
  "unrelated",
] as const;

export type Conflict = {
  readonly kind: (typeof conflictKinds)[number];
  readonly earlier: StoreFacts;
  readonly later: StoreFacts;
  /** What `earlier` has on record about a node of `later`. */
  readonly claim: Claim | null;
  /** The store to use, or null if that is not certain. */
  readonly real: StoreFacts | null;
  /** The store that new clients use. It is the real one if that is known. */
  readonly likely: StoreFacts;
};

export type Verdict = { readonly kind: "single" } | Conflict;

export const otherThan = (store: StoreFacts, { earlier, later }: Conflict): StoreFacts =>
  store === earlier ? later : earlier;

/** Returns the conflicts, beginning with the most serious. The order of `stores` has no effect. */
export function findConflicts(stores: readonly StoreFacts[]): readonly Conflict[] {
  const byAge = [...stores].sort(
    (a, b) => (a.beganAt ?? 0) - (b.beganAt ?? 0) || a.id - b.id || a.cluster - b.cluster,
  );
  return byAge
    .flatMap((one, at) => byAge.slice(at + 1).flatMap((other) => judgePair(one, other) ?? []))
    .sort((a, b) => conflictKinds.indexOf(a.kind) - conflictKinds.indexOf(b.kind));
}

/** Returns the most serious conflict. With `isOwn`, it must involve a store of the observer. */
export function judgeStores(
  reports: readonly StoreReport[],
  isOwn: (store: StoreFacts) => boolean = () => true,
): Verdict {
  const all = findConflicts(findStores(reports));
  const conflicts = all.filter(({ earlier, later }) => isOwn(earlier) || isOwn(later));
  // A conflict that the observer's store has won must not hide one that needs attention.
  const open = conflicts.find((conflict) => {
    if (conflict.kind === "split" || conflict.real === null || !isOwn(conflict.real)) return true;
    const loser = otherThan(conflict.real, conflict);
    return isOwn(loser) && loser.leader !== null;
  });
  return open ?? conflicts[0] ?? { kind: "single" };
}

function judgePair(earlier: StoreFacts, later: StoreFacts): Conflict | null {
  const conflict = relate(earlier, later);
  const pair = conflict ?? undecided({ earlier, later, claim: null }, "unrelated");
  const areLive = [earlier, later].every((store) => store.isLive && hasBegun(store));
  if (earlier.cluster !== later.cluster) return areLive ? pair : conflict;
  return earlier.leader !== null && later.leader !== null ? { ...pair, kind: "split" } : conflict;
}

function undecided(direction: Direction, kind: Conflict["kind"]): Conflict {
  const likely = direction.earlier.isLive ? direction.earlier : direction.later;
  return { ...direction, kind, real: null, likely };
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
  return listing === undefined ? null : undecided(listing, "contested");
}

type Direction = Pick<Conflict, "earlier" | "later" | "claim">;

function judgeOrdered(direction: Direction): Conflict {
  const { earlier, later, claim } = direction;
  const ordered = { ...direction, real: null, likely: earlier };
  const isProven = claim !== null && claim.kind !== "id";
  // A first node that has lost its disk can restore the backup by itself (`restoreIfEmpty`), so a
  // restore on that node alone does not replace a store that is still live. A lone node of 0.5.0,
  // which reports no cluster ID, stops next to its old members even if it was recovered.
  const willStop = claim?.kind === "member" && later.newest.cluster === undefined;
  const givesWay = later.origin === "restored" || (later.origin === "unknown" && willStop);
  if (earlier.isLive && isProven && (later.origin === "founded" || (later.isAlone && givesWay)))
    return { ...ordered, kind: "stray", real: earlier };
  if (later.origin === "founded") return { ...ordered, kind: "contested" };
  if (later.origin === "recovered" && (isProven || isSuccessor(later, earlier)))
    return { ...ordered, kind: "superseded", real: later, likely: later };
  // A restored store may be only a trial, but a trial would not take the place of a member.
  const isTrial = earlier.isLive && !displaces(later, earlier);
  return { ...ordered, kind: "superseded", likely: isTrial ? earlier : later };
}

/** Returns true if a node of `store` runs at the present address of another store's member. */
function displaces(store: StoreFacts, { newest, nodes }: StoreFacts): boolean {
  const taken = store.nodes.flatMap(({ addresses }) => addresses);
  const missing = newest.addresses.filter(({ id }) => !nodes.some((node) => node.id === id));
  return missing.some(({ address }) => taken.includes(formatAddress(address)));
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
  // Nodes with empty logs only repeat their `--peers`, which does not make them the older store.
  if (later.origin === "founded" && earlier.reports.every(({ status }) => status.last === 0))
    return false;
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
    const isUnrecorded =
      store.isAlone &&
      claimant.newest.formerMembers?.includes(node) === true &&
      !claimant.memberAddresses.some(({ id }) => id === node);
    if (isListed || (isUnrecorded && store.cluster === claimant.cluster))
      return [{ kind: "former-member", node }];
    if (atAddress.length > 0) return [{ kind: "address", node }];
    return isUnrecorded ? [{ kind: "id", node }] : [];
  });
  const rankOf = ({ kind }: Claim): number => claimKinds.indexOf(kind);
  return claims.sort((a, b) => rankOf(a) - rankOf(b))[0] ?? null;
}

/**
 * Returns "listed" if a node of the cluster that `leader` leads is claimed by a store that is not its
 * predecessor, and otherwise "displaced" if another store runs in the place of one of its members.
 */
export function findDispute(conflict: Conflict, leader: NodeStatus): "listed" | "displaced" | null {
  const { kind, claim, earlier, later } = conflict;
  const own = (leader.identity?.id ?? noStore) === later.id ? later : earlier;
  const hasClaim = kind !== "superseded" && claim !== null && claim.kind !== "address";
  if (hasClaim && (claim.kind === "member" || own === later)) return "listed";
  return displaces(otherThan(own, conflict), own) ? "displaced" : null;
}
