/**
 * The `NodeHost` for a node that runs as its own process. This host converts files from older
 * formats. It also acquires the locks used by earlier releases, so that those releases cannot open
 * the data folder.
 */
import { existsSync } from "node:fs";
import type { NodeId } from "../base/ids.ts";
import { thisMachine } from "../platform/secure-socket.ts";
import { acceptCopyOfAnyFormat } from "../upgrade/detect-format.ts";
import { convertNodeFiles } from "./convert-files.ts";
import { FolderClaim } from "./data-folder.ts";
import { executableLocks, withClaimedDisk } from "./executable-claim.ts";
import type { NodeHost } from "./node-host.ts";

export const processHost = (onConverted?: () => void): NodeHost => ({
  machine: thisMachine,
  ownsThreadPool: true,
  async claimFolder({ dataFolder, id }, log) {
    if ((await convertNodeFiles(dataFolder, id, (text) => log.info(text))) !== null)
      onConverted?.();
    return FolderClaim.take(dataFolder, { purpose: "serve", nodes: [id], locks: executableLocks });
  },
});

/**
 * Marks a copied journal as the original. Returns false if the journal is not a copy or does not
 * exist. Throws if a node is using it.
 */
export async function acceptCopiedNode(folder: string, node: NodeId): Promise<boolean> {
  if (!existsSync(folder)) return false;
  return withClaimedDisk(folder, { purpose: "accept-copy", nodes: [node] }, (disk) =>
    acceptCopyOfAnyFormat(disk, node),
  );
}
