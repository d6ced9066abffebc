/** The identity of a store, and the commands that change it (feature level 3). store/identity.ts applies them. */

import { encodeUtf8 } from "../../base/bytes.ts";
import { formatStoreId, noRevision, noStore, type Revision, type StoreId } from "../../base/ids.ts";
import {
  getIntegerField,
  getTextField,
  type Sexp,
  type SexpInput,
  tagged,
} from "../../base/sexpr.ts";
import { integer, nullable, revision, struct, text, uint } from "../../protocol/schema.ts";

export type StoreIdentity = {
  /** Random. `noStore` below feature level 3, and for a moment after the level was raised. */
  readonly id: StoreId;
  /** The store from which this store was restored or recovered; `noStore` if there is none, or if that store had no id. */
  readonly parent: StoreId;
  /**
   * The revisions up to this one were given out before the store had an id: 1 in a new cluster, more after an upgrade. 0 after a
   * restore or a recovery.
   */
  readonly unnamedUntil: Revision;
  /** Says what is being restored, until the restore is complete. The store only compares it. */
  readonly restoreMark: string | null;
};

export const noIdentity: StoreIdentity = {
  id: noStore,
  parent: noStore,
  unnamedUntil: noRevision,
  restoreMark: null,
};

/** What a node tells a client with its responses. */
export type StoreTag = Pick<StoreIdentity, "id" | "unnamedUntil">;

/** The store that a restore creates. `revision` is the target of its jump (jump.ts). */
export type Successor = Pick<StoreIdentity, "id" | "parent"> & { readonly revision: Revision };

export type IdentityOperation =
  | { readonly kind: "identity" }
  /**
   * Sets the mark. If the store has this mark already, nothing changes. With a successor, the store must have no keys, and becomes
   * that one: its history, its leases and all other sessions end. Without one, it must have no other mark than `replaces`.
   */
  | {
      readonly kind: "restore-begin";
      readonly mark: string;
      readonly successor: Successor | null;
      readonly replaces?: string | undefined;
    }
  /**
   * Removes the mark, unless the store has another one. With `parent` (feature level 4), a store
   * that has this mark becomes the successor of that store, and keeps its id.
   */
  | { readonly kind: "restore-end"; readonly mark: string; readonly parent?: StoreId | undefined };

export type IdentityReply =
  | { readonly kind: "identity"; readonly identity: StoreIdentity }
  /** Nothing was changed. */
  | {
      readonly kind: "restore-refused";
      readonly reason: "not-empty" | "other-restore";
      readonly identity: StoreIdentity;
    };

/**
 * Proposed by the leader, never by a client: gives the store an id unless it has one, and lease ids above `leasesAbove`.
 * With `isRecovery`, the store becomes its own successor, and all sessions end.
 */
export type StoreIdCommand = {
  readonly kind: "store-id";
  readonly id: StoreId;
  readonly leasesAbove: number;
  readonly isRecovery: boolean;
};

/** A session id is the store's id plus a log index. So it has 48 bits, and is above the session ids of all stores without an id. */
export const storeIdRange = { min: 2 ** 44, max: 2 ** 47 - 1 } as const;

/**
 * `Request.onBehalfOf` of a client that knows that a restore is under way. It has the rights of its role key, and reaches the keys of a
 * marked store. No name of a key or of an etcd caller begins like it.
 */
export const restoringCaller = "!restore";

export const restoreMarkBytesMax = 1024;

export const isValidMark = (mark: string): boolean =>
  mark !== "" && mark.isWellFormed() && encodeUtf8(mark).length <= restoreMarkBytesMax;

export const storeIdSchema = integer(storeIdRange.min, storeIdRange.max);
export const markSchema = text.where(isValidMark);
export const successorSchema = struct({ id: storeIdSchema, parent: uint, revision });
export const identitySchema = struct({
  id: uint.where((id) => id === noStore || storeIdSchema.fromField(id) !== undefined),
  parent: uint,
  unnamedUntil: revision,
  restoreMark: nullable(markSchema),
});

/** `(identity (id "5f0c…") (parent "1b7e…") (unnamed-until 0) (restore "…"))` */
export function identityToSexp({ id, parent, unnamedUntil, restoreMark }: StoreIdentity): Sexp {
  const fields: readonly SexpInput[] = [
    tagged("id", formatStoreId(id)),
    ...(parent === noStore ? [] : [tagged("parent", formatStoreId(parent))]),
    tagged("unnamed-until", unnamedUntil),
    ...(restoreMark === null ? [] : [tagged("restore", restoreMark)]),
  ];
  return tagged("identity", ...fields);
}

/** Returns null if the list has no id. */
export function identityOfSexp(list: Sexp): StoreIdentity | null {
  const idOf = (name: string): StoreId =>
    Number.parseInt(getTextField(list, name) ?? "", 16) || noStore;
  if (idOf("id") === noStore) return null;
  return {
    id: idOf("id"),
    parent: idOf("parent"),
    unnamedUntil: (getIntegerField(list, "unnamed-until") ?? noRevision) as Revision,
    restoreMark: getTextField(list, "restore"),
  };
}

/** For `--json`. */
export const identityJson = ({ id, parent, restoreMark }: StoreIdentity) => ({
  storeId: id === noStore ? null : formatStoreId(id),
  parentStoreId: parent === noStore ? null : formatStoreId(parent),
  restoreMark,
});

/** `store 5f0c2a9e41d7, successor of 1b7e03c4d5a6, restore incomplete` */
export const formatIdentity = ({ id, parent, restoreMark }: StoreIdentity): string =>
  [
    id === noStore ? "a store without an id" : `store ${formatStoreId(id)}`,
    ...(parent === noStore ? [] : [`successor of ${formatStoreId(parent)}`]),
    ...(restoreMark === null ? [] : ["restore incomplete"]),
  ].join(", ");
