/** Reports changes to a data folder, so that a node that is asleep needs no timer to notice them. */
import { watch } from "node:fs";

/**
 * Calls `onChange` when the folder or its files change. Returns a function that stops watching. If
 * the folder cannot be watched, the error is ignored. The node also checks the folder before the
 * replica processes its inputs, so it still detects the change.
 */
export function watchFolder(folder: string, onChange: () => void): () => void {
  try {
    const watcher = watch(folder, { persistent: false }, onChange).on("error", onChange);
    return () => watcher.close();
  } catch {
    return () => {};
  }
}
