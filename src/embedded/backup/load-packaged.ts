/** `#embedded-backup` in the npm package, where node-backup.ts is a module of its own. */
import type { loadBackupCode as loadFromSource } from "./load.ts";

export const loadBackupCode: typeof loadFromSource = async () => require("./embedded-backup.cjs");
