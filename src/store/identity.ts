/**
 * Maintains the store's identity. The cluster ID cannot identify a store, because clusters with the
 * same members have the same cluster ID. A log entry therefore assigns each store a random ID. The
 * store gets a new ID when it is restored or recovered.
 *
 * Session and lease IDs also differ between stores, which protects clients that are unaware of
 * store IDs. Session IDs are offset by the store ID. Lease IDs must increase from one store to the
 * next, so they are based on wall-clock time, using the same calculation as a revision jump
 * (jump.ts).
 */

import { type LogIndex, maxRevision, noRevision, noStore, type Revision } from "../base/ids.ts";
import { removeSessions, type Sessions } from "../machine/sessions.ts";
import type { Keyspace } from "./keys/keyspace.ts";
import { resumeQuota } from "./keys/quota.ts";
import type { EntryContext } from "./leases/lease-commands.ts";
import { removeLease } from "./leases/leases.ts";
import type { Reply } from "./operations/command.ts";
import {
  type IdentityOperation,
  type IdentityReply,
  type StoreIdCommand,
  type StoreIdentity,
  suspendsQuota,
} from "./operations/identity.ts";
import type { JumpOperation } from "./operations/jump.ts";

type Store = Keyspace & { readonly sessions: Sessions<Reply>; identity: StoreIdentity };

export function setIdentity(store: Store, identity: StoreIdentity): void {
  store.identity = identity;
  store.sessions.idOffset = identity.id;
  store.isRestoringBeyondQuota = suspendsQuota(identity.restoreMark);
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
  // A recovery drops all sessions. The lost log entries may have contained requests from those
  // sessions. If the sessions were kept, a client could retry such a request and have it take
  // effect twice.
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
  if (operation.kind === "restore-end") resumeQuota(store);
  const restoreMark = operation.kind === "restore-begin" ? operation.mark : null;
  const restored = operation.kind === "restore-end" && isSame ? operation.parent : undefined;
  if (restored !== undefined)
    setIdentity(store, {
      id: identity.id,
      parent: restored,
      unnamedUntil: noRevision,
      restoreMark,
    });
  else if (successor === null) setIdentity(store, { ...identity, restoreMark });
  else {
    const { id, parent, revision } = successor;
    setIdentity(store, { id, parent, unnamedUntil: noRevision, restoreMark });
    applyJump(store, context, { kind: "jump", revision, compactsAlways: true });
    for (const lease of leases.byId.values()) removeLease(leases, lease);
    // The session that sent this request is kept, because the reply must be cached in that session
    // for retries.
    removeSessions(store.sessions, { except: store.sessions.lastUsedId });
  }
  return { kind: "identity", identity: store.identity };
}

export function applyJump(
  { keys, leases }: Keyspace,
  { index }: EntryContext,
  operation: JumpOperation,
): Reply {
  const revision: Revision = maxRevision(keys.revision, operation.revision);
  keys.advanceTo(revision);
  if (operation.compactsAlways || keys.size === 0) keys.compact(revision);
  leases.idOffset = Math.max(leases.idOffset, operation.revision - index);
  return { kind: "jumped", revision };
}
