/** Determines whether a store contains a backup's data, by comparing store IDs. */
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

/**
 * Returns the reason why the store lacks the backup's data, or null if nothing is missing. `saved`
 * lists the backed-up stores that have keys.
 */
export async function explainMissingData(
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
  return `the folder has store ${store}, but the backup has continued with ${formatCatalog(later)}`;
}

type Replaceable = Pick<Candidate, "identity" | "target"> & { readonly revision: number };

/**
 * Returns the backed-up store that has superseded `store` through a later restore, if any. A node
 * can end up with a superseded store when an old disk is put back into use.
 *
 * A restored copy that never received a write, such as the result of a test restore, does not
 * supersede the original.
 */
export async function findReplacement(
  store: Replaceable,
  saved: readonly Catalog[],
): Promise<Catalog | undefined> {
  if (findLaterStore(store, saved) === undefined) return undefined;
  return findLaterStore(store, await withoutUnchangedCopies(store.target, saved));
}

/**
 * Chooses which of the stores in the backup target to restore. After a trial restore, the target
 * can hold two stores: the original, which is still in use, and the restored copy. The copy is
 * ignored if it was never modified.
 */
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
  // The given store has no backup files of its own, but it may have been restored from a backed-up
  // store (its parent). Look for a sibling that was restored from the same parent more recently.
  // Each restore jumps to a higher revision, so a more recent sibling starts above the given
  // store's revision.
  const parent = saved.find((other) => isParentOf(identity, other));
  return complete.find(
    (other) =>
      parent !== undefined && isParentOf(other.owner, parent) && other.fulls[0]!.to > revision,
  );
}
