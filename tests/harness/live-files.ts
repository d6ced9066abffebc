/** Reads the files in the folder of a running cluster. */
import { readFileSync, statSync } from "node:fs";

/** A running node replaces its location file, so a listed name can be gone. */
export function readIfFile(path: string): Buffer | null {
  try {
    return statSync(path).isFile() ? readFileSync(path) : null;
  } catch (error) {
    if (error.code === "ENOENT" && path.includes(".location")) return null;
    throw error;
  }
}
