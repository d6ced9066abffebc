/**
 * When several processes share a data folder, the takeover lock picks the one that starts the next
 * node. This saves the others from loading a node that they could not run. The lock is only an
 * optimization, since the journal lock alone decides which process runs the node.
 */
import type { NodeId } from "../../base/ids.ts";
import { acquireSocketLock, type FileLock, findHolder, type LockHolder } from "./socket-lock.ts";

const nameOf = (node: NodeId): string => `.node${node}.next`;
const options = { isShared: false } as const;
const noLock: FileLock = { release: () => {} };

/**
 * Takes the takeover lock. Returns null if another process holds it. If locking does not work at
 * all, every caller succeeds.
 */
export async function lockTakeover(folder: string, node: NodeId): Promise<FileLock | null> {
  const result = await acquireSocketLock(folder, nameOf(node), options).catch(() => null);
  if (result?.kind === "running") return null;
  return result?.kind === "acquired" ? result : noLock;
}

/**
 * Returns the process that holds the takeover lock and is about to start the node, or null if there
 * is none.
 */
export async function findTakeover(folder: string, node: NodeId): Promise<LockHolder | null> {
  const holder = await findHolder(folder, nameOf(node), options).catch(() => null);
  return holder?.kind === "running" ? holder : null;
}
