/** Claims a data folder (data-folder.ts) with the locks of the executable, which need Bun. */
import type { NodeId } from "../base/ids.ts";
import { folderError } from "../platform/disk.ts";
import { flockJournals, lockJournal, lockSupervisor } from "../platform/locks/file-lock.ts";
import { type Disk, DiskError } from "../storage/disk.ts";
import { FolderClaim, type FolderLocks } from "./data-folder.ts";

export const executableLocks: FolderLocks = {
  journal: lockJournal,
  firstRelease: flockJournals,
  supervisor: lockSupervisor,
};

/** Gives `use` the disk of journals that no node has open. Throws an OperatorError. */
export async function withClaimedDisk<T>(
  folder: string,
  request: { readonly purpose: "recover" | "accept-copy"; readonly nodes: readonly NodeId[] },
  use: (disk: Disk, claim: FolderClaim) => T | Promise<T>,
): Promise<T> {
  using claim = await FolderClaim.take(folder, { ...request, locks: executableLocks });
  try {
    return await use(claim.openDisk(), claim);
  } catch (error) {
    throw error instanceof DiskError ? folderError(error.file || folder, error) : error;
  }
}
