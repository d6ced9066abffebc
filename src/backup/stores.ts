/**
 * Chooses which store to restore. One backup target can hold the files of several stores: an
 * original store and its successors. A successor is a store that was restored from an earlier
 * store's backup.
 */
import { exitCodes, OperatorError } from "../base/error.ts";
import { formatStoreId, noStore, type StoreId } from "../base/ids.ts";
import { type FileOwner, unnamedOwner } from "./backup-file.ts";
import {
  type BackupFile,
  Catalog,
  formatSpan,
  nothingOmitted,
  type Omitted,
  parseFiles,
} from "./catalog.ts";
import type { RestorePoint } from "./restore-point.ts";
import type { StoredFile } from "./storage.ts";

/**
 * Returns the timestamp of a catalog's earliest file. `endMs` does the same for the latest file.
 */
export const startMs = ({ files }: Catalog): number =>
  files.reduce((first, { timeMs }) => Math.min(first, timeMs), Number.POSITIVE_INFINITY);
const endMs = ({ files }: Catalog): number =>
  files.reduce((last, { timeMs }) => Math.max(last, timeMs), 0);

/**
 * Returns a function that tells which store a file belongs to, given the `files` on the target.
 *
 * If a store got its ID in an upgrade, the backup files from before the upgrade have no ID but still
 * belong to that store. However, a file that has no ID and was written after the upgrade could come
 * from any store. Older releases ignore files that have an ID, so they could write to this target
 * without noticing that it is in use.
 */
function storeIdFinder(files: readonly BackupFile[]): (file: BackupFile) => StoreId {
  const adopter = files
    .filter(({ owner }) => owner?.isUpgraded)
    .sort((a, b) => b.timeMs - a.timeMs)[0];
  return ({ owner: { id } = unnamedOwner, timeMs }) =>
    id === noStore && adopter !== undefined && timeMs <= adopter.timeMs ? adopter.owner!.id : id;
}

/** Returns a function that finds a file's catalog. A file that is newer than its catalog has none. */
export function storeFinder(
  catalogs: readonly Catalog[],
): (file: BackupFile) => Catalog | undefined {
  const storeOf = storeIdFinder(catalogs.flatMap(({ files, access }) => [...files, ...access]));
  const byId = new Map(
    catalogs.map((catalog) => [catalog.owner.id, { catalog, endMs: endMs(catalog) }]),
  );
  return (file) => {
    const found = byId.get(storeOf(file));
    return found !== undefined && file.timeMs <= found.endMs ? found.catalog : undefined;
  };
}

/** Groups the files into one catalog per store, oldest store first. */
export function catalogsOf(
  stored: readonly StoredFile[],
  omittedOf: (id: StoreId) => Omitted = () => nothingOmitted,
): Catalog[] {
  const files = parseFiles(stored);
  const storeOf = storeIdFinder(files);
  const byStore = new Map<StoreId, BackupFile[]>();
  for (const file of files) {
    const store = storeOf(file);
    if (!byStore.has(store)) byStore.set(store, []);
    byStore.get(store)!.push(file);
  }
  const catalogs = [...byStore.values()].map((own) => {
    const ids = new Set(own.map(({ owner = unnamedOwner }) => owner.id));
    return new Catalog(own, [...ids].map(omittedOf).reduce(addOmitted));
  });
  return catalogs.sort((a, b) => startMs(a) - startMs(b));
}

const addOmitted = (a: Omitted, b: Omitted): Omitted => ({
  files: a.files + b.files,
  mergedFiles: a.mergedFiles + b.mergedFiles,
  unencryptedFiles: a.unencryptedFiles + b.unencryptedFiles,
  lowestRevision: Math.min(a.lowestRevision, b.lowestRevision),
});

export const isParentOf = (child: Pick<FileOwner, "parent">, { owner }: Catalog): boolean =>
  child.parent === owner.id || (child.parent === noStore && owner.isUpgraded);

/** Returns the successors of `store`, their successors, and so on. */
export function descendantsOf(store: StoreId, catalogs: readonly Catalog[]): readonly Catalog[] {
  const found = catalogs.filter(({ owner }) => owner.parent === store);
  for (const parent of found) {
    const children = catalogs.filter(({ owner }) => owner.parent === parent.owner.id);
    found.push(...children.filter((child) => !found.includes(child)));
  }
  return found;
}

