/** Compares the key of a backup target with the keys that its existing files were encrypted for. */
import { DamagedBackupError } from "../backup-file.ts";
import type { BackupFile, Catalog } from "../catalog.ts";
import { type BackupTarget, TargetError } from "../target.ts";
import { BackupKeyError } from "./errors.ts";

/** The number of damaged or deleted files after which `checkKey` gives up. */
const attemptsMax = 8;

/**
 * Throws `BackupKeyError` unless the key decrypts the newest encrypted file. Older files are not
 * checked, because the user may have retired their key.
 */
export async function checkKey(target: BackupTarget, catalogs: readonly Catalog[]): Promise<void> {
  if (!target.key) return;
  const newest = catalogs
    .flatMap(({ files, access }) => [...files, ...access])
    .filter(({ isEncrypted }) => isEncrypted)
    .sort((a, b) => b.timeMs - a.timeMs);
  for (const file of newest.slice(0, attemptsMax))
    if ((await readFingerprint(target, file)) !== "unreadable") return;
}

/**
 * Returns true if the target has a key, and the file is unencrypted or was encrypted for a
 * different set of recipients. A damaged or deleted file is left to the checks for those cases.
 */
export async function hasOtherRecipients(target: BackupTarget, file: BackupFile): Promise<boolean> {
  if (!target.key) return false;
  if (!file.isEncrypted) return true;
  try {
    const fingerprint = await readFingerprint(target, file);
    return fingerprint !== "unreadable" && fingerprint !== target.key.fingerprint;
  } catch (error) {
    if (error instanceof BackupKeyError) return true;
    throw error;
  }
}

async function readFingerprint(target: BackupTarget, file: BackupFile): Promise<string | null> {
  try {
    for await (const block of target.read(file))
      if (block.kind === "header") return block.fingerprint ?? null;
  } catch (error) {
    const hasGone = error instanceof TargetError && error.isMissing;
    if (!hasGone && !(error instanceof DamagedBackupError)) throw error;
  }
  return "unreadable";
}
