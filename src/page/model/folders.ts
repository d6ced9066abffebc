/**
 * Presents the flat key space as folders.
 *
 * The store has no concept of folders. To read a page of a folder, this module lists a few keys at
 * a time and skips past each subfolder that it finds. The cost therefore depends on the number of
 * rows shown, not on the number of keys in the subfolders.
 */
import type { KeyVersion } from "../../operations/command.ts";
import { countKeys, listPage, type Read } from "./reader.ts";

export const folderLimits = {
  rowsMax: 50,
  /**
   * Maximum number of list requests per page. Each request skips a subfolder or a run of deleted
   * keys.
   */
  listsMax: 60,
  /**
   * Number of keys to request right after skipping a subfolder. It is small because the next entry
   * is probably another large subfolder.
   */
  probeNames: 8,
  /**
   * Only slashes within this many bytes from the start of a key are treated as folder separators.
   */
  folderBytesMax: 1000,
  /**
   * Limits how many bytes of values are downloaded each time a page is refreshed. Previews that do
   * not fit are fetched by the next refresh.
   */
  valueBytesMax: 1 << 20,
  previewBytes: 160,
} as const;

/** The first bytes of a value, and the value's total size. */
export type Preview = { readonly start: Uint8Array; readonly bytes: number };

export const previewOf = (value: Uint8Array): Preview => ({
  start: value.slice(0, folderLimits.previewBytes),
  bytes: value.length,
});

export type KeyRow = Pick<KeyVersion, "revision" | "lease"> & {
  readonly kind: "key";
  readonly name: string;
  /** The start of the key's value, or null if it has not been fetched yet. */
  readonly preview: Preview | null;
};

export type Row =
  | KeyRow
  /** A subfolder. `keys` is the number of keys in it, or null if that is unknown. */
  | { readonly kind: "folder"; readonly name: string; readonly keys: number | null };

export type FolderPage = {
  readonly rows: readonly Row[];
  /** The `from` value for the next page, or null if this is the last page. */
  readonly next: string | null;
  /**
   * `total` counts all keys with the prefix, and `before` counts the keys on earlier pages. Each is
   * null if unknown.
   */
  readonly total: number | null;
  readonly before: number | null;
  /** The store's revision when the read of this page started. */
  readonly revision: number;
};

type Position = { readonly prefix: string; readonly from: string };

/** Returns the folder that contains a key or folder. The root folder is the empty string. */
export const parentOf = (name: string): string =>
  name.slice(
    0,
    name.slice(0, Math.min(name.length - 1, folderLimits.folderBytesMax)).lastIndexOf("/") + 1,
  );

function subfolderOf(key: string, prefix: string): string | null {
  const slash = key.slice(0, folderLimits.folderBytesMax).indexOf("/", prefix.length);
  return slash < 0 ? null : key.slice(0, slash + 1);
}

/**
 * Returns the first name that sorts after every key in `folder`. This works because "0" is the
 * character after "/".
 */
export const endOfFolder = (folder: string): string => `${folder.slice(0, -1)}0`;

export const keyRow = ({ key, revision, lease }: KeyVersion): KeyRow => ({
  kind: "key",
  name: key,
  revision,
  lease,
  preview: null,
});

/**
 * Reads one page of a folder. `previous` is the result of the last read of the same page. If the
 * store's revision has not changed since that read, the function reuses the rows in `previous`
 * instead of listing the keys again.
 */
export async function readFolder(
  read: Read,
  position: Position,
  previous: FolderPage | null = null,
): Promise<FolderPage> {
  const { prefix, from } = position;
  const { revision } = await listPage(read, { prefix, from, limit: 1 });
  if (previous?.revision === revision)
    return { ...previous, rows: await addPreviews(read, previous.rows, previous.rows) };
  const { entries, next } = await listEntries(read, position);
  const toRow = async ({ folder, first }: Entry): Promise<Row> => {
    const keys = folder === null ? 1 : await countKeys(read, { prefix: folder });
    // If a folder contains only one key, show the key instead of the folder, which saves the user a
    // click.
    return folder === null || keys === 1 ? keyRow(first) : { kind: "folder", name: folder, keys };
  };
  const [total, before, rows] = await Promise.all([
    countKeys(read, { prefix }),
    from === "" ? 0 : countKeys(read, { prefix, to: from }),
    Promise.all(entries.map(toRow)),
  ]);
  return { rows: await addPreviews(read, rows, previous?.rows), next, total, before, revision };
}

/**
 * An item in a folder listing. For a subfolder, `first` is the first key in that subfolder. For a
 * plain key, `folder` is null and `first` is the key itself.
 */
type Entry = { readonly folder: string | null; readonly first: KeyVersion };

async function listEntries(
  read: Read,
  { prefix, from }: Position,
): Promise<{ readonly entries: readonly Entry[]; readonly next: string | null }> {
  const { rowsMax, listsMax, probeNames } = folderLimits;
  const entries: Entry[] = [];
  let rest = { from, after: "", limit: rowsMax + 1 };
  for (let lists = 0; lists < listsMax; lists++) {
    const { items, continueAfter } = await listPage(read, { prefix, ...rest });
    for (const first of items) {
      const folder = subfolderOf(first.key, prefix);
      if (folder !== null && folder === entries.at(-1)?.folder) continue;
      if (entries.length === rowsMax) return { entries, next: folder ?? first.key };
      entries.push({ folder, first });
    }
    if (continueAfter === null) return { entries, next: null };
    const folder = entries.at(-1)?.folder ?? null;
    rest =
      folder !== null && continueAfter.startsWith(folder)
        ? { from: endOfFolder(folder), after: "", limit: probeNames }
        : { from, after: continueAfter, limit: rowsMax + 1 };
  }
  return { entries, next: rest.after || rest.from };
}

/**
 * Adds value previews to `rows`, fetching each run of consecutive keys with one list request.
 * Previews in `known` are reused if they are still current.
 */
export async function addPreviews<Shown extends Row>(
  read: Read,
  rows: readonly Shown[],
  known: readonly Row[] = [],
): Promise<readonly Shown[]> {
  const versions = new Map(known.flatMap((row) => (row.kind === "key" ? [[row.name, row]] : [])));
  const lacksValue = (row: Row): boolean => {
    const version = versions.get(row.name);
    return row.kind === "key" && (version?.preview == null || version.revision < row.revision);
  };
  let bytes = 0;
  for (const [at, row] of rows.entries()) {
    if (!lacksValue(row) || bytes >= folderLimits.valueBytesMax) continue;
    const end = rows.findIndex((later, position) => position > at && !lacksValue(later));
    const limit = (end < 0 ? rows.length : end) - at;
    const { items } = await listPage(read, { from: row.name, limit, includeValues: true });
    for (const item of items) {
      const value = item.value ?? new Uint8Array();
      versions.set(item.key, { ...keyRow(item), preview: previewOf(value) });
      bytes += value.length;
    }
  }
  return rows.map((row) =>
    row.kind === "key" && !lacksValue(row) ? (versions.get(row.name) as Shown) : row,
  );
}
