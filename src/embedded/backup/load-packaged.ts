/**
 * The implementation of `#embedded-backup` in the npm package, where node-backup.ts is built as a
 * separate module.
 */
import type { loadBackupCode as loadFromSource } from "./load.ts";

export const loadBackupCode: typeof loadFromSource = async () => require("./embedded-backup.cjs");
