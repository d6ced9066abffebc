/**
 * Which store this is. Clusters with the same members have the same cluster id, so each store gets a random id in its log, and a new
 * one when it is restored or recovered.
 *
 * The ids of its sessions and leases differ from those of other stores, also for clients that know no store ids. Sessions are numbered
 * from the store's id. Lease ids must grow from one store to the next, so they follow the time of day, as after a jump (jump.ts).
 */

import { type LogIndex, noRevision, noStore, type StoreId } from "../base/ids.ts";
import { between, type Random } from "../base/random.ts";
import { removeSessions, type Sessions } from "../machine/sessions.ts";
import { applyJump, chooseJump } from "./jump.ts";
import type { Keyspace } from "./keys/keyspace.ts";
import type { EntryContext } from "./leases/lease-commands.ts";
import { removeLease } from "./leases/leases.ts";
import type { Reply } from "./operations/command.ts";
import {
  type IdentityOperation,
  type IdentityReply,
  type StoreIdCommand,
  type StoreIdentity,
  type Successor,
  storeIdRange,
} from "./operations/identity.ts";

type Store = Keyspace & { readonly sessions: Sessions<Reply>; identity: StoreIdentity };

export const randomStoreId = (random: Random): StoreId => between(random, storeIdRange);

/** For a store that has no id. */
export function chooseStoreId(random: Random, unixMs: number): StoreIdCommand {
  const id = randomStoreId(random);
  // If the clock is wrong, the random part keeps the lease ids of two stores apart.
  const leasesAbove = chooseJump({ unixMs, knownRevision: id % 2 ** 40 }).revision;
  return { kind: "store-id", id, leasesAbove, isRecovery: false };
}

/** For a "restore-begin". `parent`: the store that was saved. The other arguments are those of `chooseJump`. */
export const chooseSuccessor = ({
  random,
  parent,
  ...source
}: Parameters<typeof chooseJump>[0] & {
  readonly random: Random;
  readonly parent: StoreId;
}): Successor => ({ id: randomStoreId(random), parent, revision: chooseJump(source).revision });

export function setIdentity(store: Store, identity: StoreIdentity): void {
  store.identity = identity;
  store.sessions.idOffset = identity.id;
}

export function applyStoreId(
  store: Store,
  index: LogIndex,
  { id, leasesAbove, isRecovery }: StoreIdCommand,
): void {
  const { identity, keys, leases } = store;
  if (identity.id !== noStore && !isRecovery) return;
  const unnamedUntil = isRecovery ? noRevision : keys.revision;
  setIdentity(store, { ...identity, id, parent: identity.id, unnamedUntil });
  leases.idOffset = Math.max(leases.idOffset, leasesAbove - index);
  // The lost entries may contain their requests, so a retry must not be applied.
  if (isRecovery) removeSessions(store.sessions, { except: null });
}

export function applyRestoreStep(
  store: Store,
  context: EntryContext,
  operation: Exclude<IdentityOperation, { readonly kind: "identity" }>,
): IdentityReply {
  const { identity, keys, leases } = store;
  const isSame = identity.restoreMark === operation.mark;
  const successor = operation.kind === "restore-begin" && !isSame ? operation.successor : null;
  const isReplaced = "replaces" in operation && operation.replaces === identity.restoreMark;
  const isMarkedByOther = identity.restoreMark !== null && !isSame && !isReplaced;
  if (successor === null ? isMarkedByOther : keys.size > 0) {
    const reason = isMarkedByOther ? "other-restore" : "not-empty";
    return { kind: "restore-refused", reason, identity };
  }
  const restoreMark = operation.kind === "restore-begin" ? operation.mark : null;
  if (successor === null) setIdentity(store, { ...identity, restoreMark });
  else {
    const { id, parent, revision } = successor;
    setIdentity(store, { id, parent, unnamedUntil: noRevision, restoreMark });
    applyJump(store, context, { kind: "jump", revision, compactsAlways: true });
    for (const lease of leases.byId.values()) removeLease(leases, lease);
    // The session of this request keeps its reply.
    removeSessions(store.sessions, { except: store.sessions.lastUsedId });
  }
  return { kind: "identity", identity: store.identity };
}
