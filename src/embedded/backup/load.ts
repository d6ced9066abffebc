/** `#embedded-backup` when this program runs from its source. An application without the option `backup` never calls it. */

export const loadBackupCode = (): Promise<typeof import("./node-backup.ts")> =>
  import("./node-backup.ts");
