/**
 * Decides who owns what this program creates. Its files are private (0600), so a file that root created in the folder of an
 * application would lock that application out. Therefore root passes each new file, folder and socket on to the owner of the
 * folder around it. For every other user, and on Windows, nothing changes.
 */
import { existsSync, lchownSync, lstatSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { errorCode } from "../base/error.ts";

type Owner = { readonly uid: number; readonly gid: number };

const rootUid = 0;
const modes = { sticky: 0o1000, writableByOthers: 0o022, anyForOthers: 0o077 } as const;
/** The entries of a folder that are examined for an owner. A backup can have many thousands. */
const entriesMax = 32;

/**
 * Call it right after `path` is created, and before a rename publishes it. With `replaced`, the new file gets the owner
 * of that file. Never throws a system error: some file systems have no owners, and a container can forbid root to change them.
 */
export function inheritOwner(
  path: string,
  { replaced }: { readonly replaced?: string } = {},
): void {
  if (process.geteuid?.() !== rootUid) return;
  try {
    const isReplacement = replaced !== undefined && existsSync(replaced);
    const owner = isReplacement ? lstatSync(replaced) : ownerOfFolder(dirname(path));
    if (owner === null || owner.uid === rootUid) return;
    // The owner of the folder can put a link to any file at this name. The target of a link must keep its owner.
    const created = lstatSync(path);
    const isLink = created.isSymbolicLink() || (!created.isDirectory() && created.nlink > 1);
    if (created.uid === rootUid && !isLink) lchownSync(path, owner.uid, owner.gid);
  } catch (error) {
    if (errorCode(error) === null) throw error;
  }
}

/** Returns null for a folder that all users share, such as `/tmp`. */
function ownerOfFolder(folder: string): Owner | null {
  const stats = statSync(folder);
  if ((stats.mode & modes.sticky) !== 0) return null;
  if (stats.uid !== rootUid || (stats.mode & modes.writableByOthers) === 0) return stats;
  // A volume often belongs to root, and the application writes it as a member of its group. Its private files then show its user.
  for (const name of readdirSync(folder).slice(0, entriesMax)) {
    const entry = lstatSync(join(folder, name), { throwIfNoEntry: false });
    if (entry?.isFile() && entry.uid !== rootUid && (entry.mode & modes.anyForOthers) === 0)
      return entry;
  }
  return null;
}

/** Creates a private folder and its missing parents. Returns those that were missing, the outermost first. Throws system errors. */
export function createFolders(folder: string): readonly string[] {
  const path = resolve(folder);
  // Not the result of `mkdirSync`, which is another form of the path on Windows.
  const missing = missingFolders(path);
  mkdirSync(path, { recursive: true, mode: 0o700 });
  for (const created of missing) inheritOwner(created);
  return missing;
}

const missingFolders = (path: string): readonly string[] =>
  existsSync(path) || dirname(path) === path ? [] : [...missingFolders(dirname(path)), path];
