/** Keeps backups out of folders that builds delete, for `cluster backup` and `open`. */
import { parseBackupFileName } from "../backup/backup-file.ts";
import { listFolder } from "../platform/disk.ts";
import { buildOutputError, findBuildOutput } from "./surroundings.ts";

/**
 * Throws if a new backup would be created in build output. An existing backup may be the only copy
 * of a store, so it continues, and the function returns a warning. `setting` names the location.
 */
export function checkBackupFolder(location: string, setting: string): string | null {
  const output = location.startsWith("s3://") ? null : findBuildOutput(location);
  if (output === null) return null;
  if (listFolder(location).every((name) => parseBackupFileName(name) === null))
    throw buildOutputError({ what: "a backup", folder: location, output, setting });
  return `${location} is inside ${output}, which the next build or installation will delete; move the folder, and pass its new path as ${setting}`;
}
