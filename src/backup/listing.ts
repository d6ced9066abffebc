/**
 * Condenses the listing of a target while it arrives, in any order. A busy store leaves over 100,000
 * files of changes a year, and most readers need only those after its newest full copy.
 *
 * A small listing is kept whole. A large one keeps the full copies, the access files, the changes
 * that the `ListingScope` asks for, and the few files that show how the stores are related.
 */
import { noStore, type StoreId } from "../base/ids.ts";
import { guardFileName } from "./backup-file.ts";
import { type BackupFile, Catalog, nothingOmitted, type Omitted, parseFile } from "./catalog.ts";
import type { FileCollector, StoredFile } from "./storage.ts";

export const listingLimits = {
  /** A listing is condensed once it has this many files of changes. */
  batchFiles: 2000,
  /** The most files to keep whose changes are also in a larger file. Locked buckets have many. */
  mergedFilesMax: 512,
} as const;

export type ListingScope = {
  /**
   * Keeps the files that restore the latest state of this store. The same is always done for files
   * without a store ID, because they may belong to any store.
   */
  readonly store?: StoreId | undefined;
  /** Selects further files of changes to keep. */
  readonly keeps?: (file: BackupFile) => boolean;
  /** Called for each page of the listing. Throw from it to cancel the listing. */
  readonly onPage?: () => void;
  /** Receives the files that are left out, without their sizes. */
  readonly onOmitted?: (file: BackupFile, isMerged: boolean) => Promise<unknown> | undefined;
};

export const everyFile: Pick<ListingScope, "keeps"> = { keeps: () => true };

type ListedStore = { changes: BackupFile[]; newestFull: number; omitted: Omitted };

export class Listing implements FileCollector {
  readonly #scope: ListingScope;
  readonly #stores = new Map<StoreId, ListedStore>();
  /** The files that do not hold changes. */
  readonly #otherFiles: StoredFile[] = [];
  #filesUntilCondensing: number = listingLimits.batchFiles;
  #isCondensed = false;

  constructor(scope: ListingScope) {
    this.#scope = scope;
  }

  async add(page: readonly StoredFile[]): Promise<void> {
    this.#scope.onPage?.();
    for (const stored of page) {
      const file = parseFile(stored);
      if (file !== null) this.#addFile(file);
      else if (stored.name === guardFileName) this.#otherFiles.push(stored);
    }
    if (this.#filesUntilCondensing <= 0) await this.#condense();
  }

  #addFile(file: BackupFile): void {
    const id = file.owner?.id ?? noStore;
    const store = this.#stores.get(id) ?? { changes: [], newestFull: 0, omitted: nothingOmitted };
    this.#stores.set(id, store);
    if (file.kind === "full") store.newestFull = Math.max(store.newestFull, file.to);
    if (file.kind === "changes") {
      store.changes.push(file);
      this.#filesUntilCondensing -= 1;
    } else this.#otherFiles.push(file);
  }

  async finish(): Promise<readonly StoredFile[]> {
    if (this.#isCondensed) await this.#condense();
    return [...this.#otherFiles, ...[...this.#stores.values()].flatMap(({ changes }) => changes)];
  }

  /** Describes the omitted files that have this store ID in their names. */
  omittedOf(id: StoreId): Omitted {
    return this.#stores.get(id)?.omitted ?? nothingOmitted;
  }

  async #condense(): Promise<void> {
    let keptFiles = 0;
    for (const [id, store] of this.#stores) {
      await this.#condenseStore(store, id === noStore || id === this.#scope.store);
      keptFiles += store.changes.length;
    }
    this.#isCondensed = true;
    // Small batches die in the young generation of the heap. But if many files are kept, larger
    // batches prevent them from being sorted again and again.
    this.#filesUntilCondensing = keptFiles / 2;
  }

  async #condenseStore(store: ListedStore, keepsLatestState: boolean): Promise<void> {
    const { keeps, onOmitted } = this.#scope;
    const { changes, merged } = new Catalog(store.changes);
    const bounds = [changes.at(-1), ...boundsInTime(store.changes)];
    const omitted = { ...store.omitted };
    store.changes = [];
    for (const files of [changes, merged]) {
      const isMerged = files === merged;
      let capacity = isMerged ? listingLimits.mergedFilesMax : Number.POSITIVE_INFINITY;
      for (const file of files) {
        const isRecent = keepsLatestState && file.to >= store.newestFull && capacity > 0;
        if (isRecent || bounds.includes(file) || keeps?.(file)) {
          store.changes.push(file);
          capacity -= 1;
          continue;
        }
        omitted.files += 1;
        if (isMerged) omitted.mergedFiles += 1;
        if (!file.isEncrypted) omitted.unencryptedFiles += 1;
        omitted.lowestRevision = Math.min(omitted.lowestRevision, file.to);
        if (onOmitted !== undefined) await onOmitted(file, isMerged);
      }
    }
    store.omitted = omitted;
  }
}

/** Returns the earliest file, the latest one, and the latest one that is marked as upgraded. */
function boundsInTime(files: readonly BackupFile[]): readonly (BackupFile | undefined)[] {
  let earliest: BackupFile | undefined;
  let latest: BackupFile | undefined;
  let upgraded: BackupFile | undefined;
  for (const file of files) {
    const { timeMs, owner } = file;
    if (timeMs <= (earliest?.timeMs ?? timeMs)) earliest = file;
    if (timeMs >= (latest?.timeMs ?? timeMs)) latest = file;
    if (owner?.isUpgraded && timeMs >= (upgraded?.timeMs ?? timeMs)) upgraded = file;
  }
  return [earliest, latest, upgraded];
}
