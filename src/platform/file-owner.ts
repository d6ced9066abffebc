/**
 * Sets the owner of files that this program creates while running as root.
 *
 * Our files are private (mode 0600). If root owned a file in an application's folder, the
 * application could not open that file. When running as root, we therefore give each new file,
 * folder and socket to the owner of the enclosing folder. For other users, and on Windows,
 * ownership is left alone.
 */
import { existsSync, lchownSync, lstatSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { errorCode } from "../base/error.ts";

type Owner = { readonly uid: number; readonly gid: number };

const rootUid = 0;
const modes = { sticky: 0o1000, writableByOthers: 0o022, anyForOthers: 0o077 } as const;
/**
 * Maximum number of folder entries to examine when looking for an owner. A backup folder can
 * contain many thousands.
 */
const entriesMax = 32;

/**
 * When running as root, changes the owner of `path` to the owner of the enclosing folder. If `path`
 * is going to replace an existing file, pass that file as `replaced`. `path` then gets the same
 * owner as the replaced file. Call this function right after creating `path`, before any rename.
 * In a large folder, pass the names of some `siblings`, so that the folder is not listed.
 *
 * System errors are ignored, because some file systems have no file ownership, and a container can
 * prevent root from changing owners.
 */
export function inheritOwner(
  path: string,
  {
    replaced,
    siblings,
  }: { readonly replaced?: string; readonly siblings?: readonly string[] | undefined } = {},
): void {
  if (process.geteuid?.() !== rootUid) return;
  try {
    const isReplacement = replaced !== undefined && existsSync(replaced);
    const owner = isReplacement ? lstatSync(replaced) : ownerOfFolder(dirname(path), siblings);
    if (owner === null || owner.uid === rootUid) return;
    // The folder's owner could have replaced `path` with a link to an arbitrary file, so never
    // change the owner of a link.
    const created = lstatSync(path);
    const isLink = created.isSymbolicLink() || (!created.isDirectory() && created.nlink > 1);
    if (created.uid === rootUid && !isLink) lchownSync(path, owner.uid, owner.gid);
  } catch (error) {
    if (errorCode(error) === null) throw error;
  }
}

/**
 * Returns the user who should own new files in `folder`. Returns null if the folder is shared by
 * all users, like `/tmp`, or if the user cannot be determined.
 */
function ownerOfFolder(folder: string, names?: readonly string[]): Owner | null {
  const stats = statSync(folder);
  if ((stats.mode & modes.sticky) !== 0) return null;
  if (stats.uid !== rootUid || (stats.mode & modes.writableByOthers) === 0) return stats;
  // A mounted volume often belongs to root, while the application writes to the volume through
  // group permissions. In that case, assume that the application runs as the user who owns the
  // private files in the folder.
  for (const name of (names ?? readdirSync(folder)).slice(0, entriesMax)) {
    const entry = lstatSync(join(folder, name), { throwIfNoEntry: false });
    if (entry?.isFile() && entry.uid !== rootUid && (entry.mode & modes.anyForOthers) === 0)
      return entry;
  }
  return null;
}

/**
 * Creates a private folder and any missing parents. Returns the folders that it created, outermost
 * first. Throws system errors.
 */
export function createFolders(folder: string): readonly string[] {
  const path = resolve(folder);
  // The return value of `mkdirSync` is not used, because on Windows it spells the path differently.
  const missing = missingFolders(path);
  mkdirSync(path, { recursive: true, mode: 0o700 });
  for (const created of missing) inheritOwner(created);
  return missing;
}

const missingFolders = (path: string): readonly string[] =>
  existsSync(path) || dirname(path) === path ? [] : [...missingFolders(dirname(path)), path];