export type StoreChoice = {
  readonly location: string;
  readonly store?: StoreId | undefined;
  /**
   * The point to restore to. Only stores that were current at that point are considered. If
   * omitted, all stores that have ever had keys are considered.
   */
  readonly moment?: RestorePoint | undefined;
};

/**
 * Returns the catalog of the store that matches `choice`. Throws if the choice is ambiguous or
 * names an unknown store.
 */
export function chooseCatalog(catalogs: readonly Catalog[], choice: StoreChoice): Catalog {
  const { location, store, moment } = choice;
  if (store !== undefined) {
    const chosen = catalogs.find(({ owner }) => owner.id === store);
    if (chosen === undefined) throw unknownStoreError(location, store, catalogs);
    return chosen;
  }
  const withKeys = restorableStores(catalogs);
  const candidates = moment === undefined ? withKeys : storesWith(moment, withKeys);
  if (candidates.length <= 1) return candidates[0] ?? catalogs.at(-1) ?? new Catalog([]);
  throw severalStoresError(location, candidates, "choose one with --store ID");
}

/**
 * Returns the stores that a restore may choose by itself. Stores that never had keys are left out.
 *
 * The guard file does not stop release 0.2.0, which can add unencrypted files without a store ID to
 * an encrypted target. These files are left out too, so that they do not make restores ambiguous.
 */
function restorableStores(catalogs: readonly Catalog[]): readonly Catalog[] {
  const withKeys = catalogs.filter(({ isBlank }) => !isBlank);
  const isEncrypted = ({ fulls }: Catalog): boolean => fulls.some((full) => full.isEncrypted);
  if (!withKeys.some(isEncrypted)) return withKeys;
  const isStray = (catalog: Catalog): boolean =>
    catalog.owner.id === noStore &&
    !isEncrypted(catalog) &&
    !withKeys.some(({ owner }) => isParentOf(owner, catalog));
  return withKeys.filter((catalog) => !isStray(catalog));
}

/**
 * Returns the stores whose backups cover the restore point. If there are none, returns the last
 * store whose backup starts before that point, or failing that, the first store. The restore uses
 * that store to report what is missing.
 */
function storesWith(moment: RestorePoint, catalogs: readonly Catalog[]): readonly Catalog[] {
  if (moment.kind === "latest") return unreplacedStores(catalogs);
  const at = moment.kind === "time" ? moment.timeMs : moment.revision;
  const rangesOf = (catalog: Catalog): readonly { from: number; to: number }[] =>
    moment.kind === "time" ? [{ from: startMs(catalog), to: endMs(catalog) }] : catalog.spans();
  const having = catalogs.filter((catalog) =>
    rangesOf(catalog).some(({ from, to }) => from <= at && at <= to),
  );
  if (having.length > 0) return having;
  const earlier = catalogs.findLast((catalog) => rangesOf(catalog).some(({ from }) => from <= at));
  return earlier === undefined ? catalogs.slice(0, 1) : [earlier];
}

/**
 * Returns whether `child` has replaced `parent`. Returns false if the parent has files that are
 * newer than the child's first file, because the two stores then ran side by side.
 */
export const hasReplaced = (child: Catalog, parent: Catalog): boolean =>
  isParentOf(child.owner, parent) && endMs(parent) <= startMs(child);

/**
 * Finds the `base` store, which a restore to `cutoffMs` would read, among `own` and the stores that
 * preceded it. The stores before the base are `obsolete`.
 *
 * The caller can safely remove those stores in the returned order, each from its oldest file. If the
 * removal is interrupted, the remaining files still show how each store is related to `own`.
 */
