/** The errors for a backup whose encryption does not match the given key, or the lack of one. */
import { exitCodes, OperatorError } from "../../base/error.ts";
import type { Recipients } from "./recipients.ts";

/** The files are intact, but the key that decrypts them was not given. Retrying will not help. */
export class BackupKeyError extends OperatorError {
  /** The recipients of the file that cannot be decrypted, if its header has been read. */
  recipients: Recipients | null = null;
}

export const missingKeyError = (location: string): BackupKeyError =>
  new BackupKeyError({
    code: "backup-key-missing",
    message: `${location} is encrypted`,
    reason: "no key was given",
    suggestions: [
      "pass the backup's key file with --backup-key-file, or its text in RUSTY_BOAT_BACKUP_KEY",
      "for an unencrypted backup, use another folder or prefix",
    ],
    exitCode: exitCodes.usage,
  });

/** A backup with these recipients would leave a recovery key without the latest state. */
export class MissingRecipientError extends BackupKeyError {
  constructor(path: string, counts: { readonly saved: number; readonly given: number }) {
    super({
      code: "backup-key-missing",
      message:
        counts.saved > counts.given
          ? `${path} is encrypted for ${counts.saved} keys, but this backup only for ${counts.given}`
          : `${path} is encrypted for a recipient that this backup does not have`,
      reason: "a recovery key could no longer restore the latest state",
      suggestions: [
        "give every backup of this target the same --backup-recipient",
        "to remove or replace a recipient, use another folder or prefix",
      ],
      exitCode: exitCodes.usage,
    });
  }
}

export const wrongKeyError = (path: string, keySource: string): BackupKeyError =>
  new BackupKeyError({
    code: "backup-key-wrong",
    message: `cannot decrypt ${path}`,
    reason: `it was not encrypted for any key in ${keySource}`,
    suggestions: [
      "pass the right key file, or a recovery key, with --backup-key-file",
      "if you have changed keys, add the old key or a recovery key to the end of the key file",
      "`cluster restore TARGET --verify` lists the revisions that this key can restore",
    ],
    exitCode: exitCodes.usage,
  });

export const notEncryptedError = (path: string): OperatorError =>
  new OperatorError({
    code: "backup-not-encrypted",
    message: `${path} is not encrypted`,
    reason: "a key was given, but anyone who can read this file can do so without the key",
    suggestions: [
      "give the key to the process that writes the backup, and delete the unencrypted files once it has taken a new full copy",
      "to verify an unencrypted backup, omit --backup-key-file and unset RUSTY_BOAT_BACKUP_KEY",
    ],
    exitCode: exitCodes.negative,
  });

/** An unencrypted file may predate the encryption, but it could also have been planted. */
export const untrustedFileError = (path: string): OperatorError =>
  new OperatorError({
    code: "backup-not-encrypted",
    message: `cannot restore from ${path}`,
    reason:
      "a key was given, but the file is not encrypted, so anyone with write access to the target could have written it",
    suggestions: [
      {
        commandLine:
          "if the file is yours, as from before the encryption, pass --accept-unencrypted",
        embedded:
          "if the file is yours, as from before the encryption, open the folder without `backup` and `restoreIfEmpty`, and run `rusty-boat cluster restore TARGET --backup-key-file FILE --accept-unencrypted` while it is open",
      },
      "otherwise, move the file out of the target",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
