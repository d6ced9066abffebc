/**
 * The executable's way of claiming a data folder (data-folder.ts). It uses locks that require Bun.
 */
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

/**
 * Claims the data folder, calls `use` with a `Disk` for that folder, and releases the claim
 * afterward. Throws an `OperatorError` if a node is using one of the journals or the disk fails.
 */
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
