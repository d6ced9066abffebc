/** The errors for a backup that cannot be read with the given key, or without a key. */
import { exitCodes, OperatorError } from "../../base/error.ts";

/** The files are intact, but the key that decrypts them was not given. Retrying will not help. */
export class BackupKeyError extends OperatorError {}

export const missingKeyError = (location: string): BackupKeyError =>
  new BackupKeyError({
    code: "backup-key-missing",
    message: `${location} is encrypted`,
    reason: "no key file was given",
    suggestions: [
      "pass the backup's key file with --backup-key-file",
      "for an unencrypted backup, use another folder or prefix",
    ],
    exitCode: exitCodes.usage,
  });

export const wrongKeyError = (path: string, keyFile: string): BackupKeyError =>
  new BackupKeyError({
    code: "backup-key-wrong",
    message: `cannot decrypt ${path}`,
    reason: `it was not encrypted for any key in ${keyFile}`,
    suggestions: [
      "pass the right key file, or a recovery key, with --backup-key-file",
      "if you have changed keys, add the old key or a recovery key to the end of the key file",
    ],
    exitCode: exitCodes.usage,
  });
