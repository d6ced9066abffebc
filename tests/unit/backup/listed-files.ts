/** Builds the entries of a backup target's file listing. */

import { backupFileName } from "../../../src/backup/backup-file.ts";
import { revision } from "../../../src/base/ids.ts";

export const file = (kind, from, to, timeMs = 1000, owner = undefined) => ({
  name: backupFileName({ kind, from, to, timeMs, owner }),
  bytes: 1,
});
export const full = (at, ...rest) => file("full", at, at, ...rest);
export const changes = (from, to) => file("changes", from, to);
export const namesOf = (files) => files.map(({ name }) => name);

export const nameOf = (from: number, to: number | null, timeMs: number): string =>
  backupFileName({
    kind: to === null ? "full" : "changes",
    from: revision(from),
    to: revision(to ?? from),
    timeMs,
  });
