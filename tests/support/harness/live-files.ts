/** Reads files from the data folder of a running cluster. */
import { readFileSync, statSync } from "node:fs";

/**
 * Returns a file's contents, or null if the path is not a regular file. Also returns null for a
 * missing location file, because a running node can replace that file after the folder was listed.
 */
export function readIfFile(path: string): Buffer | null {
  try {
    return statSync(path).isFile() ? readFileSync(path) : null;
  } catch (error) {
    if (error.code === "ENOENT" && path.includes(".location")) return null;
    throw error;
  }
}