export function planRetention(
  own: Catalog,
  others: readonly Catalog[],
  cutoffMs: number,
): { readonly obsolete: readonly Catalog[]; readonly base?: Catalog } {
  // The lineage is `own` followed by the stores it replaced, newest first.
  const lineage = [own];
  for (const child of lineage) {
    const parent = others.find((other) => hasReplaced(child, other) && !lineage.includes(other));
    if (parent !== undefined) lineage.push(parent);
  }
  const base = lineage.find((store) => store.baseAt(cutoffMs) !== undefined);
  if (base === undefined) return { obsolete: [] };
  const ancestors = lineage.slice(lineage.indexOf(base) + 1);
  const hasEnded = (other: Catalog): boolean => endMs(other) <= startMs(base);
  // If an ancestor's backup was restored more than once, some of the resulting stores are not in
  // `lineage`. Include those stores too if their backups ended before the backup of `base` started.
  const earlier = [...ancestors];
  for (const parent of earlier) {
    const isAbandoned = (other: Catalog): boolean =>
      isParentOf(other.owner, parent) && hasEnded(other) && !lineage.includes(other);
    earlier.push(...others.filter((other) => isAbandoned(other) && !earlier.includes(other)));
  }
  const obsolete = [...earlier.slice(ancestors.length).reverse(), ...ancestors.toReversed()];
  return { obsolete, base };
}

/**
 * Returns the stores that have not been replaced by a successor. Only these are candidates for
 * restoring the latest state.
 */
export function unreplacedStores(withKeys: readonly Catalog[]): readonly Catalog[] {
  // A successor store cannot be restored if it was lost before its first full copy was written.
  // Skip such a successor, so that the parent store remains a candidate.
  const candidates = withKeys.filter(
    ({ fulls, owner }) => fulls.length > 0 || !withKeys.some((other) => isParentOf(owner, other)),
  );
  const isReplaced = (parent: Catalog): boolean =>
    candidates.some((child) => hasReplaced(child, parent));
  return candidates.filter((catalog) => !isReplaced(catalog));
}

/**
 * Returns the catalog of the most recent store, meaning the one that no other store has replaced.
 * Used by commands that have no `--store` flag. Returns null if no store ever had keys, and throws
 * if there are several candidates.
 */
export function lastSuccessor(catalogs: readonly Catalog[], location: string): Catalog | null {
  const last = unreplacedStores(restorableStores(catalogs));
  if (last.length <= 1) return last[0] ?? null;
  const advice =
    "move the other stores' files out of the target; each file name contains its store id";
  throw severalStoresError(location, last, advice);
}

/** Formats a store ID as a value for `--store`. */
export const storeWord = (id: StoreId): string => (id === noStore ? "unnamed" : formatStoreId(id));

export function parseStoreWord(word: string): StoreId | null {
  if (word === storeWord(noStore)) return noStore;
  return /^[\da-f]{12}$/i.test(word) ? Number.parseInt(word, 16) : null;
}

/**
 * Describes a store's backup, for example: `store 5f0c2a9e41d7, successor of 1b7e03c4d5a6:
 * revisions 4 to 9 (… to …)`
 */
export function formatCatalog(catalog: Catalog): string {
  const { id, parent } = catalog.owner;
  const spans = catalog.spans();
  const first = spans[0];
  const { newest, omitted } = catalog;
  const last = omitted.files > 0 && newest ? { to: newest.to, toMs: newest.timeMs } : spans.at(-1);
  const origin = parent === null ? "" : `, successor of ${storeWord(parent)}`;
  const range =
    first && last ? formatSpan({ ...first, to: last.to, toMs: last.toMs }) : "no full copy";
  return `store ${storeWord(id)}${origin}: ${range}`;
}

const formatCatalogs = (catalogs: readonly Catalog[]): string =>
  catalogs.map(formatCatalog).join("; ");

const severalStoresError = (
  location: string,
  catalogs: readonly Catalog[],
  advice: string,
): OperatorError =>
  new OperatorError({
    code: "several-stores",
    message: `${location} contains backups of ${catalogs.length} stores`,
    reason: formatCatalogs(catalogs),
    suggestions: [advice],
    exitCode: exitCodes.negative,
  });

const unknownStoreError = (
  location: string,
  store: StoreId,
  catalogs: readonly Catalog[],
): OperatorError =>
  new OperatorError({
    code: "not-in-backup",
    message: `${location} contains no backup of store ${storeWord(store)}`,
    reason: `it contains ${formatCatalogs(catalogs) || "no backup files"}`,
    suggestions: ["check the path and --store"],
    exitCode: exitCodes.negative,
  });
