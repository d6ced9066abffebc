/** Decides by the ids of the stores whether a store has the data of a backup. */
import type { Catalog } from "../../backup/catalog.ts";
import {
  formatCatalog,
  hasReplaced,
  isParentOf,
  lastSuccessor,
  storeWord,
  unreplacedStores,
} from "../../backup/stores.ts";
import type { BackupTarget } from "../../backup/target.ts";
import { withoutUnchangedCopies } from "../../backup/unchanged-copies.ts";
import { type Candidate, findOwnFiles, OtherStoreError } from "../../backup/writing/ownership.ts";

/** Returns why the store lacks the data, or null if nothing is missing. `saved`: the stores with keys. */
export async function findLack(
  candidate: Candidate,
  saved: readonly Catalog[],
): Promise<string | null> {
  try {
    await findOwnFiles({ ...candidate, subject: "the folder" }, saved);
  } catch (error) {
    if (error instanceof OtherStoreError) return error.details.reason;
    throw error;
  }
  const revision = await candidate.source.currentRevision();
  const later = await findReplacement({ ...candidate, revision }, saved);
  if (later === undefined) return null;
  const store = storeWord(candidate.identity.id);
  return `the folder has store ${store}, and the backup has continued with ${formatCatalog(later)}`;
}

type Replaceable = Pick<Candidate, "identity" | "target"> & { readonly revision: number };

/**
 * The store that a later restore has made in place of the store `identity`, as when an old disk
 * returns. A restore after which nothing was written, such as a trial, replaces no store.
 */
export async function findReplacement(
  store: Replaceable,
  saved: readonly Catalog[],
): Promise<Catalog | undefined> {
  if (findLaterStore(store, saved) === undefined) return undefined;
  return findLaterStore(store, await withoutUnchangedCopies(store.target, saved));
}

/** The store to restore. A trial does not compete with the store that has continued beside it. */
export async function findLatestStore(
  target: BackupTarget,
  saved: readonly Catalog[],
): Promise<Catalog | null> {
  const isAmbiguous = unreplacedStores(saved).length > 1;
  const stores = isAmbiguous ? await withoutUnchangedCopies(target, saved) : saved;
  return lastSuccessor(stores, target.location);
}

function findLaterStore(
  { identity, revision }: Replaceable,
  saved: readonly Catalog[],
): Catalog | undefined {
  const own = saved.find(({ owner }) => owner.id === identity.id);
  const complete = saved.filter(({ fulls }) => fulls.length > 0);
  if (own !== undefined) return complete.find((child) => hasReplaced(child, own));
  // A successor without files of its own. A later restore jumps to a higher revision.
  const parent = saved.find((other) => isParentOf(identity, other));
  return complete.find(
    (other) =>
      parent !== undefined && isParentOf(other.owner, parent) && other.fulls[0]!.to > revision,
  );
}
