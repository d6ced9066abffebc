/**
 * Defines a store's identity and the commands that change it (feature level 3). The commands are
 * applied in store/identity.ts.
 */

import { encodeUtf8 } from "../base/bytes.ts";
import { formatStoreId, noRevision, noStore, type Revision, type StoreId } from "../base/ids.ts";
import { type Sexp, tagged } from "../base/sexpr.ts";
import { formatItems } from "../base/sexpr-syntax.ts";
import { integer, nullable, revision, struct, text, uint } from "../protocol/schema.ts";
import { identitySyntax } from "../protocol/status.ts";

export type StoreIdentity = {
  /**
   * The store's random ID. It is `noStore` below feature level 3, and briefly after the level is
   * raised.
   */
  readonly id: StoreId;
  /**
   * ID of the original store from which the current store was restored or recovered. The value is
   * `noStore` if there was no original store, or if the original store had no ID.
   */
  readonly parent: StoreId;
  /**
   * The last revision that was issued before the store had an ID. It is 1 in a new cluster, higher
   * after an upgrade, and 0 after a restore or recovery.
   */
  readonly unnamedUntil: Revision;
  /**
   * Identifies the restore in progress, or is null if there is none. The store treats the string as
   * opaque and only compares it.
   */
  readonly restoreMark: string | null;
};

export const noIdentity: StoreIdentity = {
  id: noStore,
  parent: noStore,
  unnamedUntil: noRevision,
  restoreMark: null,
};

/** The part of the store's identity that a node includes in its responses to clients. */
export type StoreTag = Pick<StoreIdentity, "id" | "unnamedUntil">;

/**
 * The identity of the new store that a restore creates. `revision` is the revision that the new
 * store jumps to (revision-jump.ts).
 */
export type Successor = Pick<StoreIdentity, "id" | "parent"> & { readonly revision: Revision };

export type IdentityOperation =
  | { readonly kind: "identity" }
  /**
   * Starts a restore by setting the restore mark, which shows that a restore is in progress. Does
   * nothing if the store's mark already equals `mark`.
   *
   * If `successor` is given, the store must have no keys. The store then adopts the identity in
   * `successor`, and drops its history, its leases and every session except the sender's. Without
   * `successor`, the store must have no mark, or its current mark must equal `replaces`.
   */
  | {
      readonly kind: "restore-begin";
      readonly mark: string;
      readonly successor: Successor | null;
      readonly replaces?: string | undefined;
    }
  /**
   * Finishes a restore by removing the restore mark (the marker for a restore in progress). Fails
   * if the store has a mark other than `mark`.
   *
   * `parent` (feature level 4) is the ID of the store that was backed up. If the store's mark
   * equals `mark`, the restored store records that ID as its parent but keeps its own ID.
   */
  | { readonly kind: "restore-end"; readonly mark: string; readonly parent?: StoreId | undefined };

export type IdentityReply =
  | { readonly kind: "identity"; readonly identity: StoreIdentity }
  /** The restore step was rejected. Nothing was changed. */
  | {
      readonly kind: "restore-refused";
      readonly reason: "not-empty" | "other-restore";
      readonly identity: StoreIdentity;
    };

/**
 * Assigns the store an ID if it has none, and makes future lease IDs greater than `leasesAbove`.
 * Only the leader proposes this command.
 *
 * If `isRecovery` is set, the new ID replaces any existing ID. The old ID is then recorded as the
 * store's `parent`, and all sessions are dropped.
 */
export type StoreIdCommand = {
  readonly kind: "store-id";
  readonly id: StoreId;
  readonly leasesAbove: number;
  readonly isRecovery: boolean;
};

/**
 * The range of valid store IDs. A session ID is the store ID plus a log index, so `max` keeps
 * session IDs within 48 bits. `min` prevents collisions with the low session IDs issued by stores
 * that have no ID.
 */
export const storeIdRange = { min: 2 ** 44, max: 2 ** 47 - 1 } as const;

/**
 * A special value for `Request.onBehalfOf` that lets a client access keys while a restore is in
 * progress (that is, while the restore mark is set). The client is still limited to the rights of
 * its role key. This value cannot be confused with the name of a named key or an etcd caller,
 * because those names never start with "!".
 */
export const restoringCaller = "!restore";

export const restoreMarkBytesMax = 1024;

export const isValidMark = (mark: string): boolean =>
  mark !== "" && mark.isWellFormed() && encodeUtf8(mark).length <= restoreMarkBytesMax;

/**
 * Returns true if a restore mark's last field is `suspendsQuota`. At feature level 7 and above, the
 * store's quota then refuses no write until the mark is removed. A restore sets that field only
 * after it has checked the size of its backup (backup/restore/fit.ts).
 */
export const suspendsQuota = (mark: string | null): boolean =>
  mark?.endsWith('"suspendsQuota":true}') === true;

/**
 * Returns true if a restore mark says that `restoreIfEmpty` has begun the restore. At feature level
 * 10 and above, the store's lineage records every other restore as an operator's.
 */
export const isAutomaticRestore = (mark: string): boolean => mark.includes('"isAutomatic":true');

export const storeIdSchema = integer(storeIdRange.min, storeIdRange.max);
export const markSchema = text.where(isValidMark);
export const successorSchema = struct({ id: storeIdSchema, parent: uint, revision });
export const identitySchema = struct({
  id: uint.where((id) => id === noStore || storeIdSchema.fromField(id) !== undefined),
  parent: uint,
  unnamedUntil: revision,
  restoreMark: nullable(markSchema),
});

/** Formats an identity as in a node's status. */
export const identityToSexp = (identity: StoreIdentity): Sexp =>
  tagged("identity", ...formatItems(identitySyntax, identity));

/** Returns the identity fields for `--json` output. */
export const identityJson = ({ id, parent, restoreMark }: StoreIdentity) => ({
  storeId: id === noStore ? null : formatStoreId(id),
  parentStoreId: parent === noStore ? null : formatStoreId(parent),
  restoreMark,
});

/**
 * Formats an identity for display, for example `store 5f0c2a9e41d7, successor of 1b7e03c4d5a6,
 * restore incomplete`.
 */
export const formatIdentity = ({ id, parent, restoreMark }: StoreIdentity): string =>
  [
    id === noStore ? "a store without an id" : `store ${formatStoreId(id)}`,
    ...(parent === noStore ? [] : [`successor of ${formatStoreId(parent)}`]),
    ...(restoreMark === null ? [] : ["restore incomplete"]),
  ].join(", ");
