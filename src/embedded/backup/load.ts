/**
 * The implementation of `#embedded-backup` when running from source. It loads the backup code
 * lazily, and is never called unless the application sets the `backup` option.
 */

export const loadBackupCode = (): Promise<typeof import("./node-backup.ts")> =>
  import("./node-backup.ts");
