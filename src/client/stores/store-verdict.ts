/**
 * Decides which store is the real one if the nodes hold several. Clients, gateways, `status`
 * and `doctor` all use these verdicts. The table in docs/internals/client.md lists what each
 * of them does with a verdict.
 */
import { formatAddress } from "../../base/address.ts";
import { noStore } from "../../base/ids.ts";
import type { NodeStatus } from "../status/node-status.ts";
import { findStores, type StoreFacts, type StoreReport } from "./store-facts.ts";

/** From the most serious verdict to the least. */
const conflictKinds = [
  /** Both stores have the same cluster ID and a quorum, so a client cannot keep them apart. */
  "split",
  /** `later` was recovered or restored to replace `earlier`. */
  "superseded",
  /** Both stores are live, and neither is known to have replaced the other. */
  "unrelated",
] as const;

export type Conflict = {
  readonly kind: (typeof conflictKinds)[number];
  readonly earlier: StoreFacts;
  readonly later: StoreFacts;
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
  const succession = findSuccession(earlier, later);
  const likely = earlier.isLive ? earlier : later;
  const pair: Conflict = succession ?? { kind: "unrelated", earlier, later, real: null, likely };
  const stores = [earlier, later];
  if (earlier.cluster === later.cluster && stores.every(({ leader }) => leader !== null))
    return { ...pair, kind: "split" };
  return stores.every((store) => store.isLive && hasBegun(store)) ? pair : succession;
}

type Direction = Pick<Conflict, "earlier" | "later">;

/** Returns the conflict if one store was restored or recovered after the other, or else null. */
function findSuccession(one: StoreFacts, other: StoreFacts): Conflict | null {
  const directions = [
    { earlier: one, later: other },
    { earlier: other, later: one },
  ].filter(({ later }) => hasBegun(later) && later.origin !== "founded");
  const direction = directions.find(isChild) ?? directions.find(isLaterAtMemberAddress);
  return direction === undefined ? null : judgeSuccession(direction);
}

const isChild = ({ earlier, later }: Direction): boolean =>
  later.parent !== noStore && later.parent === earlier.id;

/** A store knows only its parent, so a more distant successor is recognized by where it runs. */
function isLaterAtMemberAddress({ earlier, later }: Direction): boolean {
  // A recovered cluster has its parent's store ID until it has elected a leader.
  if (later.id === earlier.id && later.leader === null) return false;
  if ((later.beganAt ?? Number.POSITIVE_INFINITY) < (earlier.beganAt ?? 0)) return false;
  // An address is no evidence if a node of the earlier store has it too, as `localhost` can be.
  const shared = addressesOf(earlier);
  return earlier.memberAddresses.some(
    ({ address }) => addressesOf(later).includes(address) && !shared.includes(address),
  );
}

function judgeSuccession({ earlier, later }: Direction): Conflict {
  const conflict = { kind: "superseded", earlier, later } as const;
  // A restored store may be only a trial, but a trial would not take the place of a member.
  const takesPlace = displaces(later, earlier);
  if (later.isByOperator && (later.origin === "recovered" || takesPlace))
    return { ...conflict, real: later, likely: later };
  // `restoreIfEmpty` restores without being asked, so it does not replace a live store on one node.
  const mayBeAccident = later.isAlone && later.origin === "restored";
  const isReplaced = !earlier.isLive || (takesPlace && !mayBeAccident);
  return { ...conflict, real: null, likely: isReplaced ? later : earlier };
}

const addressesOf = ({ nodes }: StoreFacts): readonly string[] =>
  nodes.flatMap(({ addresses }) => addresses);

/** Returns true if a node of `store` runs at the present address of another store's member. */
function displaces(store: StoreFacts, { newest, nodes }: StoreFacts): boolean {
  const taken = addressesOf(store);
  const missing = newest.addresses.filter(({ id }) => !nodes.some((node) => node.id === id));
  return missing.some(({ address }) => taken.includes(formatAddress(address)));
}

/** A cluster that has not elected its first leader has not applied the entry that names its store. */
const hasBegun = ({ id, leader }: StoreFacts): boolean => id !== noStore || leader !== null;

/** Returns true if the other store runs in the place of a member of the cluster that `leader` leads. */
export function hasDisplacedMember(conflict: Conflict, leader: NodeStatus): boolean {
  const { earlier, later } = conflict;
  const own = (leader.identity?.id ?? noStore) === later.id ? later : earlier;
  return displaces(otherThan(own, conflict), own);
}
