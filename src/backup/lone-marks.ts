/**
 * The file `5f0c2a9e41d7.alone` in a backup target, which records that a single node with a network
 * address restored that store at startup, and that no other node has joined it since.
 *
 * A restore normally supersedes the store that was backed up. But the first node of a grown cluster
 * also restores if it loses its disk while the other members are down. The mark lets those members
 * tell such a stray store from a cluster that has replaced theirs.
 *
 * Only the name matters. In an encrypted target, the mark is an age file like all the others.
 * Earlier releases ignore it.
 */
import { formatStoreId, type StoreId } from "../base/ids.ts";
import { plainName } from "./backup-file.ts";
import type { Catalog } from "./catalog.ts";

export const loneMarkText = "A single node restored this store, and no other node has joined it.\n";

export const loneMarkName = (store: StoreId, isEncrypted: boolean): string =>
  `${formatStoreId(store)}.alone${isEncrypted ? ".age" : ""}`;

/** Returns the store that the file marks, or null if the file is not a mark. */
export function parseLoneMarkName(name: string): StoreId | null {
  const id = /^([\da-f]{12})\.alone$/.exec(plainName(name))?.[1];
  return id === undefined ? null : Number.parseInt(id, 16);
}

/** Returns the successors of `store`, their successors, and so on. */
export function descendantsOf(store: StoreId, catalogs: readonly Catalog[]): readonly Catalog[] {
  const found = catalogs.filter(({ owner }) => owner.parent === store);
  for (const parent of found) {
    const children = catalogs.filter(({ owner }) => owner.parent === parent.owner.id);
    found.push(...children.filter((child) => !found.includes(child)));
  }
  return found;
}
