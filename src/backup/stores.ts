/** A target can have the files of several stores: a store and its successors. This file chooses the store to restore. */
import { exitCodes, OperatorError } from "../base/error.ts";
import { formatStoreId, noStore, type StoreId } from "../base/ids.ts";
import { type FileOwner, unnamedOwner } from "./backup-file.ts";
import { type BackupFile, Catalog, formatSpan, parseFiles } from "./catalog.ts";
import type { Moment } from "./moment.ts";
import type { StoredFile } from "./storage.ts";

/** The times of the first and the last file. */
export const startMs = ({ files }: Catalog): number =>
  files.reduce((first, { timeMs }) => Math.min(first, timeMs), Number.POSITIVE_INFINITY);
const endMs = ({ files }: Catalog): number =>
  files.reduce((last, { timeMs }) => Math.max(last, timeMs), 0);

/** The oldest store first. */
export function catalogsOf(stored: readonly StoredFile[]): Catalog[] {
  const files = parseFiles(stored);
  const adopter = files
    .filter(({ owner }) => owner?.isUpgraded)
    .sort((a, b) => b.timeMs - a.timeMs)[0];
  const byStore = new Map<StoreId, BackupFile[]>();
  for (const file of files) {
    const { id } = file.owner ?? unnamedOwner;
    // An earlier release does not see the files with an id, so a later file without one can be of any store.
    const isAdopted = id === noStore && adopter !== undefined && file.timeMs <= adopter.timeMs;
    const store = isAdopted ? adopter.owner!.id : id;
    if (!byStore.has(store)) byStore.set(store, []);
    byStore.get(store)!.push(file);
  }
  const catalogs = [...byStore.values()].map((own) => new Catalog(own));
  return catalogs.sort((a, b) => startMs(a) - startMs(b));
}

export const isParentOf = (child: Pick<FileOwner, "parent">, { owner }: Catalog): boolean =>
  child.parent === owner.id || (child.parent === noStore && owner.isUpgraded);

export type StoreChoice = {
  readonly location: string;
  readonly store?: StoreId | undefined;
  /**
   * What is to be restored. A store that did not exist then, or was replaced, is not meant. Without
   * a moment, each store with keys could be meant.
   */
  readonly moment?: Moment | undefined;
};

/** Throws if several stores could be meant. */
export function chooseCatalog(catalogs: readonly Catalog[], choice: StoreChoice): Catalog {
  const { location, store, moment } = choice;
  if (store !== undefined) {
    const chosen = catalogs.find(({ owner }) => owner.id === store);
    if (chosen === undefined) throw unknownStoreError(location, store, catalogs);
    return chosen;
  }
  const withKeys = catalogs.filter(({ isBlank }) => !isBlank);
  const candidates = moment === undefined ? withKeys : storesWith(moment, withKeys);
  if (candidates.length <= 1) return candidates[0] ?? catalogs.at(-1) ?? new Catalog([]);
  throw severalStoresError(location, candidates, "choose one with --store ID");
}

/** If no store has the moment, returns the nearest store. The restore then reports what is missing. */
function storesWith(moment: Moment, catalogs: readonly Catalog[]): readonly Catalog[] {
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

/** A parent with later files has gone on beside its successor. */
export const hasReplaced = (child: Catalog, parent: Catalog): boolean =>
  isParentOf(child.owner, parent) && endMs(parent) <= startMs(child);

/**
 * The files of earlier stores that no restore to `cutoffMs` or a later time needs. They are in an
 * order in which they can be removed: until its last file has gone, a store is still linked to `own`.
 */
export function obsoleteEarlierFiles(
  own: Catalog,
  others: readonly Catalog[],
  cutoffMs: number,
): readonly BackupFile[] {
  // The newest store first.
  const lineage = [own];
  for (const child of lineage) {
    const parent = others.find((other) => hasReplaced(child, other) && !lineage.includes(other));
    if (parent !== undefined) lineage.push(parent);
  }
  // A restore to the cutoff reads this store.
  const base = lineage.find(({ fulls }) => fulls.some(({ timeMs }) => timeMs <= cutoffMs));
  if (base === undefined) return [];
  const ancestors = lineage.slice(lineage.indexOf(base) + 1);
  const hasEnded = (other: Catalog): boolean => endMs(other) <= startMs(base);
  // An ancestor that was restored more than once has further successors.
  const earlier = [...ancestors];
  for (const parent of earlier) {
    const isAbandoned = (other: Catalog): boolean =>
      isParentOf(other.owner, parent) && hasEnded(other) && !lineage.includes(other);
    earlier.push(...others.filter((other) => isAbandoned(other) && !earlier.includes(other)));
  }
  const oldestFirst = ({ access, files }: Catalog): readonly BackupFile[] => [
    ...access,
    ...files.toSorted((a, b) => a.timeMs - b.timeMs),
  ];
  const removed = [...earlier.slice(ancestors.length).reverse(), ...ancestors.toReversed()];
  return [...removed.flatMap(oldestFirst), ...(base === own ? [] : base.obsoleteFiles(cutoffMs))];
}

/** The stores that no successor has replaced. Only these have a latest moment. */
export function unreplacedStores(withKeys: readonly Catalog[]): readonly Catalog[] {
  // A store that was lost before its first full copy cannot be restored, but its parent can.
  const candidates = withKeys.filter(
    ({ fulls, owner }) => fulls.length > 0 || !withKeys.some((other) => isParentOf(owner, other)),
  );
  const isReplaced = (parent: Catalog): boolean =>
    candidates.some((child) => hasReplaced(child, parent));
  return candidates.filter((catalog) => !isReplaced(catalog));
}

/** The store of the latest moment, for a caller without `--store`. Null if no store has had keys. */
export function lastSuccessor(catalogs: readonly Catalog[], location: string): Catalog | null {
  const last = unreplacedStores(catalogs.filter(({ isBlank }) => !isBlank));
  if (last.length <= 1) return last[0] ?? null;
  const advice = "move away the files of the stores that are not meant; their names have the id";
  throw severalStoresError(location, last, advice);
}

/** The word for `--store`. */
export const storeWord = (id: StoreId): string => (id === noStore ? "unnamed" : formatStoreId(id));

export function parseStoreWord(word: string): StoreId | null {
  if (word === storeWord(noStore)) return noStore;
  return /^[\da-f]{12}$/i.test(word) ? Number.parseInt(word, 16) : null;
}

/** `store 5f0c2a9e41d7, successor of 1b7e03c4d5a6: revisions 4 to 9 (… to …)` */
export function formatCatalog(catalog: Catalog): string {
  const { id, parent } = catalog.owner;
  const spans = catalog.spans();
  const first = spans[0];
  const last = spans.at(-1);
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
    message: `${location} has the backups of ${catalogs.length} stores`,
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
    message: `${location} has no backup of store ${storeWord(store)}`,
    reason: `it has ${formatCatalogs(catalogs) || "no file of a backup"}`,
    suggestions: ["check the path and --store"],
    exitCode: exitCodes.negative,
  });
