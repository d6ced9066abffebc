/** Compares the key of a backup target with the keys that its existing files were encrypted for. */
import { DamagedBackupError } from "../backup-file.ts";
import type { BackupFile, Catalog } from "../catalog.ts";
import { type BackupTarget, TargetError } from "../target.ts";
import { BackupKeyError } from "./errors.ts";
import { fingerprintOf } from "./key-file.ts";
import type { Recipients } from "./recipients.ts";

/** The number of unreadable files after which `checkKey` gives up. */
const attemptsMax = 8;

/**
 * Throws `BackupKeyError` unless the key decrypts the newest encrypted file. Older files are not
 * checked, because the user may have retired their key. Like a restore, the check skips a full copy
 * for other keys if another file has the same revision.
 */
export async function checkKey(target: BackupTarget, catalogs: readonly Catalog[]): Promise<void> {
  if (!target.key) return;
  const newest = catalogs
    .flatMap(({ files, access }) => [...files, ...access])
    .filter(({ isEncrypted }) => isEncrypted)
    .sort((a, b) => b.timeMs - a.timeMs);
  let keyError: BackupKeyError | null = null;
  for (const [at, file] of newest.slice(0, attemptsMax).entries()) {
    const header = await readHeader(target, file);
    if (header === null) continue;
    if (header.keyError === null) return;
    keyError = header.keyError;
    const hasRevision = ({ kind, owner, from, to }: BackupFile): boolean =>
      kind !== "access" && owner?.id === file.owner?.id && from <= file.to && file.to <= to;
    if (file.kind !== "full" || !newest.slice(at + 1).some(hasRevision)) break;
  }
  if (keyError !== null) throw keyError;
}

/**
 * Returns true if the target has a key, and the file is unencrypted or was encrypted for a
 * different set of recipients. A damaged or deleted file is left to the checks for those cases.
 */
export async function hasOtherRecipients(target: BackupTarget, file: BackupFile): Promise<boolean> {
  return (await countOtherRecipients(target, file)) !== null;
}

/** Like `hasOtherRecipients`, but returns the number of the file's recipients, or null for false. */
export async function countOtherRecipients(
  target: BackupTarget,
  file: BackupFile,
): Promise<number | null> {
  if (!target.key) return null;
  if (!file.isEncrypted) return 0;
  const recipients = (await readHeader(target, file))?.recipients;
  return !recipients || recipients.fingerprint === target.key.fingerprint ? null : recipients.count;
}

/**
 * Returns true if the file is encrypted for one of the target's keys, and also for a recipient that
 * the target does not have. A header names no recipients, so the possible sets are compared with its
 * fingerprint.
 */
export async function hasUnknownRecipient(
  target: BackupTarget,
  file: BackupFile,
): Promise<boolean> {
  const header = await readHeader(target, file);
  if (!target.key || header?.keyError !== null || !header.recipients?.fingerprint) return false;
  const { fingerprint, count } = header.recipients;
  const { ownRecipients, recipients } = target.key;
  // A recovery key in the key file means that the main key is lost, and is dropped on purpose.
  if (recipients.slice(1).some((recipient) => ownRecipients.includes(recipient))) return false;
  return !ownRecipients.some((own) =>
    subsetsOf(recipients, count - 1).some((rest) => fingerprintOf([own, ...rest]) === fingerprint),
  );
}

function* subsetsOf(items: readonly string[], size: number): Generator<readonly string[], void> {
  if (size === 0) yield [];
  else
    for (let at = 0; at + size <= items.length; at++)
      for (const rest of subsetsOf(items.slice(at + 1), size - 1)) yield [items[at]!, ...rest];
}

export const isForOtherKeys = async (target: BackupTarget, file: BackupFile): Promise<boolean> =>
  (await readHeader(target, file))?.keyError != null;

type Header = { readonly recipients: Recipients | null; readonly keyError: BackupKeyError | null };

/** Returns null if the file is damaged, archived or deleted. */
async function readHeader(target: BackupTarget, file: BackupFile): Promise<Header | null> {
  try {
    for await (const block of target.read(file))
      if (block.kind === "header") return { recipients: block.recipients ?? null, keyError: null };
  } catch (error) {
    if (error instanceof BackupKeyError) return { recipients: error.recipients, keyError: error };
    const hasGone = error instanceof TargetError && error.isUnavailable;
    if (!hasGone && !(error instanceof DamagedBackupError)) throw error;
  }
  return null;
}
