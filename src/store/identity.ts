/**
 * Maintains the store's identity. The cluster ID cannot identify a store, because clusters with the
 * same members have the same cluster ID. A log entry therefore assigns each store a random ID. The
 * store gets a new ID when it is restored or recovered.
 *
 * Session and lease IDs also differ between stores, which protects clients that are unaware of
 * store IDs. Session IDs are offset by the store ID. Lease IDs must increase from one store to the
 * next, so they are based on wall-clock time, using the same calculation as a revision jump
 * (revision-jump.ts).
 */

import { formatAddress } from "../base/address.ts";
import { type LogIndex, maxRevision, noRevision, noStore, type Revision } from "../base/ids.ts";
import { lineageLevel, operatorRestoreLevel } from "../machine/feature-level.ts";
import { removeSessions, type Sessions } from "../machine/sessions.ts";
import { cachesPrefix } from "../operations/cache-keys.ts";
import { emptyRevision, type Reply } from "../operations/command.ts";
import {
  type IdentityOperation,
  type IdentityReply,
  isAutomaticRestore,
  type StoreIdCommand,
  type StoreIdentity,
  suspendsQuota,
} from "../operations/identity.ts";
import { type Lineage, type Origin, withMembers } from "../operations/lineage.ts";
import { type JumpOperation, unixMsOfJump } from "../operations/revision-jump.ts";
import type { Configuration } from "../raft/types.ts";
import { deleteUnboundedRange, type Keyspace } from "./keys/keyspace.ts";
import type { EntryContext } from "./leases/lease-commands.ts";
import { removeLease } from "./leases/leases.ts";
import { resumeQuota } from "./space/reserve.ts";

type Store = Keyspace & {
  readonly sessions: Sessions<Reply>;
  identity: StoreIdentity;
  lineage: Lineage;
};

/** `jump` is the revision or lease ID that the sender of the command derived from its clock. */
function recordOrigin(store: Store, how: Omit<Origin, "unixMs">, jump: number): void {
  if (store.level < lineageLevel) return;
  store.lineage = { ...store.lineage, origin: { ...how, unixMs: unixMsOfJump(jump) } };
}

function recordRestore(store: Store, mark: string, jump: number): void {
  const isByOperator = store.level >= operatorRestoreLevel && !isAutomaticRestore(mark);
  recordOrigin(store, { kind: "restored", ...(isByOperator && { by: "operator" }) }, jump);
}

/** Keeps the members' addresses, which the configuration drops when a member is removed. */
export function recordMembers(store: Store, { memberInfo = [] }: Configuration): void {
  if (store.level < lineageLevel) return;
  const members = memberInfo.flatMap(({ id, address }) =>
    address === null ? [] : { id, address: formatAddress(address) },
  );
  store.lineage = withMembers(store.lineage, members);
}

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
  // A store that gets its ID in an upgrade began at an unknown time.
  if (unnamedUntil <= emptyRevision)
    recordOrigin(store, { kind: isRecovery ? "recovered" : "founded" }, leasesAbove);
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
  if (successor === null ? isMarkedByOther : keys.size > keys.caches.entries) {
    const reason = isMarkedByOther ? "other-restore" : "not-empty";
    return { kind: "restore-refused", reason, identity };
  }
  if (operation.kind === "restore-end") resumeQuota(store);
  const restoreMark = operation.kind === "restore-begin" ? operation.mark : null;
  const restored = operation.kind === "restore-end" && isSame ? operation.parent : undefined;
  if (restored !== undefined) {
    setIdentity(store, {
      id: identity.id,
      parent: restored,
      unnamedUntil: noRevision,
      restoreMark,
    });
    recordRestore(store, operation.mark, leases.idOffset + context.index);
  } else if (successor === null) setIdentity(store, { ...identity, restoreMark });
  else {
    const { id, parent, revision } = successor;
    setIdentity(store, { id, parent, unnamedUntil: noRevision, restoreMark });
    recordRestore(store, operation.mark, revision);
    // A store that has only cache entries counts as empty.
    const caches = { prefix: cachesPrefix, from: "", to: "" };
    deleteUnboundedRange(store, caches, { count: keys.caches.entries, revision: context.revision });
    store.slices.add(1, () => {
      applyJump(store, context, { kind: "jump", revision, compactsAlways: true });
      for (const lease of leases.byId.values()) removeLease(leases, lease);
    });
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
