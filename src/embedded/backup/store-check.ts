/** Decides by the ids of the stores whether a store has the data of a backup. */
import { createHash } from "node:crypto";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Catalog } from "../../backup/catalog.ts";
import { formatCatalog, hasReplaced, isParentOf, storeWord } from "../../backup/stores.ts";
import { type Candidate, findOwnFiles, OtherStoreError } from "../../backup/writing/ownership.ts";
import type { StoreId } from "../../base/ids.ts";
import { inheritOwner } from "../../platform/file-owner.ts";
import type { StoreIdentity } from "../../store/operations/identity.ts";

/** Returns why the store lacks the data, or null if nothing is missing. `saved`: the stores with keys. */
export async function findLack(
  candidate: Candidate,
  saved: readonly Catalog[],
): Promise<string | null> {
  try {
    await findOwnFiles(candidate, saved);
  } catch (error) {
    if (error instanceof OtherStoreError)
      return error.details.reason.replaceAll("the cluster", "the folder");
    throw error;
  }
  const revision = await candidate.source.currentRevision();
  const later = findReplacement(candidate.identity, revision, saved);
  if (later === undefined) return null;
  const store = storeWord(candidate.identity.id);
  return `the folder has store ${store}, and the backup has continued with ${formatCatalog(later)}`;
}

/** The store that a later restore has made in place of the store `identity`, as when an old disk returns. */
export function findReplacement(
  identity: StoreIdentity,
  revision: number,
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

/**
 * Remembers which store has had the data of a target, for a start at which the target is down. The
 * record is the name of an empty file, so each opener of the folder can add it without a claim.
 */
export class CheckedStores {
  readonly #folder: string;
  readonly #target: string;

  constructor({ folder, location }: { readonly folder: string; readonly location: string }) {
    this.#folder = folder;
    const hash = createHash("sha256").update(location.replace(/\/+$/, ""));
    this.#target = hash.digest("hex").slice(0, 12);
  }

  has(store: StoreId): boolean {
    return existsSync(this.#pathOf(store));
  }

  add(store: StoreId): void {
    try {
      writeFileSync(this.#pathOf(store), "", { mode: 0o600, flag: "wx" });
      inheritOwner(this.#pathOf(store));
    } catch {
      // The file exists, or cannot be written. Without it, the next start needs the target.
    }
  }

  #pathOf(store: StoreId): string {
    return join(this.#folder, `backup.${storeWord(store)}-${this.#target}.checked`);
  }
}
