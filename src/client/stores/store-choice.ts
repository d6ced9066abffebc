/** The rules by which a client chooses between stores. split-check.ts decides when they apply. */
import type { StoreId } from "../../base/ids.ts";
import type { StoreFacts } from "./store-facts.ts";
import { type Conflict, findConflicts, otherThan } from "./store-verdict.ts";

export type ClientView = {
  readonly stores: readonly StoreFacts[];
  /** The stores that the client may move to, because it was given one of their addresses. */
  readonly given: readonly StoreFacts[];
  readonly cluster: number;
  /** The client's store, if it is among `stores`. */
  readonly own: StoreFacts | undefined;
  /** The client's store as an earlier check saw it. */
  readonly lastUsed: StoreFacts | undefined;
  readonly isNew: boolean;
  readonly reason: "outsiders" | "unknown-key" | "switch" | "doubt";
};

/** A store that the client must not take for a replacement just because its own store is silent. */
export type Rival = {
  readonly id: StoreId;
  readonly kind: "predecessor" | "wrong" | "copy";
  /** A predecessor's cluster ID, if a check has seen it. */
  readonly cluster?: number | undefined;
};

export type Choice = {
  /** Null if nothing speaks for or against the client's store, so that a replacement may follow. */
  readonly action: "stay" | "move" | "wait" | null;
  readonly rivals: readonly Rival[];
  /** The store that the client uses from now on, and the conflict that it reports. */
  readonly store: StoreFacts | undefined;
  readonly conflict: Conflict | undefined;
};

export function chooseStore(view: ClientView): Choice {
  const { stores, given, cluster, own, lastUsed, isNew, reason } = view;
  const conflicts = findConflicts(stores);
  // A client that is at work leaves its store only for one that is live and certain to be the real
  // one. A new client has nothing to lose, and all new clients must choose alike.
  const winnerOf = ({ likely, real }: Conflict): StoreFacts | null => {
    if (isNew && given.includes(likely)) return likely;
    return real?.isLive === true ? real : null;
  };

  // Each conflict eliminates a store, in an order that does not depend on where the client began.
  let best = own ?? stores.find((store) => store.cluster === cluster);
  if (reason === "unknown-key") best ??= given.find(({ isLive }) => isLive);
  const beatenBy = new Map<StoreFacts, StoreFacts>();
  const survivorOf = (store: StoreFacts): StoreFacts =>
    beatenBy.has(store) ? survivorOf(beatenBy.get(store)!) : store;
  for (const conflict of conflicts) {
    const winner = winnerOf(conflict);
    if (winner === null || !given.includes(winner)) continue;
    const loser = otherThan(winner, conflict);
    // A store that has lost to an eliminated one is eliminated too, unless that would close a circle.
    if (!beatenBy.has(loser) && survivorOf(winner) !== loser) beatenBy.set(loser, winner);
  }
  best &&= survivorOf(best);
  const moves = best !== undefined && best.cluster !== cluster;
  const store = moves ? best : own;

  // Stores with the same cluster ID accept the same requests, so a client cannot move between them.
  // A client that is already working with the better one is not stopped because of a mere doubt.
  const blocking = conflicts.find((conflict) => {
    const { kind, earlier, later } = conflict;
    if (moves || earlier.cluster !== cluster || later.cluster !== cluster) return false;
    if (kind === "split" && reason !== "doubt") return true;
    const winner = winnerOf(conflict);
    return winner?.isLive === true && winner !== own && otherThan(winner, conflict).leader !== null;
  });

  const used = store ?? lastUsed;
  const rivals = conflicts.flatMap((conflict) => rivalOf(used, conflict) ?? []);
  if (used?.isByOperator === true) rivals.unshift({ id: used.parent, kind: "predecessor" });
  // The old members of a restored store can have its cluster ID, and respond while it is down.
  const awaitsSuccessor =
    store === undefined &&
    used !== undefined &&
    findConflicts([...stores, used]).some(
      ({ earlier, real }) => real === used && earlier.cluster === cluster,
    );

  const conflict =
    blocking ?? conflicts.find(({ earlier, later }) => earlier === store || later === store);
  const choice = { store, conflict, rivals };
  if (blocking !== undefined) return { ...choice, action: "wait" };
  if (moves) return { ...choice, action: "move" };
  const isBetter = own?.isLive === true && conflict?.likely === own;
  return { ...choice, action: isBetter || awaitsSuccessor ? "stay" : null };
}

/** A guess does not make a client leave its store, but it is enough to make the client wait for it. */
function rivalOf(used: StoreFacts | undefined, conflict: Conflict): Rival | null {
  const { kind, earlier, later, likely, real } = conflict;
  if (used === later && real === later)
    return { id: earlier.id, kind: "predecessor", cluster: earlier.cluster };
  if (used === later && kind === "superseded" && later.origin !== "restored")
    return { id: earlier.id, kind: "wrong" };
  if (used !== earlier || likely !== earlier || !earlier.isLive) return null;
  return kind === "superseded" ? { id: later.id, kind: "copy" } : null;
}
