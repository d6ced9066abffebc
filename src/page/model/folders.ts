/**
 * The keys as folders. The store has no folders: a page of a folder lists a few names, and continues behind each subfolder that it
 * meets. So its cost depends on the rows that it shows, not on the keys below them.
 */
import type { KeyVersion } from "../../store/operations/command.ts";
import { countKeys, listPage, type Read } from "./reader.ts";

export const folderLimits = {
  rowsMax: 50,
  /** Lists for one page. Each passes a subfolder, or a stretch of deleted keys. */
  listsMax: 60,
  /** Names in a list that follows a subfolder, because the next one is probably large too. */
  probeNames: 8,
  /** A slash after this many bytes begins no folder. */
  folderBytesMax: 1000,
  /** Values that one reading of a page downloads. The next reading continues. */
  valueBytesMax: 1 << 20,
  previewBytes: 160,
} as const;

/** The beginning of a value, and the size of all of it. */
export type Preview = { readonly start: Uint8Array; readonly bytes: number };

export const previewOf = (value: Uint8Array): Preview => ({
  start: value.slice(0, folderLimits.previewBytes),
  bytes: value.length,
});

export type KeyRow = Pick<KeyVersion, "revision" | "lease"> & {
  readonly kind: "key";
  readonly name: string;
  /** null: not read yet. */
  readonly preview: Preview | null;
};

export type Row =
  | KeyRow
  /** `keys` null: unknown. */
  | { readonly kind: "folder"; readonly name: string; readonly keys: number | null };

export type FolderPage = {
  readonly rows: readonly Row[];
  /** `from` of the next page; null: this is the last one. */
  readonly next: string | null;
  /** Keys with the prefix: all, and those of earlier pages. null: unknown. */
  readonly total: number | null;
  readonly before: number | null;
  /** Of the store, when the reading began. */
  readonly revision: number;
};

type Position = { readonly prefix: string; readonly from: string };

/** The folder of a key or of a folder; "" is the top. */
export const parentOf = (name: string): string =>
  name.slice(
    0,
    name.slice(0, Math.min(name.length - 1, folderLimits.folderBytesMax)).lastIndexOf("/") + 1,
  );

function subfolderOf(key: string, prefix: string): string | null {
  const slash = key.slice(0, folderLimits.folderBytesMax).indexOf("/", prefix.length);
  return slash < 0 ? null : key.slice(0, slash + 1);
}

/** The first name after all keys of a folder: "0" follows "/". */
export const endOfFolder = (folder: string): string => `${folder.slice(0, -1)}0`;

export const keyRow = ({ key, revision, lease }: KeyVersion): KeyRow => ({
  kind: "key",
  name: key,
  revision,
  lease,
  preview: null,
});

/** `previous`: the last reading of the same page. While the store does not change, one request confirms it. */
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
    // A folder with one key would only cost a click.
    return folder === null || keys === 1 ? keyRow(first) : { kind: "folder", name: folder, keys };
  };
  const [total, before, rows] = await Promise.all([
    countKeys(read, { prefix }),
    from === "" ? 0 : countKeys(read, { prefix, to: from }),
    Promise.all(entries.map(toRow)),
  ]);
  return { rows: await addPreviews(read, rows, previous?.rows), next, total, before, revision };
}

/** A key, or a folder with its first key. */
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

/** Reads the values of keys that follow each other with one list. Those in `known` are not read again. */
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
